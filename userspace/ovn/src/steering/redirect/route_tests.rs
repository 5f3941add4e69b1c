//! Tests how static routes and routing policies affect whether traffic through a next hop is
//! redirected.
//!
//! A routed packet carries only its next hop's MAC. It is therefore not redirected if another route
//! may lead to the same MAC.

use std::sync::Arc;

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::{
    cache::Change,
    value::{Datum, Row},
};

use crate::{
    fixtures::{map, references, text, texts, uuid},
    model::{
        routes::POLICY,
        rows::{Rows, monitored::Table},
    },
    steering::redirect::tests::{GATEWAY, GROUP, HOST, HOST6, Node, REMOTE, mac},
};

const OLD_MAC: Mac = mac(1);
const NEW_MAC: Mac = mac(2);

// Values for a static route's unset columns.
const NO_PORT: &[&str] = &[];
const NO_NEXT_HOP: &str = "";

// The expected outcome for traffic that is routed through the gateway.
const REDIRECTED: bool = true;
const NOT_REDIRECTED: bool = false;

/// The number from which the policy row's UUID is built.
const POLICY_ID: u128 = 9;

/// A test node and its northbound rows. Initially, the gateway shares its MAC with another host.
struct Northbound {
    node: Node,
    rows: Rows,
}

impl Northbound {
    fn new() -> Self {
        let node = Node::with_rows(&[(GATEWAY, OLD_MAC), (HOST, OLD_MAC), (HOST6, OLD_MAC)]);
        Self {
            node,
            rows: Rows::default(),
        }
    }

    /// Inserts a row, or deletes it if `columns` is empty. Returns the monitor conditions that
    /// changed, as JSON.
    fn set_row(&mut self, table: &str, id: u128, columns: &[(&str, Datum)]) -> Vec<String> {
        let names = columns.iter().map(|(name, _)| Arc::from(*name)).collect();
        let values = columns.iter().map(|(_, value)| value.clone()).collect();
        let change = Change {
            table: table.into(),
            uuid: uuid(id),
            old: None,
            new: if columns.is_empty() {
                None
            } else {
                Row::new(names, values).ok()
            },
        };
        if let Some(table) = Table::ALL.into_iter().find(|known| known.name() == table) {
            self.rows.apply(table, change.uuid, change.new.as_ref());
        }
        self.node.routing.apply(&[change]);
        self.node
            .routing
            .update(&self.rows)
            .into_iter()
            .map(|(_, condition)| serde_json::to_string(&condition).unwrap())
            .collect()
    }

    fn delete_row(&mut self, table: &str, id: u128) -> Vec<String> {
        self.set_row(table, id, &[])
    }

    fn set_route(&mut self, id: u128, prefix: &str, next_hop: &str, port: &[&str]) -> Vec<String> {
        let columns = [
            ("ip_prefix", text(prefix)),
            ("nexthop", text(next_hop)),
            ("output_port", texts(port)),
            ("policy", texts(&[])),
        ];
        self.set_row(Table::StaticRoute.name(), id, &columns)
    }

    fn set_policy(&mut self, action: &str, column: &str, next_hop: &str) {
        let columns = [("action", text(action)), (column, texts(&[next_hop]))];
        self.set_row(POLICY, POLICY_ID, &columns);
    }

    /// Changes the gateway's MAC and returns whether off-link traffic is redirected too.
    fn redirects_routed_traffic(&mut self) -> bool {
        self.node.announce(GATEWAY, NEW_MAC);
        assert_eq!(self.node.send(GATEWAY, OLD_MAC), NEW_MAC);
        self.node.send(REMOTE, OLD_MAC) == NEW_MAC
    }
}

#[test]
fn ambiguous_route_prevents_redirecting_routed_traffic() {
    let external = &[&*GROUP.followers[0].external_port][..];
    let host_without_row = "172.18.0.77";
    let join_switch_hop = "100.64.0.1";
    for (prefix, next_hop, port, is_redirected) in [
        ("192.0.2.0/24", HOST, NO_PORT, NOT_REDIRECTED),
        ("192.0.2.0/24", NO_NEXT_HOP, external, NOT_REDIRECTED),
        ("192.0.2.0/24", HOST6, external, NOT_REDIRECTED),
        ("2001:db8::/32", HOST6, external, REDIRECTED),
        ("192.0.2.0/24", GATEWAY, NO_PORT, REDIRECTED),
        ("192.0.2.0/24", host_without_row, NO_PORT, REDIRECTED),
        ("192.0.2.0/24", "discard", NO_PORT, REDIRECTED),
        ("192.0.2.0/24", NO_NEXT_HOP, &["rtoj-GR_node"], REDIRECTED),
        ("2001:db8::/32", NO_NEXT_HOP, external, REDIRECTED),
        ("10.244.0.0/16", join_switch_hop, NO_PORT, REDIRECTED),
        // The masquerade next hop has a static binding and does not exist on the wire.
        ("10.96.0.0/16", "169.254.0.4", NO_PORT, REDIRECTED),
    ] {
        let mut northbound = Northbound::new();
        let route_id = 1;
        northbound.set_route(route_id, prefix, next_hop, port);
        assert_eq!(
            northbound.redirects_routed_traffic(),
            is_redirected,
            "{prefix} {next_hop}"
        );
    }
}

#[test]
fn reroute_policy_blocks_routed_redirect_until_deleted() {
    for column in ["nexthop", "nexthops"] {
        let mut northbound = Northbound::new();
        northbound.set_policy("allow", column, HOST);
        assert!(northbound.redirects_routed_traffic());
        northbound.set_policy("reroute", column, HOST);
        assert!(!northbound.redirects_routed_traffic());
        northbound.delete_row(POLICY, POLICY_ID);
        assert!(northbound.redirects_routed_traffic());
    }
}

#[test]
fn policy_effect_depends_on_ip_family_and_output_port() {
    let no_port: &[_] = &[];
    let explicit_port: &[_] = &[uuid(1)];
    for (matches, next_hop, port, is_redirected) in [
        ("ip4.dst == 192.0.2.1", HOST6, no_port, NOT_REDIRECTED),
        ("pkt.mark == 1", HOST6, no_port, NOT_REDIRECTED),
        ("ip6.dst == 2001:db8::1", HOST6, no_port, REDIRECTED),
        ("ip4.dst == 192.0.2.1", "203.0.113.1", no_port, REDIRECTED),
        (
            "ip4.dst == 192.0.2.1",
            "203.0.113.1",
            explicit_port,
            NOT_REDIRECTED,
        ),
    ] {
        let columns = [
            ("action", text("reroute")),
            ("match", text(matches)),
            ("nexthops", texts(&[next_hop])),
            ("output_port", references(port)),
        ];
        let mut northbound = Northbound::new();
        northbound.set_row(POLICY, POLICY_ID, &columns);
        assert_eq!(
            northbound.redirects_routed_traffic(),
            is_redirected,
            "{matches} {next_hop}"
        );
    }
}

#[test]
fn routed_traffic_follows_policy_next_hop() {
    let mut northbound = Northbound {
        node: Node::with_rows(&[(HOST, OLD_MAC)]),
        rows: Rows::default(),
    };
    northbound.set_policy("reroute", "nexthops", HOST);
    northbound.node.announce(HOST, NEW_MAC);
    assert_eq!(northbound.node.send(REMOTE, OLD_MAC), NEW_MAC);
}

#[test]
fn portless_routes_are_monitored_by_uuid_without_duplicates() {
    let port_id = 1;
    let default_route_id = 2;
    let portless_route_id = 3;
    let policy_id = 4;
    let router_id = 5;

    let mut northbound = Northbound::new();
    let port = [
        ("name", text("rtoe")),
        ("mac", text("")),
        ("networks", texts(&[])),
    ];
    northbound.set_row(Table::LogicalRouterPort.name(), port_id, &port);
    northbound.set_route(default_route_id, "0.0.0.0/0", GATEWAY, &["rtoe"]);
    let router = [
        ("name", text("GR_node")),
        ("ports", references(&[uuid(port_id)])),
        ("options", map(&[])),
        ("external_ids", map(&[])),
        (
            "static_routes",
            references(&[uuid(default_route_id), uuid(portless_route_id)]),
        ),
        ("policies", references(&[uuid(policy_id)])),
    ];
    let by_uuid = |id| format!(r#"["_uuid","==",["uuid","{}"]]"#, uuid(id));
    assert_eq!(
        northbound.set_row(Table::LogicalRouter.name(), router_id, &router),
        [
            format!(
                r#"[["output_port","==","rtoe"],{}]"#,
                by_uuid(portless_route_id)
            ),
            format!("[{}]", by_uuid(policy_id))
        ]
    );
    assert_eq!(
        northbound.set_route(portless_route_id, "192.0.2.0/24", HOST, NO_PORT),
        Vec::<String>::new()
    );

    // Without the router, the conditions for routes and policies both select nothing.
    let conditions = northbound.delete_row(Table::LogicalRouter.name(), router_id);
    assert_eq!(conditions, ["[false]"; 2]);
}

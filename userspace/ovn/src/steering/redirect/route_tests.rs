//! Tests how static routes and routing policies affect whether traffic through a next hop is
//! redirected.

use std::sync::Arc;

use crate::{
    fixtures::{map, references, text, texts, uuid},
    model::{
        routes::POLICY,
        rows::{Rows, Table},
    },
    ovsdb::{Change, Datum, Row},
    steering::redirect::tests::{GATEWAY, GROUP, HOST, HOST6, Node, REMOTE, mac},
};

/// A test node and its northbound rows. Initially, the gateway shares its MAC with another host.
struct Northbound {
    node: Node,
    rows: Rows,
}

impl Northbound {
    fn new() -> Self {
        let node = Node::with_rows(&[(GATEWAY, mac(1)), (HOST, mac(1)), (HOST6, mac(1))]);
        Self {
            node,
            rows: Rows::default(),
        }
    }

    /// Inserts a row, or deletes it if `columns` is empty. Returns the monitor conditions that
    /// changed, as JSON.
    fn set(&mut self, table: &str, id: u128, columns: &[(&str, Datum)]) -> Vec<String> {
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

    fn route(&mut self, id: u128, prefix: &str, next_hop: &str, port: &[&str]) -> Vec<String> {
        let columns = [
            ("ip_prefix", text(prefix)),
            ("nexthop", text(next_hop)),
            ("output_port", texts(port)),
            ("policy", texts(&[])),
        ];
        self.set(Table::StaticRoute.name(), id, &columns)
    }

    fn policy(&mut self, action: &str, column: &str, next_hop: &str) {
        let columns = [("action", text(action)), (column, texts(&[next_hop]))];
        self.set(POLICY, 9, &columns);
    }

    /// Changes the gateway's MAC and returns whether off-link traffic is redirected too.
    fn is_routed(&mut self) -> bool {
        self.node.announce(GATEWAY, mac(2));
        assert_eq!(self.node.send(GATEWAY, mac(1)), mac(2));
        self.node.send(REMOTE, mac(1)) == mac(2)
    }
}

#[test]
fn ambiguous_route_prevents_redirecting_routed_traffic() {
    let external = &[&*GROUP.followers[0].external_port][..];
    for (prefix, next_hop, port, is_routed) in [
        ("192.0.2.0/24", HOST, &[][..], false),
        ("192.0.2.0/24", "", external, false),
        ("192.0.2.0/24", HOST6, external, false),
        ("2001:db8::/32", HOST6, external, true),
        ("192.0.2.0/24", GATEWAY, &[], true),
        ("192.0.2.0/24", "172.18.0.77", &[], true),
        ("192.0.2.0/24", "discard", &[], true),
        ("192.0.2.0/24", "", &["rtoj-GR_node"], true),
        ("2001:db8::/32", "", external, true),
        ("10.244.0.0/16", "100.64.0.1", &[], true),
        // The masquerade next hop has a static binding and does not exist on the wire.
        ("10.96.0.0/16", "169.254.0.4", &[], true),
    ] {
        let mut northbound = Northbound::new();
        northbound.route(1, prefix, next_hop, port);
        assert_eq!(northbound.is_routed(), is_routed, "{prefix} {next_hop}");
    }
}

#[test]
fn reroute_policy_blocks_routed_redirect_until_deleted() {
    for column in ["nexthop", "nexthops"] {
        let mut northbound = Northbound::new();
        northbound.policy("allow", column, HOST);
        assert!(northbound.is_routed());
        northbound.policy("reroute", column, HOST);
        assert!(!northbound.is_routed());
        northbound.set(POLICY, 9, &[]);
        assert!(northbound.is_routed());
    }
}

#[test]
fn policy_effect_depends_on_ip_family_and_output_port() {
    for (matches, next_hop, port, is_routed) in [
        ("ip4.dst == 192.0.2.1", HOST6, &[][..], false),
        ("pkt.mark == 1", HOST6, &[], false),
        ("ip6.dst == 2001:db8::1", HOST6, &[], true),
        ("ip4.dst == 192.0.2.1", "203.0.113.1", &[], true),
        ("ip4.dst == 192.0.2.1", "203.0.113.1", &[uuid(1)], false),
    ] {
        let columns = [
            ("action", text("reroute")),
            ("match", text(matches)),
            ("nexthops", texts(&[next_hop])),
            ("output_port", references(port)),
        ];
        let mut northbound = Northbound::new();
        northbound.set(POLICY, 9, &columns);
        assert_eq!(northbound.is_routed(), is_routed, "{matches} {next_hop}");
    }
}

#[test]
fn routed_traffic_follows_policy_next_hop() {
    let mut northbound = Northbound {
        node: Node::with_rows(&[(HOST, mac(1))]),
        rows: Rows::default(),
    };
    northbound.policy("reroute", "nexthops", HOST);
    northbound.node.announce(HOST, mac(2));
    assert_eq!(northbound.node.send(REMOTE, mac(1)), mac(2));
}

#[test]
fn portless_routes_are_monitored_by_uuid_without_duplicates() {
    let mut northbound = Northbound::new();
    let port = [
        ("name", text("rtoe")),
        ("mac", text("")),
        ("networks", texts(&[])),
    ];
    northbound.set(Table::LogicalRouterPort.name(), 1, &port);
    northbound.route(2, "0.0.0.0/0", GATEWAY, &["rtoe"]);
    let router = [
        ("name", text("GR_node")),
        ("ports", references(&[uuid(1)])),
        ("options", map(&[])),
        ("external_ids", map(&[])),
        ("static_routes", references(&[uuid(2), uuid(3)])),
        ("policies", references(&[uuid(4)])),
    ];
    let by_row = |id| format!(r#"["_uuid","==",["uuid","{}"]]"#, uuid(id));
    assert_eq!(
        northbound.set(Table::LogicalRouter.name(), 5, &router),
        [
            format!(r#"[["output_port","==","rtoe"],{}]"#, by_row(3)),
            format!("[{}]", by_row(4))
        ]
    );
    assert_eq!(
        northbound.route(3, "192.0.2.0/24", HOST, &[]),
        Vec::<String>::new()
    );
    let deleted = northbound.set(Table::LogicalRouter.name(), 5, &[]);
    assert_eq!(deleted, ["[false]"; 2]);
}

//! The agent's monitor of the gateway routers' routes, and the redirect's view of them.
//!
//! A group has the next hops of the routes that name a port. A redirect must also know where else routers send packets
//! for off-link addresses, or it would take those along.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use crate::{
    model::{
        routes::{ADDRESS_SET, BFD, ENCAP, NAT, NODE_SETS, POLICY, ROUTE, ROUTER, Routes},
        rows::Rows,
        topology::BridgeGroup,
    },
    ovsdb::{
        Atom, Change, Clause, Datum, Function, MonitorCondition, MonitorRequest, TableRequest, Uuid,
    },
};

/// A next hop, and whether the packets that it gets are IPv4: OVN can route them through an address of the other family.
pub(super) type NextHop = (IpAddr, bool);

/// Where the gateway routers of this chassis send packets for off-link addresses.
#[derive(Debug, Default)]
pub struct Routing {
    routes: Routes,
    has_changed: bool,
    /// What the monitor covers, by table.
    conditions: BTreeMap<&'static str, MonitorCondition>,
    /// Also those that BFD has taken out: they may be back at any time.
    next_hops: BTreeSet<NextHop>,
    /// Whether it is for IPv4, and the port, of each route or policy whose next hops are not known.
    untraceable: BTreeSet<(bool, Option<Arc<str>>)>,
}

impl Routing {
    /// Adds the columns and the tables that are needed to a request for the northbound database.
    #[must_use]
    pub fn monitored(mut request: MonitorRequest) -> MonitorRequest {
        let with = |table, columns: &str| {
            columns
                .split_whitespace()
                .fold(table, TableRequest::optional_column)
        };
        for table in &mut request.tables {
            let columns = match &*table.table {
                ROUTER => "static_routes policies nat",
                ROUTE => "route_table bfd",
                _ => continue,
            };
            *table = with(table.clone(), columns);
        }
        let policies = TableRequest::new(POLICY, ["priority", "action", "match", "nexthop"]);
        let policies = with(policies, "nexthops output_port bfd_sessions");
        let snat = TableRequest::new(NAT, ["type", "logical_ip", "external_ip"]);
        let nodes = TableRequest::new(ADDRESS_SET, ["addresses", "external_ids"]);
        let node_sets = NODE_SETS.map(|ids| {
            let text = |text: &str| Atom::String(text.into());
            let ids = Datum::map(ids.map(|(key, value)| (text(key), text(value))));
            Clause::new("external_ids", Function::Includes, ids)
        });
        request
            .table(policies.filter(MonitorCondition::AnyOf(Vec::new())))
            .table(snat.filter(MonitorCondition::AnyOf(vec![Clause::equal("type", "snat")])))
            .table(nodes.filter(MonitorCondition::AnyOf(node_sets.into())))
            .table(TableRequest::new(BFD, ["logical_port", "dst_ip", "status"]))
    }

    /// The same for the southbound database, whose tunnel endpoints are addresses of nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn monitored_in_southbound(request: MonitorRequest) -> MonitorRequest {
        request.table(TableRequest::new(ENCAP, ["ip"]))
    }

    /// Takes changes of the databases.
    pub fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            self.has_changed |=
                (self.routes).apply(&change.table, change.uuid, change.new.as_ref());
        }
    }

    /// Follows those changes. Returns the northbound monitor conditions that must change, by table.
    pub fn update(&mut self, _rows: &Rows) -> Vec<(&'static str, MonitorCondition)> {
        if !mem::take(&mut self.has_changed) {
            return Vec::new();
        }
        (self.next_hops, self.untraceable) = Default::default();
        for route in self.routes.routes.values().filter(|route| !route.discards) {
            match route.next_hop {
                Some(next_hop) => self.next_hops.insert((next_hop, route.is_ipv4)),
                // The router resolves each destination.
                None => (self.untraceable).insert((route.is_ipv4, route.output_port.clone())),
            };
        }
        for policy in self.routes.policies.values() {
            let hops = policy
                .next_hops
                .iter()
                .flat_map(|&hop| [(hop, true), (hop, false)]);
            for (hop, is_ipv4) in hops.filter(|(_, is_ipv4)| policy.may_match(*is_ipv4)) {
                self.next_hops.insert((hop, is_ipv4));
                // With a port, the next hop may be any address, and the mirror does not have its rows.
                self.untraceable
                    .extend(policy.output_port.map(|_| (is_ipv4, None)));
            }
        }

        let policies = self
            .routes
            .routers
            .values()
            .flat_map(|router| &router.policies);
        let wanted = [
            (ROUTE, self.route_clauses()),
            (POLICY, policies.map(is_row).collect()),
        ];
        let wanted = wanted.map(|(table, clauses)| (table, MonitorCondition::AnyOf(clauses)));
        let is_new = |(table, condition): &(&'static str, MonitorCondition)| {
            self.conditions.insert(table, condition.clone()).as_ref() != Some(condition)
        };
        wanted.into_iter().filter(is_new).collect()
    }

    /// Other routers of a zone have routes for every node and network, so these name the rows. All clauses are `==`:
    /// only then does ovsdb-server look a row up, instead of trying each clause on it.
    fn route_clauses(&self) -> Vec<Clause> {
        let routers = self.routes.routers.values();
        let ports = routers
            .clone()
            .flat_map(|router| self.routes.ports_of(router));
        let ports: BTreeSet<&str> = ports.map(|port| &*port.name).collect();
        let is_covered = |uuid: &Uuid| {
            let port = self
                .routes
                .routes
                .get(uuid)
                .map(|route| route.output_port.as_deref());
            port.flatten().is_some_and(|port| ports.contains(port))
        };
        let routes = routers.flat_map(|router| &router.routes);
        let by_port = ports.iter().map(|port| Clause::equal("output_port", *port));
        let by_row = routes.filter(|uuid| !is_covered(uuid)).map(is_row);
        by_port.chain(by_row).collect()
    }

    pub(crate) const fn routes(&self) -> &Routes {
        &self.routes
    }

    /// The next hops of all routes and reroute policies, on whichever network they are.
    pub(super) fn next_hops(&self) -> impl Iterator<Item = NextHop> {
        self.next_hops.iter().copied()
    }

    pub(super) fn is_next_hop(&self, ip: IpAddr) -> bool {
        self.next_hops
            .range((ip, false)..=(ip, true))
            .next()
            .is_some()
    }

    /// Whether a router of the group may send off-link packets of this family to a MAC that no known next hop has.
    pub(super) fn has_untraceable_route(&self, group: &BridgeGroup, is_ipv4: bool) -> bool {
        let is_external = |port: &Arc<str>| group.routers().any(|it| it.external_port == *port);
        let mut routes = self.untraceable.iter();
        routes.any(|(family, port)| *family == is_ipv4 && port.as_ref().is_none_or(is_external))
    }
}

fn is_row(uuid: &Uuid) -> Clause {
    Clause::equal("_uuid", *uuid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{map, references, text, texts, uuid},
        model::rows::Table,
        ovsdb::Row,
        steering::redirect::tests::{GATEWAY, GROUP, HOST, HOST6, Node, REMOTE, mac},
    };

    /// A node whose gateway and one more host are at one MAC, and its northbound rows.
    struct Northbound(Node, Rows);

    impl Northbound {
        fn new() -> Self {
            let node = Node::with(&[(GATEWAY, mac(1)), (HOST, mac(1)), (HOST6, mac(1))]);
            Self(node, Rows::default())
        }

        /// Inserts a row, or deletes it if there are no columns. Returns the conditions that change, as JSON.
        fn set(&mut self, table: &str, id: u128, columns: &[(&str, Datum)]) -> Vec<String> {
            let names = columns.iter().map(|(name, _)| Arc::from(*name)).collect();
            let values = columns.iter().map(|(_, value)| value.clone()).collect();
            let change = Change {
                table: table.into(),
                uuid: uuid(id),
                old: None,
                new: Row::new(names, values).ok().filter(|_| !columns.is_empty()),
            };
            if let Some(table) = Table::ALL.into_iter().find(|it| it.name() == table) {
                self.1.apply(table, change.uuid, change.new.as_ref());
            }
            self.0.routing.apply(&[change]);
            let conditions = self.0.routing.update(&self.1).into_iter();
            Vec::from_iter(conditions.map(|(_, it)| serde_json::to_string(&it).unwrap()))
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

        /// Moves the gateway, and returns whether packets for off-link addresses follow.
        fn is_routed(&mut self) -> bool {
            self.0.announce(GATEWAY, mac(2));
            assert_eq!(self.0.send(GATEWAY, mac(1)), mac(2));
            self.0.send(REMOTE, mac(1)) == mac(2)
        }
    }

    #[test]
    fn routed_packets_stay_if_a_route_may_lead_to_another_address_at_the_old_mac() {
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
            // It has a static binding, which is not on the wire.
            ("10.96.0.0/16", "169.254.0.4", &[], true),
        ] {
            let mut northbound = Northbound::new();
            northbound.route(1, prefix, next_hop, port);
            assert_eq!(northbound.is_routed(), is_routed, "{prefix} {next_hop}");
        }
    }

    #[test]
    fn a_reroute_policy_counts_while_it_exists() {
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
    fn a_policy_counts_for_the_families_that_it_may_match_and_with_a_port_for_any_next_hop() {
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
    fn a_next_hop_of_a_policy_that_moves_takes_along_what_is_routed() {
        let mut northbound = Northbound(Node::with(&[(HOST, mac(1))]), Rows::default());
        northbound.policy("reroute", "nexthops", HOST);
        northbound.0.announce(HOST, mac(2));
        assert_eq!(northbound.0.send(REMOTE, mac(1)), mac(2));
    }

    #[test]
    fn only_routes_without_a_port_are_monitored_by_row_and_no_condition_is_sent_twice() {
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
        assert_eq!(northbound.route(3, "192.0.2.0/24", HOST, &[]), [""; 0]);
        let deleted = northbound.set(Table::LogicalRouter.name(), 5, &[]);
        assert_eq!(deleted, ["[false]"; 2]);
    }
}

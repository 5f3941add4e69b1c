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
        routes::{
            ADDRESS_SET, BFD, ENCAP, NAT, POLICY, ROUTE, ROUTER, Router, Routes,
            route_rows::NODE_SETS,
        },
        rows::Rows,
        topology::BridgeGroup,
    },
    ovsdb::{
        Atom, Change, Clause, Datum, Function, MonitorCondition, MonitorRequest, TableRequest, Uuid,
    },
};

/// A next hop, and whether the packets that it gets are IPv4: OVN can route them through an address of the other family.
pub(crate) type NextHop = (IpAddr, bool);

/// Where the gateway routers of this chassis send packets for off-link addresses.
#[derive(Debug, Default)]
pub struct Routing {
    routes: Routes,
    has_changed: bool,
    /// The monitor conditions that [`update`](Self::update) has last returned, by table.
    conditions: BTreeMap<&'static str, MonitorCondition>,
    /// All next hops, including those whose BFD session is down: they may be back at any time.
    next_hops: BTreeSet<NextHop>,
    /// For each route without a next hop: whether it is for IPv4, and its output port. `None` stands for any port, and
    /// is also the entry for a reroute policy with an `output_port`.
    untraceable: BTreeSet<(bool, Option<Arc<str>>)>,
}

impl Routing {
    /// Extends a northbound monitor request by the tables and columns that [`Routing`] needs.
    #[must_use]
    pub fn monitored(mut request: MonitorRequest) -> MonitorRequest {
        let with_optional = |table, columns: &str| {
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
            *table = with_optional(table.clone(), columns);
        }

        let policies = TableRequest::new(POLICY, ["priority", "action", "match", "nexthop"]);
        let policies = with_optional(policies, "nexthops output_port bfd_sessions");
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

    /// Extends a southbound monitor request by the tunnel endpoints, which are addresses of nodes.
    #[doc(hidden)]
    #[must_use]
    pub fn monitored_in_southbound(request: MonitorRequest) -> MonitorRequest {
        request.table(TableRequest::new(ENCAP, ["ip"]))
    }

    /// Stores changed northbound and southbound rows. Call [`update`](Self::update) afterwards.
    pub fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            // Each pod can add an SNAT rule to its gateway router, and `update` reads none.
            let without_nat = |routes: &Routes| {
                let router = routes.routers.get(&change.uuid).cloned();
                router.map(|router| Router {
                    nat: Vec::new(),
                    ..router
                })
            };
            let before = without_nat(&self.routes);
            let has_changed = self
                .routes
                .apply(&change.table, change.uuid, change.new.as_ref());
            self.has_changed |= match &*change.table {
                NAT => false,
                ROUTER => before != without_nat(&self.routes),
                _ => has_changed,
            };
        }
    }

    /// Recomputes the next hops after [`apply`](Self::apply). Returns the northbound monitor conditions that must
    /// change, by table.
    pub fn update(&mut self, _rows: &Rows) -> Vec<(&'static str, MonitorCondition)> {
        if !mem::take(&mut self.has_changed) {
            return Vec::new();
        }

        self.next_hops.clear();
        self.untraceable.clear();
        for route in self.routes.routes.values().filter(|route| !route.discards) {
            match route.next_hop {
                Some(next_hop) => self.next_hops.insert((next_hop, route.is_ipv4)),
                // The router resolves each destination.
                None => self
                    .untraceable
                    .insert((route.is_ipv4, route.output_port.clone())),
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
                if policy.output_port.is_some() {
                    self.untraceable.insert((is_ipv4, None));
                }
            }
        }

        let policies = self
            .routes
            .routers
            .values()
            .flat_map(|router| &router.policies);
        let wanted = [
            (ROUTE, self.route_clauses()),
            (POLICY, policies.map(uuid_clause).collect()),
        ];
        let mut changed = Vec::new();
        for (table, clauses) in wanted {
            let condition = MonitorCondition::AnyOf(clauses);
            let previous = self.conditions.insert(table, condition.clone());
            if previous.as_ref() != Some(&condition) {
                changed.push((table, condition));
            }
        }
        changed
    }

    /// The monitor clauses that select the gateway routers' routes, by port or by UUID. Other routers have routes for
    /// every node and network, which are not wanted. All clauses are `==`: only then does ovsdb-server use an index.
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
        let by_row = routes.filter(|uuid| !is_covered(uuid)).map(uuid_clause);
        by_port.chain(by_row).collect()
    }

    pub(crate) const fn routes(&self) -> &Routes {
        &self.routes
    }

    /// The next hops of all routes and reroute policies, on whichever network they are.
    pub(crate) fn next_hops(&self) -> impl Iterator<Item = NextHop> {
        self.next_hops.iter().copied()
    }

    /// The next hops on a group's external network, except the made-up one of the masquerade subnet.
    #[doc(hidden)]
    #[must_use]
    pub fn next_hops_on(&self, group: &BridgeGroup) -> BTreeSet<IpAddr> {
        let on_link = &group.on_link;
        let hops = self
            .next_hops()
            .map(|(hop, _)| hop)
            .chain(on_link.next_hops());
        hops.filter(|hop| on_link.contains(*hop) && !on_link.is_masquerade(*hop))
            .collect()
    }

    /// The external addresses of the SNAT rules of a group's routers.
    #[doc(hidden)]
    #[must_use]
    pub fn snat_addresses(&self, group: &BridgeGroup) -> BTreeSet<IpAddr> {
        let names: BTreeSet<_> = group.routers().map(|router| &router.name).collect();
        let routers = self
            .routes
            .routers
            .values()
            .filter(|router| names.contains(&router.name));
        let rules = routers.flat_map(|router| self.routes.snat_of(router));
        rules.map(|rule| rule.outside).collect()
    }

    pub(crate) fn is_next_hop(&self, ip: IpAddr) -> bool {
        self.next_hops
            .range((ip, false)..=(ip, true))
            .next()
            .is_some()
    }

    /// Whether a router of the group may send off-link packets of this family to a MAC that no known next hop has.
    pub(crate) fn has_untraceable_route(&self, group: &BridgeGroup, is_ipv4: bool) -> bool {
        let is_external =
            |port: &Arc<str>| group.routers().any(|router| router.external_port == *port);
        let mut routes = self.untraceable.iter();
        routes.any(|(family, port)| *family == is_ipv4 && port.as_ref().is_none_or(is_external))
    }
}

fn uuid_clause(uuid: &Uuid) -> Clause {
    Clause::equal("_uuid", *uuid)
}

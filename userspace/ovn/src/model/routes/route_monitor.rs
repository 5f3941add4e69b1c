//! Monitors the gateway routers' routes and exposes the next hop information needed for redirects.
//!
//! A redirect rewrites the destination MAC of a router's outgoing packets.
//!
//! A bridge group only tracks next hops for routes with an explicit output port. Redirects need to
//! account for all other off-link traffic too, or they would divert it by accident.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use neighsteer_ovsdb::{
    cache::Change,
    value::{Atom, Datum, Uuid},
    wire::{
        condition::{Clause, Function},
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
    },
};

use crate::model::{
    routes::{
        ADDRESS_SET, BFD, ENCAP, NAT, POLICY, ROUTE, ROUTER, Router, Routes, route_rows::NODE_SETS,
    },
    rows::Rows,
    topology::BridgeGroup,
};

/// A next hop as `(address, carries_ipv4)`. The address doesn't imply the family of the traffic,
/// because OVN can route through a next hop in the other family.
pub(crate) type NextHop = (IpAddr, bool);

/// The values of `is_ipv4` for IPv4 and IPv6.
const BOTH_FAMILIES: [bool; 2] = [true, false];

/// Tracks where the local gateway routers send off-link traffic.
#[derive(Debug, Default)]
pub struct Routing {
    pub(crate) routes: Routes,
    has_changed: bool,
    /// The monitor conditions last returned by [`update`](Self::update), keyed by table.
    conditions: BTreeMap<&'static str, MonitorCondition>,
    /// All next hops. Hops that BFD reports as down are included because they may recover at any
    /// time.
    next_hops: BTreeSet<NextHop>,
    untracked: BTreeSet<UntrackedRoute>,
}

/// A rule that may send packets to a MAC the agent does not track: a route without a next hop, or a
/// reroute policy that sets `output_port`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct UntrackedRoute {
    is_ipv4: bool,
    /// `None` matches any port, and is used for all policies.
    output_port: Option<Arc<str>>,
}

impl Routing {
    /// Adds the tables and columns that [`Routing`] needs to a northbound monitor request.
    #[must_use]
    pub fn add_northbound_tables(mut request: MonitorRequest) -> MonitorRequest {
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
        let policies = with_optional(
            policies,
            "nexthops output_port bfd_sessions options external_ids",
        );
        let snat = TableRequest::new(NAT, ["type", "logical_ip", "external_ip"]);
        let snat = with_optional(snat, "external_ids");
        let nodes = TableRequest::new(ADDRESS_SET, ["addresses", "external_ids"]);
        let node_sets = NODE_SETS.map(|ids| {
            let text = |text: &str| Atom::String(text.into());
            let ids = Datum::map(ids.map(|(key, value)| (text(key), text(value))));
            Clause::new("external_ids", Function::Includes, ids)
        });
        // Start with no policies. `update` selects those that the gateway routers refer to.
        let no_rows = MonitorCondition::AnyOf(Vec::new());
        request
            .table(policies.filter(no_rows))
            .table(snat.filter(MonitorCondition::AnyOf(vec![Clause::equal("type", "snat")])))
            .table(nodes.filter(MonitorCondition::AnyOf(node_sets.into())))
            .table(TableRequest::new(BFD, ["logical_port", "dst_ip", "status"]))
    }

    /// Adds tunnel endpoints to a southbound monitor request, as a source of node addresses.
    #[must_use]
    pub fn add_southbound_tables(request: MonitorRequest) -> MonitorRequest {
        request.table(TableRequest::new(ENCAP, ["ip"]))
    }

    /// Stores changed northbound and southbound rows. Call [`update`](Self::update) afterwards.
    pub fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            // Ignore NAT changes. Any pod can add an SNAT rule, and `update` doesn't use them.
            let router_without_nat = |routes: &Routes| {
                let router = routes.routers.get(&change.uuid).cloned();
                router.map(|router| Router {
                    nat: Vec::new(),
                    ..router
                })
            };
            let before = router_without_nat(&self.routes);
            let has_changed = self
                .routes
                .apply(&change.table, change.uuid, change.new.as_ref());
            self.has_changed |= match &*change.table {
                NAT => false,
                ROUTER => before != router_without_nat(&self.routes),
                _ => has_changed,
            };
        }
    }

    /// Recomputes the next hops after [`apply`](Self::apply). Returns the northbound monitor
    /// conditions that must change, by table. `_rows` is unused.
    pub fn update(&mut self, _rows: &Rows) -> Vec<(&'static str, MonitorCondition)> {
        if !mem::take(&mut self.has_changed) {
            return Vec::new();
        }

        self.recompute_next_hops();
        self.update_conditions()
    }

    /// Rebuilds `next_hops` and `untracked` from the stored routes and policies.
    fn recompute_next_hops(&mut self) {
        self.next_hops.clear();
        self.untracked.clear();
        for route in self.routes.routes.values().filter(|route| !route.discards) {
            match route.next_hop {
                Some(next_hop) => self.next_hops.insert((next_hop, route.is_ipv4)),
                // Without a next hop, the router resolves each destination directly.
                None => self.untracked.insert(UntrackedRoute {
                    is_ipv4: route.is_ipv4,
                    output_port: route.output_port.clone(),
                }),
            };
        }
        for policy in self.routes.policies.values() {
            // Any next hop could carry either IP family.
            let hops = policy
                .next_hops
                .iter()
                .flat_map(|&hop| BOTH_FAMILIES.map(|is_ipv4| (hop, is_ipv4)));
            for (hop, is_ipv4) in hops.filter(|(_, is_ipv4)| policy.may_match(*is_ipv4)) {
                self.next_hops.insert((hop, is_ipv4));
                // An explicit port allows an arbitrary next hop, whose rows the mirror doesn't
                // track.
                if policy.output_port.is_some() {
                    self.untracked.insert(UntrackedRoute {
                        is_ipv4,
                        output_port: None,
                    });
                }
            }
        }
    }

    /// Selects the routes and policies that the gateway routers refer to. Returns the monitor
    /// conditions that have changed, by table.
    fn update_conditions(&mut self) -> Vec<(&'static str, MonitorCondition)> {
        let policies = self
            .routes
            .routers
            .values()
            .flat_map(|router| &router.policies);
        let desired = [
            (ROUTE, self.route_clauses()),
            (POLICY, policies.map(uuid_clause).collect()),
        ];
        let mut changed = Vec::new();
        for (table, clauses) in desired {
            let condition = MonitorCondition::AnyOf(clauses);
            let previous = self.conditions.insert(table, condition.clone());
            if previous.as_ref() != Some(&condition) {
                changed.push((table, condition));
            }
        }
        changed
    }

    /// Builds monitor clauses that select gateway router routes by port or UUID. This excludes
    /// other routers, which have routes for every node and network. We only use `==`, because
    /// ovsdb-server can't use an index otherwise.
    fn route_clauses(&self) -> Vec<Clause> {
        let routers = self.routes.routers.values();
        let ports: BTreeSet<&str> = routers
            .clone()
            .flat_map(|router| self.routes.ports_of(router))
            .map(|port| &*port.name)
            .collect();
        let is_selected_by_port = |uuid: &Uuid| {
            self.routes
                .routes
                .get(uuid)
                .and_then(|route| route.output_port.as_deref())
                .is_some_and(|port| ports.contains(port))
        };
        let routes = routers.flat_map(|router| &router.routes);
        let by_port = ports.iter().map(|port| Clause::equal("output_port", *port));
        let by_uuid = routes
            .filter(|uuid| !is_selected_by_port(uuid))
            .map(uuid_clause);
        by_port.chain(by_uuid).collect()
    }

    pub const fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Iterates over the next hops for all routes and reroute policies, on any network.
    pub(crate) fn next_hops(&self) -> impl Iterator<Item = NextHop> {
        self.next_hops.iter().copied()
    }

    /// Returns the next hops on the group's external network, excluding the dummy masquerade next
    /// hop.
    #[must_use]
    pub fn next_hops_on(&self, group: &BridgeGroup) -> BTreeSet<IpAddr> {
        let on_link = &group.on_link;
        self.next_hops()
            .map(|(hop, _)| hop)
            .chain(on_link.next_hops())
            .filter(|hop| on_link.contains(*hop) && !on_link.is_masquerade(*hop))
            .collect()
    }

    /// Returns the external SNAT addresses used by the group's routers.
    #[must_use]
    pub fn snat_addresses(&self, group: &BridgeGroup) -> BTreeSet<IpAddr> {
        let names: BTreeSet<_> = group.routers().map(|router| &router.name).collect();
        self.routes
            .routers
            .values()
            .filter(|router| names.contains(&router.name))
            .flat_map(|router| self.routes.snat_of(router))
            .map(|rule| rule.external_ip)
            .collect()
    }

    pub(crate) fn is_next_hop(&self, ip: IpAddr) -> bool {
        BOTH_FAMILIES
            .into_iter()
            .any(|is_ipv4| self.next_hops.contains(&(ip, is_ipv4)))
    }

    /// Returns `true` if a router in `group` might send off-link traffic in this family to a MAC
    /// other than a known next hop.
    pub(crate) fn has_untracked_route(&self, group: &BridgeGroup, is_ipv4: bool) -> bool {
        let is_external =
            |port: &Arc<str>| group.routers().any(|router| router.external_port == *port);
        self.untracked.iter().any(|route| {
            route.is_ipv4 == is_ipv4 && route.output_port.as_ref().is_none_or(is_external)
        })
    }
}

fn uuid_clause(uuid: &Uuid) -> Clause {
    Clause::equal("_uuid", *uuid)
}

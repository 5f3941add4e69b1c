//! Stores logical routes and policies, works out which ones northd uses, and classifies their next
//! hops. The rest of the crate accesses this shared model through the following views:
//!
//! | view | built from | used by |
//! | --- | --- | --- |
//! | [`OnLink`](crate::model::topology::OnLink) | routes through an external port | the mirror and the resolver |
//! | [`Routing`] | the agent's monitors | the redirect |
//! | [`NextHops`] | the agent's monitors | incidents and the `neighbors` command |
//! | [`Northbound`](crate::model::gateway::Northbound) | a snapshot of the zone | the `why` command |

mod next_hops;
mod route_monitor;
mod route_rows;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_ovsdb::value::{Row, Uuid};

pub(crate) use self::route_rows::{BfdSession, Policy, Router, RouterPort, Snat};
pub use self::{
    next_hops::{NextHop, NextHops, Outage},
    route_monitor::Routing,
};
use crate::model::{rows::monitored::Table, static_route::Route};

// Table names.
pub(crate) const ROUTER: &str = Table::LogicalRouter.name();
pub(crate) const PORT: &str = Table::LogicalRouterPort.name();
pub(crate) const ROUTE: &str = Table::StaticRoute.name();
pub(crate) const POLICY: &str = "Logical_Router_Policy";
pub(crate) const NAT: &str = "NAT";
pub(crate) const BFD: &str = "BFD";
pub(crate) const ADDRESS_SET: &str = "Address_Set";
/// The southbound table that lists tunnel endpoints for every chassis. The other tables here are
/// northbound.
pub(crate) const ENCAP: &str = "Encap";

/// Routers, ports, routes, policies, SNAT rules and BFD sessions, keyed by row UUID.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    pub(crate) routers: BTreeMap<Uuid, Router>,
    pub(crate) ports: BTreeMap<Uuid, RouterPort>,
    pub(crate) routes: BTreeMap<Uuid, Route>,
    pub(crate) policies: BTreeMap<Uuid, Policy>,
    snat: BTreeMap<Uuid, Snat>,
    sessions: BTreeMap<Uuid, BfdSession>,
    /// Cluster node addresses, keyed by the `Address_Set` or `Encap` row they came from.
    nodes: BTreeMap<Uuid, Vec<IpAddr>>,
}

/// The egress port for a next hop, and whether northd uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit<'a> {
    /// The next hop is in use and reached through this port.
    Used(&'a RouterPort),
    /// The next hop is behind this port, but northd does not use it because its BFD session is
    /// down.
    BfdDown(&'a RouterPort),
    /// The rule's `output_port` doesn't exist on the router, or none of its ports is in the next
    /// hop's subnet.
    NoPort,
}

impl Routes {
    /// Inserts or updates a row, or removes it if `row` is `None`. Returns `true` if anything
    /// changed.
    pub(crate) fn apply(&mut self, table: &str, uuid: Uuid, row: Option<&Row>) -> bool {
        match table {
            ROUTER => put(&mut self.routers, uuid, row.map(Router::from_row)),
            PORT => put(&mut self.ports, uuid, row.map(RouterPort::from_row)),
            ROUTE => put(&mut self.routes, uuid, row.and_then(Route::from_row)),
            POLICY => put(&mut self.policies, uuid, row.map(Policy::from_row)),
            NAT => put(&mut self.snat, uuid, row.and_then(Snat::from_row)),
            BFD => put(&mut self.sessions, uuid, row.and_then(BfdSession::from_row)),
            ADDRESS_SET => put(
                &mut self.nodes,
                uuid,
                row.and_then(route_rows::parse_node_set),
            ),
            ENCAP => put(
                &mut self.nodes,
                uuid,
                row.and_then(route_rows::parse_tunnel_endpoint),
            ),
            _ => false,
        }
    }

    pub fn router(&self, name: &str) -> Option<&Router> {
        self.routers.values().find(|router| &*router.name == name)
    }

    pub(crate) fn ports_of<'a>(
        &'a self,
        router: &'a Router,
    ) -> impl Iterator<Item = &'a RouterPort> {
        resolve_refs(&self.ports, &router.ports)
    }

    pub fn routes_of<'a>(&'a self, router: &'a Router) -> impl Iterator<Item = &'a Route> {
        resolve_refs(&self.routes, &router.routes)
    }

    pub(crate) fn policies_of<'a>(
        &'a self,
        router: &'a Router,
    ) -> impl Iterator<Item = &'a Policy> {
        resolve_refs(&self.policies, &router.policies)
    }

    pub(crate) fn snat_of<'a>(&'a self, router: &'a Router) -> impl Iterator<Item = &'a Snat> {
        resolve_refs(&self.snat, &router.nat)
    }

    /// Returns the router's port whose subnet contains `ip`.
    pub(crate) fn port_towards<'a>(
        &'a self,
        router: &'a Router,
        ip: IpAddr,
    ) -> Option<&'a RouterPort> {
        self.ports_of(router)
            .find(|port| port.networks.iter().any(|network| network.contains(ip)))
    }

    /// Resolves the egress port and BFD state for a route. Not meaningful for discard routes.
    pub(crate) fn route_exit<'a>(&'a self, router: &'a Router, route: &Route) -> Exit<'a> {
        let port = match (&route.output_port, route.next_hop) {
            (Some(name), _) => self.ports_of(router).find(|port| port.name == *name),
            (None, Some(hop)) => self.port_towards(router, hop),
            (None, None) => None,
        };
        let is_down = resolve_refs(&self.sessions, route.bfd.as_slice())
            .any(|session| session.is_down && Some(session.peer) == route.next_hop);
        exit_through(port, is_down)
    }

    /// Resolves the egress port and BFD state for one next hop in a reroute policy.
    pub(crate) fn policy_exit<'a>(
        &'a self,
        router: &'a Router,
        policy: &Policy,
        hop: IpAddr,
    ) -> Exit<'a> {
        let port = match policy.output_port {
            Some(port) => self.ports.get(&port),
            None => self.port_towards(router, hop),
        };
        let is_down = resolve_refs(&self.sessions, &policy.bfd).any(|session| {
            session.is_down
                && session.peer == hop
                && port.is_some_and(|port| port.name == session.port)
        });
        exit_through(port, is_down)
    }

    /// The BFD session between a router port and a next hop.
    pub fn session(&self, port: &str, hop: IpAddr) -> Option<&BfdSession> {
        self.sessions
            .values()
            .find(|session| *session.port == *port && session.peer == hop)
    }

    /// Iterates over the node addresses found in OVN-Kubernetes address sets and tunnel endpoints.
    pub fn node_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.nodes.values().flatten().copied()
    }
}

const fn exit_through(port: Option<&RouterPort>, is_down: bool) -> Exit<'_> {
    match port {
        None => Exit::NoPort,
        Some(port) if is_down => Exit::BfdDown(port),
        Some(port) => Exit::Used(port),
    }
}

fn resolve_refs<'a, T>(
    rows: &'a BTreeMap<Uuid, T>,
    references: &'a [Uuid],
) -> impl Iterator<Item = &'a T> {
    references.iter().filter_map(|uuid| rows.get(uuid))
}

/// Stores a row, or removes it if `row` is `None`. Returns whether `rows` has changed.
fn put<T: PartialEq>(rows: &mut BTreeMap<Uuid, T>, uuid: Uuid, row: Option<T>) -> bool {
    let has_changed = rows.get(&uuid) != row.as_ref();
    match row {
        Some(row) => rows.insert(uuid, row),
        None => rows.remove(&uuid),
    };
    has_changed
}

//! The path that a pod's packet takes through its network's logical routers: routes by longest prefix, then policies.

mod policy;
mod rows;
#[cfg(test)]
mod tests;

use std::{cmp::Reverse, collections::BTreeSet, net::IpAddr, sync::Arc};

pub use self::rows::{Northbound, Pod};
use self::{
    policy::Packet,
    rows::{Policy, Router, RouterPort},
};
use crate::topology::{GatewayRouter, Prefix};

/// A packet passes the cluster router and the gateway router.
const MAX_ROUTERS: usize = 3;

/// Where a packet ends up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// It leaves by the gateway router's external port.
    External {
        /// The neighbors that it is sent to: the address itself, or all next hops of the best routes.
        next_hops: Vec<IpAddr>,
        /// Its source address after the router's SNAT, if that is known.
        source: Option<IpAddr>,
    },
    /// It is handed to the host by the management port, as in gateway mode local.
    Host,
    /// It is for a pod subnet or another internal subnet of the network.
    Internal(Prefix),
    /// It is for this Service, as `namespace/name`.
    Service(Arc<str>),
    /// It is rerouted to this address of another node, as for an EgressIP there.
    OtherNode(IpAddr),
    /// This router has no route for it.
    NoRoute(Arc<str>),
    /// A router drops it by a route or policy.
    Dropped {
        /// The router.
        router: Arc<str>,
        /// The route or policy.
        rule: String,
    },
    /// It depends on a policy whose match cannot be evaluated from the addresses alone.
    Undecided {
        /// The router.
        router: Arc<str>,
        /// The policy.
        rule: String,
    },
}

/// A router's choice.
struct Forwarding<'a> {
    /// The prefix of the route, if it was chosen by destination and no policy overrides it.
    subnet: Option<Prefix>,
    /// None if the destination is directly connected.
    next_hops: BTreeSet<IpAddr>,
    port: Option<&'a RouterPort>,
}

impl Northbound {
    /// The path from a network's pods on this node, or from the pod with these addresses, to `destination`.
    #[must_use]
    pub fn path(&self, gateway: &GatewayRouter, pod: &[IpAddr], destination: IpAddr) -> Path {
        let no_route = || Path::NoRoute(Arc::clone(&gateway.name));
        let Some(own) = self.routers.iter().find(|it| it.name == gateway.name) else {
            return no_route();
        };
        let is_external = |port: &RouterPort| port.name == gateway.external_port;
        let is_own = |port: &RouterPort| port.has(destination);
        if let Some(service) = self.services.get(&destination)
            && !self.ports_of(own).any(is_own)
        {
            return Path::Service(Arc::clone(service));
        }
        let is_of_family = |ip: &IpAddr| ip.is_ipv4() == destination.is_ipv4();
        let management = self.management_addresses(&gateway.name);
        // With an egress-gateway bridge, a router has two external ports.
        let external = format!("rtoe-{}", gateway.name);
        let inner = self.ports_of(own);
        let inner = inner.filter(|port| !is_external(port) && !port.name.ends_with(&external));
        let inner = inner.flat_map(|port| &port.networks).map(|it| it.address);
        // The management port is in the subnet of this node's pods, and has no policies of a pod's own.
        let sources = pod.iter().chain(management).copied().chain(inner);
        let Some(source) = { sources }.find(is_of_family) else {
            return no_route();
        };
        let is_cluster_router = |it: &&Router| it.is_cluster_router && it.network == own.network;
        let mut router = self.routers.iter().find(is_cluster_router).unwrap_or(own);
        let mut previous = source;
        for _ in 0..MAX_ROUTERS {
            let inport = self.port_towards(router, previous);
            let packet = Packet {
                inport: inport.map(|port| &*port.name),
                source,
                destination,
            };
            let forwarding = match self.forward(router, &packet) {
                Ok(forwarding) => forwarding,
                Err(path) => return path,
            };
            let hops = forwarding.next_hops;
            if forwarding.port.is_some_and(is_external) {
                return Path::External {
                    next_hops: match hops.is_empty() {
                        true => vec![destination],
                        false => hops.into_iter().collect(),
                    },
                    source: self.snat(router, source),
                };
            }
            let is_gateway = |hop: &IpAddr| self.ports_of(own).any(|port| port.has(*hop));
            match (forwarding.subnet, hops.iter().copied().find(is_gateway)) {
                _ if hops.iter().any(|hop| management.contains(hop)) => return Path::Host,
                (_, Some(hop)) if router.name != own.name => (router, previous) = (own, hop),
                (Some(subnet), _) => return Path::Internal(subnet),
                (None, _) => {
                    return hops
                        .first()
                        .map_or_else(no_route, |it| Path::OtherNode(*it));
                }
            }
        }
        no_route()
    }

    fn forward<'a>(
        &'a self,
        router: &'a Router,
        packet: &Packet<'_>,
    ) -> Result<Forwarding<'a>, Path> {
        let routed = self.route(router, packet)?;
        let policies = router
            .policies
            .iter()
            .filter_map(|it| self.policies.get(it));
        let mut policies: Vec<_> = policies.collect();
        policies.sort_by_key(|policy| Reverse(policy.priority));
        // An `allow` that may match matters only above a policy that changes the path.
        let mut doubt: Option<&Policy> = None;
        for policy in policies {
            let matches = packet.matches(&policy.matches, &self.address_sets);
            let name = Arc::clone(&router.name);
            let undecided = |policy: &Policy| Path::Undecided {
                router: Arc::clone(&router.name),
                rule: policy.to_string(),
            };
            match (matches, &*policy.action, doubt) {
                (Some(false), ..) => {}
                (Some(true), "allow", _) => break,
                (None, "allow", _) => doubt = doubt.or(Some(policy)),
                (Some(true), _, Some(doubt)) => return Err(undecided(doubt)),
                (Some(true), "drop", None) => {
                    let rule = policy.to_string();
                    return Err(Path::Dropped { router: name, rule });
                }
                (Some(true), "reroute", None) => {
                    let first = policy.next_hops.first();
                    return Ok(Forwarding {
                        subnet: None,
                        next_hops: policy.next_hops.iter().copied().collect(),
                        port: first.and_then(|hop| self.port_towards(router, *hop)),
                    });
                }
                _ => return Err(undecided(policy)),
            }
        }
        Ok(routed)
    }

    /// The longest prefix wins. Of equal ones a connected network goes first, and a route by source last.
    fn route<'a>(
        &'a self,
        router: &'a Router,
        packet: &Packet<'_>,
    ) -> Result<Forwarding<'a>, Path> {
        let connected = self.ports_of(router).flat_map(|port| {
            let networks = port.networks.iter();
            let networks = networks.filter(|it| it.contains(packet.destination));
            networks.map(move |it| ((it.length, 2), Some(it.network()), None, Some(port)))
        });
        let routes = router.routes.iter().filter_map(|it| self.routes.get(it));
        let routes = routes.filter_map(|route| {
            let (address, rank, subnet) = match route.is_by_source {
                true => (packet.source, 0, None),
                false => (packet.destination, 1, Some(route.prefix)),
            };
            let port = match (&route.output_port, route.next_hop) {
                (Some(name), _) => Some(self.ports_of(router).find(|it| it.name == *name)?),
                // northd ignores a route whose next hop is in no network of the router.
                (None, Some(hop)) => Some(self.port_towards(router, hop)?),
                (None, None) => None,
            };
            let rank = (route.prefix.length, rank);
            (route.prefix.contains(address)).then_some((rank, subnet, Some(route), port))
        });
        let mut best: Vec<_> = connected.chain(routes).collect();
        let rank = best.iter().map(|(rank, ..)| *rank).max();
        best.retain(|(other, ..)| Some(*other) == rank);
        let router = Arc::clone(&router.name);
        match best.first() {
            None => Err(Path::NoRoute(router)),
            Some((_, _, Some(route), _)) if route.discards => {
                let rule = format!("the discard route for {}", route.prefix);
                Err(Path::Dropped { router, rule })
            }
            Some((_, subnet, _, port)) => Ok(Forwarding {
                subnet: *subnet,
                next_hops: best.iter().filter_map(|it| it.2?.next_hop).collect(),
                port: *port,
            }),
        }
    }

    fn ports_of<'a>(&'a self, router: &'a Router) -> impl Iterator<Item = &'a RouterPort> {
        router.ports.iter().filter_map(|it| self.ports.get(it))
    }

    fn port_towards<'a>(&'a self, router: &'a Router, ip: IpAddr) -> Option<&'a RouterPort> {
        let mut ports = self.ports_of(router);
        ports.find(|port| port.networks.iter().any(|it| it.contains(ip)))
    }

    fn snat(&self, router: &Router, source: IpAddr) -> Option<IpAddr> {
        let rules = router.nat.iter().filter_map(|it| self.snat.get(it));
        let rules = rules.filter(|(inside, _)| inside.contains(source));
        let (_, outside) = rules.max_by_key(|(inside, _)| inside.length)?;
        Some(*outside)
    }

    /// The management port is `k8s-SUFFIX` if the gateway router is `GR_SUFFIX`.
    fn management_addresses(&self, gateway: &str) -> &[IpAddr] {
        let suffix = gateway.strip_prefix("GR_");
        let addresses = suffix.and_then(|suffix| self.management.get(suffix));
        addresses.map_or(&[], Vec::as_slice)
    }
}

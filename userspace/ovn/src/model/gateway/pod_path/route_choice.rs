//! Simulates a single router's forwarding decision: a longest-prefix route lookup followed by
//! policy evaluation.

use std::{cmp::Reverse, collections::BTreeSet, net::IpAddr, sync::Arc};

use super::{Northbound, Path, policy_match::Packet};
use crate::model::{
    prefix::Prefix,
    routes::{Exit, Policy, Router, RouterPort},
    static_route::Route,
};

// Tie-breakers for routes with the same prefix length. The highest wins.
const CONNECTED_TIE_BREAKER: u8 = 2;
const DESTINATION_ROUTE_TIE_BREAKER: u8 = 1;
const SOURCE_ROUTE_TIE_BREAKER: u8 = 0;

/// The precedence of a matching route. Fields are compared in order, and the highest rank wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    prefix_length: u8,
    tie_breaker: u8,
}

/// A connected network or static route that matches a packet.
struct Candidate<'a> {
    rank: Rank,
    subnet: Option<Prefix>,
    /// `None` for a connected network.
    route: Option<&'a Route>,
    port: Option<&'a RouterPort>,
}

/// Where a router sends a packet.
pub(super) struct Forwarding<'a> {
    /// The matched destination prefix. `None` for source-based routes and policy reroutes.
    pub(super) subnet: Option<Prefix>,
    /// Candidate next hops. Empty if the destination is directly connected.
    pub(super) next_hops: BTreeSet<IpAddr>,
    pub(super) port: Option<&'a RouterPort>,
}

/// A next hop that northd does not use, although its route or policy matches the packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusedNextHop {
    pub router: Arc<str>,
    /// A human-readable description of the route or policy.
    pub rule: String,
    pub next_hop: IpAddr,
    /// `true` if the BFD session is down, `false` if the next hop is unreachable from any router
    /// port.
    pub is_bfd_down: bool,
    /// Whether the same route or policy has another next hop that is used instead.
    pub has_alternative: bool,
}

impl UnusedNextHop {
    /// Returns `None` if `exit` shows that northd does use the next hop.
    fn new(
        router: &Router,
        rule: &impl ToString,
        next_hop: IpAddr,
        exit: Exit<'_>,
        has_alternative: bool,
    ) -> Option<Self> {
        let is_bfd_down = match exit {
            Exit::Used(_) => return None,
            Exit::BfdDown(_) => true,
            // Link-local next hops are reachable from every port, and northd picks one arbitrarily.
            Exit::NoPort if matches!(next_hop, IpAddr::V6(ip) if ip.is_unicast_link_local()) => {
                return None;
            }
            Exit::NoPort => false,
        };
        Some(Self {
            router: Arc::clone(&router.name),
            rule: rule.to_string(),
            next_hop,
            is_bfd_down,
            has_alternative,
        })
    }
}

impl Northbound {
    /// Applies the router's routes and then its policies. If the packet isn't forwarded, the final
    /// outcome is returned as `Err`. Matching next hops that northd ignores are appended to
    /// `unused`.
    pub(super) fn forward<'a>(
        &'a self,
        router: &'a Router,
        packet: &Packet<'_>,
        unused: &mut Vec<UnusedNextHop>,
    ) -> Result<Forwarding<'a>, Path> {
        let initial_len = unused.len();
        let routed = self.route(router, packet, unused)?;
        let added_by_routes = initial_len..unused.len();

        let mut policies: Vec<_> = self
            .routes
            .policies_of(router)
            .filter(|policy| !policy.is_in_chain)
            .collect();
        policies.sort_by_key(|policy| Reverse(policy.priority));
        // An `allow` that we can't evaluate only matters if a lower-priority policy would change
        // the path.
        let mut uncertain_allow: Option<&Policy> = None;
        for policy in policies {
            let matches = packet.matches(&policy.matches, &self.address_sets);
            let rerouted = self.reroute(router, policy);
            // Report ignored next hops only if the packet certainly reaches and matches the policy.
            if matches == Some(true) && uncertain_allow.is_none() {
                unused.extend(policy.next_hops.iter().filter_map(|&hop| {
                    let exit = self.routes.policy_exit(router, policy, hop);
                    UnusedNextHop::new(router, policy, hop, exit, rerouted.is_some())
                }));
            }
            let undecided = |policy: &Policy| Path::Undecided {
                router: Arc::clone(&router.name),
                rule: policy.to_string(),
            };

            let action = &*policy.action;
            let is_ignored_by_northd = action == "reroute" && rerouted.is_none();
            if matches == Some(false) || is_ignored_by_northd {
                continue;
            }
            let is_match_unknown = matches.is_none();
            if is_match_unknown {
                if action != "allow" {
                    return Err(undecided(policy));
                }
                uncertain_allow = uncertain_allow.or(Some(policy));
                continue;
            }

            // This is the first policy that certainly matches.
            if action == "allow" {
                break;
            }
            if let Some(allow) = uncertain_allow {
                return Err(undecided(allow));
            }
            if action == "drop" {
                let router = Arc::clone(&router.name);
                let rule = policy.to_string();
                return Err(Path::Dropped { router, rule });
            }
            // Any action other than a reroute is not modelled.
            let rerouted = rerouted.ok_or_else(|| undecided(policy))?;
            // The policy overrides the routes, so their unused next hops no longer matter.
            unused.drain(added_by_routes);
            return Ok(rerouted);
        }
        Ok(routed)
    }

    /// Applies a reroute policy. Returns `None` if northd ignores all of its next hops.
    fn reroute<'a>(&'a self, router: &'a Router, policy: &Policy) -> Option<Forwarding<'a>> {
        let used = policy.next_hops.iter().filter_map(|&hop| {
            match self.routes.policy_exit(router, policy, hop) {
                Exit::Used(port) => Some((hop, port)),
                Exit::BfdDown(_) | Exit::NoPort => None,
            }
        });
        let (_, port) = used.clone().next()?;
        Some(Forwarding {
            subnet: None,
            next_hops: used.map(|(hop, _)| hop).collect(),
            port: Some(port),
        })
    }

    /// Performs a longest-prefix lookup in the main routing table. Ties prefer connected networks,
    /// then destination routes, then source routes.
    fn route<'a>(
        &'a self,
        router: &'a Router,
        packet: &Packet<'_>,
        unused: &mut Vec<UnusedNextHop>,
    ) -> Result<Forwarding<'a>, Path> {
        let mut candidates = Vec::new();
        for port in self.routes.ports_of(router) {
            for network in &port.networks {
                if network.contains(packet.destination) {
                    candidates.push(Candidate {
                        rank: Rank {
                            prefix_length: network.length,
                            tie_breaker: CONNECTED_TIE_BREAKER,
                        },
                        subnet: Some(network.network()),
                        route: None,
                        port: Some(port),
                    });
                }
            }
        }

        let mut unusable_routes = Vec::new();
        for route in self
            .routes
            .routes_of(router)
            .filter(|route| route.table.is_empty())
        {
            let (address, tie_breaker, subnet) = if route.is_by_source {
                (packet.source, SOURCE_ROUTE_TIE_BREAKER, None)
            } else {
                (
                    packet.destination,
                    DESTINATION_ROUTE_TIE_BREAKER,
                    route.prefix,
                )
            };
            let Some(prefix) = route.prefix.filter(|prefix| prefix.contains(address)) else {
                continue;
            };
            let rank = Rank {
                prefix_length: prefix.length,
                tie_breaker,
            };
            let port = match self.routes.route_exit(router, route) {
                // A discard route needs no port.
                _ if route.discards => None,
                Exit::Used(port) => Some(port),
                exit => {
                    unusable_routes.push((rank, route, exit));
                    continue;
                }
            };
            candidates.push(Candidate {
                rank,
                subnet,
                route: Some(route),
                port,
            });
        }

        let best_rank = candidates.iter().map(|candidate| candidate.rank).max();
        candidates.retain(|candidate| Some(candidate.rank) == best_rank);

        // Only report unusable routes that would have won or tied.
        for (rank, route, exit) in unusable_routes {
            if best_rank.is_none_or(|best| rank >= best)
                && let Some(next_hop) = route.next_hop
            {
                let has_alternative = Some(rank) == best_rank;
                unused.extend(UnusedNextHop::new(
                    router,
                    route,
                    next_hop,
                    exit,
                    has_alternative,
                ));
            }
        }

        let router = Arc::clone(&router.name);
        let Some(best) = candidates.first() else {
            return Err(Path::NoRoute(router));
        };
        if let Some(route) = best.route
            && route.discards
        {
            let rule = route.to_string();
            return Err(Path::Dropped { router, rule });
        }
        Ok(Forwarding {
            subnet: best.subnet,
            next_hops: candidates
                .iter()
                .filter_map(|candidate| candidate.route?.next_hop)
                .collect(),
            port: best.port,
        })
    }
}

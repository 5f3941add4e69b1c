//! Classifies the next hops used by a bridge's routers, so that we can judge the impact when one
//! fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{Exit, Router, Routes};
use crate::{
    base::time::Millis,
    model::{prefix::Prefix, routes::Routing, static_route::Route, topology::BridgeGroup},
};

/// The role of a next hop. If several apply, the one declared last wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NextHop {
    /// The BFD session is down and traffic has failed over to other next hops.
    Withdrawn,
    /// Another cluster node that only routes to its own pods, as in a BGP setup without an overlay.
    Node,
    /// BFD is down for every next hop on the route, including this one.
    AllWithdrawn,
    /// One of several next hops that share a route's traffic.
    Ecmp,
    /// The only next hop that OVN uses for some route.
    Gateway,
}

/// Routes and policies that OVN has withdrawn because BFD is down for all their next hops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// A human-readable description of the first affected route or policy.
    pub first_rule: String,
    /// The number of affected routes and policies.
    pub count: usize,
    /// External ports on the affected routers.
    pub ports: BTreeSet<Arc<str>>,
    pub since: Millis,
}

/// Next hop classifications and route outages for a bridge's external network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextHops {
    hops: BTreeMap<IpAddr, NextHop>,
    /// Outages, keyed by the set of failed next hops.
    outages: BTreeMap<BTreeSet<IpAddr>, Outage>,
    /// External ports on UDN routers that don't have any policies. Every pod with an EgressIP adds
    /// a policy, so these routers serve no EgressIP.
    pub ports_without_egress_ip: BTreeSet<Arc<str>>,
}

/// The next hops for a policy or a set of equivalent routes. A group may have just one member.
struct EcmpGroup<'a> {
    /// The policy, or the first route, used to describe an outage.
    rule: &'a dyn ToString,
    /// Whether this could be a route to another node's pods. `false` for default and source-based
    /// routes.
    may_be_for_pods: bool,
    exits: Vec<(IpAddr, Exit<'a>)>,
}

impl NextHops {
    /// Reclassifies the next hops for `group`. `nodes` lists the addresses from Node objects, or is
    /// empty if they are unavailable.
    pub fn update(
        &mut self,
        routing: &Routing,
        group: &BridgeGroup,
        nodes: impl IntoIterator<Item = IpAddr>,
        now: Millis,
    ) {
        let routes = routing.routes();
        let mut nodes: BTreeSet<_> = nodes.into_iter().chain(routes.node_addresses()).collect();
        let external_ports: BTreeMap<_, _> = group
            .routers()
            .map(|router| (&router.name, &router.external_port))
            .collect();
        // The group's routers, each paired with its external port.
        let routers = routes
            .routers
            .values()
            .filter_map(|router| Some((router, *external_ports.get(&router.name)?)));
        nodes.extend(
            routers
                .clone()
                .flat_map(|(router, _)| routes.infer_node_hops(router)),
        );

        let previous = std::mem::take(self);
        for (router, port) in routers {
            let is_udn = router.network.is_some();
            let is_follower_without_egress_ip =
                is_udn && router.policies.is_empty() && *port != group.source.external_port;
            if is_follower_without_egress_ip {
                self.ports_without_egress_ip.insert(Arc::clone(port));
            }
            for ecmp in routes.ecmp_groups(router) {
                self.classify_group(&ecmp, port, &nodes, now);
            }
        }

        // An ongoing outage keeps its original start time.
        for (hops, outage) in &mut self.outages {
            outage.since = previous
                .outages
                .get(hops)
                .map_or(now, |previous| previous.since);
        }
    }

    /// Classifies the next hops in `ecmp` that are behind `external_port`, and records an
    /// outage if BFD is down for all of them.
    fn classify_group(
        &mut self,
        ecmp: &EcmpGroup<'_>,
        external_port: &Arc<str>,
        nodes: &BTreeSet<IpAddr>,
        now: Millis,
    ) {
        let active_hops: BTreeSet<_> = ecmp
            .exits
            .iter()
            .filter(|(_, exit)| matches!(exit, Exit::Used(_)))
            .map(|(hop, _)| hop)
            .collect();

        let mut lost_hops = BTreeSet::new();
        for &(hop, exit) in &ecmp.exits {
            let kind = match exit {
                Exit::NoPort => continue,
                Exit::Used(port) | Exit::BfdDown(port) if port.name != *external_port => continue,
                _ if ecmp.may_be_for_pods && nodes.contains(&hop) => NextHop::Node,
                Exit::BfdDown(_) if !active_hops.is_empty() => NextHop::Withdrawn,
                Exit::BfdDown(_) => {
                    lost_hops.insert(hop);
                    NextHop::AllWithdrawn
                }
                Exit::Used(_) if active_hops.len() > 1 => NextHop::Ecmp,
                Exit::Used(_) => NextHop::Gateway,
            };
            let existing = self.hops.entry(hop).or_insert(kind);
            *existing = kind.max(*existing);
        }

        if !lost_hops.is_empty() {
            let outage = self.outages.entry(lost_hops).or_insert_with(|| Outage {
                first_rule: ecmp.rule.to_string(),
                count: 0,
                ports: BTreeSet::new(),
                since: now,
            });
            outage.count += 1;
            outage.ports.insert(Arc::clone(external_port));
        }
    }

    pub fn get(&self, ip: IpAddr) -> Option<NextHop> {
        self.hops.get(&ip).copied()
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.hops.keys().copied()
    }

    pub fn outages(&self) -> impl Iterator<Item = (&BTreeSet<IpAddr>, &Outage)> {
        self.outages.iter()
    }
}

impl Routes {
    fn ecmp_groups<'a>(&'a self, router: &'a Router) -> impl Iterator<Item = EcmpGroup<'a>> {
        let mut by_prefix = BTreeMap::new();
        for route in self.routes_of(router) {
            let (Some(prefix), Some(hop)) = (route.prefix, route.next_hop) else {
                continue;
            };
            let key = (&route.table, route.is_by_source, prefix.network());
            let ecmp = by_prefix.entry(key).or_insert_with(|| EcmpGroup {
                rule: route,
                may_be_for_pods: !route.is_by_source && prefix.length > 0,
                exits: Vec::new(),
            });
            ecmp.exits.push((hop, self.route_exit(router, route)));
        }
        let policies = self.policies_of(router).map(move |policy| EcmpGroup {
            rule: policy,
            may_be_for_pods: true,
            exits: policy
                .next_hops
                .iter()
                .map(|hop| (*hop, self.policy_exit(router, policy, *hop)))
                .collect(),
        });
        by_prefix.into_values().chain(policies)
    }

    /// Infers which next hops are cluster nodes. A node has exactly one route, covering part of the
    /// pod network that the router SNATs, whereas a real router between nodes would have several.
    /// This also works for link-local next hops.
    fn infer_node_hops<'a>(&'a self, router: &'a Router) -> impl Iterator<Item = IpAddr> {
        let is_pod_subnet = |prefix: Prefix| {
            self.snat_of(router)
                .map(|rule| rule.logical_prefix)
                .any(|subnet| {
                    // A /0 does not count as a pod network.
                    let is_wider = subnet.length > 0 && subnet.length < prefix.length;
                    is_wider && subnet.contains(prefix.address)
                })
        };
        // Group the routes by next hop and by the IP family that they carry.
        let mut by_hop = BTreeMap::<(IpAddr, bool), Vec<&Route>>::new();
        for route in self.routes_of(router) {
            if let Some(hop) = route.next_hop {
                by_hop.entry((hop, route.is_ipv4)).or_default().push(route);
            }
        }
        by_hop
            .into_iter()
            .filter(move |(_, routes)| {
                let [only] = routes.as_slice() else {
                    return false;
                };
                !only.is_by_source && only.prefix.is_some_and(is_pod_subnet)
            })
            .map(|((hop, _is_ipv4), _routes)| hop)
    }
}

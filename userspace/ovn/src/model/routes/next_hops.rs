//! What each next hop of a bridge's routers is, and so what its failure means.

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

/// The kind of a next hop. If its routes give it several kinds, the greatest variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NextHop {
    /// The next hop's BFD session is down, and other next hops of the same routes get the packets.
    Withdrawn,
    /// The next hop is another node of the cluster, as with BGP and no overlay. Only that node's pods are behind it.
    Node,
    /// The BFD sessions to this next hop and to all other next hops of its route are down.
    Lost,
    /// One of several next hops that share the packets of a route.
    Ecmp,
    /// The only next hop that OVN uses for some route.
    Gateway,
}

/// Routes and policies that OVN has taken out, because the BFD sessions to all their next hops are down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    /// A description of the first such route or policy, for messages.
    pub(crate) example: String,
    /// The number of such routes and policies.
    pub(crate) count: usize,
    /// The external ports of the routers that have these routes and policies.
    pub(crate) ports: BTreeSet<Arc<str>>,
    pub(crate) since: Millis,
}

/// The kind of each next hop on a bridge's external network, and the routes that have lost all their next hops.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NextHops {
    hops: BTreeMap<IpAddr, NextHop>,
    /// The routes and policies without a working next hop, by their set of next hops.
    outages: BTreeMap<BTreeSet<IpAddr>, Outage>,
    /// The external ports of the UDN routers without a policy. Each pod with an EgressIP gives such a router one.
    pub(crate) without_egress_ip: BTreeSet<Arc<str>>,
}

/// One ECMP group, which may have a single member: the next hops of a router's equal routes, or of one policy.
struct EcmpGroup<'a> {
    rule: &'a dyn ToString,
    /// Whether a next hop that is a node may lead only to that node's pods. False for default routes and for routes by
    /// source address.
    may_be_for_pods: bool,
    exits: Vec<(IpAddr, Exit<'a>)>,
}

impl NextHops {
    /// Recomputes the next hops of a group's routers from the routes. `nodes` are the addresses in the Node objects;
    /// empty if those are not known.
    pub fn update(
        &mut self,
        routing: &Routing,
        group: &BridgeGroup,
        nodes: impl IntoIterator<Item = IpAddr>,
        now: Millis,
    ) {
        let routes = routing.routes();
        let mut nodes: BTreeSet<_> = nodes.into_iter().chain(routes.node_addresses()).collect();
        let ports: BTreeMap<_, _> = group
            .routers()
            .map(|router| (&router.name, &router.external_port))
            .collect();
        let routers = routes.routers.values();
        let routers = routers.filter_map(|router| Some((router, *ports.get(&router.name)?)));
        nodes.extend(
            routers
                .clone()
                .flat_map(|(router, _)| routes.hops_of_one_pod_subnet(router)),
        );

        let former = std::mem::take(self);
        for (router, port) in routers {
            if router.network.is_some()
                && router.policies.is_empty()
                && *port != group.source.external_port
            {
                self.without_egress_ip.insert(Arc::clone(port));
            }
            for ecmp in routes.ecmp_groups(router) {
                self.add(&ecmp, port, &nodes, now);
            }
        }
        for (hops, outage) in &mut self.outages {
            outage.since = former.outages.get(hops).map_or(now, |former| former.since);
        }
    }

    fn add(
        &mut self,
        ecmp: &EcmpGroup<'_>,
        external: &Arc<str>,
        nodes: &BTreeSet<IpAddr>,
        now: Millis,
    ) {
        let used: BTreeSet<_> = ecmp
            .exits
            .iter()
            .filter(|(_, exit)| matches!(exit, Exit::Used(_)))
            .map(|(hop, _)| hop)
            .collect();

        let mut lost = BTreeSet::new();
        for &(hop, exit) in &ecmp.exits {
            let kind = match exit {
                Exit::NoPort => continue,
                Exit::Used(port) | Exit::BfdDown(port) if port.name != *external => continue,
                _ if ecmp.may_be_for_pods && nodes.contains(&hop) => NextHop::Node,
                Exit::BfdDown(_) if !used.is_empty() => NextHop::Withdrawn,
                Exit::BfdDown(_) => {
                    lost.insert(hop);
                    NextHop::Lost
                }
                Exit::Used(_) if used.len() > 1 => NextHop::Ecmp,
                Exit::Used(_) => NextHop::Gateway,
            };
            let known = self.hops.entry(hop).or_insert(kind);
            *known = kind.max(*known);
        }

        if !lost.is_empty() {
            let outage = self.outages.entry(lost).or_insert_with(|| Outage {
                example: ecmp.rule.to_string(),
                count: 0,
                ports: BTreeSet::new(),
                since: now,
            });
            outage.count += 1;
            outage.ports.insert(Arc::clone(external));
        }
    }

    pub(crate) fn get(&self, ip: IpAddr) -> Option<NextHop> {
        self.hops.get(&ip).copied()
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.hops.keys().copied()
    }

    pub(crate) fn outages(&self) -> impl Iterator<Item = (&BTreeSet<IpAddr>, &Outage)> {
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
            ecmp.exits.push((hop, self.exit_of_route(router, route)));
        }
        let policies = self.policies_of(router).map(move |policy| EcmpGroup {
            rule: policy,
            may_be_for_pods: true,
            exits: policy
                .next_hops
                .iter()
                .map(|hop| (*hop, self.exit_of_policy(router, policy, *hop)))
                .collect(),
        });
        by_prefix.into_values().chain(policies)
    }

    /// The next hops that look like nodes: each has exactly one route, for a part of the pod network that the router
    /// SNATs. This also finds a node by its link-local address. A real router between nodes has several such routes.
    fn hops_of_one_pod_subnet<'a>(&'a self, router: &'a Router) -> impl Iterator<Item = IpAddr> {
        let is_pod_subnet = |prefix: Prefix| {
            let mut subnets = self.snat_of(router).map(|rule| rule.inside);
            subnets.any(|subnet| {
                (1..prefix.length).contains(&subnet.length) && subnet.contains(prefix.address)
            })
        };
        let mut by_hop = BTreeMap::<(IpAddr, bool), Vec<&Route>>::new();
        for route in self.routes_of(router) {
            if let Some(hop) = route.next_hop {
                by_hop.entry((hop, route.is_ipv4)).or_default().push(route);
            }
        }
        let hops = by_hop.into_iter().filter(move |(_, routes)| {
            let [only] = routes.as_slice() else {
                return false;
            };
            !only.is_by_source && only.prefix.is_some_and(is_pod_subnet)
        });
        hops.map(|((hop, _), _)| hop)
    }
}

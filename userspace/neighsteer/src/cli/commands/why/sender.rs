//! Finds the gateway router for the name of a network, a router, a namespace or a pod.

use std::net::IpAddr;

use anyhow::bail;

use crate::{
    gateway::{Northbound, Path, Pod, is_network_named, network_name},
    topology::{BridgeGroup, GatewayRouter, Topology},
};

/// The gateway router, and optionally the pod, whose packets `why` follows.
pub(super) struct Sender<'a> {
    pub(super) group: &'a BridgeGroup,
    pub(super) router: &'a GatewayRouter,
    /// The pod's addresses on the router's network; empty if no pod was named.
    pub(super) addresses: &'a [IpAddr],
    /// Whether the pod has other networks too, which have no gateway router on this node.
    pub(super) has_other_networks: bool,
}

impl<'a> Sender<'a> {
    /// The sender with its router's port on the egress-gateway bridge, if the route to `address` uses it; else `self`.
    pub(super) fn towards(
        self,
        topology: &'a Topology,
        northbound: &Northbound,
        address: IpAddr,
    ) -> Self {
        let groups = topology
            .groups
            .iter()
            .filter(|group| group.is_egress_gateway);
        let mut ports = groups.flat_map(|group| group.routers().map(move |router| (group, router)));
        let found = ports.find(|(_, router)| {
            router.name == self.router.name
                && matches!(
                    northbound.path(router, self.addresses, address),
                    Path::External { .. }
                )
        });
        match found {
            Some((group, router)) => Self {
                group,
                router,
                ..self
            },
            None => self,
        }
    }
}

/// Finds the sender for `name`. Tries in order: a pod, a router's or network's full name, a UDN's name without its
/// namespace, a namespace.
pub(super) fn find<'a>(
    topology: &'a Topology,
    northbound: &'a Northbound,
    name: &str,
) -> anyhow::Result<Sender<'a>> {
    let routers: Vec<_> = topology
        .groups
        .iter()
        .filter(|group| !group.is_egress_gateway)
        .flat_map(|group| group.routers().map(move |router| (group, router)))
        .collect();
    let has_router = |pod: &&Pod| {
        routers
            .iter()
            .any(|(_, router)| router.network == pod.network)
    };
    let is_named = |pod: &&Pod| {
        pod.name()
            .is_some_and(|pod_name| name.split_once('/') == Some(pod_name))
    };
    let ports: Vec<_> = northbound.pods().filter(is_named).collect();

    // A pod of a primary UDN has a port on the default network too, which only the kubelet uses.
    let primary = |pods: &[&'a Pod]| {
        let pods = pods.iter().copied().filter(has_router);
        pods.max_by_key(|pod| pod.network.is_some())
    };
    let pod = primary(&ports);
    let in_namespace = |pod: &&Pod| pod.name().is_some_and(|(namespace, _)| namespace == name);
    let namespace_pod = primary(&northbound.pods().filter(in_namespace).collect::<Vec<_>>());

    let udn = |router: &GatewayRouter| {
        let network = network_name(router.network.as_deref());
        let (namespace, udn) = network.split_once('/')?;
        Some([namespace == name, udn == name])
    };
    let rules: [&dyn Fn(&GatewayRouter) -> bool; 5] = [
        &|router| pod.is_some_and(|pod| pod.network == router.network),
        &|router| *router.name == *name || is_network_named(router.network.as_deref(), name),
        // `default` is no tenant's network, whatever tenants call theirs.
        &|router| name != "default" && udn(router).is_some_and(|[_, is_name]| is_name),
        &|router| name != "default" && udn(router).is_some_and(|[is_namespace, _]| is_namespace),
        &|router| namespace_pod.is_some_and(|pod| pod.network == router.network),
    ];
    for rule in rules {
        let mut found = routers.iter().copied().filter(|(_, router)| rule(router));
        match (found.next(), found.next()) {
            (None, _) => {}
            (Some((group, router)), None) => {
                return Ok(Sender {
                    group,
                    router,
                    addresses: pod.map_or(&[], |pod| &pod.addresses),
                    has_other_networks: !ports.iter().all(has_router),
                });
            }
            (Some((_, one)), Some((_, other))) => {
                let one = network_name(one.network.as_deref());
                let other = network_name(other.network.as_deref());
                bail!("{name} may be the network {one} or {other}: give its full name");
            }
        }
    }
    bail!(
        "no gateway router of this node shares a bridge and belongs to {name}: give a UDN as \
         NAMESPACE/NAME, a cluster UDN, a namespace with pods here, or a pod as NAMESPACE/POD; \
         see `neighsteer topology`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Recorded;

    #[test]
    fn a_network_is_found_by_its_names_in_kubernetes_and_ovn_by_a_namespace_and_by_a_pod() {
        let node = Recorded::EGRESS_IP;
        let topology = node.topology();
        let northbound = node.northbound().unwrap();
        let find = |name| find(&topology, &northbound, name);
        for (name, expected) in [
            ("default", "default"),
            ("plain", "default"),
            ("blue/blue-net", "blue/blue-net"),
            ("blue_blue-net", "blue/blue-net"),
            ("blue-net", "blue/blue-net"),
            ("blue", "blue/blue-net"),
            ("blue/p1", "blue/blue-net"),
            ("team-a", "team-a/net"),
            ("l2-wide", "l2-wide"),
            ("cluster_udn_red", "red"),
            ("GR_n1_net_node-1", "n1/net"),
        ] {
            let network = find(name).unwrap().router.network.as_deref();
            assert_eq!(network_name(network), expected, "{name}");
        }
        assert_eq!(
            find("blue/p1").unwrap().addresses[0].to_string(),
            "10.20.0.3"
        );
        for (name, expected) in [
            ("net", "give its full name"),
            ("blue/gone", "belongs to blue/gone"),
        ] {
            let error = find(name).err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}

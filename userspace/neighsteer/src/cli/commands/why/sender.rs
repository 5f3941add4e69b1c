//! Resolves the network, router, namespace or pod name passed to `why` to a gateway router.

use std::net::IpAddr;

use anyhow::bail;
use neighsteer_ovn::model::{
    gateway::{Northbound, Path, Pod, is_network_named, network_name},
    topology::{BridgeGroup, GatewayRouter, Topology},
};

/// The gateway router, and optionally the pod, whose packets `why` follows.
pub(super) struct Sender<'a> {
    pub(super) group: &'a BridgeGroup,
    pub(super) router: &'a GatewayRouter,
    /// The pod's addresses on the router's network. Empty if no pod was specified.
    pub(super) addresses: &'a [IpAddr],
    /// Whether the pod is also attached to networks without a gateway router on this node.
    pub(super) has_other_networks: bool,
}

impl<'a> Sender<'a> {
    /// Switches to the router's port on the egress-gateway bridge if the route to `address` uses
    /// it. Otherwise returns `self` unchanged.
    pub(super) fn with_port_towards(
        self,
        topology: &'a Topology,
        northbound: &Northbound,
        address: IpAddr,
    ) -> Self {
        let mut ports = topology
            .groups
            .iter()
            .filter(|group| group.is_egress_gateway)
            .flat_map(|group| group.routers().map(move |router| (group, router)));
        let egress_port = ports.find(|(_, router)| {
            router.name == self.router.name
                && matches!(
                    northbound.path(router, self.addresses, address),
                    Path::External { .. }
                )
        });
        match egress_port {
            Some((group, router)) => Self {
                group,
                router,
                ..self
            },
            None => self,
        }
    }
}

/// Resolves `name` by trying it as a pod, a full router or network name, an unqualified UDN name
/// and finally a namespace.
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
    let matches_name = |pod: &&Pod| {
        pod.name()
            .is_some_and(|pod_name| name.split_once('/') == Some(pod_name))
    };
    // A `Pod` is one logical port, so a pod on several networks appears several times.
    let pod_ports: Vec<_> = northbound.pods().filter(matches_name).collect();

    // Pods on a primary UDN also have a port on the default network, but only the kubelet uses it.
    let primary_port = |pods: &[&'a Pod]| {
        pods.iter()
            .copied()
            .filter(has_router)
            // Prefer a UDN port, since `true` sorts last.
            .max_by_key(|pod| pod.network.is_some())
    };
    let pod = primary_port(&pod_ports);
    let in_namespace = |pod: &&Pod| pod.name().is_some_and(|(namespace, _)| namespace == name);
    let namespace_pod = primary_port(&northbound.pods().filter(in_namespace).collect::<Vec<_>>());

    // `default` never refers to a tenant network, even if a tenant uses that name.
    let may_name_tenant = name != "default";
    let by_pod = |router: &GatewayRouter| pod.is_some_and(|pod| pod.network == router.network);
    let by_full_name = |router: &GatewayRouter| {
        *router.name == *name || is_network_named(router.network.as_deref(), name)
    };
    let by_udn_name = |router: &GatewayRouter| {
        may_name_tenant && namespace_and_udn(router).is_some_and(|(_, udn)| udn == name)
    };
    let by_udn_namespace = |router: &GatewayRouter| {
        may_name_tenant && namespace_and_udn(router).is_some_and(|(namespace, _)| namespace == name)
    };
    let by_pod_namespace =
        |router: &GatewayRouter| namespace_pod.is_some_and(|pod| pod.network == router.network);

    // The first rule that matches any router decides. It must match exactly one.
    let rules: [&dyn Fn(&GatewayRouter) -> bool; 5] = [
        &by_pod,
        &by_full_name,
        &by_udn_name,
        &by_udn_namespace,
        &by_pod_namespace,
    ];
    for rule in rules {
        let mut matching = routers.iter().copied().filter(|(_, router)| rule(router));
        let Some((group, router)) = matching.next() else {
            continue;
        };
        if let Some((_, other_router)) = matching.next() {
            let one = network_name(router.network.as_deref());
            let other = network_name(other_router.network.as_deref());
            bail!("{name} could refer to the network {one} or {other}: give its full name");
        }
        return Ok(Sender {
            group,
            router,
            addresses: pod.map_or(&[], |pod| &pod.addresses),
            has_other_networks: !pod_ports.iter().all(has_router),
        });
    }
    bail!(
        "no gateway router on this node's shared bridges belongs to {name}: give a UDN as \
         NAMESPACE/NAME, a cluster UDN, a namespace with pods on this node, or a pod as \
         NAMESPACE/POD; see `neighsteer topology`"
    )
}

/// Splits the name of the router's network into its namespace and UDN. Returns `None` if the
/// network has no namespace.
fn namespace_and_udn(router: &GatewayRouter) -> Option<(String, String)> {
    let network = network_name(router.network.as_deref());
    let (namespace, udn) = network.split_once('/')?;
    Some((namespace.to_owned(), udn.to_owned()))
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::fixtures::Recorded;

    use super::*;

    #[test]
    fn sender_resolves_from_network_router_namespace_or_pod() {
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

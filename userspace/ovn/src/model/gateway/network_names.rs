//! Networks by their names in Kubernetes.
//!
//! OVN-Kubernetes calls the network of a UserDefinedNetwork `NAMESPACE_NAME`, and that of a ClusterUserDefinedNetwork
//! `cluster_udn_NAME`. No name in Kubernetes has an underscore, so both can be read back. Routers' names cannot: they
//! have dots for hyphens.

use crate::model::topology::Topology;

/// Translates a network's name in OVN (`k8s.ovn.org/network`) into its name in Kubernetes: `namespace/name` for a UDN,
/// `name` for a cluster UDN, and `default` for `None`. Any other network keeps its name.
#[must_use]
pub fn network_name(network: Option<&str>) -> String {
    let Some(network) = network else {
        return "default".to_owned();
    };
    match (network.strip_prefix("cluster_udn_"), udn(network)) {
        // A cluster UDN named `default` must not look like the default network.
        (Some("default"), _) | (None, None) => network.to_owned(),
        (Some(name), _) => name.to_owned(),
        (None, Some((namespace, name))) => format!("{namespace}/{name}"),
    }
}

/// The [`network_name`] of the network that a gateway router belongs to. `router` is the name of the router or of its
/// external port.
#[must_use]
pub fn network_of_router(topology: &Topology, router: &str) -> Option<String> {
    let mut routers = topology.groups.iter().flat_map(|group| group.routers());
    let router = routers.find(|known| *known.name == *router || *known.external_port == *router)?;
    Some(network_name(router.network.as_deref()))
}

/// Whether `name` is a network's name in Kubernetes or in OVN.
#[must_use]
pub fn is_network_named(network: Option<&str>, name: &str) -> bool {
    network == Some(name) || network_name(network) == name
}

fn udn(network: &str) -> Option<(&str, &str)> {
    let (namespace, name) = network.split_once('_')?;
    let is_udn = !namespace.is_empty() && !name.is_empty() && !name.contains('_');
    if is_udn {
        Some((namespace, name))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Recorded;

    #[test]
    fn recorded_routers_have_the_names_of_their_networks_in_kubernetes() {
        let topology = Recorded::EGRESS_IP.topology();
        for (router, name) in [
            ("GR_node-1", "default"),
            ("GR_blue_blue.net_node-1", "blue/blue-net"),
            ("rtoe-GR_team.a_net_node-1", "team-a/net"),
            ("GR_cluster_udn_l2.wide_node-1", "l2-wide"),
        ] {
            assert_eq!(network_of_router(&topology, router).unwrap(), name);
        }
        assert_eq!(network_of_router(&topology, "GR_other"), None);
    }

    #[test]
    fn other_networks_keep_their_names_and_none_passes_for_the_default_one() {
        for network in ["tenant", "a_b_c", "_a", "cluster_udn_default"] {
            assert_eq!(network_name(Some(network)), network);
        }
    }
}

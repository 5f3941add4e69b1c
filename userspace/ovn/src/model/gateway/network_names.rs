//! Maps OVN network names back to the Kubernetes names that users know.
//!
//! OVN-Kubernetes encodes a UserDefinedNetwork as `NAMESPACE_NAME` and a ClusterUserDefinedNetwork
//! as `cluster_udn_NAME`. Both are reversible because Kubernetes names can't contain underscores.
//! Router names are not, because hyphens are replaced with dots.

/// Converts an OVN network name (`k8s.ovn.org/network`) to its Kubernetes name: `namespace/name`
/// for a UDN, `name` for a cluster UDN, and `default` for `None`. Other names are returned
/// unchanged.
#[must_use]
pub fn network_name(network: Option<&str>) -> String {
    let Some(network) = network else {
        return "default".to_owned();
    };
    match (
        network.strip_prefix("cluster_udn_"),
        split_udn_name(network),
    ) {
        // A cluster UDN named `default` must not look like the default network.
        (Some("default"), _) | (None, None) => network.to_owned(),
        (Some(name), _) => name.to_owned(),
        (None, Some((namespace, name))) => format!("{namespace}/{name}"),
    }
}

/// Returns `true` if `name` matches either the Kubernetes or the OVN name for `network`.
#[must_use]
pub fn is_network_named(network: Option<&str>, name: &str) -> bool {
    network == Some(name) || network_name(network) == name
}

fn split_udn_name(network: &str) -> Option<(&str, &str)> {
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
    fn routers_map_to_kubernetes_network_names() {
        let topology = Recorded::EGRESS_IP.topology();
        for (router, name) in [
            ("GR_node-1", "default"),
            ("GR_blue_blue.net_node-1", "blue/blue-net"),
            ("GR_team.a_net_node-1", "team-a/net"),
            ("GR_cluster_udn_l2.wide_node-1", "l2-wide"),
        ] {
            let mut routers = topology.groups.iter().flat_map(|group| group.routers());
            let found = routers.find(|found| *found.name == *router).unwrap();
            assert_eq!(network_name(found.network.as_deref()), name);
        }
    }

    #[test]
    fn unrecognised_or_ambiguous_names_are_unchanged() {
        for network in ["tenant", "a_b_c", "_a", "cluster_udn_default"] {
            assert_eq!(network_name(Some(network)), network);
        }
    }
}

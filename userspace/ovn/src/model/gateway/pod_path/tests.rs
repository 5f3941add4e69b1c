//! Tests pod path prediction against routes and policies recorded from real nodes.

use super::*;
use crate::{fixtures::Recorded, model::gateway::is_network_named};

/// Formats the path to `destination` on a recorded node. If `pod` is `None`, the sender is an
/// arbitrary pod in `network`.
fn path(node: Recorded, network: &str, pod: Option<&str>, destination: &str) -> String {
    let topology = node.topology();
    let mut routers = topology.groups[0].routers();
    let router = routers.find(|router| is_network_named(router.network.as_deref(), network));
    let pod: Vec<_> = pod.map(|text| text.parse().unwrap()).into_iter().collect();
    let northbound = node.northbound().unwrap();
    match northbound.path(router.unwrap(), &pod, destination.parse().unwrap()) {
        Path::External { next_hops, source } => format!("{next_hops:?} from {}", source.unwrap()),
        Path::Internal(subnet) => subnet.to_string(),
        other => format!("{other:?}"),
    }
}

#[test]
fn resolves_external_pod_and_service_destinations() {
    for (network, destination, expected) in [
        ("default", "192.0.2.1", "[172.18.0.1] from 172.18.0.3"),
        (
            "blue/blue-net",
            "192.0.2.1",
            "[172.18.0.1] from 169.254.0.11",
        ),
        (
            "blue/blue-net",
            "2001:db8::1",
            "[fd00:172:18::1] from fd69::b",
        ),
        (
            "green/green-net",
            "172.18.0.9",
            "[172.18.0.9] from 169.254.0.13",
        ),
        ("default", "10.244.0.9", "10.244.0.0/24"),
        ("default", "10.244.1.9", "10.244.1.0/24"),
        ("default", "10.244.7.9", "10.244.0.0/16"),
        ("green/green-net", "10.21.9.9", "10.21.0.0/16"),
        ("default", "10.96.0.1", "Service(\"default/kubernetes\")"),
        ("default", "172.18.0.50", "Service(\"plain/ext\")"),
    ] {
        for node in [Recorded::EGRESS_IP, Recorded::VLAN] {
            assert_eq!(path(node, network, None, destination), expected);
        }
    }
}

#[test]
fn local_gateway_mode_routes_through_host() {
    for network in ["default", "blue/blue-net", "green/green-net"] {
        for destination in ["192.0.2.1", "172.18.0.9", "2001:db8::1"] {
            assert_eq!(
                path(Recorded::LOCAL_GATEWAY, network, None, destination),
                "Host"
            );
        }
    }
}

#[test]
fn egress_ip_is_used_as_source_address() {
    let mut northbound = Recorded::EGRESS_IP.northbound().unwrap();
    let topology = Recorded::EGRESS_IP.topology();
    let path = |northbound: &Northbound| {
        let pod = ["10.244.0.3".parse().unwrap()];
        northbound.path(
            &topology.groups[0].source,
            &pod,
            "192.0.2.1".parse().unwrap(),
        )
    };
    // An `allow` policy that outranks the EgressIP policy refers to address sets, which weren't
    // recorded. The path is undecided until policies that use a `$set` are removed.
    assert!(matches!(path(&northbound), Path::Undecided { .. }));
    northbound
        .routes
        .policies
        .retain(|_, policy| !policy.matches.contains('$'));
    let expected = Path::External {
        next_hops: vec!["172.18.0.1".parse().unwrap()],
        source: "172.18.0.62".parse().ok(),
    };
    assert_eq!(path(&northbound), expected);
}

//! Tests topology discovery for routers with a second external port on an egress-gateway bridge.

use crate::{
    fixtures::{Network, Node},
    model::topology::Topology,
};

/// Builds a topology in which the default network and `blue` attach to the egress-gateway bridge on
/// `ofports`.
fn build_topology(bridge: &str, ofports: [i64; 2]) -> Topology {
    let networks = [Network::default_network(), Network::user_defined("blue", 3)];
    let mut node = Node::new(&networks);
    node.add_bridge("breth1", "eth1", &[]);
    node.add_bridge_mapping("exgwphysnet", bridge);
    for (network, ofport) in networks.iter().zip(ofports) {
        node.add_egress_gateway_port(network, ofport);
    }
    let topology = node.topology();
    let primary = topology.group("breth0").unwrap();
    assert!(primary.is_default_bridge());
    assert_eq!(&*primary.followers[0].external_port, "rtoe-GR_blue_node-1");
    topology
}

fn skipped_objects(topology: &Topology) -> Vec<&str> {
    topology
        .skipped
        .iter()
        .map(|skipped| &*skipped.object)
        .collect()
}

#[test]
fn egress_gateway_ports_form_separate_group() {
    let topology = build_topology("breth1", [7, 8]);
    assert_eq!(topology.skipped, []);
    let group = topology.group("breth1").unwrap();
    assert!(group.is_egress_gateway && !group.is_default_bridge());
    let ports: Vec<_> = group
        .routers()
        .map(|router| (&*router.external_port, router.ofport.get()))
        .collect();
    assert_eq!(
        ports,
        [("exgw-rtoe-GR_node-1", 7), ("exgw-rtoe-GR_blue_node-1", 8)]
    );
    assert_eq!(group.node_addresses[0].to_string(), "172.19.0.3");
}

#[test]
fn skipped_egress_port_does_not_affect_primary_group() {
    // OVN-Kubernetes may use a single localnet port for all routers on this bridge.
    let shared = build_topology("breth1", [7, 7]);
    assert_eq!(skipped_objects(&shared), ["exgw-rtoe-GR_blue_node-1"]);
    assert_eq!(shared.group("breth1").unwrap().followers, []);
    assert_eq!(build_topology("breth0", [7, 8]).groups.len(), 1);
}

#[test]
fn egress_gateway_group_requires_default_router() {
    let failed_ofport = -1;
    let topology = build_topology("breth1", [failed_ofport, 8]);
    assert_eq!(
        skipped_objects(&topology),
        ["breth1", "exgw-rtoe-GR_node-1"]
    );
    assert_eq!(topology.groups.len(), 1);
}

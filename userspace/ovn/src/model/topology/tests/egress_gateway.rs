use crate::{
    fixtures::{Network, Node},
    model::topology::Topology,
};

/// The default network and `blue`, whose patch ports on the egress-gateway bridge have these numbers.
fn node(bridge: &str, ofports: [i64; 2]) -> Topology {
    let networks = [Network::default_network(), Network::user_defined("blue", 3)];
    let mut node = Node::new(&networks);
    node.bridge("breth1", "eth1", &[]);
    node.map("exgwphysnet", bridge);
    for (network, ofport) in networks.iter().zip(ofports) {
        node.egress_gateway_port(network, ofport);
    }
    let topology = node.topology();
    let first = topology.group("breth0").unwrap();
    assert!(first.is_default_bridge());
    assert_eq!(&*first.followers[0].external_port, "rtoe-GR_blue_node-1");
    topology
}

fn left_out(topology: &Topology) -> Vec<&str> {
    topology
        .skipped
        .iter()
        .map(|skipped| &*skipped.object)
        .collect()
}

#[test]
fn the_egress_gateway_bridge_is_a_group_of_the_routers_second_ports() {
    let topology = node("breth1", [7, 8]);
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
fn a_second_port_that_is_left_out_takes_no_router_out_of_its_first_group() {
    // OVN-Kubernetes may give all routers the same localnet port there.
    let shared = node("breth1", [7, 7]);
    assert_eq!(left_out(&shared), ["exgw-rtoe-GR_blue_node-1"]);
    assert_eq!(shared.group("breth1").unwrap().followers, []);
    assert_eq!(node("breth0", [7, 8]).groups.len(), 1);
}

#[test]
fn without_the_default_routers_port_the_egress_gateway_bridge_is_not_steered() {
    let topology = node("breth1", [-1, 8]);
    assert_eq!(left_out(&topology), ["breth1", "exgw-rtoe-GR_node-1"]);
    assert_eq!(topology.groups.len(), 1);
}

//! Tests static bindings for node IPs on a named uplink bridge, where one of the UDN routers acts
//! as the *source*: the one router that receives ARP and NDP. The others are its *followers*.

use std::collections::BTreeSet;

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{
    BRIDGE_MAC, Lab, NODE, NODE_IPV4, NODE_IPV6, Network, PeerNode, UPLINK_BRIDGE, uplink_manifest,
};

use super::support::{Binding, Nodes, Peers};
use crate::rig::{Rig, eventually};

/// Returns the bindings that the routers of `networks` should have for `nodes`.
fn expected_bindings(networks: &[u16], nodes: &[(&PeerNode, Mac)]) -> BTreeSet<Binding> {
    let mut bindings = BTreeSet::new();
    for id in networks {
        for (node, mac) in nodes {
            for ip in node.addresses() {
                bindings.insert((Network(*id).external_port(), ip, *mac));
            }
        }
    }
    bindings
}

fn wait_for_bindings(nodes: &Nodes, wanted: &BTreeSet<Binding>) {
    eventually("the static bindings on the uplink", || {
        let written = nodes.written_rows();
        if written == *wanted {
            Ok(())
        } else {
            Err(format!(
                "found {written:?}, expected {wanted:?}; status: {}",
                nodes.rig.status()["nodes"]
            ))
        }
    });
}

fn publish_uplink_state(nodes: &Nodes, node: &PeerNode, mac: Mac) {
    let state = uplink_manifest(&node.name(), "br-there", mac, node.ipv4(), node.ipv6());
    nodes
        .manifests
        .write_object(&format!("up.{}", node.name()), &state)
        .unwrap();
}

/// Returns this node's addresses on the uplink, as `neighsteer topology` reports them.
fn own_uplink_addresses(nodes: &Nodes) -> Vec<String> {
    let topology = nodes.rig.json(&["topology"]);
    let groups = topology["groups"].as_array().unwrap();
    let group = groups.iter().find(|group| group["bridge"] == UPLINK_BRIDGE);
    serde_json::from_value(group.unwrap()["node_addresses"].clone()).unwrap()
}

#[test]
fn promoted_follower_has_rows_updated_but_not_added() {
    let rig = Rig::new(Lab::builder().udns(4));
    rig.lab.move_to_named_uplink(&[2, 3, 4]).unwrap();
    // Nodes use different MACs on the uplink and on the default network. This test does not publish
    // any peers on the default network.
    let mut nodes = Nodes::without_masquerade_rows(rig, Peers(0));
    let first = nodes.rig.lab.add_peer_node(1).unwrap();
    let second = nodes.rig.lab.add_peer_node(2).unwrap();
    let first_mac = Mac([0x02, 0xee, 0, 0, 0, 1]);
    let changed_mac = Mac([0x02, 0xee, 0, 0, 0, 2]);
    let second_mac = Mac([0x02, 0xee, 0, 0, 0, 3]);
    let own_manifest = uplink_manifest(NODE, UPLINK_BRIDGE, BRIDGE_MAC, NODE_IPV4, NODE_IPV6);
    nodes
        .manifests
        .write_object(&format!("up.{NODE}"), &own_manifest)
        .unwrap();
    publish_uplink_state(&nodes, &first, first_mac);
    // The agent writes no rows until it has confirmed one node's MAC.
    nodes
        .rig
        .lab
        .add_host_neighbours(UPLINK_BRIDGE, first.addresses(), first_mac)
        .unwrap();

    let _agent = nodes.agent(&[]);
    // The router whose name sorts first is the source.
    wait_for_bindings(&nodes, &expected_bindings(&[3, 4], &[(&first, first_mac)]));
    assert_eq!(
        own_uplink_addresses(&nodes),
        [NODE_IPV4.to_string(), NODE_IPV6.to_string()],
        "masquerade addresses must not be listed"
    );

    // Removing the source promotes the router of UDN 3. Its existing rows follow the first peer's
    // MAC change, but only the remaining follower gets rows for the second peer.
    nodes.rig.lab.remove_udn(2).unwrap();
    publish_uplink_state(&nodes, &first, changed_mac);
    publish_uplink_state(&nodes, &second, second_mac);
    let mut wanted = expected_bindings(&[3, 4], &[(&first, changed_mac)]);
    wanted.extend(expected_bindings(&[4], &[(&second, second_mac)]));
    wait_for_bindings(&nodes, &wanted);

    // Removing the first peer's UplinkState deletes its rows from both routers.
    nodes
        .manifests
        .remove(&format!("up.{}", first.name()))
        .unwrap();
    wait_for_bindings(&nodes, &expected_bindings(&[4], &[(&second, second_mac)]));
}

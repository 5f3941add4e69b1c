//! Node IPs at an uplink, where one UDN is the source.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer::ids::Mac;
use neighsteer_tests::lab::{
    BRIDGE_MAC, Lab, NODE, NODE_IPV4, NODE_IPV6, Network, PeerNode, UPLINK_BRIDGE, uplink_manifest,
};

use super::support::{Nodes, Said};
use crate::rig::{Rig, eventually};

/// What these networks' routers should say of a node at the uplink: its addresses with its MAC.
fn said(networks: &[u16], nodes: &[(&PeerNode, Mac)]) -> BTreeSet<Said> {
    let ports = networks.iter().map(|id| Network(*id).external_port());
    ports
        .flat_map(|port| {
            nodes.iter().flat_map(move |(node, mac)| {
                let port = port.clone();
                node.addresses().map(|ip: IpAddr| (port.clone(), ip, *mac))
            })
        })
        .collect()
}

fn wait_for(nodes: &Nodes, wanted: &BTreeSet<Said>) {
    eventually("the static bindings at the uplink", || {
        let written = nodes.written();
        if written == *wanted {
            Ok(())
        } else {
            Err(format!(
                "{written:?}, wanted {wanted:?}; {}",
                nodes.rig.status()["nodes"]
            ))
        }
    });
}

fn publish(nodes: &Nodes, node: &PeerNode, mac: Mac) {
    let state = uplink_manifest(&node.name(), "br-there", mac, node.ipv4(), node.ipv6());
    nodes
        .manifests
        .write(&format!("up.{}", node.name()), &state)
        .unwrap();
}

/// What `neighsteer topology` says that this node's addresses at the uplink are.
fn node_addresses(nodes: &Nodes) -> Vec<String> {
    let topology = nodes.rig.json(&["topology"]);
    let groups = topology["groups"].as_array().unwrap();
    let group = groups.iter().find(|group| group["bridge"] == UPLINK_BRIDGE);
    serde_json::from_value(group.unwrap()["node_addresses"].clone()).unwrap()
}

#[test]
fn a_follower_that_becomes_the_source_keeps_its_rows_right_and_gets_no_new_one() {
    let rig = Rig::build(Lab::builder(), 4, &[]);
    rig.lab.move_to_named_uplink(&[2, 3, 4]).unwrap();
    // At the uplink nodes have other MACs than on the default network, where this test has none.
    let mut nodes = Nodes::on_bare(rig, 0);
    let [first, second] = [1, 2].map(|number| nodes.rig.lab.add_peer_node(number).unwrap());
    let [one, other, third] = [1, 2, 3].map(|last| Mac([0x02, 0xee, 0, 0, 0, last]));
    let own = uplink_manifest(NODE, UPLINK_BRIDGE, BRIDGE_MAC, NODE_IPV4, NODE_IPV6);
    nodes.manifests.write(&format!("up.{NODE}"), &own).unwrap();
    publish(&nodes, &first, one);
    nodes
        .rig
        .lab
        .host_resolves(UPLINK_BRIDGE, first.addresses(), one)
        .unwrap();
    let _agent = nodes.agent(&[]);
    // The first by name is the source.
    wait_for(&nodes, &said(&[3, 4], &[(&first, one)]));
    assert_eq!(
        node_addresses(&nodes),
        [NODE_IPV4.to_string(), NODE_IPV6.to_string()],
        "no masquerade ones"
    );

    nodes.rig.lab.remove_udn(2).unwrap();
    publish(&nodes, &first, other);
    publish(&nodes, &second, third);
    let mut wanted = said(&[3, 4], &[(&first, other)]);
    wanted.extend(said(&[4], &[(&second, third)]));
    wait_for(&nodes, &wanted);

    nodes
        .manifests
        .remove(&format!("up.{}", first.name()))
        .unwrap();
    wait_for(&nodes, &said(&[4], &[(&second, third)]));
}

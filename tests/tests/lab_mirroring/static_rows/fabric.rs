//! Tests that static bindings are only written once a node's MAC has been confirmed on the wire.
//! In some networks, the switches (the fabric) answer ARP and NDP for every node with their own MAC.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    process::Stdio,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{BRIDGE, FlowSet, Lab, Network, node_manifest};

use super::support::{Nodes, Peers};
use crate::rig::{Rig, TIMEOUT};

const PINGS_IN_TEN_SECONDS: u32 = 50;
const ALL_NETWORKS: [u16; 3] = [0, 1, 2];
const DEFAULT_NETWORK_ONLY: [u16; 1] = [0];

/// Waits until the agent is steering, has read `node_count` nodes and has no pending static binding
/// writes. The count includes the local node.
fn wait_until_idle_with_node_count(nodes: &Nodes, node_count: usize) {
    nodes.rig.wait_until_status("an idle agent", |status| {
        let node_feed = &status["nodes"]["source"];
        let rows = &status["nodes"]["static_rows"];
        let is_idle = rows["synced"] == true && rows["waiting"] == false && rows["in_flight"] == 0;
        status["settled"] == true && node_feed["nodes"]["known"] == node_count && is_idle
    });
    nodes.rig.lab.sync().unwrap();
}

/// Pings all addresses concurrently, five times a second, and asserts that there is no packet loss.
fn ping_all(lab: &Lab, network: Network, addresses: [IpAddr; 2], count: u32) {
    let pings = addresses.map(|ip| {
        let mut ping = lab.pod_netns(network).command("ping");
        ping.args([
            "-nq",
            "-i0.2",
            "-W5",
            &format!("-c{count}"),
            &ip.to_string(),
        ]);
        ping.stdout(Stdio::piped()).spawn().unwrap()
    });
    for output in pings.map(|ping| ping.wait_with_output().unwrap()) {
        let summary = String::from_utf8_lossy(&output.stdout);
        assert!(summary.contains(" 0% packet loss"), "{summary}");
    }
}

/// Adds a node that is proxied by the next hop. The MAC in its Node object never appears on the
/// wire.
fn add_proxied_node(nodes: &Nodes) -> [IpAddr; 2] {
    let ipv4 = Ipv4Addr::new(172, 18, 1, 9);
    let ipv6 = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 1, 9);
    let addresses = [ipv4.into(), ipv6.into()];
    for ip in addresses {
        nodes.rig.lab.add_external_host(ip).unwrap();
    }
    let name = "far";
    let chassis = name;
    let manifest = node_manifest(name, chassis, Mac([0x02, 0xdd, 0, 0, 0, 9]), ipv4, ipv6);
    nodes.manifests.write_object(name, &manifest).unwrap();
    addresses
}

#[test]
fn proxying_fabric_causes_no_packet_loss_or_incident() {
    let nodes = Nodes::new(
        Rig::new(Lab::builder().udns(2).pods_on_networks([1, 2])),
        Peers(0),
    );
    let lab = &nodes.rig.lab;
    let addresses = add_proxied_node(&nodes);

    let mut agent = nodes.agent(&[]);
    wait_until_idle_with_node_count(&nodes, 2);
    // Ping for longer than it would take an `old-mac` incident to open.
    ping_all(lab, Network(1), addresses, PINGS_IN_TEN_SECONDS);
    let status = nodes.rig.status();
    assert!(
        !status["incidents"].to_string().contains("old-mac"),
        "{status}"
    );

    agent.terminate(TIMEOUT).unwrap();
    let _agent = nodes.agent(&[]);
    wait_until_idle_with_node_count(&nodes, 2);
    let ping_count = 3;
    ping_all(lab, Network(2), addresses, ping_count);
    assert_eq!(nodes.written_rows(), [].into());
}

#[test]
fn observer_does_not_report_old_mac_for_proxied_node() {
    let nodes = Nodes::new(
        Rig::new(Lab::builder().udns(2).pods_on_networks([0])),
        Peers(0),
    );
    let lab = &nodes.rig.lab;
    lab.set_flows(FlowSet::Legacy).unwrap();
    let addresses = add_proxied_node(&nodes);
    let directory = nodes.manifests.directory().to_str().unwrap();
    let _agent = nodes.rig.agent(&["--nodes", directory]);
    nodes
        .rig
        .wait_until_status("the agent to read both nodes", |status| {
            status["nodes"]["source"]["nodes"]["known"] == 2
        });
    // Ping for longer than it would take an `old-mac` incident to open.
    ping_all(lab, Network::DEFAULT, addresses, PINGS_IN_TEN_SECONDS);
    let status = nodes.rig.status();
    assert!(
        !status["incidents"].to_string().contains("old-mac"),
        "{status}"
    );
}

#[test]
fn confirming_one_node_enables_static_rows_for_all() {
    let mut nodes = Nodes::new(
        Rig::new(Lab::builder().udns(2).pods_on_networks([2])),
        Peers(0),
    );
    for number in [1, 2] {
        let peer = nodes.rig.lab.add_peer_node(number).unwrap();
        nodes.manifests.write_peer(&peer).unwrap();
        nodes.peers.push(peer);
    }
    let _agent = nodes.agent(&[]);
    wait_until_idle_with_node_count(&nodes, 3);
    assert_eq!(nodes.written_rows(), [].into());
    // Both addresses of both peers are still unconfirmed.
    let reason = nodes.rig.status()["nodes"]["why"].to_string();
    assert!(
        reason.contains("their Node object (4 in total)"),
        "{reason}"
    );

    for ip in nodes.peers[0].addresses() {
        nodes.rig.ping(Network(2), ip);
    }
    nodes.wait_for_static_rows();
}

#[test]
fn mirror_all_skips_nodes_with_static_bindings() {
    let mut nodes = Nodes::new(
        Rig::new(Lab::builder().udns(2).pods_on_networks([0])),
        Peers(0),
    );
    let peer = nodes.rig.lab.add_peer_node(1).unwrap();
    nodes.manifests.write_peer(&peer).unwrap();
    let addresses = peer.addresses();
    let mac = peer.mac();
    nodes.peers.push(peer);
    let proxied_addresses = add_proxied_node(&nodes);

    let _agent = nodes.agent(&["--mirror", "all"]);
    wait_until_idle_with_node_count(&nodes, 3);
    let rig = &nodes.rig;
    for ip in proxied_addresses {
        rig.ping(Network::DEFAULT, ip);
        rig.wait_for_bindings_on_networks(ip, &ALL_NETWORKS);
    }

    // The host's neighbour entries confirm the peer's MAC.
    rig.lab.add_host_neighbours(BRIDGE, addresses, mac).unwrap();
    for ip in addresses {
        rig.ping(Network::DEFAULT, ip);
    }
    nodes.wait_for_static_rows();
    for ip in addresses {
        rig.wait_for_bindings_on_networks(ip, &DEFAULT_NETWORK_ONLY);
    }
}

//! Tests what happens when a node's address is claimed by a MAC that differs from its Node object.
//! Static bindings must follow a real failover but ignore a forged claim.

use std::{
    net::IpAddr,
    process::Stdio,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::model::frames::{Message, NeighbourMessage};
use neighsteer_tests::lab::{BRIDGE_MAC, Lab, Network};
use serde_json::Value;

use super::support::{Nodes, Peers};
use crate::rig::{PING_TIMEOUT, Rig, TIMEOUT, eventually};

const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
const ARP_REQUEST: [u8; 2] = [0, 1];
const POD_NETWORK: Network = Network(2);
const NEW_MAC: Mac = Mac([0x02, 0xcc, 0, 0, 0, 1]);

fn start() -> Nodes {
    Nodes::new(
        Rig::new(Lab::builder().udns(2).pods_on_networks([2])),
        Peers(1),
    )
}

/// Simulates a bond failover by changing the peer's MAC and announcing it. The Node object is not
/// updated.
fn fail_over(nodes: &mut Nodes, mac: Mac) {
    let peer = &mut nodes.peers[0];
    peer.set_mac(mac).unwrap();
    let frames = peer.addresses().map(|ip| announcement(ip, mac));
    let lab = &nodes.rig.lab;
    lab.send_from_outside(&frames, Duration::ZERO).unwrap();
}

/// Builds a gratuitous ARP request or an unsolicited NA.
fn announcement(ip: IpAddr, mac: Mac) -> Vec<u8> {
    let (message, to) = match ip {
        IpAddr::V4(_) => (Message::ArpRequest, ip),
        IpAddr::V6(_) => (Message::NeighborAdvertisement, "ff02::1".parse().unwrap()),
    };
    let frame = NeighbourMessage {
        message,
        mac,
        ip,
        node_mac: BRIDGE_MAC,
        to,
        vlan: None,
    };
    frame.to_frame().unwrap()
}

fn wait_for_pings(nodes: &Nodes) {
    for ip in nodes.addresses() {
        eventually(format_args!("a ping to {ip}"), || {
            nodes
                .rig
                .lab
                .ping(POD_NETWORK, ip, Duration::from_secs(1))
                .unwrap()
                .ok_or(nodes.rig.status()["nodes"].to_string())
        });
    }
}

/// Counts the open incidents that report a static binding failover.
fn count_failovers(status: &Value) -> usize {
    let incidents = status["incidents"].as_array().into_iter().flatten();
    let is_failover = |incident: &&Value| {
        incident["effect"]
            .to_string()
            .contains("its static bindings have")
    };
    incidents.filter(is_failover).count()
}

/// Waits for one incident for each of the peer's two addresses.
fn wait_for_failover_incidents(nodes: &Nodes) {
    nodes
        .rig
        .wait_until_status("two failover incidents", |status| {
            count_failovers(status) == 2
        });
}

#[test]
fn static_rows_follow_node_whose_bond_takes_new_mac() {
    let mut nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    wait_for_pings(&nodes);
    let old_mac = nodes.peers[0].mac();

    let mut stream = nodes.rig.lab.pod_netns(POD_NETWORK).command("ping");
    stream.args([
        "-q",
        "-i",
        "0.01",
        "-c",
        "150",
        &nodes.peers[0].ipv4().to_string(),
    ]);
    let stream = stream.stdout(Stdio::piped()).spawn().unwrap();
    fail_over(&mut nodes, NEW_MAC);
    wait_for_pings(&nodes);

    // The number of lost pings depends on the machine. `--nocapture` shows it.
    let summary = stream.wait_with_output().unwrap().stdout;
    println!("{}", String::from_utf8_lossy(&summary));
    nodes.wait_for_static_rows();

    wait_for_failover_incidents(&nodes);

    // A restarted agent reports the same incidents.
    agent.terminate(TIMEOUT).unwrap();
    let _agent = nodes.agent(&[]);
    wait_for_failover_incidents(&nodes);
    nodes.wait_for_static_rows();

    fail_over(&mut nodes, old_mac);
    nodes.wait_for_static_rows();
    wait_for_pings(&nodes);
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn failover_is_detected_when_first_probe_is_unanswered() {
    let mut nodes = start();
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    let capture = nodes.rig.lab.capture_outside().unwrap();
    // Give the peer a third MAC, so that nobody answers at the announced one yet.
    nodes.peers[0]
        .set_mac(Mac([0x02, 0xcc, 0, 0, 0, 2]))
        .unwrap();
    let frames = nodes.peers[0]
        .addresses()
        .map(|ip| announcement(ip, NEW_MAC));
    nodes
        .rig
        .lab
        .send_from_outside(&frames, Duration::ZERO)
        .unwrap();

    // Each probe sends three ARP requests (EtherType 0x0806) to the new MAC.
    let header = [&NEW_MAC.0[..], &BRIDGE_MAC.0, &ETHERTYPE_ARP].concat();
    eventually("a second probe", || {
        let requests = capture.count(|frame: &[u8]| frame.starts_with(&header));
        if requests > 3 {
            Ok(())
        } else {
            Err(format!("only {requests} requests were sent"))
        }
    });
    nodes.peers[0].set_mac(NEW_MAC).unwrap();
    nodes.wait_for_static_rows();
}

#[test]
fn failover_rows_survive_restart_with_empty_neighbour_map() {
    let mut nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    fail_over(&mut nodes, NEW_MAC);
    nodes.wait_for_static_rows();
    agent.terminate(TIMEOUT).unwrap();
    let cleanup = nodes.rig.run(&["cleanup", "--keep-rows"]);
    assert!(cleanup.status.success(), "{cleanup:?}");
    let rows = nodes.rig.lab.static_bindings().unwrap();

    let _agent = nodes.agent(&[]);

    wait_for_failover_incidents(&nodes);
    wait_for_pings(&nodes);
    assert_eq!(nodes.rig.lab.static_bindings().unwrap(), rows);
}

#[test]
fn forged_claims_are_ignored_and_probes_are_rate_limited() {
    let nodes = start();
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    wait_for_pings(&nodes);
    let lab = &nodes.rig.lab;
    let peer = &nodes.peers[0];
    let rows = lab.static_bindings().unwrap();
    let ip = IpAddr::V4(peer.ipv4());
    let reply = NeighbourMessage {
        message: Message::ArpReply,
        mac: NEW_MAC,
        ip,
        node_mac: BRIDGE_MAC,
        to: neighsteer_tests::lab::NODE_IPV4.into(),
        vlan: None,
    };
    let forged = [announcement(ip, NEW_MAC), reply.to_frame().unwrap()];
    let capture = lab.capture_outside().unwrap();

    // An ARP request (EtherType 0x0806, opcode 1) from this node to the peer.
    let is_probe = |frame: &[u8]| {
        let header = [&peer.mac().0[..], &BRIDGE_MAC.0, &ETHERTYPE_ARP].concat();
        let opcode = frame.get(20..22);
        frame.starts_with(&header) && opcode == Some(&ARP_REQUEST)
    };
    let started = Instant::now();
    eventually("three probes", || {
        lab.send_from_outside(&forged, Duration::ZERO).unwrap();
        let probes = capture.count(is_probe);
        if probes >= 3 {
            Ok(())
        } else {
            Err(format!("only {probes} probes were sent"))
        }
    });

    // Allow three requests every two seconds: a busy machine may need retries.
    let probes = capture.count(is_probe) as u64;
    let seconds = started.elapsed().as_secs();
    assert!(
        probes <= 3 * (1 + seconds / 2),
        "{probes} probes in {seconds} s"
    );
    assert_eq!(lab.static_bindings().unwrap(), rows);
    assert!(lab.ping(POD_NETWORK, ip, PING_TIMEOUT).unwrap().is_some());
    assert_eq!(count_failovers(&nodes.rig.status()), 0);
}

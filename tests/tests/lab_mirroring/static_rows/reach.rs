//! Tests that static bindings let pods reach other nodes without ARP or NDP, and how the agent
//! behaves when node data is missing, invalid or over the row limit.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{BRIDGE, Lab, Network, OvnVersion};

use super::support::{Nodes, Peers, ZERO_ROW_LIMIT, with_addresses};
use crate::rig::{PING_TIMEOUT, Rig, eventually, is_request};

const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const UDNS: u16 = 70;
const POD_NETWORK: Network = Network(UDNS);

/// Pings each address once from the pod on the last UDN. Asserts that every ping succeeds without
/// any router having to resolve the address.
fn assert_reachable(nodes: &Nodes, addresses: &[IpAddr]) {
    nodes.rig.lab.sync().unwrap();
    for address in addresses {
        let capture = nodes.rig.lab.capture_outside().unwrap();
        nodes.rig.ping(POD_NETWORK, *address);
        let requests = capture.count(|frame| is_request(frame, *address));
        assert_eq!(requests, 0, "unexpected ARP/NDP request for {address}");
    }
}

fn start() -> Nodes {
    let rig = Rig::new(Lab::builder().udns(UDNS).pods_on_networks([UDNS]));
    // The host shares its MAC with the routers, and would normally probe a node 5 s after replying
    // to it. Delay that probe so that it is not mistaken for a router's request.
    let delay_sysctl = format!("/proc/sys/net/ipv6/neigh/{BRIDGE}/delay_first_probe_time");
    rig.lab
        .node_netns()
        .enter(|| fs::write(delay_sysctl, "3600"))
        .unwrap()
        .unwrap();
    Nodes::new(rig, Peers(3))
}

fn peer_addresses(nodes: &Nodes) -> Vec<IpAddr> {
    nodes.addresses().into_iter().collect()
}

const NEW_MAC: Mac = Mac([0x02, 0xcc, 0, 0, 0, 1]);

#[test]
fn static_rows_track_node_mac_changes_and_removal() {
    let mut nodes = start();
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    assert_reachable(&nodes, &peer_addresses(&nodes));

    nodes.peers[0].set_mac(NEW_MAC).unwrap();
    nodes.manifests.write_peer(&nodes.peers[0]).unwrap();
    nodes.wait_for_static_rows();
    assert_reachable(&nodes, &nodes.peers[0].addresses());

    let removed_peer = nodes.peers.pop().unwrap();
    nodes.manifests.remove(&removed_peer.name()).unwrap();
    removed_peer.remove().unwrap();
    nodes.wait_for_static_rows();
    assert_reachable(&nodes, &peer_addresses(&nodes));
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn nodes_are_mirrored_when_row_limit_is_exceeded() {
    let builder = Lab::builder().version(OvnVersion::V23_03);
    let nodes = Nodes::new(
        Rig::new(builder.udns(UDNS).pods_on_networks([UDNS])),
        Peers(3),
    );
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.terminate(EXIT_TIMEOUT).unwrap();

    let mut agent = nodes.agent(&ZERO_ROW_LIMIT);
    let reason = nodes
        .rig
        .wait_for_status("our static bindings to be deleted", |status| {
            let node_status = &status["nodes"];
            let rows = &node_status["static_rows"];
            // "asked" is the strategy without static bindings: routers resolve nodes on demand.
            let has_fallen_back =
                node_status["strategy"] == "asked" && rows["synced"] == true && rows["ours"] == 0;
            if has_fallen_back {
                Some(node_status["why"].to_string())
            } else {
                None
            }
        });
    assert!(reason.contains("exceed the limit of 0"), "{reason}");
    assert!(
        nodes.written_rows().is_empty(),
        "{:?}",
        nodes.written_rows()
    );

    nodes.rig.lab.sync().unwrap();
    nodes.rig.wait_for_lease();
    for address in peer_addresses(&nodes) {
        nodes.rig.ping(POD_NETWORK, address);
    }

    for address in peer_addresses(&nodes) {
        nodes.rig.wait_until_known_to_all(address);
    }
    agent.terminate(EXIT_TIMEOUT).unwrap();

    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn agent_works_and_keeps_rows_without_node_data() {
    let nodes = Nodes::new(
        Rig::new(Lab::builder().udns(3).pods_on_networks([3])),
        Peers(2),
    );
    let agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    drop(agent);
    let rows = nodes.written_rows();

    // No API server listens at this kubeconfig's address.
    let kubeconfig = nodes.rig.lab.directory().join("kubeconfig");
    std::fs::write(&kubeconfig, KUBECONFIG).unwrap();
    let kubeconfig = kubeconfig.to_str().unwrap();
    let flags = [
        "--nodes=kubernetes",
        "--kubeconfig",
        kubeconfig,
        crate::rig::STATIC_BINDINGS,
    ];

    let _agent = nodes.rig.agent(&[&crate::rig::STEER[..], &flags].concat());
    let host = IpAddr::V4(Ipv4Addr::new(172, 18, 7, 7));
    nodes.rig.lab.add_external_host(host).unwrap();
    nodes
        .rig
        .wait_until_status("steering to start without node data", |status| {
            let source = &status["nodes"]["source"];
            let is_waiting = source["synced"] == false && source["last_error"].is_string();
            let is_steering =
                status["settled"] == true && status["mirror"]["br-ex"]["synced"] == true;
            is_waiting && is_steering
        });
    assert!(
        nodes
            .rig
            .lab
            .ping(Network(3), host, PING_TIMEOUT)
            .unwrap()
            .is_some()
    );
    nodes.rig.wait_until_known_to_all(host);
    assert_eq!(nodes.written_rows(), rows);
}

const KUBECONFIG: &str = "\
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: 'https://127.0.0.1:9'}}]
users: [{name: u, user: {token: t}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c
";

#[test]
fn malformed_annotation_keeps_rows_and_does_not_block_others() {
    let mut nodes = Nodes::new(Rig::new(Lab::builder().udns(2)), Peers(2));
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();

    let mut broken = nodes.peers[0].manifest();
    broken["metadata"]["annotations"]["k8s.ovn.org/l3-gateway-config"] = "{\"default\":".into();
    nodes
        .manifests
        .write_object(&nodes.peers[0].name(), &broken)
        .unwrap();
    nodes.peers[1].set_mac(NEW_MAC).unwrap();
    nodes.manifests.write_peer(&nodes.peers[1]).unwrap();
    nodes.wait_for_static_rows();
    let first_warning = nodes.rig.wait_for_status("a warning", |status| {
        let warnings = status["nodes"]["warnings"].as_array()?;
        warnings
            .iter()
            .find_map(|warning| warning.as_str().map(str::to_owned))
    });
    assert!(
        first_warning.contains(&nodes.peers[0].name()),
        "{first_warning}"
    );
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn learnt_node_is_not_reported_missing_on_followers() {
    let builder = Lab::builder().version(OvnVersion::V23_03);
    let nodes = Nodes::new(Rig::new(builder.udns(2)), Peers(1));
    let node_ip = nodes.peers[0].ipv4().to_string();
    let bindings = || {
        let directory = nodes.rig.lab.state_directory().display().to_string();
        nodes.rig.run(&["bindings", "--state-dir", &directory])
    };

    let wait_for_complete_bindings = |is_static: bool| {
        eventually("followers to have all bindings", || {
            let output = bindings();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let line = text.lines().find(|line| line.starts_with(&node_ip));
            // The line must end in "node" exactly when the address has static bindings.
            match (output.status.code(), line) {
                (Some(0), Some(line)) if line.ends_with("node") == is_static => Ok(()),
                (code, _) => Err(format!("{code:?}: {text}")),
            }
        });
    };

    let agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    // Insert rows on the source for a node and for an ordinary host.
    nodes.rig.insert_source_binding(&node_ip);
    nodes.rig.insert_source_binding("172.18.7.7");
    let is_static = true;
    wait_for_complete_bindings(is_static);
    drop(agent);

    let _agent = nodes.agent(&ZERO_ROW_LIMIT);
    nodes.rig.insert_source_binding("172.18.7.8");
    let is_static = false;
    wait_for_complete_bindings(is_static);
}

#[test]
fn imposter_node_cannot_displace_existing_rows() {
    let nodes = Nodes::new(Rig::new(Lab::builder().udns(2)), Peers(2));
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();

    // The imposter sorts first by name, is on this chassis, and has the first peer's address.
    let mut imposter = nodes.peers[0].manifest_with(NEW_MAC);
    imposter["metadata"]["name"] = "aaa".into();
    let chassis = nodes.rig.lab.chassis();
    imposter["metadata"]["annotations"]["k8s.ovn.org/node-chassis-id"] = chassis.into();
    nodes.manifests.write_object("aaa", &imposter).unwrap();
    // A second invalid node claims the subnet's broadcast address and this node's address.
    let invalid_node = nodes.peers[1].manifest_with(NEW_MAC);
    let mut invalid_node = with_addresses(invalid_node, &["172.18.255.255", "172.18.0.3"]);
    invalid_node["metadata"]["name"] = "bbb".into();
    nodes.manifests.write_object("bbb", &invalid_node).unwrap();
    nodes
        .rig
        .wait_until_status("warnings about both nodes", |status| {
            let warnings = status["nodes"]["warnings"].to_string();
            let fragments = ["the chassis of this node", "172.18.255.255"];
            fragments.iter().all(|part| warnings.contains(part))
        });
    nodes.wait_for_static_rows();
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn flaws_of_other_nodes_objects_do_not_fail_the_gate() {
    let nodes = start();
    let mut broken = nodes.peers[0].manifest();
    broken["metadata"]["annotations"]["k8s.ovn.org/l3-gateway-config"] = "{\"default\":".into();
    let windows = serde_json::json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "windows"},
        "status": {"addresses": [{"type": "InternalIP", "address": "172.18.0.77"}]},
    });
    for (name, object) in [(&*nodes.peers[0].name(), &broken), ("windows", &windows)] {
        nodes.manifests.write_object(name, object).unwrap();
    }
    for (bindings, is_shown) in [
        ("--node-bindings=static", true),
        ("--node-bindings=asked", false),
    ] {
        let directory = nodes.manifests.directory().to_str().unwrap();
        let mut agent = nodes
            .rig
            .agent(&["--steer", "--nodes", directory, bindings]);
        nodes
            .rig
            .wait_until_status("the broken object to be read", |status| {
                status["nodes"]["warnings"][0].is_string()
            });
        let output = nodes
            .rig
            .query(&["status", "--wait", "30"])
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.success() && !text.contains("windows"),
            "{text}"
        );
        assert_eq!(
            text.contains("l3-gateway-config cannot be read"),
            is_shown,
            "{text}"
        );
        assert!(agent.terminate(EXIT_TIMEOUT).unwrap().success());
    }
}

//! Tests that the agent detects another host using this node's MAC, and does not mistake a change
//! to its own bridge MAC for such a conflict.

use std::{net::IpAddr, process::Stdio};

use neighsteer_tests::{
    frames::{broadcast_arp_request, neighbor_solicitation},
    lab::{
        AgentProcess, BRIDGE_MAC, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, Lab, Manifests,
        node_manifest,
    },
};
use serde_json::Value;

use crate::{
    HOST_IP,
    faults::{Mode, all_incidents, no_traffic, provoke_incidents, send, wait_for_counter_reading},
    rig::{Rig, STEER, eventually},
};

/// Starts a node whose agent reads Node objects.
fn start_node(mode: Mode) -> (Rig, Manifests, AgentProcess) {
    let rig = Rig::new(Lab::builder().udns(1).pods_on_networks([0, 1]));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let manifests = rig.lab.manifests().unwrap();
    let nodes_flag = ["--nodes", manifests.directory().to_str().unwrap()];
    let agent = match mode {
        Mode::Observing => rig.agent(&nodes_flag),
        Mode::Steering => rig.steering_agent_with(&[&STEER[..], &nodes_flag].concat()),
    };
    let reading_number = 1;
    wait_for_counter_reading(&rig, reading_number);
    (rig, manifests, agent)
}

fn incident_causes(rig: &Rig) -> Vec<Value> {
    all_incidents(rig)
        .into_iter()
        .map(|incident| incident["cause"].clone())
        .collect()
}

#[test]
fn cloned_node_mac_is_detected_from_node_object_and_frames() {
    for mode in [Mode::Observing, Mode::Steering] {
        let (rig, manifests, _agent) = start_node(mode);
        let ipv6 = "fd00:18::9".parse().unwrap();
        let key = format!("node-address-taken {BRIDGE_MAC}");
        // A clone of the disk image also has the same chassis ID.
        let clone = node_manifest("clone", &rig.lab.chassis(), BRIDGE_MAC, HOST_IP, ipv6);
        manifests.write_object("clone", &clone).unwrap();
        provoke_incidents(&rig, [(key.clone(), "the node clone, at")], no_traffic);
        let why = rig.run(&["why", "tenant-1", &HOST_IP.to_string()]);
        let text = String::from_utf8(why.stdout).unwrap();
        assert!(text.contains("another host has this node's MAC"), "{text}");
        assert!(text.contains("the node clone"), "{text}");

        // Without its Node object, the clone is still detected from the frames it sends.
        manifests.remove("clone").unwrap();
        let frames = [
            broadcast_arp_request(BRIDGE_MAC, HOST_IP, GATEWAY_IPV4),
            neighbor_solicitation(BRIDGE_MAC, ipv6, GATEWAY_IPV6),
        ];
        let expected_text = format!("it sends ARP or NDP as {HOST_IP}, {ipv6}");
        provoke_incidents(&rig, [(key, &*expected_text)], || send(&rig, &frames));
        assert_eq!(incident_causes(&rig), ["node-address-taken"]);
    }
}

#[test]
fn new_bridge_mac_and_link_local_address_are_recognised_as_local() {
    const LINK_LOCAL: &str = "fe80::42:acff:fe12:77";
    for mode in [Mode::Observing, Mode::Steering] {
        let (rig, _manifests, _agent) = start_node(mode);
        let new_mac_setting = "other_config:hwaddr=\"02:42:ac:12:00:77\"";
        rig.lab
            .vsctl(["set", "bridge", "br-ex", new_mac_setting])
            .unwrap();
        let run_on_node = |command: &str| {
            let mut shell = rig.lab.node_netns().command("sh");
            shell.args(["-c", command]).stdout(Stdio::null());
            shell.status().unwrap().success()
        };
        assert!(run_on_node(&format!(
            "ip addr replace {LINK_LOCAL}/64 dev br-ex nodad"
        )));
        // Makes the host send ARP and NDP from its new MAC. The pings need not succeed.
        let send_requests = || {
            run_on_node("ip neigh flush dev br-ex");
            run_on_node(&format!("ping -c1 -W1 {}", IpAddr::from(GATEWAY_IPV4)));
            run_on_node(&format!("ping -c1 -W1 -I {LINK_LOCAL}%br-ex fe80::9%br-ex"));
        };
        let expected = ("old-mac this node".to_owned(), "restart ovnkube-node");
        provoke_incidents(&rig, [expected], send_requests);
        // Wait long enough that an incident would open if the agent treated the address as a VIP
        // claimed by another host.
        for reading_number in 2..7 {
            send_requests();
            wait_for_counter_reading(&rig, reading_number);
        }
        eventually(
            "the link-local address to be attributed to this node",
            || {
                let (neighbours, _) = rig.query_json(&["neighbors", LINK_LOCAL]);
                if neighbours[0]["role"] == "this-node" {
                    Ok(())
                } else {
                    Err(neighbours)
                }
            },
        );
        assert_eq!(incident_causes(&rig), ["old-mac"]);
    }
}

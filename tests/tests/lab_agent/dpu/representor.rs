//! Tests that an agent on a DPU discovers the host's representor port, tracks it as it is recreated
//! or renamed, and keeps the static FDB entry pointing at it.

use std::{net::IpAddr, time::Duration};

use neighsteer_tests::{
    frames::broadcast_arp_request,
    lab::{BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_MAC, HOST_INTERFACE, NODE_IPV4, Namespace, Network},
};

use super::support::{
    attached_interfaces, dpu_with_udns, packet_counts, start_dpu_agent, wait_for_attachments,
    wait_for_fdb_entry, wait_until_skipped, wait_until_steered,
};
use crate::rig::{Rig, STEER, eventually, now_ms};

const REPRESENTOR: &str = "pf0hpf";
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
const ARP_REPLY: [u8; 2] = [0, 2];

/// Asserts that the gateway's ARP replies reach the host, using both `arping` and hand-built
/// requests.
fn assert_host_receives_replies(rig: &Rig) {
    let host = rig.lab.host_netns();
    let gateway = GATEWAY_IPV4.to_string();
    // `arping` exits after the first reply.
    let arguments = ["-I", HOST_INTERFACE, "-c", "1", "-w", "10", &gateway];
    let output = host.command("arping").args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let capture = rig.lab.capture(&host, HOST_INTERFACE).unwrap();
    let is_reply = |frame: &[u8]| {
        // An ARP reply from the gateway to the host.
        let ethernet_header = [&BRIDGE_MAC.0[..], &GATEWAY_MAC.0, &ETHERTYPE_ARP].concat();
        let opcode = frame.get(20..22);
        frame.starts_with(&ethernet_header) && opcode == Some(&ARP_REPLY)
    };
    eventually("the gateway's answer to the host", || {
        let request = [broadcast_arp_request(BRIDGE_MAC, NODE_IPV4, GATEWAY_IPV4)];
        send(rig, &host, &request);
        match capture.count(is_reply) {
            0 => Err("no answer".to_owned()),
            _ => Ok(()),
        }
    });
}

fn send(rig: &Rig, host: &Namespace, frames: &[Vec<u8>]) {
    rig.lab
        .send(host, HOST_INTERFACE, frames, Duration::ZERO)
        .unwrap();
}

#[test]
fn steered_replies_reach_host_behind_representor() {
    let rig = dpu_with_udns(3, REPRESENTOR);
    let _agent = start_dpu_agent(&rig, &STEER);
    let status = wait_until_steered(&rig, REPRESENTOR);
    assert_eq!(status["mode"], "dpu");
    assert_eq!(status["groups"][0]["bridge_mac"], BRIDGE_MAC.to_string());
    let ingress = &status["groups"][0]["external_ingress_ports"];
    assert_eq!(ingress, &serde_json::json!([rig.lab.uplink()]));
    wait_for_fdb_entry(&rig, REPRESENTOR);

    let flows = rig.our_flows();
    assert!(
        flows.iter().all(|flow| flow.contains(",arp")),
        "expected only ARP flows: {flows:?}"
    );
    wait_for_attachments(&rig, &[&rig.lab.uplink(), REPRESENTOR]);
    assert_host_receives_replies(&rig);
    assert!(host_request_count(&rig, REPRESENTOR) > 0);
    let replies = packet_counts(&rig, &rig.lab.uplink(), "arp-reply");
    assert!(
        replies
            .iter()
            .any(|(direction, packets)| direction == "ingress" && *packets > 0),
        "{replies:?}"
    );
}

#[test]
fn only_ipv4_bindings_are_mirrored() {
    let rig = dpu_with_udns(2, REPRESENTOR).mirroring_to_all();
    let _agent = start_dpu_agent(&rig, &STEER);
    wait_until_steered(&rig, REPRESENTOR);
    let ipv6: IpAddr = "fd00:18::99".parse().unwrap();
    rig.insert_source_binding(&ipv6.to_string());
    rig.insert_source_binding("172.18.0.99");
    // Rows are mirrored in order, so the IPv6 row would have been mirrored before these IPv4 rows.
    rig.wait_for_bindings_on_networks("172.18.0.99".parse().unwrap(), &[0, 1, 2]);
    rig.lab
        .insert_mac_binding(
            Network::DEFAULT,
            "172.18.0.98",
            "02:aa:00:00:00:08",
            now_ms(),
        )
        .unwrap();
    rig.wait_for_bindings_on_networks("172.18.0.98".parse().unwrap(), &[0, 1, 2]);
    rig.wait_for_bindings_on_networks(ipv6, &[0]);
}

#[test]
fn recreated_representor_is_tracked_without_polling() {
    let rig = dpu_with_udns(2, REPRESENTOR);
    let _agent = start_dpu_agent(&rig, &STEER);
    wait_until_steered(&rig, REPRESENTOR);
    wait_for_fdb_entry(&rig, REPRESENTOR);
    wait_for_attachments(&rig, &[&rig.lab.uplink(), REPRESENTOR]);

    rig.lab.remove_representor(REPRESENTOR).unwrap();
    wait_for_attachments(&rig, &[&rig.lab.uplink()]);
    // ovs-vswitchd keeps the port with a dead socket until the port is recreated.
    rig.lab.vsctl(["del-port", "br-ex", REPRESENTOR]).unwrap();
    wait_until_skipped(&rig);
    assert_eq!(rig.our_flows(), Vec::<String>::new());

    rig.lab.make_representor(REPRESENTOR).unwrap();
    rig.lab.vsctl(["add-port", "br-ex", REPRESENTOR]).unwrap();
    wait_until_steered(&rig, REPRESENTOR);
    wait_for_fdb_entry(&rig, REPRESENTOR);
    wait_for_attachments(&rig, &[&rig.lab.uplink(), REPRESENTOR]);
    assert_host_receives_replies(&rig);
}

#[test]
fn representor_added_after_startup_is_discovered() {
    let rig = dpu_with_udns(1, REPRESENTOR);
    rig.lab.remove_representor(REPRESENTOR).unwrap();
    rig.lab.vsctl(["del-port", "br-ex", REPRESENTOR]).unwrap();
    let _agent = start_dpu_agent(&rig, &STEER);
    let reason = wait_until_skipped(&rig);
    assert!(
        reason.contains("none of its ports leads to the host"),
        "{reason}"
    );
    assert!(reason.contains("--host-representor"), "{reason}");
    rig.lab.make_representor(REPRESENTOR).unwrap();
    rig.lab.vsctl(["add-port", "br-ex", REPRESENTOR]).unwrap();
    wait_until_steered(&rig, REPRESENTOR);
    wait_for_fdb_entry(&rig, REPRESENTOR);
    assert_host_receives_replies(&rig);
}

/// Counts the host's ARP requests that a representor has received. They count as egress, since
/// they are leaving the node.
fn host_request_count(rig: &Rig, representor: &str) -> u64 {
    let packet_counts = packet_counts(rig, representor, "arp-request");
    packet_counts
        .iter()
        .filter(|(direction, _)| direction == "egress")
        .map(|(_, packets)| packets)
        .sum()
}

#[test]
fn renamed_representor_is_tracked_and_keeps_its_counters() {
    // As in a DPU simulator, the port is not named like a representor, so it can only be identified
    // through `--host-representor`.
    let rig = dpu_with_udns(2, "hostport");
    let _agent = start_dpu_agent(
        &rig,
        &[&STEER[..], &["--host-representor", "hostport"]].concat(),
    );
    wait_until_steered(&rig, "hostport");
    wait_for_attachments(&rig, &[&rig.lab.uplink(), "hostport"]);
    assert_host_receives_replies(&rig);
    let before = host_request_count(&rig, "hostport");

    rig.lab.rename_representor("hostport", "host0").unwrap();
    wait_until_steered(&rig, "host0");
    wait_for_fdb_entry(&rig, "host0");
    wait_for_attachments(&rig, &[&rig.lab.uplink(), "host0"]);
    assert_host_receives_replies(&rig);
    let after = host_request_count(&rig, "host0");
    assert!(after > before, "before: {before}, after: {after}");

    rig.lab.rename_representor("host0", "hostport").unwrap();
    wait_until_steered(&rig, "hostport");
    wait_for_fdb_entry(&rig, "hostport");
    assert_host_receives_replies(&rig);
}

#[test]
fn cleanup_removes_fdb_entry_and_both_programs() {
    let rig = dpu_with_udns(1, REPRESENTOR);
    let mut agent = start_dpu_agent(&rig, &STEER);
    wait_until_steered(&rig, REPRESENTOR);
    wait_for_fdb_entry(&rig, REPRESENTOR);
    wait_for_attachments(&rig, &[&rig.lab.uplink(), REPRESENTOR]);
    agent.kill().unwrap();
    // `cleanup` would keep the static FDB entry if OVN-Kubernetes' flows were present.
    rig.remove_ovnkube_flows();
    let cleaned = rig.run(&["cleanup", "--mode", "dpu"]);
    assert!(cleaned.status.success(), "{cleaned:?}");
    assert_eq!(rig.lab.static_fdb_entry().unwrap(), None);
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert!(attached_interfaces(&rig).is_empty());
}

#[test]
fn one_shot_commands_find_the_representor() {
    let rig = dpu_with_udns(1, REPRESENTOR);
    let _agent = start_dpu_agent(&rig, &STEER);
    wait_until_steered(&rig, REPRESENTOR);
    wait_for_fdb_entry(&rig, REPRESENTOR);

    let sysfs = rig.lab.sysfs().display().to_string();
    let run = |command: &str| {
        let output = rig.run(&[command, "--mode", "dpu", "--sysfs", &sysfs]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let topology = run("topology");
    let host = topology.lines().find(|line| line.starts_with("host"));
    assert!(
        host.is_some_and(|line| line.contains(REPRESENTOR)),
        "{topology}"
    );
    assert!(topology.contains(", IPv4, node 172.18.0.3"), "{topology}");

    let flows = run("flows");
    assert!(flows.contains("# bridge br-ex, 14 flows"), "{flows}");
    let audit = run("audit");
    assert!(!audit.contains("static entry"), "{audit}");
    // Without `--mode dpu`, the lab's flows to `LOCAL` contradict the representor's FDB entry.
    let without_mode = rig.run(&["topology"]);
    let without_mode = String::from_utf8_lossy(&without_mode.stdout).into_owned();
    assert!(
        without_mode.contains("different ports for the host (br-ex, pf0hpf)"),
        "{without_mode}"
    );
}

#[test]
fn observer_fails_the_gate_if_its_representor_does_not_exist() {
    let rig = Rig::with_udns(1);
    let _agent = start_dpu_agent(&rig, &["--host-representor", "pf0hpf"]);
    rig.wait_until_status("the bridge to be left out", |status| {
        status["skipped"].to_string().contains("pf0hpf")
    });
    let output = rig.query(&["status", "--wait=1s"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.lines()
            .next()
            .is_some_and(|line| line.starts_with("NOT OK") && line.contains("pf0hpf")),
        "{text}"
    );
    assert!(!output.status.success());
}

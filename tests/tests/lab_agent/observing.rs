//! Tests that the agent keeps its eBPF program attached to the uplink and counts ARP and NDP
//! frames, and that access to its metrics can be restricted.

use std::time::Duration;

use neighsteer_tests::{
    frames::{broadcast_arp_request, neighbor_advertisement},
    lab::{BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, NODE_IPV4, NODE_IPV6},
    monitoring::http_get,
};

use crate::rig::{Rig, STEER_PERMANENTLY, TIMEOUT, eventually, gateway_reply, packets};

fn frames() -> [Vec<u8>; 3] {
    [
        gateway_reply(),
        neighbor_advertisement(GATEWAY_MAC, GATEWAY_IPV6, BRIDGE_MAC, NODE_IPV6),
        broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4),
    ]
}

/// Returns the packet count for each frame type in [`frames`], in the same order.
fn frame_counts(rig: &Rig) -> [u64; 3] {
    [
        packets(rig, "arp-reply", "steer-arp"),
        packets(rig, "neighbor-advertisement", "steer-na"),
        packets(rig, "arp-request", "flood"),
    ]
}

/// Sends each of the [`frames`] this many times, and waits until all have been counted.
fn send_and_wait(rig: &Rig, times: usize) {
    let before = frame_counts(rig);
    let sent: Vec<_> = std::iter::repeat_n(frames(), times).flatten().collect();
    rig.lab.send_from_outside(&sent, Duration::ZERO).unwrap();
    eventually(
        format_args!("{times} more frames of each kind to be counted"),
        || {
            let now = frame_counts(rig);
            let increase: Vec<u64> = now
                .iter()
                .zip(before)
                .map(|(now, before)| now - before)
                .collect();
            if increase.iter().all(|increase| *increase >= times as u64) {
                Ok(())
            } else {
                Err(format!("{increase:?}"))
            }
        },
    );
}

/// Waits for a transaction on `MAC_Binding`, and returns the comments of all such transactions.
/// OVN's daemons put their name in the comment, and the agent leaves it empty.
fn mac_binding_transaction_comments(rig: &Rig) -> Vec<String> {
    eventually("a transaction on MAC_Binding", || {
        let log = std::fs::read_to_string(rig.lab.directory().join("sb.db")).unwrap();
        let comments: Vec<String> = log
            .lines()
            .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
            .filter(|record| record["MAC_Binding"].is_object())
            .map(|record| record["_comment"].as_str().unwrap_or_default().to_owned())
            .collect();
        if comments.is_empty() {
            return Err("none yet".to_owned());
        }
        Ok(comments)
    })
}

#[test]
fn observer_counts_frames_and_changes_nothing() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    let flow_count_before = rig.lab.flows("br-ex").unwrap().len();
    let no_flood_before = rig.lab.no_flood_ports().unwrap();
    let _agent = rig.agent(&[]);
    rig.wait_until_status("the eBPF program to be attached", |status| {
        status["datapath"][0]["mode"].is_string()
    });
    send_and_wait(&rig, 10);
    assert_eq!(rig.lab.flows("br-ex").unwrap().len(), flow_count_before);
    assert_eq!(rig.lab.no_flood_ports().unwrap(), no_flood_before);
    // OVN learns from the frames, so the rows do change. Check who changed them.
    for comment in mac_binding_transaction_comments(&rig) {
        assert!(comment.starts_with("ovn-"), "not by OVN: {comment:?}");
    }
}

#[test]
fn counters_and_steering_survive_agent_crash() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    let mut agent = rig.steering_agent_with(&STEER_PERMANENTLY);
    send_and_wait(&rig, 5);
    agent.kill().unwrap();
    send_and_wait(&rig, 5);
    let before = frame_counts(&rig);
    let _agent = rig.steering_agent_with(&STEER_PERMANENTLY);
    let status = rig.status();
    assert_eq!(
        status["steering"][0]["flows_added"], 0,
        "correct flows should not be rewritten: {status}"
    );
    let after = frame_counts(&rig);
    assert!(
        after
            .iter()
            .zip(before)
            .all(|(after, before)| *after >= before),
        "a counter decreased from {before:?} to {after:?}"
    );
    send_and_wait(&rig, 5);
}

#[test]
fn externally_detached_program_is_reattached() {
    let rig = Rig::with_udns(1);
    let _agent = rig.agent(&["--check-interval", "1"]);
    rig.wait_until_status("the eBPF program to be attached", |status| {
        status["datapath"][0]["mode"].is_string()
    });
    let detached = rig.datapath(&["detach", &rig.lab.uplink()]);
    assert!(detached.status.success(), "{detached:?}");
    eventually("frames to be counted again", || {
        rig.lab
            .send_from_outside(&frames(), Duration::ZERO)
            .unwrap();
        let frame_counts = frame_counts(&rig);
        if frame_counts.iter().all(|packets| *packets > 0) {
            Ok(())
        } else {
            Err(format!("{frame_counts:?}"))
        }
    });
}

#[test]
fn metrics_are_served_only_to_allowed_networks() {
    let rig = Rig::with_udns(1);
    let allowed_client = GATEWAY_IPV4.to_string();
    let mut agent = rig.agent(&[
        "--metrics",
        "0.0.0.0:9478",
        "--metrics-from",
        &allowed_client,
    ]);
    let metrics_address = format!("{NODE_IPV4}:9478");
    eventually("the external host to fetch metrics", || {
        match http_get(rig.lab.external_netns(), &metrics_address, "/metrics") {
            Ok(metrics) if metrics.contains("200 OK") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let response_to_node = http_get(rig.lab.node_netns(), &metrics_address, "/metrics");
    assert_eq!(response_to_node.unwrap_or_default(), "");
    let log = format!("refused a metrics client that is not in --metrics-from client={NODE_IPV4}");
    agent.wait_for_log(&log, TIMEOUT).unwrap();
}

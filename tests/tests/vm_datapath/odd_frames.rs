//! Sends a corpus of unusual frames through the bridge and checks that our classifier agrees with
//! the kernel's parser.
//!
//! Open vSwitch has two parsers, which disagree on some malformed frames. The kernel's decides if a
//! cached flow matches, and ovs-vswitchd's decides otherwise.

use std::collections::BTreeMap;

use neighsteer_common::{
    ids::Mac,
    verdict::{Decision, Kind},
};
use neighsteer_datapath::hook::Hook;
use neighsteer_tests::{
    corpus::{self, Entry},
    frames::{HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6, arp_reply, neighbor_advertisement},
};

use crate::bridge::*;

const ETHERNET_HEADER_LEN: usize = 14;
const ETHERTYPE_OFFSET: usize = 12;
const VLAN_TAG_LEN: usize = 4;

fn is_steered(decision: Decision) -> bool {
    matches!(
        decision,
        Decision::SteerArp | Decision::SteerNs | Decision::SteerNa | Decision::SteerRa
    )
}

/// Returns whether a frame reaches tc and Open vSwitch. To remove a VLAN tag, the kernel needs the
/// inner EtherType and two more bytes.
fn reaches_switch(frame: &[u8]) -> bool {
    match frame.get(ETHERTYPE_OFFSET..ETHERNET_HEADER_LEN) {
        // The EtherTypes of 802.1Q and 802.1ad tags.
        Some([0x81, 0x00] | [0x88, 0xa8]) => frame.len() >= ETHERNET_HEADER_LEN + VLAN_TAG_LEN + 2,
        Some(_) => true,
        None => false,
    }
}

/// Groups the corpus by the bridge configuration that each entry needs.
fn corpus_by_config() -> Vec<(BridgeConfig, Vec<Entry>)> {
    let mut groups: BTreeMap<_, Vec<Entry>> = BTreeMap::new();
    for entry in corpus::load().unwrap() {
        // A packet socket rejects frames shorter than an Ethernet header.
        if entry.case.on_the_wire().len() >= ETHERNET_HEADER_LEN {
            let policy = entry.case.policy;
            let key = (Mac(policy.bridge_mac), policy.gateway_vlan);
            groups.entry(key).or_default().push(entry);
        }
    }
    let config = |(mac, gateway_vlan)| BridgeConfig {
        followers: 1,
        mac,
        gateway_vlan,
    };
    groups
        .into_iter()
        .map(|(key, entries)| (config(key), entries))
        .collect()
}

/// Returns the packet counts of the eBPF program.
fn packet_counts(bridge: &KernelBridge) -> BTreeMap<(Kind, Decision), u64> {
    bridge
        .counters()
        .into_iter()
        .map(|(key, traffic)| (key, traffic.packets))
        .collect()
}

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn cache_miss_is_steered_by_vswitchd_parser() {
    let groups = corpus_by_config();
    let (first_config, _) = groups[0];
    let Some(mut bridge) = KernelBridge::start(first_config, &[]).await else {
        return;
    };
    let mut mismatches = Vec::new();
    let mut steered_total = 0;
    for (config, entries) in groups {
        bridge.reset_flows(config).await;
        bridge.attach(Hook::Tc);
        let mut flows_before = bridge.steered_frames().await;
        let mut counters_before = packet_counts(&bridge);
        for entry in entries {
            let frame = entry.case.on_the_wire();
            let verdict = entry.verdict;
            // `userspace` is only set if ovs-vswitchd's parser disagrees with the kernel's.
            let userspace_decision = entry
                .userspace
                .as_ref()
                .map_or(verdict.decision, |(decision, _)| *decision);
            let mut expected_flows = vec![];
            let mut expected_counters = vec![];
            if reaches_switch(&frame) {
                if is_steered(userspace_decision) {
                    expected_flows.push(userspace_decision);
                }
                if verdict.kind != Kind::NotNeighbour {
                    expected_counters.push((verdict.kind, verdict.decision));
                }
            }

            bridge.inject(&[frame]).await;
            let flows_after = bridge.steered_frames().await;
            let counters_after = packet_counts(&bridge);
            let flows: Vec<_> = counter_deltas(&flows_before, &flows_after)
                .into_keys()
                .collect();
            let counters: Vec<_> = counter_deltas(&counters_before, &counters_after)
                .into_keys()
                .collect();
            flows_before = flows_after;
            counters_before = counters_after;

            steered_total += flows.len();
            if flows != expected_flows || counters != expected_counters {
                mismatches.push(format!(
                    "{}: expected flows {expected_flows:?} and counters {expected_counters:?}, \
                     but got {flows:?} and {counters:?}",
                    entry.name
                ));
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    // Guard against passing only because hardly any frame was steered.
    assert!(
        steered_total > 40,
        "only {steered_total} frames were steered"
    );
}

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn cache_hit_is_steered_by_kernel_parser() {
    let mut groups = corpus_by_config();
    for (_, entries) in &mut groups {
        // The test above covers the frames on which both parsers agree.
        entries.retain(|entry| entry.userspace.is_some() && is_steered(entry.verdict.decision));
    }

    groups.retain(|(_, entries)| !entries.is_empty());
    let (first_config, _) = groups[0];
    let Some(mut bridge) = KernelBridge::start(first_config, &[]).await else {
        return;
    };
    for (config, entries) in groups {
        bridge.reset_flows(config).await;
        for entry in entries {
            let decision = entry.verdict.decision;
            let well_formed = match decision {
                Decision::SteerArp => arp_reply(HOST_MAC, HOST_IP, config.mac, NODE_IP),
                Decision::SteerNa => {
                    neighbor_advertisement(HOST_MAC, HOST_IP6, config.mac, NODE_IP6)
                }
                other => panic!("{}: no well-formed frame for {other}", entry.name),
            };
            // Cache a kernel flow for a well-formed frame, which the odd frames should then match.
            bridge.fill_cache(well_formed, flow_pattern(decision)).await;
            let steered_before = bridge.steered_frames().await;
            let delivered_before = KernelBridge::delivered_frames(SINK);
            let frames = vec![entry.case.on_the_wire(); 3];
            bridge.inject(&frames).await;
            let steered = counter_deltas(&steered_before, &bridge.steered_frames().await);
            assert_eq!(steered, [(decision, 3)].into(), "{}", entry.name);
            assert_eq!(
                KernelBridge::delivered_frames(SINK) - delivered_before,
                3,
                "{}",
                entry.name
            );
        }
    }
}

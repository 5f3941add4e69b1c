//! Tests that on a kernel bridge with many followers, the steering flows deliver ARP/NDP to the
//! source and the host only.
//!
//! The source is the one gateway router that should receive these frames; the others are followers.

use std::collections::BTreeMap;

use neighsteer_common::verdict::Decision;
use neighsteer_datapath::hook::Hook;
use neighsteer_tests::frames::{
    BRIDGE_MAC, HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6, arp::Arp, arp_announcement,
    ndp::Ndp,
};

use crate::bridge::*;

const FOLLOWERS: u16 = 70;
const FRAMES_PER_CASE: usize = 10;
const HOST_AND_ROUTER_PORTS: [&str; 2] = [BRIDGE, SINK];

pub const CONFIG: BridgeConfig = BridgeConfig {
    followers: FOLLOWERS,
    mac: BRIDGE_MAC,
    gateway_vlan: None,
};

/// Returns the frames that an external host sends to the shared MAC, each with its decision.
pub fn unicast_frames() -> [(Decision, Vec<u8>); 5] {
    let ndp = |message: Ndp| {
        message
            .packet(HOST_IP6, NODE_IP6)
            .frame(HOST_MAC, BRIDGE_MAC)
            .to_bytes()
    };
    let arp = |arp: Arp| arp.frame(BRIDGE_MAC).to_bytes();
    [
        (
            Decision::SteerArp,
            arp(Arp::reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP)),
        ),
        (
            Decision::SteerArp,
            arp(Arp::request(HOST_MAC, HOST_IP, NODE_IP)),
        ),
        (
            Decision::SteerNs,
            ndp(Ndp::solicitation(NODE_IP6, HOST_MAC)),
        ),
        (
            Decision::SteerNa,
            ndp(Ndp::solicited_advertisement(HOST_IP6, HOST_MAC)),
        ),
        (Decision::SteerRa, ndp(Ndp::router_advertisement(HOST_MAC))),
    ]
}

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn steered_and_flooded_frames_reach_only_source_and_host() {
    let Some(mut bridge) = KernelBridge::start(CONFIG, &[]).await else {
        return;
    };
    bridge.attach(Hook::Tc);
    // Remove the flows left over from the setup.
    bridge.purge_kernel_flows().await;
    let frame_count = FRAMES_PER_CASE as u64;
    let announcement = arp_announcement(HOST_MAC, HOST_IP);
    let frames = unicast_frames()
        .into_iter()
        .chain([(Decision::Flood, announcement)]);

    for (decision, frame) in frames {
        let steered_before = bridge.steered_frames().await;
        let received_before = bridge.received_frames().await;
        let ebpf_counts_before = ebpf_counts(&bridge);
        let delivered_before = HOST_AND_ROUTER_PORTS.map(KernelBridge::delivered_frames);
        bridge
            .inject_and_keep_flows(&vec![frame; FRAMES_PER_CASE])
            .await;
        if decision != Decision::Flood {
            assert_eq!(
                output_ports(&mut bridge, decision).await,
                HOST_AND_ROUTER_PORTS,
                "{decision}"
            );
        }
        // This brings the OpenFlow counters up to date.
        bridge.purge_kernel_flows().await;
        let steered = counter_deltas(&steered_before, &bridge.steered_frames().await);
        match decision {
            Decision::Flood => assert_eq!(steered, BTreeMap::new()),
            _ => assert_eq!(steered, [(decision, frame_count)].into()),
        }
        assert_eq!(
            counter_deltas(&received_before, &bridge.received_frames().await),
            [(SOURCE.to_owned(), frame_count)].into(),
            "{decision}: no router but the source should receive the frames"
        );
        let delivered_after = HOST_AND_ROUTER_PORTS.map(KernelBridge::delivered_frames);
        assert_eq!(
            delivered_after,
            delivered_before.map(|before| before + frame_count),
            "{decision}: the host and the source should get one copy each"
        );
        // The eBPF program should have counted the same frames.
        assert_eq!(
            counter_deltas(&ebpf_counts_before, &ebpf_counts(&bridge)),
            [(decision, frame_count)].into()
        );
    }
}

/// Returns the output ports of the kernel's flow for `decision`.
async fn output_ports(bridge: &mut KernelBridge, decision: Decision) -> Vec<String> {
    let pattern = flow_pattern(decision);
    let flows = bridge.kernel_flows().await;
    let matching_flows: Vec<_> = flows
        .lines()
        .filter(|line| line.contains(pattern) && line.contains(UPLINK))
        .collect();
    let [flow] = matching_flows[..] else {
        panic!("expected exactly one flow matching {pattern}: {flows}");
    };
    let (_, actions) = flow.split_once("actions:").unwrap();
    // Skip the leading packet-in action and its parenthesised arguments.
    let ports = actions.rsplit("),").next().unwrap();
    let mut outputs: Vec<_> = ports.trim().split(',').map(str::to_owned).collect();
    outputs.sort_unstable();
    outputs
}

/// Returns the eBPF program's packet counts by decision.
fn ebpf_counts(bridge: &KernelBridge) -> BTreeMap<Decision, u64> {
    let mut ebpf_counts = BTreeMap::new();
    for ((_, decision), Traffic { packets, .. }) in bridge.counters() {
        *ebpf_counts.entry(decision).or_default() += packets;
    }
    ebpf_counts
}

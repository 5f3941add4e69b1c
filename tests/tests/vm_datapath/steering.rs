//! The kernel's datapath with the design's flows and many followers.

use std::collections::BTreeMap;

use neighsteer::datapath::Hook;
use neighsteer_common::Decision;
use neighsteer_tests::frames::{
    Arp, BRIDGE_MAC, HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6, Ndp, arp_announcement,
};

use crate::bridge::*;

const FOLLOWERS: u16 = 70;
const FRAMES: usize = 10;

pub const CONFIG: BridgeConfig = BridgeConfig {
    followers: FOLLOWERS,
    mac: BRIDGE_MAC,
    gateway_vlan: None,
};

/// Returns the frames that a host sends to the shared MAC, each with its steering decision.
pub fn unicast() -> [(Decision, Vec<u8>); 5] {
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
            ndp(Ndp::advertisement(HOST_IP6, true, HOST_MAC)),
        ),
        (Decision::SteerRa, ndp(Ndp::router_advertisement(HOST_MAC))),
    ]
}

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn steered_and_flooded_frames_reach_the_source_and_the_host_and_no_follower() {
    let Some(mut bridge) = KernelBridge::start(CONFIG, &[]).await else {
        return;
    };
    bridge.attach(Hook::Tc);
    bridge.receive(&[]).await;
    let times = FRAMES as u64;
    let announcement = arp_announcement(HOST_MAC, HOST_IP);
    let frames = unicast()
        .into_iter()
        .chain([(Decision::Flood, announcement)]);

    for (decision, frame) in frames {
        let steered_before = bridge.steered().await;
        let received_before = bridge.received().await;
        let counted_before = counted(&bridge);
        let delivered = [BRIDGE, SINK].map(KernelBridge::delivered);
        bridge.receive_and_keep_flows(&vec![frame; FRAMES]).await;
        if decision != Decision::Flood {
            assert_eq!(
                outputs(&mut bridge, decision).await,
                [BRIDGE, SINK],
                "{decision}"
            );
        }
        bridge.receive(&[]).await;
        let steered = growth(&steered_before, &bridge.steered().await);
        match decision {
            Decision::Flood => assert_eq!(steered, BTreeMap::new()),
            _ => assert_eq!(steered, [(decision, times)].into()),
        }
        assert_eq!(
            growth(&received_before, &bridge.received().await),
            [(SOURCE.to_owned(), times)].into(),
            "routers, {decision}"
        );
        let now = [BRIDGE, SINK].map(KernelBridge::delivered);
        assert_eq!(
            now,
            delivered.map(|before| before + times),
            "one copy each for the host and a router, {decision}"
        );
        // The eBPF program has counted the same frames.
        assert_eq!(
            growth(&counted_before, &counted(&bridge)),
            [(decision, times)].into()
        );
    }
}

/// Returns the output ports of the kernel's flow for `decision`.
async fn outputs(bridge: &mut KernelBridge, decision: Decision) -> Vec<String> {
    let kind = kind(decision);
    let flows = bridge.kernel_flows().await;
    let of_kind: Vec<_> = flows
        .lines()
        .filter(|line| line.contains(kind) && line.contains(UPLINK))
        .collect();
    let [flow] = of_kind[..] else {
        panic!("expected exactly one flow of {kind}: {flows}");
    };
    let (_, actions) = flow.split_once("actions:").unwrap();
    // The packet-in comes first, and its arguments are in parentheses.
    let ports = actions.rsplit("),").next().unwrap();
    let mut outputs: Vec<_> = ports.trim().split(',').map(str::to_owned).collect();
    outputs.sort_unstable();
    outputs
}

/// Returns the eBPF program's packet counts by decision.
fn counted(bridge: &KernelBridge) -> BTreeMap<Decision, u64> {
    let mut counted = BTreeMap::new();
    for ((_, decision), (packets, _)) in bridge.counters() {
        *counted.entry(decision).or_default() += packets;
    }
    counted
}

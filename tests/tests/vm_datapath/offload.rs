//! Tests that the eBPF program can share the ingress hook with Open vSwitch, which adds an ingress
//! qdisc to every bridge interface when `hw-offload=true`.

use std::time::Duration;

use neighsteer_common::verdict::{Decision, Kind};
use neighsteer_datapath::{
    hook::{Hook, Mode},
    read::State,
};
use neighsteer_tests::{
    frames::{BRIDGE_MAC, HOST_IP, HOST_MAC, NODE_IP, arp_reply},
    lab::wait_until,
};

use crate::bridge::*;

const CONFIG: BridgeConfig = BridgeConfig {
    followers: 2,
    mac: BRIDGE_MAC,
    gateway_vlan: None,
};
const TIMEOUT: Duration = Duration::from_secs(30);
const OFFLOAD: [&str; 1] = ["other_config:hw-offload=true"];

fn reply() -> Vec<u8> {
    arp_reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP)
}

/// Returns how many steered ARP replies the eBPF program has counted.
fn reply_count(bridge: &KernelBridge) -> u64 {
    let counters = bridge.counters();
    let key = (Kind::ArpReply, Decision::SteerArp);
    counters.get(&key).map_or(0, |traffic| traffic.packets)
}

fn uplink_qdiscs() -> String {
    run("tc", &["qdisc", "show", "dev", UPLINK])
}

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn program_and_ingress_qdisc_share_the_uplink_until_vswitchd_restarts() {
    let Some(mut bridge) = KernelBridge::start(CONFIG, &OFFLOAD).await else {
        return;
    };
    assert!(
        uplink_qdiscs().contains("qdisc ingress"),
        "{}",
        uplink_qdiscs()
    );
    let attached = bridge.attach(Hook::Tc);
    let expected_mode = if has_tcx() { Mode::Tcx } else { Mode::Clsact };
    assert_eq!(attached.mode, expected_mode);

    bridge.inject(&vec![reply(); 5]).await;
    assert_eq!(reply_count(&bridge), 5);
    assert_eq!(
        bridge.steered_frames().await,
        [(Decision::SteerArp, 5)].into()
    );

    // On restart, ovs-vswitchd recreates the qdisc, which deletes other programs' filters.
    bridge.switch.daemons_mut().kill_vswitchd();
    bridge.switch.daemons_mut().start_vswitchd().unwrap();
    // ovs-vsctl waits until ovs-vswitchd has applied its configuration.
    let dummy_change = ["set", "Open_vSwitch", ".", "external_ids:seen=again"];
    bridge.switch.daemons().vsctl(&dummy_change).unwrap();
    assert!(
        uplink_qdiscs().contains("qdisc ingress"),
        "{}",
        uplink_qdiscs()
    );
    // A TCX link does not depend on the qdisc, so it survives.
    let expected_state = if has_tcx() {
        State::Attached
    } else {
        State::Stale
    };
    assert_eq!(bridge.attachment_state(), Some(expected_state));

    // The reattached program keeps its counters.
    let reattached = bridge.attach(Hook::Tc);
    assert!(reattached.counters_kept, "{reattached:?}");
    bridge.send(&reply());
    wait_until(TIMEOUT, "the sixth frame", || match reply_count(&bridge) {
        6 => Ok(()),
        count => Err(count),
    })
    .unwrap();
}

//! Tests steering and counting when the VLAN tag is in packet metadata rather than in the frame, as
//! happens with NIC VLAN offload.

use neighsteer::datapath::packet::PacketSocket;
use std::collections::BTreeMap;

use neighsteer::datapath::Hook;
use neighsteer_common::Decision;
use neighsteer_tests::frames::{BRIDGE_MAC, HOST_IP, HOST_MAC, NODE_IP, arp_reply};

use crate::bridge::*;

/// `(TPID, VID)` pairs in `ip link` syntax.
const TAGS: [(&str, &str); 3] = [("802.1Q", "5"), ("802.1Q", "7"), ("802.1ad", "5")];

/// Creates VLAN interfaces on the uplink's peer. Their driver passes tags as metadata.
fn tagging_interfaces() -> Vec<PacketSocket> {
    let interfaces = TAGS.iter().enumerate().map(|(index, (protocol, id))| {
        let name = format!("tagged{index}");
        ip(&[
            "link", "add", "link", OUTSIDE, "name", &name, "type", "vlan", "protocol", protocol,
            "id", id,
        ]);
        ip(&["link", "set", &name, "up"]);
        PacketSocket::open(&name).unwrap()
    });
    interfaces.collect()
}

fn reply() -> Vec<u8> {
    arp_reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP)
}

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn offloaded_vlan_tag_is_treated_like_inline_tag() {
    let config = |gateway_vlan| BridgeConfig {
        followers: 2,
        mac: BRIDGE_MAC,
        gateway_vlan,
    };
    let Some(mut bridge) = KernelBridge::start(config(None), &[]).await else {
        return;
    };
    let sockets = tagging_interfaces();

    // Each round sends three tagged frames and one untagged frame. `expected` is how many should be
    // steered.
    for (gateway_vlan, expected) in [(None, 4), (Some(5), 2)] {
        bridge.reset_flows(config(gateway_vlan)).await;
        bridge.attach(Hook::Tc);
        let before = bridge.counters();
        for socket in &sockets {
            socket.send(&reply()).unwrap();
        }
        bridge.inject(&[reply()]).await;
        let steered = [(Decision::SteerArp, expected)].into();
        assert_eq!(bridge.steered_frames().await, steered, "{gateway_vlan:?}");
        let mut packets = BTreeMap::new();
        let mut bytes = 0;
        for ((kind, decision), traffic) in bridge.counters() {
            let earlier = before.get(&(kind, decision)).copied().unwrap_or_default();
            packets.insert(decision, traffic.packets - earlier.packets);
            bytes += traffic.bytes - earlier.bytes;
        }
        packets.retain(|_, frames| *frames > 0);
        let mut expected_packets = BTreeMap::from([(Decision::SteerArp, expected)]);
        if expected < 4 {
            expected_packets.insert(Decision::Normal, 4 - expected);
        }
        assert_eq!(packets, expected_packets, "{gateway_vlan:?}");
        // An ARP frame is 42 bytes, or 46 with a VLAN tag.
        assert_eq!(bytes, 3 * 46 + 42, "the byte count must include the tags");
    }
}

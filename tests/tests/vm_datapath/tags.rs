//! Tests steering and counting when the VLAN tag is in packet metadata rather than in the frame, as
//! happens with NIC VLAN offload.

use std::collections::BTreeMap;

use neighsteer_common::verdict::Decision;
use neighsteer_datapath::{hook::Hook, packet::PacketSocket};
use neighsteer_tests::frames::{BRIDGE_MAC, HOST_IP, HOST_MAC, NODE_IP, arp_reply};

use crate::bridge::*;

/// `(TPID, VID)` pairs in `ip link` syntax.
const TAGS: [(&str, &str); 3] = [("802.1Q", "5"), ("802.1Q", "7"), ("802.1ad", "5")];

/// One frame for each of [`TAGS`], and one untagged frame.
const FRAMES_PER_ROUND: u64 = 4;

/// Creates one VLAN interface per tag on the uplink's peer and opens a socket on each. The VLAN
/// driver passes tags as metadata.
fn open_vlan_sockets() -> Vec<PacketSocket> {
    let sockets = TAGS.iter().enumerate().map(|(index, (protocol, id))| {
        let name = format!("tagged{index}");
        ip(&[
            "link", "add", "link", OUTSIDE, "name", &name, "type", "vlan", "protocol", protocol,
            "id", id,
        ]);
        ip(&["link", "set", &name, "up"]);
        PacketSocket::open(&name).unwrap()
    });
    sockets.collect()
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
    let sockets = open_vlan_sockets();

    // Without a gateway VLAN every frame is steered. With VLAN 5, only the two tagged 5 are.
    for (gateway_vlan, steered_count) in [(None, FRAMES_PER_ROUND), (Some(5), 2)] {
        bridge.reset_flows(config(gateway_vlan)).await;
        bridge.attach(Hook::Tc);
        let before = bridge.counters();
        for socket in &sockets {
            socket.send(&reply()).unwrap();
        }
        bridge.inject(&[reply()]).await;
        let steered = [(Decision::SteerArp, steered_count)].into();
        assert_eq!(bridge.steered_frames().await, steered, "{gateway_vlan:?}");

        // The eBPF program must have made the same decisions as the flows.
        let mut packets = BTreeMap::new();
        let mut bytes = 0;
        for ((kind, decision), traffic) in bridge.counters() {
            let earlier = before.get(&(kind, decision)).copied().unwrap_or_default();
            packets.insert(decision, traffic.packets - earlier.packets);
            bytes += traffic.bytes - earlier.bytes;
        }
        packets.retain(|_, frames| *frames > 0);
        let mut expected_packets = BTreeMap::from([(Decision::SteerArp, steered_count)]);
        if steered_count < FRAMES_PER_ROUND {
            expected_packets.insert(Decision::Normal, FRAMES_PER_ROUND - steered_count);
        }
        assert_eq!(packets, expected_packets, "{gateway_vlan:?}");
        // An ARP frame is 42 bytes, or 46 with a VLAN tag.
        assert_eq!(bytes, 3 * 46 + 42, "the byte count must include the tags");
    }
}

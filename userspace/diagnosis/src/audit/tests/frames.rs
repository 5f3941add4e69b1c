//! Tests that the ARP and NDP frames generated for tracing are well formed and correctly
//! classified.

use std::net::IpAddr;

use neighsteer_common::{
    classify::classify,
    frame::Bytes,
    node_addresses::NodeAddresses,
    policy::Policy,
    verdict::{Decision, Kind},
};
use neighsteer_ovn::model::frames::{FrameError, Message, NeighbourMessage};

use super::*;
use crate::audit::{TrafficKind, probes};

fn neighbour(message: Message, ip: &str, to: &str, vlan: Option<u16>) -> NeighbourMessage {
    NeighbourMessage {
        message,
        mac: "02:42:ac:12:00:01".parse().unwrap(),
        ip: ip.parse().unwrap(),
        node_mac: BRIDGE_MAC.parse().unwrap(),
        to: to.parse().unwrap(),
        vlan,
    }
}

/// Asserts that the frame is free of anomalies, and returns its kind and the classifier's decision.
#[track_caller]
fn classify_well_formed(frame: &[u8], vlan: Option<u16>) -> (Kind, Decision) {
    let mac: neighsteer_common::ids::Mac = BRIDGE_MAC.parse().unwrap();
    let policy = Policy {
        bridge_mac: mac.0,
        gateway_vlan: vlan,
        node_addresses: NodeAddresses::NONE,
    };
    let verdict = classify(&Bytes::from(frame), Some(&policy));
    assert!(verdict.notes.is_empty(), "malformed frame: {frame:02x?}");
    (verdict.kind, verdict.decision)
}

#[test]
fn generated_frames_are_well_formed() {
    use neighsteer_ovn::model::frames::Message::*;
    let v4 = "172.18.0.1";
    let v6 = "fd00::1";
    let node4 = "172.18.0.3";
    let node6 = "fd00::3";
    for (message, ip, to, kind, decision) in [
        (ArpReply, v4, node4, Kind::ArpReply, Decision::SteerArp),
        (ArpRequest, v4, node4, Kind::ArpRequest, Decision::Flood),
        (ArpRequest, v4, v4, Kind::ArpAnnouncement, Decision::Flood),
        (
            NeighborAdvertisement,
            v6,
            node6,
            Kind::NeighborAdvertisement,
            Decision::SteerNa,
        ),
        (
            NeighborAdvertisement,
            v6,
            "ff02::1",
            Kind::NeighborAdvertisement,
            Decision::Flood,
        ),
        (
            NeighborSolicitation,
            v6,
            node6,
            Kind::NeighborSolicitation,
            Decision::Flood,
        ),
        (
            RouterAdvertisement,
            v6,
            "ff02::1",
            Kind::RouterAdvertisement,
            Decision::Flood,
        ),
        (
            RouterAdvertisement,
            v6,
            node6,
            Kind::RouterAdvertisement,
            Decision::SteerRa,
        ),
    ] {
        for vlan in [None, Some(5)] {
            let frame = neighbour(message, ip, to, vlan).to_frame().unwrap();
            let expected = (kind, decision);
            assert_eq!(
                classify_well_formed(&frame, vlan),
                expected,
                "{message:?} {vlan:?}"
            );
        }
    }
}

#[test]
fn wrong_address_family_is_rejected() {
    let v4 = "172.18.0.1";
    let v6 = "fd00::1";
    let address = |text: &str| text.parse::<IpAddr>().unwrap();
    let frame = |message, ip, to| neighbour(message, ip, to, None).to_frame();
    assert_eq!(
        frame(Message::ArpReply, v6, v4),
        Err(FrameError::NotIpv4(address(v6)))
    );
    assert_eq!(
        frame(Message::ArpReply, v4, v6),
        Err(FrameError::NotIpv4(address(v6)))
    );
    assert_eq!(
        frame(Message::NeighborSolicitation, v4, v6),
        Err(FrameError::NotIpv6(address(v4)))
    );
}

#[test]
fn icmpv6_checksum_is_valid() {
    let neighbour = neighbour(Message::NeighborAdvertisement, "fd00::1", "fd00::3", None);
    let frame = neighbour.to_frame().unwrap();
    let sum_words = |bytes: &[u8]| -> u32 {
        bytes
            .chunks(2)
            .map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]])))
            .sum()
    };
    // The ICMPv6 message starts at byte 54, and the pseudo-header's addresses at byte 22.
    let length = u32::try_from(frame.len() - 54).unwrap();
    let icmpv6_protocol = 58;
    let mut sum = sum_words(&frame[22..]) + length + icmpv6_protocol;
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    assert_eq!(sum, 0xffff);
}

#[test]
fn generated_reply_is_steered() {
    let bridge = Bridge::steered();
    for (ip, kind, decision) in [
        ("172.18.0.9", Kind::ArpReply, Decision::SteerArp),
        ("fd00::9", Kind::NeighborAdvertisement, Decision::SteerNa),
    ] {
        let answer = NeighbourMessage::answer(
            &bridge.group,
            ip.parse().unwrap(),
            "02:00:00:00:00:09".parse().unwrap(),
        );
        assert_eq!(
            classify_well_formed(&answer.to_frame().unwrap(), None),
            (kind, decision)
        );
    }
}

#[test]
fn probes_cover_only_configured_address_families() {
    use crate::audit::TrafficKind::*;
    let bridge = Bridge::steered();
    let kinds = |group: &BridgeGroup| -> Vec<TrafficKind> {
        probes(group).into_iter().map(|(kind, _)| kind).collect()
    };
    assert_eq!(
        kinds(&bridge.group),
        [UnicastArp, BroadcastArp, UnicastNa, MulticastNa]
    );
    let ipv4_only = Bridge::with_network_change(|network| {
        network.addresses = vec!["172.18.0.3/16".to_owned()];
    });
    assert_eq!(kinds(&ipv4_only.group), [UnicastArp, BroadcastArp]);
    for (kind, frame) in probes(&bridge.group) {
        let (_, decision) = classify_well_formed(&frame, None);
        assert_eq!(decision == Decision::Flood, kind.is_multicast(), "{kind}");
    }
}

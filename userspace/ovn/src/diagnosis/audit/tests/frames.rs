//! Tests that the ARP and NDP frames generated for tracing are well formed and correctly
//! classified.

use std::net::IpAddr;

use neighsteer_common::{Bytes, Decision, Kind, NodeAddresses, Policy, classify};

use super::*;
use crate::diagnosis::audit::{FrameError, Message, Neighbour, TrafficKind, probes};

fn neighbour(message: Message, ip: &str, to: &str, vlan: Option<u16>) -> Neighbour {
    Neighbour {
        message,
        mac: "02:42:ac:12:00:01".parse().unwrap(),
        ip: ip.parse().unwrap(),
        node_mac: BRIDGE_MAC.parse().unwrap(),
        to: to.parse().unwrap(),
        vlan,
    }
}

/// Returns the frame's kind, the classifier's decision, and whether the frame is free of anomalies.
fn verdict(frame: &[u8], vlan: Option<u16>) -> (Kind, Decision, bool) {
    let mac: crate::ids::Mac = BRIDGE_MAC.parse().unwrap();
    let policy = Policy {
        bridge_mac: mac.0,
        gateway_vlan: vlan,
        node_addresses: NodeAddresses::NONE,
    };
    let verdict = classify(&Bytes::from(frame), Some(&policy));
    (verdict.kind, verdict.decision, verdict.notes.is_empty())
}

#[test]
fn generated_frames_are_well_formed() {
    use Message::*;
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
            let expected = (kind, decision, true);
            assert_eq!(verdict(&frame, vlan), expected, "{message:?} {vlan:?}");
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
    let words = |bytes: &[u8]| -> u32 {
        bytes
            .chunks(2)
            .map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]])))
            .sum()
    };
    // The ICMPv6 message starts at byte 54, and the pseudo-header's addresses at byte 22.
    let length = u32::try_from(frame.len() - 54).unwrap();
    let mut sum = words(&frame[22..]) + length + 58;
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
        let answer = Neighbour::answer(
            &bridge.group,
            ip.parse().unwrap(),
            "02:00:00:00:00:09".parse().unwrap(),
        );
        assert_eq!(
            verdict(&answer.to_frame().unwrap(), None),
            (kind, decision, true)
        );
    }
}

#[test]
fn probes_cover_only_configured_address_families() {
    use TrafficKind::*;
    let bridge = Bridge::steered();
    let kinds = |group: &BridgeGroup| -> Vec<TrafficKind> {
        probes(group).into_iter().map(|(kind, _)| kind).collect()
    };
    assert_eq!(
        kinds(&bridge.group),
        [UnicastArp, BroadcastArp, UnicastNa, MulticastNa]
    );
    let ipv4_only = Bridge::with(
        |network| network.addresses = vec!["172.18.0.3/16".to_owned()],
        &[],
    );
    assert_eq!(kinds(&ipv4_only.group), [UnicastArp, BroadcastArp]);
    for (kind, frame) in probes(&bridge.group) {
        let (_, decision, clean) = verdict(&frame, None);
        assert!(
            clean && (decision == Decision::Flood) == kind.is_multicast(),
            "{kind}"
        );
    }
}

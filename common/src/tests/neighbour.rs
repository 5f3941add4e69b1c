//! Tests for extracting sender and target addresses from ARP and NDP frames.

use core::net::IpAddr;

use super::*;
use crate::{classify::ParsedHeaders, neighbour::MessageRole};

const UNTAGGED: &[u8] = &[];
const VLAN_5_TAG: &[u8] = &[0x81, 0, 0, 5];

/// Builds an NDP message with the target address fd00::1.
fn ndp(kind: u8) -> Vec<u8> {
    let mut message = icmpv6(kind, 24);
    message[wire::NDP_TARGET] = 0xfd;
    message[wire::NDP_TARGET + 15] = 1;
    ipv6_packet(wire::NEXT_ICMPV6, &message)
}

fn frame(tag: &[u8], ethertype: &[u8], body: &[u8]) -> Vec<u8> {
    join(&[&BRIDGE, &SENDER, tag, ethertype, body])
}

fn target(frame: &[u8]) -> Option<IpAddr> {
    let bytes = Bytes::from(frame);
    ParsedHeaders::parse(&bytes).target(&bytes)
}

#[test]
fn target_is_extracted_only_from_requests() {
    let node = [172, 18, 0, 3];
    let request = arp_body(REQUEST, node, [172, 18, 0, 9]);
    let solicitation = ndp(NS);
    for tag in [UNTAGGED, VLAN_5_TAG] {
        let target_of = |ethertype, body: &[u8]| target(&frame(tag, ethertype, body));
        assert_eq!(target_of(ARP_TYPE, &request), Some([172, 18, 0, 9].into()));
        assert_eq!(
            target_of(IPV6_TYPE, &solicitation),
            Some("fd00::1".parse().unwrap())
        );
        // A reply, an announcement and a truncated request have no target.
        assert_eq!(target_of(ARP_TYPE, &arp_reply()), None);
        assert_eq!(target_of(ARP_TYPE, &arp_body(REQUEST, node, node)), None);
        assert_eq!(target_of(ARP_TYPE, &request[..wire::ARP_BODY - 1]), None);
    }
}

#[test]
fn only_an_na_can_lack_the_override_flag() {
    for tag in [UNTAGGED, VLAN_5_TAG] {
        let lacks_override = |kind, flags| {
            let mut packet = ndp(kind);
            packet[wire::IPV6_HEADER + 4] = flags;
            let frame = frame(tag, IPV6_TYPE, &packet);
            let bytes = Bytes::from(&frame[..]);
            ParsedHeaders::parse(&bytes).lacks_override(&bytes)
        };
        assert!(lacks_override(NA, 0xc0));
        assert!(!lacks_override(NA, 0x60));
        assert!(!lacks_override(NS, 0));
    }
}

#[test]
fn sender_matches_what_receiver_would_learn() {
    // The first byte shows whether the IPv6 source or the NDP target was reported.
    const SOURCE_PREFIX: u8 = 0xfd;
    const TARGET_PREFIX: u8 = 0xfe;
    const UNRELATED_OPTION: u8 = 9;

    let sender_of = |frame: &[u8]| {
        let bytes = Bytes::from(frame);
        ParsedHeaders::parse(&bytes).sender(&bytes)
    };
    let reply = sender_of(&frame(UNTAGGED, ARP_TYPE, &arp_reply())).unwrap();
    assert_eq!(reply.mac, SENDER);
    assert_eq!(reply.role, MessageRole::Reply);
    assert_eq!(reply.address[10..], [0xff, 0xff, 172, 18, 0, 1]);

    // A link-layer address option overrides the Ethernet source.
    let option_mac = [2, 0, 0, 0, 0, 9];
    let ndp_sender = |message: &[u8]| {
        let packet = ipv6_packet(wire::NEXT_ICMPV6, message);
        sender_of(&frame(UNTAGGED, IPV6_TYPE, &packet))
    };
    let with_option = |kind, length, option| {
        let mut message = icmpv6(kind, length);
        // Only NS and NA are long enough to have a target.
        if length >= 24 {
            message[wire::NDP_TARGET] = TARGET_PREFIX;
        }
        message.extend_from_slice(&[option, 1]);
        message.extend_from_slice(&option_mac);
        message
    };
    for (kind, length, option, prefix) in [
        (RS, 8, wire::NDP_SOURCE_LINK_LAYER, SOURCE_PREFIX),
        (RA, 16, wire::NDP_SOURCE_LINK_LAYER, SOURCE_PREFIX),
        (NS, 24, wire::NDP_SOURCE_LINK_LAYER, SOURCE_PREFIX),
        (NA, 24, wire::NDP_TARGET_LINK_LAYER, TARGET_PREFIX),
    ] {
        let sender = ndp_sender(&with_option(kind, length, option)).unwrap();
        assert_eq!(sender.address[0], prefix, "{kind}");
        assert_eq!(sender.mac, option_mac, "{kind}");
        let sender = ndp_sender(&with_option(kind, length, UNRELATED_OPTION)).unwrap();
        assert_eq!(sender.mac, SENDER, "{kind}");
    }

    // An NA with an IPv4-mapped target is ignored, and so is a Redirect.
    let mut mapped = icmpv6(NA, 24);
    mapped[wire::NDP_TARGET + 10] = 0xff;
    mapped[wire::NDP_TARGET + 11] = 0xff;
    assert_eq!(ndp_sender(&mapped), None);
    assert_eq!(ndp_sender(&icmpv6(REDIRECT, 40)), None);
}

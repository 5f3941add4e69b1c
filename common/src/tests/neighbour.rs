//! Tests for extracting sender and target addresses from ARP and NDP frames.

use core::net::IpAddr;

use super::*;
use crate::{Act, Recognised};

/// Builds an NDP message with the target address fd00::1.
fn ndp(kind: u8) -> Vec<u8> {
    let mut message = icmpv6(kind, 24);
    message[8] = 0xfd;
    message[23] = 1;
    ipv6_packet(wire::NEXT_ICMPV6, &message)
}

fn frame(tag: &[u8], kind: &[u8], body: &[u8]) -> Vec<u8> {
    join(&[&BRIDGE, &SENDER, tag, kind, body])
}

fn target(frame: &[u8]) -> Option<IpAddr> {
    let bytes = Bytes::from(frame);
    Recognised::in_frame(&bytes).target(&bytes)
}

#[test]
fn target_is_extracted_only_from_requests() {
    let node = [172, 18, 0, 3];
    let request = arp_body(REQUEST, node, [172, 18, 0, 9]);
    let solicitation = ndp(NS);
    for tag in [&[][..], &[0x81, 0, 0, 5]] {
        let target_of = |kind, body: &[u8]| target(&frame(tag, kind, body));
        assert_eq!(target_of(ARP_TYPE, &request), Some([172, 18, 0, 9].into()));
        assert_eq!(
            target_of(IPV6_TYPE, &solicitation),
            Some("fd00::1".parse().unwrap())
        );
        assert_eq!(target_of(ARP_TYPE, &arp_reply()), None);
        assert_eq!(target_of(ARP_TYPE, &arp_body(REQUEST, node, node)), None);
        assert_eq!(target_of(ARP_TYPE, &request[..27]), None);
    }
}

#[test]
fn sender_matches_what_receiver_would_learn() {
    let sender_of = |frame: &[u8]| {
        let bytes = Bytes::from(frame);
        Recognised::in_frame(&bytes).sender(&bytes)
    };
    let reply = sender_of(&frame(&[], ARP_TYPE, &arp_reply())).unwrap();
    assert_eq!((reply.mac, reply.act), (SENDER, Act::Answers));
    assert_eq!(reply.address[10..], [0xff, 0xff, 172, 18, 0, 1]);

    // A link-layer address option (1 for source, 2 for target) overrides the Ethernet source.
    let other = [2, 0, 0, 0, 0, 9];
    let with_option = |kind, length, option| {
        let mut message = icmpv6(kind, length);
        if length >= 24 {
            message[8] = 0xfe;
        }
        message.extend_from_slice(&[option, 1]);
        message.extend_from_slice(&other);
        ipv6_packet(wire::NEXT_ICMPV6, &message)
    };
    for (kind, length, option, address) in [
        (RS, 8, 1, 0xfd),
        (RA, 16, 1, 0xfd),
        (NS, 24, 1, 0xfd),
        (NA, 24, 2, 0xfe),
    ] {
        let sender = sender_of(&frame(&[], IPV6_TYPE, &with_option(kind, length, option))).unwrap();
        assert_eq!((sender.address[0], sender.mac), (address, other), "{kind}");
        let sender = sender_of(&frame(&[], IPV6_TYPE, &with_option(kind, length, 9))).unwrap();
        assert_eq!(sender.mac, SENDER, "{kind}");
    }

    // An NA with an IPv4-mapped target is ignored, and so is a Redirect.
    let mut mapped = icmpv6(NA, 24);
    mapped[18] = 0xff;
    mapped[19] = 0xff;
    assert_eq!(
        sender_of(&frame(
            &[],
            IPV6_TYPE,
            &ipv6_packet(wire::NEXT_ICMPV6, &mapped)
        )),
        None
    );
    assert_eq!(
        sender_of(&frame(
            &[],
            IPV6_TYPE,
            &ipv6_packet(wire::NEXT_ICMPV6, &icmpv6(REDIRECT, 40))
        )),
        None
    );
}

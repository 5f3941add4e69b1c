//! Tests for the checks that flag ARP and NDP frames as invalid or suspicious.

use super::*;
use crate::abi::CheckCounts;

const NODE_IPV4: [u8; 4] = [172, 18, 0, 3];
const NODE_IPV6: [u8; 16] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3];

fn ndp(packet: &[u8]) -> Verdict {
    verdict_of(&join(&[&BRIDGE, &SENDER, IPV6_TYPE, packet]))
}

/// Neighbor Advertisement or Solicitation with a target and options.
fn ndp_message(kind: u8, target: [u8; 16], options: &[u8]) -> Vec<u8> {
    join(&[&[kind, 0, 0, 0, 0x60, 0, 0, 0], &target, options])
}

fn check_of(note: Notes) -> Check {
    Check::ALL
        .into_iter()
        .find(|check| check.note() == note)
        .unwrap()
}

#[test]
fn each_check_has_unique_note_and_one_severity() {
    let mut all = Notes::default();
    for check in Check::ALL {
        assert!(!all.intersects(check.note()), "{check}");
        all |= check.note();
        let suspicious = Notes::SUSPICIOUS.contains(check.note());
        assert_eq!(check.is_of_invalid_frames(), !suspicious, "{check}");
    }
    assert_eq!(all, Notes::INVALID | Notes::SUSPICIOUS);
}

#[test]
fn each_note_increments_only_its_own_counter() {
    for (note, name) in Notes::ALL {
        let mut counts = CheckCounts::default();
        counts.count(note, false);
        for check in Check::ALL {
            let expected = u64::from(check.note() == note);
            assert_eq!(counts.failed(check), expected, "{name} {check}");
        }
        assert_eq!(counts.dropped, 0);
    }
    let mut counts = CheckCounts::default();
    counts.count(Notes::TOO_SHORT | Notes::ODD_SENDER, true);
    counts.add(&counts.clone());
    assert_eq!(counts.failed(check_of(Notes::TOO_SHORT)), 2);
    assert_eq!(counts.failed(check_of(Notes::ODD_SENDER)), 2);
    assert_eq!(counts.dropped, 2);
}

#[test]
fn multicast_target_is_invalid_in_ns_and_na() {
    let mut group = NODE_IPV6;
    group[0] = 0xff;
    for kind in [NS, NA] {
        let verdict = ndp(&ipv6_packet(ICMPV6, &ndp_message(kind, group, &[])));
        assert_eq!(verdict.notes, Notes::MULTICAST_TARGET, "{kind}");
        assert!(verdict.is_invalid());
        let verdict = ndp(&ipv6_packet(ICMPV6, &ndp_message(kind, NODE_IPV6, &[])));
        assert!(verdict.notes.is_empty(), "{kind}");
        // The target of a message that is too short is not checked.
        let verdict = ndp(&ipv6_packet(ICMPV6, &ndp_message(kind, group, &[])[..23]));
        assert_eq!(verdict.notes, Notes::TOO_SHORT, "{kind}");
    }
    // At that offset, an RA has its reachable time, and a Redirect has a target with other rules.
    for kind in [RA, REDIRECT] {
        let verdict = ndp(&ipv6_packet(ICMPV6, &ndp_message(kind, group, &[0; 16])));
        assert!(verdict.notes.is_empty(), "{kind}");
    }
}

#[test]
fn only_first_and_atomic_ndp_fragments_are_invalid() {
    let fragment = |next, offset_and_flags: u16, rest: &[u8]| {
        let [high, low] = offset_and_flags.to_be_bytes();
        let payload = join(&[&[next, 0, high, low, 0, 0, 0, 7], rest]);
        ndp(&ipv6_packet(wire::NEXT_FRAGMENT, &payload))
    };
    let ndp_inside = Notes::FRAGMENTED | Notes::FRAGMENTED_NDP;
    for kind in RS..=REDIRECT {
        for offset_and_flags in [0, 1, 6] {
            let verdict = fragment(ICMPV6, offset_and_flags, &icmpv6(kind, 24));
            assert_eq!(verdict.notes, ndp_inside, "{kind} {offset_and_flags:#x}");
            assert_eq!(verdict.kind, Kind::NotNeighbour, "not NDP for the flows");
            assert!(verdict.is_invalid());
        }
        assert_eq!(fragment(ICMPV6, 0, &[kind]).notes, ndp_inside, "one byte");
        for offset_and_flags in [8, 9, 0xfff8] {
            let verdict = fragment(ICMPV6, offset_and_flags, &icmpv6(kind, 24));
            assert_eq!(verdict.notes, Notes::FRAGMENTED, "{offset_and_flags:#x}");
        }
    }
    for (next, rest) in [
        (ICMPV6, 128),
        (ICMPV6, 132),
        (ICMPV6, 138),
        (TCP, NA),
        (UDP, NA),
    ] {
        let verdict = fragment(next, 1, &icmpv6(rest, 24));
        assert_eq!(verdict.notes, Notes::FRAGMENTED, "{next} {rest}");
    }
    let options = join(&[&[ICMPV6, 0, 1, 4, 0, 0, 0, 0], &icmpv6(NA, 24)]);
    let verdict = fragment(wire::NEXT_DESTINATION, 1, &options);
    assert_eq!(verdict.notes, ndp_inside, "behind options");
    let nested_fragment = join(&[&[ICMPV6, 0, 0, 1, 0, 0, 0, 8], &icmpv6(NA, 24)]);
    let verdict = fragment(wire::NEXT_FRAGMENT, 0, &nested_fragment);
    assert_eq!(verdict.notes, ndp_inside, "two fragment headers");
    let verdict = fragment(wire::NEXT_DESTINATION, 1, &options[..1]);
    assert_eq!(verdict.notes, Notes::FRAGMENTED, "truncated header");
}

#[test]
fn padding_is_not_mistaken_for_fragmented_ndp() {
    let mut packet = ipv6_packet(wire::NEXT_FRAGMENT, &[ICMPV6, 0, 0, 0, 0, 0, 0, 7]);
    packet.extend([NA; 24]);
    assert_eq!(ndp(&packet).notes, Notes::FRAGMENTED);
}

/// Returns a policy with the node's addresses configured.
fn policy_with_addresses(gateway_vlan: Option<u16>) -> Policy {
    Policy {
        node_addresses: NodeAddresses::new(NODE_IPV4.into(), [[0xfd; 16].into(), NODE_IPV6.into()]),
        ..policy(gateway_vlan)
    }
}

fn is_announced(frame: &[u8], policy: &Policy) -> bool {
    let verdict = classify(&Bytes::from(frame), Some(policy));
    assert!(!verdict.is_invalid(), "frame should not be invalid");
    verdict.notes.contains(Notes::NODE_ADDRESS_ANNOUNCED)
}

#[test]
fn foreign_arp_for_node_address_is_flagged() {
    let other = [172, 18, 0, 1];
    let node_policy = policy_with_addresses(None);
    for destination in [BRIDGE, BROADCAST] {
        let arp = |operation, sender, target| {
            let body = arp_body(operation, sender, target);
            join(&[&destination, &SENDER, ARP_TYPE, &body])
        };
        for (operation, sender, target, expected) in [
            (REQUEST, NODE_IPV4, other, true),
            (REQUEST, NODE_IPV4, NODE_IPV4, true),
            (REPLY, NODE_IPV4, other, true),
            (REQUEST, other, NODE_IPV4, false),
            (REPLY, other, NODE_IPV4, false),
            // A probe checks whether the address is in use, and claims nothing.
            (REQUEST, [0; 4], NODE_IPV4, false),
        ] {
            let frame = arp(operation, sender, target);
            assert_eq!(is_announced(&frame, &node_policy), expected, "{frame:02x?}");
            assert!(!is_announced(&frame, &policy(None)), "no address is known");
        }
        let mut ours = arp(REPLY, NODE_IPV4, other);
        ours[22..28].copy_from_slice(&BRIDGE); // ARP sender MAC
        assert!(!is_announced(&ours, &node_policy), "the bridge itself");
        let empty_policy = policy(None);
        assert!(!is_announced(&arp(REPLY, [0; 4], other), &empty_policy));
    }
}

#[test]
fn foreign_na_for_node_address_is_flagged() {
    let node_policy = policy_with_addresses(None);
    let advertisement = |source: [u8; 6], target, options: &[u8]| {
        let packet = ipv6_packet(ICMPV6, &ndp_message(NA, target, options));
        join(&[&ALL_NODES, &source, IPV6_TYPE, &packet])
    };
    let option = |mac: [u8; 6]| join(&[&[2, 1], &mac]);
    for (source, target, options, expected) in [
        (SENDER, NODE_IPV6, Vec::new(), true),
        (SENDER, [0xfd; 16], option(SENDER), true),
        (SENDER, [0xfc; 16], option(SENDER), false),
        (SENDER, [0; 16], Vec::new(), false),
        (BRIDGE, NODE_IPV6, Vec::new(), false),
        (BRIDGE, NODE_IPV6, option(BRIDGE), false),
        (BRIDGE, NODE_IPV6, option(SENDER), true),
    ] {
        let frame = advertisement(source, target, &options);
        assert_eq!(is_announced(&frame, &node_policy), expected, "{frame:02x?}");
        assert!(!is_announced(&frame, &policy(None)));
    }
    for kind in [RS, RA, NS, REDIRECT] {
        let packet = ipv6_packet(ICMPV6, &ndp_message(kind, NODE_IPV6, &[0; 16]));
        let frame = join(&[&ALL_NODES, &SENDER, IPV6_TYPE, &packet]);
        assert!(
            !is_announced(&frame, &node_policy),
            "{kind} announces no address"
        );
    }
    let after_options = ipv6_packet(
        wire::NEXT_DESTINATION,
        &join(&[
            &[ICMPV6, 0, 1, 4, 0, 0, 0, 0],
            &ndp_message(NA, NODE_IPV6, &[]),
        ]),
    );
    let frame = join(&[&ALL_NODES, &SENDER, IPV6_TYPE, &after_options]);
    assert!(is_announced(&frame, &node_policy), "behind options");
}

#[test]
fn node_address_check_applies_only_to_gateway_vlan() {
    let body = arp_body(REPLY, NODE_IPV4, [172, 18, 0, 1]);
    for (tags, without_vlan, with_vlan) in [
        (&[][..], true, false),
        (&[0x81, 0, 0, 0], true, false),
        (&[0x81, 0, 0xe0, 5], false, true),
        (&[0x88, 0xa8, 0, 5, 0x81, 0, 0, 7], false, true),
        (&[0x81, 0, 0, 7], false, false),
    ] {
        let frame = join(&[&BRIDGE, &SENDER, tags, ARP_TYPE, &body]);
        assert_eq!(
            is_announced(&frame, &policy_with_addresses(None)),
            without_vlan,
            "{tags:?}"
        );
        assert_eq!(
            is_announced(&frame, &policy_with_addresses(Some(5))),
            with_vlan,
            "{tags:?}"
        );
    }
}

//! Tests for the checks that flag ARP and NDP frames as invalid or suspicious.

use super::*;
use crate::abi::CheckCounts;

const NODE_IPV4: [u8; 4] = [172, 18, 0, 3];
const NODE_IPV6: [u8; 16] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3];
const SECOND_NODE_IPV6: [u8; 16] = [0xfd; 16];
const FOREIGN_IPV6: [u8; 16] = [0xfc; 16];
const NO_OPTIONS: &[u8] = &[];
/// A Destination Options header that holds only padding and is followed by ICMPv6.
const PADDING_HEADER: &[u8] = &[ICMPV6, 0, 1, 4, 0, 0, 0, 0];

fn classify_ipv6(packet: &[u8]) -> Verdict {
    verdict_of(&join(&[&BRIDGE, &SENDER, IPV6_TYPE, packet]))
}

/// Builds an ICMPv6 message of type `kind`, laid out like an NS or NA.
fn ndp_message(kind: u8, target: [u8; 16], options: &[u8]) -> Vec<u8> {
    // Type, code, checksum, and the Solicited and Override flags.
    join(&[&[kind, 0, 0, 0, 0x60, 0, 0, 0], &target, options])
}

fn check_for_note(note: Notes) -> Check {
    Check::ALL
        .into_iter()
        .find(|check| check.note() == note)
        .unwrap()
}

#[test]
fn each_check_has_unique_note_and_one_severity() {
    let mut all_notes = Notes::default();
    for check in Check::ALL {
        assert!(!all_notes.intersects(check.note()), "{check}");
        all_notes |= check.note();
        let suspicious = Notes::SUSPICIOUS.contains(check.note());
        assert_eq!(check.failure_invalidates_frame(), !suspicious, "{check}");
    }
    assert_eq!(all_notes, Notes::INVALID | Notes::SUSPICIOUS);
}

#[test]
fn each_note_increments_only_its_own_counter() {
    for (note, name) in Notes::ALL {
        let mut counts = CheckCounts::default();
        let is_dropped = false;
        counts.count(note, is_dropped);
        for check in Check::ALL {
            let expected = u64::from(check.note() == note);
            assert_eq!(counts.failed(check), expected, "{name} {check}");
        }
        assert_eq!(counts.dropped, 0);
    }
    let mut counts = CheckCounts::default();
    let is_dropped = true;
    counts.count(Notes::TOO_SHORT | Notes::ODD_SENDER, is_dropped);
    // Adding a copy doubles every count.
    counts.add(&counts.clone());
    assert_eq!(counts.failed(check_for_note(Notes::TOO_SHORT)), 2);
    assert_eq!(counts.failed(check_for_note(Notes::ODD_SENDER)), 2);
    assert_eq!(counts.dropped, 2);
}

#[test]
fn multicast_target_is_invalid_in_ns_and_na() {
    let mut multicast_target = NODE_IPV6;
    multicast_target[0] = 0xff;
    for kind in [NS, NA] {
        let verdict = classify_ipv6(&ipv6_packet(
            ICMPV6,
            &ndp_message(kind, multicast_target, NO_OPTIONS),
        ));
        assert_eq!(verdict.notes, Notes::MULTICAST_TARGET, "{kind}");
        assert!(verdict.is_invalid());
        let verdict = classify_ipv6(&ipv6_packet(
            ICMPV6,
            &ndp_message(kind, NODE_IPV6, NO_OPTIONS),
        ));
        assert!(verdict.notes.is_empty(), "{kind}");
        // The target of a message that is too short is not checked.
        let verdict = classify_ipv6(&ipv6_packet(
            ICMPV6,
            &ndp_message(kind, multicast_target, NO_OPTIONS)[..23],
        ));
        assert_eq!(verdict.notes, Notes::TOO_SHORT, "{kind}");
    }
    // The check skips RAs, which have no target, and Redirects, whose target has different rules.
    for kind in [RA, REDIRECT] {
        let verdict = classify_ipv6(&ipv6_packet(
            ICMPV6,
            &ndp_message(kind, multicast_target, &[0; 16]),
        ));
        assert!(verdict.notes.is_empty(), "{kind}");
    }
}

#[test]
fn only_first_and_atomic_ndp_fragments_are_invalid() {
    // Values of the fragment header's offset-and-flags field.
    const ATOMIC: u16 = 0;
    const MORE_FRAGMENTS: u16 = 1;
    const RESERVED_BITS: u16 = 6;
    const OFFSET_8: u16 = 8;
    const MAX_OFFSET: u16 = 0xfff8;

    let classify_fragment = |next, offset_and_flags: u16, rest: &[u8]| {
        let [high, low] = offset_and_flags.to_be_bytes();
        // The fragment header ends with an arbitrary identification.
        let payload = join(&[&[next, 0, high, low, 0, 0, 0, 7], rest]);
        classify_ipv6(&ipv6_packet(wire::NEXT_FRAGMENT, &payload))
    };
    let fragmented_ndp = Notes::FRAGMENTED | Notes::FRAGMENTED_NDP;
    for kind in RS..=REDIRECT {
        for offset_and_flags in [ATOMIC, MORE_FRAGMENTS, RESERVED_BITS] {
            let verdict = classify_fragment(ICMPV6, offset_and_flags, &icmpv6(kind, 24));
            assert_eq!(
                verdict.notes, fragmented_ndp,
                "{kind} {offset_and_flags:#x}"
            );
            assert_eq!(
                verdict.kind,
                Kind::NotNeighbour,
                "flows should not match a fragment as NDP"
            );
            assert!(verdict.is_invalid());
        }
        assert_eq!(
            classify_fragment(ICMPV6, ATOMIC, &[kind]).notes,
            fragmented_ndp,
            "the ICMPv6 type alone should identify NDP"
        );
        for offset_and_flags in [OFFSET_8, OFFSET_8 | MORE_FRAGMENTS, MAX_OFFSET] {
            let verdict = classify_fragment(ICMPV6, offset_and_flags, &icmpv6(kind, 24));
            assert_eq!(verdict.notes, Notes::FRAGMENTED, "{offset_and_flags:#x}");
        }
    }

    // Other ICMPv6 types are not NDP, nor are other protocols whose first byte looks like NDP.
    for (next, first_byte) in [
        (ICMPV6, ICMPV6_ECHO_REQUEST),
        (ICMPV6, RS - 1),
        (ICMPV6, REDIRECT + 1),
        (TCP, NA),
        (UDP, NA),
    ] {
        let verdict = classify_fragment(next, MORE_FRAGMENTS, &icmpv6(first_byte, 24));
        assert_eq!(verdict.notes, Notes::FRAGMENTED, "{next} {first_byte}");
    }

    // NDP is also found after further extension headers.
    let options = join(&[PADDING_HEADER, &icmpv6(NA, 24)]);
    let verdict = classify_fragment(wire::NEXT_DESTINATION, MORE_FRAGMENTS, &options);
    assert_eq!(
        verdict.notes, fragmented_ndp,
        "NDP should be found after an options header"
    );
    let nested_fragment = join(&[&[ICMPV6, 0, 0, 1, 0, 0, 0, 8], &icmpv6(NA, 24)]);
    let verdict = classify_fragment(wire::NEXT_FRAGMENT, ATOMIC, &nested_fragment);
    assert_eq!(
        verdict.notes, fragmented_ndp,
        "NDP should be found after two fragment headers"
    );
    let verdict = classify_fragment(wire::NEXT_DESTINATION, MORE_FRAGMENTS, &options[..1]);
    assert_eq!(
        verdict.notes,
        Notes::FRAGMENTED,
        "a truncated options header should not add a note"
    );
}

#[test]
fn padding_is_not_mistaken_for_fragmented_ndp() {
    let mut packet = ipv6_packet(wire::NEXT_FRAGMENT, &[ICMPV6, 0, 0, 0, 0, 0, 0, 7]);
    packet.extend([NA; 24]);
    assert_eq!(classify_ipv6(&packet).notes, Notes::FRAGMENTED);
}

/// Returns a policy with the node's addresses configured.
fn policy_with_addresses(gateway_vlan: Option<u16>) -> Policy {
    Policy {
        node_addresses: NodeAddresses::new(
            NODE_IPV4.into(),
            [SECOND_NODE_IPV6.into(), NODE_IPV6.into()],
        ),
        ..policy(gateway_vlan)
    }
}

fn is_flagged_as_foreign_claim(frame: &[u8], policy: &Policy) -> bool {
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
        for (operation, sender, target, should_be_flagged) in [
            (REQUEST, NODE_IPV4, other, true),
            (REQUEST, NODE_IPV4, NODE_IPV4, true),
            (REPLY, NODE_IPV4, other, true),
            (REQUEST, other, NODE_IPV4, false),
            (REPLY, other, NODE_IPV4, false),
            // A probe checks whether the address is in use, and claims nothing.
            (REQUEST, [0; 4], NODE_IPV4, false),
        ] {
            let frame = arp(operation, sender, target);
            assert_eq!(
                is_flagged_as_foreign_claim(&frame, &node_policy),
                should_be_flagged,
                "{frame:02x?}"
            );
            assert!(
                !is_flagged_as_foreign_claim(&frame, &policy(None)),
                "nothing should be flagged if the node's addresses are unknown"
            );
        }
        let mut from_bridge_mac = arp(REPLY, NODE_IPV4, other);
        from_bridge_mac[22..28].copy_from_slice(&BRIDGE); // ARP sender MAC
        assert!(
            !is_flagged_as_foreign_claim(&from_bridge_mac, &node_policy),
            "a claim from the bridge's own MAC should not be flagged"
        );
        let empty_policy = policy(None);
        assert!(!is_flagged_as_foreign_claim(
            &arp(REPLY, [0; 4], other),
            &empty_policy
        ));
    }
}

#[test]
fn foreign_na_for_node_address_is_flagged() {
    let node_policy = policy_with_addresses(None);
    let advertisement = |source: [u8; 6], target, options: &[u8]| {
        let packet = ipv6_packet(ICMPV6, &ndp_message(NA, target, options));
        join(&[&ALL_NODES, &source, IPV6_TYPE, &packet])
    };
    let option = |mac: [u8; 6]| join(&[&[wire::NDP_TARGET_LINK_LAYER, 1], &mac]);
    for (source, target, options, should_be_flagged) in [
        (SENDER, NODE_IPV6, Vec::new(), true),
        (SENDER, SECOND_NODE_IPV6, option(SENDER), true),
        (SENDER, FOREIGN_IPV6, option(SENDER), false),
        (SENDER, [0; 16], Vec::new(), false),
        (BRIDGE, NODE_IPV6, Vec::new(), false),
        (BRIDGE, NODE_IPV6, option(BRIDGE), false),
        (BRIDGE, NODE_IPV6, option(SENDER), true),
    ] {
        let frame = advertisement(source, target, &options);
        assert_eq!(
            is_flagged_as_foreign_claim(&frame, &node_policy),
            should_be_flagged,
            "{frame:02x?}"
        );
        assert!(!is_flagged_as_foreign_claim(&frame, &policy(None)));
    }
    for kind in [RS, RA, NS, REDIRECT] {
        let packet = ipv6_packet(ICMPV6, &ndp_message(kind, NODE_IPV6, &[0; 16]));
        let frame = join(&[&ALL_NODES, &SENDER, IPV6_TYPE, &packet]);
        assert!(
            !is_flagged_as_foreign_claim(&frame, &node_policy),
            "ICMPv6 type {kind} should not count as a claim"
        );
    }
    let after_options = ipv6_packet(
        wire::NEXT_DESTINATION,
        &join(&[PADDING_HEADER, &ndp_message(NA, NODE_IPV6, NO_OPTIONS)]),
    );
    let frame = join(&[&ALL_NODES, &SENDER, IPV6_TYPE, &after_options]);
    assert!(
        is_flagged_as_foreign_claim(&frame, &node_policy),
        "an NA after an options header should be flagged"
    );
}

#[test]
fn node_address_check_applies_only_to_gateway_vlan() {
    let body = arp_body(REPLY, NODE_IPV4, [172, 18, 0, 1]);
    // Untagged, priority-tagged, VLAN 5, VLAN 7 inside VLAN 5, and VLAN 7.
    for (tags, flagged_without_vlan, flagged_with_vlan_5) in [
        (&[][..], true, false),
        (&[0x81, 0, 0, 0], true, false),
        (&[0x81, 0, 0xe0, 5], false, true),
        (&[0x88, 0xa8, 0, 5, 0x81, 0, 0, 7], false, true),
        (&[0x81, 0, 0, 7], false, false),
    ] {
        let frame = join(&[&BRIDGE, &SENDER, tags, ARP_TYPE, &body]);
        assert_eq!(
            is_flagged_as_foreign_claim(&frame, &policy_with_addresses(None)),
            flagged_without_vlan,
            "{tags:?}"
        );
        assert_eq!(
            is_flagged_as_foreign_claim(&frame, &policy_with_addresses(Some(5))),
            flagged_with_vlan_5,
            "{tags:?}"
        );
    }
}

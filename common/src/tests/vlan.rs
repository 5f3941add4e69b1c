//! Tests for classifying VLAN-tagged frames, with the outer tag either inline or stripped.

use super::*;

/// Builds an ARP reply to the bridge with the given `(tpid, tci)` tags.
fn tagged(tags: &[(u16, u16)]) -> Vec<u8> {
    let mut frame = join(&[&BRIDGE, &SENDER]);
    for (tpid, tci) in tags {
        frame.extend_from_slice(&tpid.to_be_bytes());
        frame.extend_from_slice(&tci.to_be_bytes());
    }
    frame.extend_from_slice(ARP_TYPE);
    frame.extend_from_slice(&arp_reply());
    frame
}

/// Classifies a frame as XDP sees it (outer tag in the frame) and as tc does (outer tag stripped).
fn verdicts(tags: &[(u16, u16)], gateway_vlan: Option<u16>) -> (Verdict, Verdict) {
    let policy = policy(gateway_vlan);
    let in_frame = classify(&Bytes::from(&tagged(tags)[..]), Some(&policy));
    let stripped = match tags {
        [] => in_frame,
        [(tpid, tci), inner @ ..] => classify(
            &Bytes {
                frame: &tagged(inner),
                outer_tag: Some(OuterTag {
                    tpid: *tpid,
                    tci: *tci,
                }),
            },
            Some(&policy),
        ),
    };
    (in_frame, stripped)
}

#[test]
fn stripped_and_inline_tags_are_equivalent() {
    const UNSUPPORTED_TPID: u16 = 0x9100;
    const PRIORITY: u16 = 0xe000;
    let customer = wire::TPID_8021Q;
    let service = wire::TPID_8021AD;
    let steered = Decision::SteerArp;
    let normal = Decision::Normal;
    // The tags, outermost first, then the decision without a gateway VLAN and with gateway VLAN 5.
    for (tags, without_vlan, with_vlan_5) in [
        (&[][..], steered, normal),
        (&[(customer, 0)], steered, normal),
        (&[(customer, PRIORITY)], steered, normal),
        (&[(customer, 5)], steered, steered),
        (&[(service, PRIORITY | 5)], steered, steered),
        (&[(customer, 7)], steered, normal),
        (&[(service, 5), (customer, 9)], steered, steered),
        (&[(customer, 5), (customer, 0)], steered, steered),
        (&[(customer, 7), (service, 5)], steered, normal),
        (
            &[(customer, 5), (customer, 5), (customer, 5)],
            normal,
            normal,
        ),
        (&[(UNSUPPORTED_TPID, 5)], normal, normal),
        (&[(customer, 5), (UNSUPPORTED_TPID, 5)], normal, normal),
    ] {
        for (gateway_vlan, expected) in [(None, without_vlan), (Some(5), with_vlan_5)] {
            let (in_frame, stripped) = verdicts(tags, gateway_vlan);
            assert_eq!(in_frame.decision, expected, "{tags:x?} {gateway_vlan:?}");
            // The kernel only strips tags with TPID 0x8100 or 0x88a8.
            if tags
                .first()
                .is_none_or(|(tpid, _)| *tpid != UNSUPPORTED_TPID)
            {
                assert_eq!(stripped, in_frame, "{tags:x?} {gateway_vlan:?}");
            }
        }
    }
}

#[test]
fn incomplete_tag_is_flagged_as_truncated() {
    let frame = tagged(&[(wire::TPID_8021Q, 5), (wire::TPID_8021Q, 6)]);
    let body_offset = wire::ETHERNET_HEADER + 2 * wire::VLAN_TAG;
    for end in wire::ETHERNET_HEADER..body_offset {
        let verdict = verdict_of(&frame[..end]);
        assert_eq!(verdict.kind, Kind::NotNeighbour, "{end}");
        assert_eq!(verdict.notes, Notes::TRUNCATED, "{end}");
    }
    assert_eq!(verdict_of(&frame[..body_offset]).kind, Kind::ArpOther);
}

#[test]
fn tagged_ndp_and_llc_snap_are_recognised() {
    // VLAN 6 inside VLAN 5.
    let tags = [0x88, 0xa8, 0, 5, 0x81, 0, 0, 6];
    // The 802.3 length, the LLC header, OUI 0 and the EtherType of IPv6.
    let snap = [0, 80, 0xaa, 0xaa, 3, 0, 0, 0, 0x86, 0xdd];
    for frame in [
        join(&[&BRIDGE, &SENDER, &tags, IPV6_TYPE, &advertisement()]),
        join(&[&BRIDGE, &SENDER, &tags, &snap, &advertisement()]),
    ] {
        let verdict = classify(&Bytes::from(&frame[..]), Some(&policy(Some(5))));
        assert_eq!(verdict.decision, Decision::SteerNa);
    }
}

#[test]
fn multicast_is_flooded_in_any_vlan() {
    let mut frame = tagged(&[(wire::TPID_8021Q, 7)]);
    frame[..6].copy_from_slice(&BROADCAST);
    let verdict = classify(&Bytes::from(&frame[..]), Some(&policy(Some(5))));
    assert_eq!(verdict.decision, Decision::Flood);
}

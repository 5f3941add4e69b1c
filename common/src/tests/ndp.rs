//! Tests for NDP classification and steering, including extension headers and fragments.

use super::*;

fn classify_ipv6(destination: [u8; 6], packet: &[u8]) -> Verdict {
    verdict_of(&join(&[&destination, &SENDER, IPV6_TYPE, packet]))
}

/// Builds a Neighbor Advertisement preceded by `count` extension headers of the same type.
fn with_extension_headers(header_type: u8, header: &[u8], count: usize) -> Vec<u8> {
    let mut payload = Vec::new();
    for index in 0..count {
        let following = if index + 1 == count {
            ICMPV6
        } else {
            header_type
        };
        // A header's first byte is the type of the header that follows it.
        payload.push(following);
        payload.extend_from_slice(&header[1..]);
    }
    payload.extend_from_slice(&icmpv6(NA, 32));
    ipv6_packet(if count == 0 { ICMPV6 } else { header_type }, &payload)
}

#[test]
fn icmpv6_type_determines_kind_and_decision() {
    for (icmpv6_type, length, kind, decision) in [
        (RS, 8, Kind::RouterSolicitation, Decision::Normal),
        (RA, 16, Kind::RouterAdvertisement, Decision::SteerRa),
        (NS, 24, Kind::NeighborSolicitation, Decision::SteerNs),
        (NA, 24, Kind::NeighborAdvertisement, Decision::SteerNa),
        (REDIRECT, 40, Kind::Redirect, Decision::Normal),
    ] {
        let packet = ipv6_packet(ICMPV6, &icmpv6(icmpv6_type, length));
        let expected = Verdict {
            kind,
            decision,
            notes: Notes::default(),
        };
        assert_eq!(classify_ipv6(BRIDGE, &packet), expected);
        assert_eq!(classify_ipv6(ALL_NODES, &packet).decision, Decision::Flood);
        assert_eq!(classify_ipv6(SENDER, &packet).decision, Decision::Normal);
        // An RS cannot be shortened: its fixed part is the minimum that OVS accepts.
        if length > wire::ICMPV6_MIN {
            let packet = ipv6_packet(ICMPV6, &icmpv6(icmpv6_type, length - 1));
            let verdict = classify_ipv6(BRIDGE, &packet);
            assert_eq!((verdict.kind, verdict.decision), (kind, decision));
            assert_eq!(verdict.notes, Notes::TOO_SHORT);
        }
    }
}

#[test]
fn icmpv6_under_eight_bytes_is_not_ndp() {
    let verdict = classify_ipv6(BRIDGE, &ipv6_packet(ICMPV6, &icmpv6(NA, 7)));
    assert_eq!(verdict.kind, Kind::NotNeighbour);
    assert_eq!(verdict.notes, Notes::TRUNCATED);
    let verdict = classify_ipv6(BRIDGE, &ipv6_packet(ICMPV6, &icmpv6(NA, 8)));
    assert_eq!(verdict.decision, Decision::SteerNa);
    assert_eq!(verdict.notes, Notes::TOO_SHORT);
}

#[test]
fn bad_hop_limit_and_code_are_flagged_but_still_steered() {
    let mut packet = advertisement();
    packet[7] = 64; // Hop limit
    packet[41] = 1; // ICMPv6 code
    let verdict = classify_ipv6(BRIDGE, &packet);
    assert_eq!(verdict.decision, Decision::SteerNa);
    let expected = Notes::HOP_LIMIT_NOT_255 | Notes::CODE_NOT_ZERO;
    assert_eq!(verdict.notes, expected);
}

#[test]
fn wrong_payload_length_does_not_affect_decision() {
    for length in [0u16, 4, 9000] {
        let mut packet = advertisement();
        packet[4..6].copy_from_slice(&length.to_be_bytes());
        let verdict = classify_ipv6(BRIDGE, &packet);
        assert_eq!(verdict.decision, Decision::SteerNa);
        let is_too_short = usize::from(length) < wire::NDP_ADVERTISEMENT;
        assert_eq!(
            verdict.notes.contains(Notes::TOO_SHORT),
            is_too_short,
            "{length}"
        );
    }
}

#[test]
fn extension_headers_are_parsed_up_to_limit() {
    // The second byte of each header encodes its length: 8, 2,048 and 24 bytes here.
    let options = [0, 0, 1, 4, 0, 0, 0, 0];
    let long = {
        let mut header = std::vec![0; 2048];
        header[1] = 255;
        header
    };
    let authentication = [0, 4, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1]
        .into_iter()
        .chain([0; 12])
        .collect::<Vec<u8>>();
    for (header_type, header) in [
        (wire::NEXT_HOP_BY_HOP, &options[..]),
        (wire::NEXT_ROUTING, &options[..]),
        (wire::NEXT_DESTINATION, &options[..]),
        (wire::NEXT_DESTINATION, &long[..]),
        (wire::NEXT_AUTHENTICATION, &authentication[..]),
    ] {
        for count in [0, 1, 2, wire::MAX_EXTENSION_HEADERS] {
            let verdict =
                classify_ipv6(BRIDGE, &with_extension_headers(header_type, header, count));
            assert_eq!(
                verdict.decision,
                Decision::SteerNa,
                "{count} headers of type {header_type}"
            );
            assert!(
                verdict.notes.is_empty(),
                "{count} headers of type {header_type}"
            );
        }
        let verdict = classify_ipv6(
            BRIDGE,
            &with_extension_headers(header_type, header, wire::MAX_EXTENSION_HEADERS + 1),
        );
        assert_eq!(verdict.kind, Kind::NotNeighbour);
        assert_eq!(verdict.notes, Notes::TOO_MANY_EXTENSION_HEADERS);
    }
}

#[test]
fn fragments_are_never_classified_as_ndp() {
    // An atomic, a first, a last and a middle fragment.
    for offset_and_flags in [[0, 0], [0, 1], [0, 8], [0, 9]] {
        let header = [&[0, 0][..], &offset_and_flags, &[0, 0, 0, 7]].concat();
        let verdict = classify_ipv6(
            BRIDGE,
            &with_extension_headers(wire::NEXT_FRAGMENT, &header, 1),
        );
        assert_eq!(verdict.kind, Kind::NotNeighbour);
        assert_eq!(verdict.decision, Decision::Normal);
        let is_later_fragment = offset_and_flags[1] >= 8;
        let ndp_note = if is_later_fragment {
            Notes::default()
        } else {
            Notes::FRAGMENTED_NDP
        };
        assert_eq!(verdict.notes, Notes::FRAGMENTED | ndp_note);
    }
}

#[test]
fn unknown_extension_headers_end_the_walk() {
    // No next header, mobility, HIP, shim6, ESP.
    for header_type in [59, 135, 139, 140, 50] {
        let verdict = classify_ipv6(BRIDGE, &with_extension_headers(header_type, &[0; 8], 1));
        assert_eq!(verdict.kind, Kind::NotNeighbour, "{header_type}");
        assert!(verdict.notes.is_empty());
    }
}

#[test]
fn llc_snap_ndp_is_ndp() {
    // The 802.3 length, the LLC header, OUI 0 and the EtherType of IPv6.
    let header = [0, 80, 0xaa, 0xaa, 3, 0, 0, 0, 0x86, 0xdd];
    let verdict = verdict_of(&join(&[&BRIDGE, &SENDER, &header, &advertisement()]));
    assert_eq!(verdict.decision, Decision::SteerNa);
}

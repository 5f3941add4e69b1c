//! The classifier drops only frames that are invalid under RFC 4861 or RFC 6980.
//! These tests compare it with an independent implementation of those rules.

use std::{cell::Cell, net::Ipv6Addr};

use etherparse::{EtherType, Icmpv6Slice, Ipv6ExtensionSlice, LaxNetSlice, LaxSlicedPacket};
use neighsteer_common::{
    classify::classify,
    frame::Bytes,
    ids::Mac,
    verdict::{Kind, Notes, Verdict},
};
use neighsteer_tests::{
    corpus,
    frames::{
        BRIDGE_MAC, HOST_IP6, HOST_MAC, NODE_IP6,
        ethernet::{EthernetFrame, Tag},
        ipv6::{self, Extension},
        ndp::{self, Ndp, NdpOption},
    },
    generate,
};
use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, FileFailurePersistence, TestRunner},
};

/// Regression seeds that proptest replays first.
const SEEDS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/proptest-regressions/validity.txt"
);

fn runner(cases: u32) -> TestRunner {
    TestRunner::new(Config {
        cases,
        failure_persistence: Some(Box::new(FileFailurePersistence::Direct(SEEDS))),
        ..Config::default()
    })
}

fn verdict(frame: &[u8]) -> Verdict {
    classify(&Bytes::from(frame), None)
}

/// The rules of RFC 4861 (6.1.1, 6.1.2, 7.1.1, 7.1.2, 8.1) and RFC 6980 (5) that a frame breaks.
#[derive(Debug, Default, PartialEq, Eq)]
struct Violations {
    hop_limit: bool,
    code: bool,
    length: bool,
    target: bool,
    fragment: bool,
}

impl Violations {
    /// Returns the notes that the classifier should set for these violations.
    fn notes(&self) -> Notes {
        [
            (self.hop_limit, Notes::HOP_LIMIT_NOT_255),
            (self.code, Notes::CODE_NOT_ZERO),
            (self.length, Notes::TOO_SHORT),
            (self.target, Notes::MULTICAST_TARGET),
            (self.fragment, Notes::FRAGMENTED_NDP),
        ]
        .into_iter()
        .filter(|(is_broken, _)| *is_broken)
        .fold(Notes::default(), |all, (_, note)| all | note)
    }
}

/// How a standards-compliant receiver would parse a frame.
#[derive(Debug, PartialEq, Eq)]
enum Parsed {
    /// A receiver would not find a Neighbor Discovery message in the frame.
    NotNdp,
    /// A Neighbor Discovery message, with the rules that it breaks, if any.
    Ndp(Violations),
}

fn parse(frame: &[u8]) -> Parsed {
    let Ok(packet) = LaxSlicedPacket::from_ethernet(frame) else {
        return Parsed::NotNdp;
    };
    let Some(LaxNetSlice::Ipv6(ip)) = &packet.net else {
        return Parsed::NotNdp;
    };

    // The packet is malformed under other standards, so a receiver would stop parsing here.
    if packet.stop_err.is_some() {
        return Parsed::NotNdp;
    }
    let mut fragment = false;
    for extension in ip.extensions().clone() {
        if let Ipv6ExtensionSlice::Fragment(header) = extension {
            fragment = true;
            if header.fragment_offset().value() != 0 {
                return Parsed::NotNdp;
            }
        }
    }

    let payload = ip.payload();
    if payload.ip_number.0 != ipv6::ICMPV6 || ip.header().payload_length() == 0 {
        return Parsed::NotNdp;
    }

    // Types 133 to 137 are NDP. RFC 6980 applies as soon as the type is visible in a fragment.
    let Some(kind @ 133..=137) = payload.payload.first() else {
        return Parsed::NotNdp;
    };
    if fragment {
        return Parsed::Ndp(Violations {
            fragment,
            ..Violations::default()
        });
    }
    let message = payload.payload;

    // A truncated ICMPv6 header has no code to check.
    let Ok(icmp) = Icmpv6Slice::from_slice(message) else {
        return Parsed::Ndp(Violations {
            length: true,
            ..Violations::default()
        });
    };

    // The fixed sizes of RS (133), RA (134), NS (135), NA (136) and Redirect.
    let min_length = match kind {
        133 => 8,
        134 => 16,
        135 | 136 => 24,
        _ => 40,
    };
    let is_too_short = message.len() < min_length;
    let target = message.get(8..24).map(|octets| {
        let octets: [u8; 16] = octets.try_into().unwrap();
        Ipv6Addr::from(octets)
    });
    Parsed::Ndp(Violations {
        hop_limit: ip.header().hop_limit() != 255,
        code: icmp.code_u8() != 0,
        length: is_too_short,
        target: matches!(kind, 135 | 136)
            && !is_too_short
            && target.is_some_and(|target| target.is_multicast()),
        fragment,
    })
}

/// Replaces an LLC/SNAP header, which etherparse does not parse, with a plain EtherType.
fn without_snap(frame: &[u8]) -> Vec<u8> {
    // Skip the MACs and any VLAN tags.
    let mut offset = 12;
    while matches!(
        frame.get(offset..offset + 2),
        Some([0x81, 0x00] | [0x88, 0xa8])
    ) {
        offset += 4;
    }
    match frame.get(offset..offset + 10) {
        // An 802.3 length, the SNAP SAPs, a control byte, a zero OUI and the EtherType.
        Some([0..=5, _, 0xaa, 0xaa, _, 0, 0, 0, _, _]) => {
            [&frame[..offset], &frame[offset + 8..]].concat()
        }
        _ => frame.to_vec(),
    }
}

/// Whether a receiver would reject the frame as malformed before applying RFC 4861. Such frames are
/// safe to drop.
fn is_malformed(frame: &[u8]) -> bool {
    let packet = LaxSlicedPacket::from_ethernet(frame).unwrap();
    packet.stop_err.is_some()
        || match &packet.net {
            // RFC 8200, 3: without a payload there is no message.
            Some(LaxNetSlice::Ipv6(ip)) => {
                ip.header().payload_length() == 0 || ip.payload().payload.is_empty()
            }
            // etherparse uses the version field. With the IPv6 EtherType, the version must be 6
            // (RFC 8200, 3).
            Some(LaxNetSlice::Ipv4(_)) => {
                packet.ether_payload().unwrap().ether_type == EtherType::IPV6
            }
            _ => false,
        }
}

#[test]
fn frame_is_dropped_iff_it_violates_a_rule() {
    let dropped = Cell::new(0);
    let malformed = Cell::new(0);
    let ndp = Cell::new(0);
    runner(30_000)
        .run(&generate::frame(), |frame| {
            let verdict = verdict(&frame);
            match parse(&without_snap(&frame)) {
                Parsed::Ndp(violations) => {
                    ndp.update(|count| count + 1);
                    // Messages beyond the classifier's parsing limits are never dropped.
                    let is_beyond_limits = verdict.kind == Kind::NotNeighbour
                        && !verdict.notes.contains(Notes::FRAGMENTED);
                    let invalid = Notes(verdict.notes.0 & Notes::INVALID.0);
                    if is_beyond_limits {
                        prop_assert!(!verdict.is_invalid());
                    } else {
                        prop_assert_eq!(invalid, violations.notes(), "{:?}", violations);
                    }
                    if verdict.is_invalid() {
                        dropped.update(|count| count + 1);
                    }
                }
                Parsed::NotNdp if verdict.is_invalid() => {
                    malformed.update(|count| count + 1);
                    prop_assert!(is_malformed(&without_snap(&frame)), "{:?}", verdict);
                }
                Parsed::NotNdp => {}
            }
            Ok(())
        })
        .unwrap_or_else(|error| panic!("{error}"));

    let dropped = dropped.get();
    let malformed = malformed.get();
    let ndp = ndp.get();
    // Check that the generator exercised the rules often enough.
    assert!(
        ndp > 5_000 && dropped > 2_000,
        "only {ndp} NDP frames were generated, of which {dropped} were dropped"
    );
    assert!(
        malformed < dropped / 2,
        "{malformed} malformed frames is too many for {dropped} dropped NDP frames"
    );
}

/// No flow matches on the IP version, so the classifier ignores it. Receivers discard such a
/// packet.
#[test]
fn short_solicitation_with_ip_version_4_is_safely_dropped() {
    let hex = "0242ac1200030242ac12006386dd4800000000093aff\
               fd000000000000000000000000000099fd000000000000000000000000000099\
               8700d0b400000000fd";
    let byte = |offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap();
    let mut frame: Vec<_> = (0..hex.len()).step_by(2).map(byte).collect();
    assert!(verdict(&frame).notes.contains(Notes::TOO_SHORT));
    assert_eq!(parse(&frame), Parsed::NotNdp);
    assert!(is_malformed(&frame));

    // With the IPv4 EtherType, a receiver parses the same packet.
    frame[12..14].copy_from_slice(&EtherType::IPV4.0.to_be_bytes());
    assert!(!verdict(&frame).is_invalid());
    assert!(!is_malformed(&frame));
}

/// Generates valid NDP (RFC 4861): all five types, options in 8-byte units, any extension headers
/// except a fragment header, and optional VLAN tags.
fn valid_ndp() -> impl Strategy<Value = Vec<u8>> {
    let unicast = any::<[u8; 16]>().prop_map(|mut octets| {
        // Force the address into 2000::/3.
        octets[0] = 0x20 | octets[0] & 0x1f;
        Ipv6Addr::from(octets)
    });
    let target = prop_oneof![Just(NODE_IP6), Just(HOST_IP6), unicast];
    let message = (target, any::<bool>()).prop_flat_map(|(target, solicited)| {
        prop_oneof![
            Just(Ndp::solicitation(target, HOST_MAC)),
            Just(Ndp::advertisement(target, solicited, HOST_MAC)),
            Just(Ndp::router_solicitation(HOST_MAC)),
            Just(Ndp::router_advertisement(HOST_MAC)),
            Just(Ndp::redirect(target, NODE_IP6, HOST_MAC)),
        ]
    });
    let option = (any::<u8>(), 1..4u8).prop_flat_map(|(kind, length)| {
        vec(any::<u8>(), usize::from(length) * 8 - 2).prop_map(move |content| NdpOption {
            kind,
            length,
            content,
        })
    });
    let destination = prop_oneof![
        Just((BRIDGE_MAC, NODE_IP6)),
        Just((Mac([0x33, 0x33, 0, 0, 0, 1]), ndp::ALL_NODES)),
        Just((HOST_MAC, HOST_IP6)),
    ];
    let other_headers = prop_oneof![
        (0..4u8).prop_map(|extra| Extension::options(ipv6::DESTINATION_OPTIONS, extra)),
        (0..4u8).prop_map(|extra| Extension::options(ipv6::ROUTING, extra)),
        (2..8u8).prop_map(Extension::authentication),
    ];

    // The hop-by-hop header must be first and may appear only once.
    let hop_by_hop =
        prop::option::of((0..4u8).prop_map(|extra| Extension::options(ipv6::HOP_BY_HOP, extra)));
    let extensions = prop_oneof![
        3 => Just(Vec::new()),
        1 => (hop_by_hop, vec(other_headers, 0..11)).prop_map(|(hop_by_hop, other_headers)| {
            hop_by_hop.into_iter().chain(other_headers).collect()
        }),
    ];
    let tags = vec((any::<bool>(), any::<u16>()), 0..3);
    // Pick a range, then a length from that range, so that half of the frames have no padding.
    let padding = prop_oneof![Just(0..1), Just(1..60usize)].prop_flat_map(|range| range);
    (
        message.boxed(),
        vec(option, 0..4).boxed(),
        destination.boxed(),
        extensions.boxed(),
        tags.boxed(),
        padding.boxed(),
    )
        .prop_map(|(message, options, (mac, ip), extensions, tags, padding)| {
            let packet = Ndp {
                options: [message.options.clone(), options].concat(),
                ..message
            }
            .packet(HOST_IP6, ip);
            let frame = ipv6::Ipv6 {
                extensions,
                ..packet
            }
            .frame(HOST_MAC, mac);
            let mut bytes = EthernetFrame {
                tags: tags
                    .into_iter()
                    .map(|(is_service_tag, tci)| Tag {
                        tpid: if is_service_tag { 0x88a8 } else { 0x8100 },
                        tci,
                    })
                    .collect(),
                ..frame
            }
            .to_bytes();
            bytes.resize(bytes.len() + padding, 0xff);
            bytes
        })
}

#[test]
fn valid_ndp_is_never_dropped() {
    runner(20_000)
        .run(&valid_ndp(), |frame| {
            let verdict = verdict(&frame);
            prop_assert!(!verdict.is_invalid(), "{:?}", verdict);
            prop_assert_ne!(verdict.kind, Kind::NotNeighbour);
            // Check that the generator really produces valid NDP.
            prop_assert_eq!(parse(&frame), Parsed::Ndp(Violations::default()));
            Ok(())
        })
        .unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn arp_and_other_non_ndp_frames_are_never_dropped() {
    for entry in corpus::load().unwrap() {
        let frame = entry.case.on_the_wire();
        let verdict = verdict(&frame);
        if verdict.is_invalid() && !is_malformed(&without_snap(&frame)) {
            let found = parse(&without_snap(&frame));
            assert!(matches!(found, Parsed::Ndp(_)), "{}: {found:?}", entry.name);
        }
        if verdict.kind.name().starts_with("arp") {
            assert!(!verdict.is_invalid(), "{}", entry.name);
        }
    }
}

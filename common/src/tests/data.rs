//! Tests for recognising connection attempts, their replies and bulk traffic in IP packets.

use self::{
    Family::{Ipv4, Ipv6},
    Tag::{Untagged, Vlan7},
};
use super::{ESP, ICMP, ICMPV6, TCP, UDP};
use crate::{
    data,
    frame::{Bytes, OuterTag},
};

// TCP flags.
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
const ECN_SETUP: u8 = 0xc0;

/// The ICMP type and code of an echo request.
const ECHO_REQUEST: &[u8] = &[8, 0];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Family {
    Ipv4,
    Ipv6,
}

#[derive(Clone, Copy, PartialEq)]
enum Tag {
    Untagged,
    Vlan7,
}

/// A test host, numbered by the last byte of its address.
#[derive(Debug, PartialEq)]
struct Host {
    family: Family,
    number: u8,
}

impl Host {
    fn from_address(address: [u8; 16]) -> Self {
        // IPv4 is mapped to `::ffff:a.b.c.d`.
        let [.., mapped_marker, _, _, _, number] = address;
        Self {
            family: if mapped_marker == 0xff { Ipv4 } else { Ipv6 },
            number,
        }
    }
}

/// The protocol number and echo message types of ICMP or ICMPv6.
struct Icmp {
    protocol: u8,
    echo_request: u8,
    echo_reply: u8,
}

impl Icmp {
    fn for_family(family: Family) -> Self {
        match family {
            Ipv4 => Self {
                protocol: ICMP,
                echo_request: 8,
                echo_reply: 0,
            },
            Ipv6 => Self {
                protocol: ICMPV6,
                echo_request: 128,
                echo_reply: 129,
            },
        }
    }
}

/// An IP packet from host 1 to host 2.
fn packet(family: Family, tag: Tag, protocol: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![2; 12]; // Destination and source MACs
    if tag == Vlan7 {
        frame.extend([0x81, 0, 0, 7]);
    }
    // The EtherType and the IP header up to its addresses, then the source and destination.
    if family == Ipv6 {
        frame.extend([0x86, 0xdd, 0x60, 0, 0, 0, 0, 20, protocol, 64]);
        frame.extend([1; 16].into_iter().chain([2; 16]));
    } else {
        frame.extend([8, 0, 0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, protocol, 0, 0]);
        frame.extend([1, 1, 1, 1, 2, 2, 2, 2]);
    }
    frame.extend(body);
    frame
}

fn attempt_destination(frame: &impl crate::frame::Frame) -> Option<[u8; 16]> {
    data::attempt_target(frame).map(|(destination, _)| destination)
}

#[test]
fn only_syn_and_echo_request_are_attempts() {
    let tcp = |flags| tcp_header(0, 0, flags);
    for (family, tag) in [
        (Ipv4, Untagged),
        (Ipv4, Vlan7),
        (Ipv6, Untagged),
        (Ipv6, Vlan7),
    ] {
        let icmp = Icmp::for_family(family);
        for (protocol, body, is_attempt) in [
            (TCP, tcp(SYN), true),
            (TCP, tcp(SYN | ECN_SETUP), true),
            (TCP, tcp(SYN | ACK), false),
            (TCP, tcp(ACK), false),
            // Truncated just before the flags.
            (TCP, vec![SYN; 13], false),
            (UDP, tcp(SYN), false),
            (icmp.protocol, vec![icmp.echo_request, 0], true),
            (icmp.protocol, vec![icmp.echo_reply, 0], false),
        ] {
            let frame = packet(family, tag, protocol, &body);
            let bytes = Bytes::from(frame.as_slice());

            let expected = if is_attempt {
                Some(Host { family, number: 2 })
            } else {
                None
            };
            assert_eq!(
                attempt_destination(&bytes).map(Host::from_address),
                expected,
                "{frame:02x?}"
            );
            assert_eq!(
                data::source(&bytes).map(Host::from_address),
                Some(Host { family, number: 1 })
            );
        }
    }
}

#[test]
fn non_first_fragment_is_not_an_attempt() {
    let mut frame = packet(Ipv4, Untagged, ICMP, ECHO_REQUEST);
    frame[21] = 1; // Fragment offset
    assert_eq!(attempt_destination(&Bytes::from(frame.as_slice())), None);
}

/// Swaps a packet's addresses, so that it goes from host 2 to host 1.
fn swap_addresses(family: Family, mut frame: Vec<u8>) -> Vec<u8> {
    let addresses = if family == Ipv6 { 22..54 } else { 26..34 };
    // Each address repeats a single byte, so reversing the two swaps them.
    frame[addresses].reverse();
    frame
}

/// The start of a TCP header, up to the byte after the flags.
fn tcp_header(source_port: u8, destination_port: u8, flags: u8) -> Vec<u8> {
    [
        [0, source_port, 0, destination_port].as_slice(),
        &[0; 9],
        &[flags, 0],
    ]
    .concat()
}

#[test]
fn attempt_and_reply_share_unique_service_id() {
    let mut ids = std::collections::BTreeSet::new();
    for family in [Ipv4, Ipv6] {
        let icmp = Icmp::for_family(family);
        // The local port (200 or 201) is not part of the service ID.
        for (protocol, attempt, answer) in [
            (
                TCP,
                tcp_header(200, 80, SYN),
                tcp_header(80, 201, SYN | ACK),
            ),
            (
                TCP,
                tcp_header(200, 81, SYN),
                tcp_header(81, 200, RST | ACK),
            ),
            (
                icmp.protocol,
                vec![icmp.echo_request, 0],
                vec![icmp.echo_reply, 0],
            ),
        ] {
            let attempt = packet(family, Untagged, protocol, &attempt);
            let answer = swap_addresses(family, packet(family, Untagged, protocol, &answer));
            let attempt = Bytes::from(&attempt[..]);
            let answer = Bytes::from(&answer[..]);
            let (_, service) = data::attempt_target(&attempt).unwrap();
            assert_eq!(data::answering_service(&answer), Some(service));
            assert_eq!(data::answering_service(&attempt), None);
            assert_eq!(attempt_destination(&answer), None);
            assert_eq!(service.is_echo, protocol == icmp.protocol);
            assert!(ids.insert(service.id), "duplicate service ID");
        }
    }
}

#[test]
fn fast_path_matches_only_bulk_traffic() {
    const GRE: u8 = 47;
    const SCTP: u8 = 132;
    for (family, protocol) in (0..=255).flat_map(|protocol| [(Ipv4, protocol), (Ipv6, protocol)]) {
        // `byte` serves as both the ICMP type and the TCP flags.
        for byte in 0..=255 {
            let frame = packet(
                family,
                Untagged,
                protocol,
                &[[byte, 0].as_slice(), &[byte; 40]].concat(),
            );
            let bytes = Bytes::from(frame.as_slice());
            let is_bulk = [UDP, GRE, ESP, SCTP].contains(&protocol)
                || (protocol == TCP && byte & (SYN | RST) == 0);
            assert_eq!(data::is_bulk(&bytes), is_bulk, "{frame:02x?}");
            let needs_slow_path = attempt_destination(&bytes).is_some()
                || data::answering_service(&bytes).is_some()
                || crate::classify::ParsedHeaders::parse(&bytes).is_neighbour();
            assert!(!(is_bulk && needs_slow_path), "{frame:02x?}");
        }
    }
}

#[test]
fn same_host_id_in_different_prefixes_rarely_collides() {
    // Vary one 16-bit segment of the prefix over 64 networks, and allow 8 collisions.
    for segment in 1..4 {
        let slots = (0..64).map(|network| {
            let mut address = [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1];
            address[segment] = network;
            crate::abi::attempts_slot(std::net::Ipv6Addr::from(address).octets())
        });
        let distinct_slots = slots.collect::<std::collections::BTreeSet<_>>().len();
        assert!(
            distinct_slots >= 56,
            "varying segment {segment} produced only {distinct_slots} distinct slots"
        );
    }
}

#[test]
fn outermost_tag_determines_vlan() {
    for (tag, stripped_tci, vlan) in [
        (Untagged, None, 0),
        // The top three bits of a TCI are its priority.
        (Untagged, Some(0xe000), 0),
        (Vlan7, None, 7),
        (Untagged, Some(0x2000 | 300), 300),
        (Vlan7, Some(300), 300),
    ] {
        let frame = Bytes {
            frame: &packet(Ipv4, tag, ICMP, ECHO_REQUEST),
            outer_tag: stripped_tci.map(|tci| OuterTag { tpid: 0x8100, tci }),
        };
        for candidate_vlan in [0, 7, 300] {
            assert_eq!(
                data::is_on_vlan(&frame, candidate_vlan),
                candidate_vlan == vlan,
                "{frame:?}"
            );
        }
    }
}

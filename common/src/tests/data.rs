//! Tests for recognising connection attempts, their replies and bulk traffic in IP packets.

use super::{ESP, ICMP, ICMPV6, TCP, UDP};
use crate::{Bytes, OuterTag, data};

// TCP flags.
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
const ECN_SETUP: u8 = 0xc0;

/// A test host, numbered by the last byte of its address.
#[derive(Debug, PartialEq)]
struct Host {
    is_ipv6: bool,
    number: u8,
}

impl Host {
    fn from_address(address: [u8; 16]) -> Self {
        // IPv4 is mapped to `::ffff:a.b.c.d`.
        let [.., mapped_marker, _, _, _, number] = address;
        Self {
            is_ipv6: mapped_marker != 0xff,
            number,
        }
    }
}

/// Returns the family's ICMP protocol number, echo request type and echo reply type.
fn echo_numbers(is_ipv6: bool) -> (u8, u8, u8) {
    if is_ipv6 {
        (ICMPV6, 128, 129)
    } else {
        (ICMP, 8, 0)
    }
}

/// An IP packet from host 1 to host 2.
fn packet(is_ipv6: bool, is_tagged: bool, protocol: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![2; 12];
    if is_tagged {
        frame.extend([0x81, 0, 0, 7]);
    }
    if is_ipv6 {
        frame.extend([0x86, 0xdd, 0x60, 0, 0, 0, 0, 20, protocol, 64]);
        frame.extend([1; 16].into_iter().chain([2; 16]));
    } else {
        frame.extend([8, 0, 0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, protocol, 0, 0]);
        frame.extend([1, 1, 1, 1, 2, 2, 2, 2]);
    }
    frame.extend(body);
    frame
}

#[test]
fn only_syn_and_echo_request_are_attempts() {
    let tcp = |flags| [[0; 13].as_slice(), &[flags, 0]].concat();
    for (is_ipv6, is_tagged) in [(false, false), (false, true), (true, false), (true, true)] {
        let (icmp, request, reply) = echo_numbers(is_ipv6);
        for (protocol, body, is_attempt) in [
            (TCP, tcp(SYN), true),
            (TCP, tcp(SYN | ECN_SETUP), true),
            (TCP, tcp(SYN | ACK), false),
            (TCP, tcp(ACK), false),
            (TCP, vec![2; 13], false),
            (UDP, tcp(SYN), false),
            (icmp, vec![request, 0], true),
            (icmp, vec![reply, 0], false),
        ] {
            let frame = packet(is_ipv6, is_tagged, protocol, &body);
            let bytes = Bytes::from(frame.as_slice());

            let expected = if is_attempt {
                Some(Host { is_ipv6, number: 2 })
            } else {
                None
            };
            assert_eq!(
                data::attempt(&bytes).map(Host::from_address),
                expected,
                "{frame:02x?}"
            );
            assert_eq!(
                data::source(&bytes).map(Host::from_address),
                Some(Host { is_ipv6, number: 1 })
            );
        }
    }
}

#[test]
fn non_first_fragment_is_not_an_attempt() {
    let mut frame = packet(false, false, ICMP, &[8, 0]);
    frame[21] = 1; // Fragment offset
    assert_eq!(data::attempt(&Bytes::from(frame.as_slice())), None);
}

/// Swaps a packet's addresses, so that it goes from host 2 to host 1.
fn swap_addresses(is_ipv6: bool, mut frame: Vec<u8>) -> Vec<u8> {
    let addresses = if is_ipv6 { 22..54 } else { 26..34 };
    frame[addresses].reverse();
    frame
}

fn segment(source_port: u8, destination_port: u8, flags: u8) -> Vec<u8> {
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
    for is_ipv6 in [false, true] {
        let (icmp, request, reply) = echo_numbers(is_ipv6);
        for (protocol, attempt, answer) in [
            (TCP, segment(200, 80, SYN), segment(80, 201, SYN | ACK)),
            (TCP, segment(200, 81, SYN), segment(81, 200, RST | ACK)),
            (icmp, vec![request, 0], vec![reply, 0]),
        ] {
            let attempt = packet(is_ipv6, false, protocol, &attempt);
            let answer = swap_addresses(is_ipv6, packet(is_ipv6, false, protocol, &answer));
            let attempt = Bytes::from(&attempt[..]);
            let answer = Bytes::from(&answer[..]);
            let (_, service) = data::attempted(&attempt).unwrap();
            assert_eq!(data::answer(&answer), Some(service));
            assert_eq!(
                (data::answer(&attempt), data::attempt(&answer)),
                (None, None)
            );
            assert_eq!(service.is_echo, protocol == icmp);
            assert!(ids.insert(service.id));
        }
    }
}

#[test]
fn fast_path_matches_only_bulk_traffic() {
    for (is_ipv6, protocol) in (0..=255).flat_map(|protocol| [(false, protocol), (true, protocol)])
    {
        for byte in 0..=255 {
            let frame = packet(
                is_ipv6,
                false,
                protocol,
                &[[byte, 0].as_slice(), &[byte; 40]].concat(),
            );
            let bytes = Bytes::from(frame.as_slice());
            let is_data =
                protocol == UDP || protocol == ESP || (protocol == TCP && byte & (SYN | RST) == 0);
            assert_eq!(data::is_bulk(&bytes), is_data, "{frame:02x?}");
            let is_needed = data::attempt(&bytes).is_some()
                || data::answer(&bytes).is_some()
                || crate::Recognised::in_frame(&bytes).is_neighbour();
            assert!(!(is_data && is_needed), "{frame:02x?}");
        }
    }
}

#[test]
fn same_host_id_in_different_prefixes_rarely_collides() {
    for segment in 1..4 {
        let slots = (0..64).map(|network| {
            let mut address = [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1];
            address[segment] = network;
            crate::abi::attempts_slot(std::net::Ipv6Addr::from(address).octets())
        });
        let slots = slots.collect::<std::collections::BTreeSet<_>>().len();
        assert!(slots >= 56, "{slots} slots for segment {segment}");
    }
}

#[test]
fn outermost_tag_determines_vlan() {
    for (is_tagged, stripped, vlan) in [
        (false, None, 0),
        (false, Some(0xe000), 0),
        (true, None, 7),
        (false, Some(0x2000 | 300), 300),
        (true, Some(300), 300),
    ] {
        let frame = Bytes {
            frame: &packet(false, is_tagged, ICMP, &[8, 0]),
            outer_tag: stripped.map(|tci| OuterTag { tpid: 0x8100, tci }),
        };
        for other in [0, 7, 300] {
            assert_eq!(data::is_on_vlan(&frame, other), other == vlan, "{frame:?}");
        }
    }
}

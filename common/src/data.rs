//! IP packets that are not NDP: who sent one, and whether one needs an answer.

use crate::{Frame, wire};

const PROTOCOL_ICMP: u8 = 1;
const PROTOCOL_TCP: u8 = 6;
/// Version 4, and a header without options (RFC 791, 3.1).
const IPV4_PLAIN: u8 = 0x45;
const IPV4_HEADER: usize = 20;
const IPV4_SOURCE: usize = 12;
const IPV4_DESTINATION: usize = 16;
const IPV4_FRAGMENT_OFFSET: u16 = 0x1fff;
const IPV6_DESTINATION: usize = 24;
const ICMP_ECHO_REQUEST: u8 = 8;
const ICMPV6_ECHO_REQUEST: u8 = 128;
/// The offset of the flags in a TCP header (RFC 9293, 3.1).
const TCP_FLAGS: usize = 13;
const TCP_SYN: u8 = 0x02;
const TCP_ACK: u8 = 0x10;

/// The source address of an IP packet; an IPv4 one as `::ffff:a.b.c.d`.
#[inline(always)]
pub fn source<F: Frame>(frame: &F) -> Option<[u8; 16]> {
    match header(frame)? {
        (wire::ETHERTYPE_IPV4, ip) => frame.load(ip + IPV4_SOURCE).map(mapped),
        (wire::ETHERTYPE_IPV6, ip) => frame.load(ip + wire::IPV6_SOURCE),
        _ => None,
    }
}

/// The destination of a TCP SYN or an echo request, which a host answers unless it filters them. `None` for any other
/// packet, and for one with IP options or extension headers.
#[inline(always)]
pub fn attempt<F: Frame>(frame: &F) -> Option<[u8; 16]> {
    let is_attempt = |protocol: u8, at: usize, echo_request: [u8; 2]| {
        // Two bytes, since the verifier of Linux 6.1 cannot follow the check of one.
        Some(match protocol {
            PROTOCOL_TCP => {
                let [flags, _] = frame.load(at + TCP_FLAGS)?;
                flags & (TCP_SYN | TCP_ACK) == TCP_SYN
            }
            _ if protocol == echo_request[0] => frame.load(at)? == [echo_request[1], 0],
            _ => false,
        })
    };
    match header(frame)? {
        (wire::ETHERTYPE_IPV4, ip) => {
            let [version, _, _, _, _, _, high, low, _, protocol] = frame.load(ip)?;
            let is_first = u16::from_be_bytes([high, low]) & IPV4_FRAGMENT_OFFSET == 0;
            let echo = [PROTOCOL_ICMP, ICMP_ECHO_REQUEST];
            (version == IPV4_PLAIN && is_first && is_attempt(protocol, ip + IPV4_HEADER, echo)?)
                .then_some(())?;
            frame.load(ip + IPV4_DESTINATION).map(mapped)
        }
        (wire::ETHERTYPE_IPV6, ip) => {
            let [protocol, _] = frame.load(ip + wire::IPV6_NEXT_HEADER)?;
            let echo = [wire::NEXT_ICMPV6, ICMPV6_ECHO_REQUEST];
            is_attempt(protocol, ip + wire::IPV6_HEADER, echo)?.then_some(())?;
            frame.load(ip + IPV6_DESTINATION)
        }
        _ => None,
    }
}

/// The Ethernet type behind at most one tag in the frame, and the offset of the body.
#[inline(always)]
fn header<F: Frame>(frame: &F) -> Option<(u16, usize)> {
    let [outer0, outer1, _, _, inner0, inner1] = frame.load(wire::ETHERNET_TYPE_OFFSET)?;
    Some(match u16::from_be_bytes([outer0, outer1]) {
        tag if wire::is_tag(tag) => (
            u16::from_be_bytes([inner0, inner1]),
            wire::ETHERNET_HEADER + wire::VLAN_TAG,
        ),
        ethertype => (ethertype, wire::ETHERNET_HEADER),
    })
}

#[inline(always)]
const fn mapped([a, b, c, d]: [u8; 4]) -> [u8; 16] {
    [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, a, b, c, d]
}

//! Parses ordinary (non-NDP) IP packets to extract source addresses and to recognise attempts (TCP
//! SYNs and echo requests) and their replies.

use crate::{Frame, ethernet, wire};

const PROTOCOL_ICMP: u8 = 1;
const PROTOCOL_TCP: u8 = 6;
const PROTOCOL_UDP: u8 = 17;
const PROTOCOL_ESP: u8 = 50;
/// Version 4, and a header without options (RFC 791, 3.1).
const IPV4_PLAIN: u8 = 0x45;
const IPV4_HEADER: usize = 20;
const IPV4_PROTOCOL: usize = 9;
pub(crate) const IPV4_SOURCE: usize = 12;
const IPV4_DESTINATION: usize = 16;
const IPV4_FRAGMENT_OFFSET: u16 = 0x1fff;
pub(crate) const IPV6_DESTINATION: usize = 24;
const ICMP_ECHO_REQUEST: u8 = 8;
const ICMP_ECHO_REPLY: u8 = 0;
const ICMPV6_ECHO_REQUEST: u8 = 128;
const ICMPV6_ECHO_REPLY: u8 = 129;
/// The offset of the flags in a TCP header (RFC 9293, 3.1).
const TCP_FLAGS: usize = 13;
const TCP_SYN: u8 = 0x02;
const TCP_RST: u8 = 0x04;
const TCP_ACK: u8 = 0x10;

/// A TCP port or ICMP echo responder on a remote host, as seen from one local address. This is the
/// granularity at which firewalls filter.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    /// A hash of both hosts' addresses and the port. An attempt and its answer have the same ID.
    pub id: u64,
    /// Whether the service is ICMP echo, not a TCP port.
    pub is_echo: bool,
}

/// Fast check for bulk traffic: UDP, ESP, or TCP without SYN or RST. Such a frame cannot be ARP,
/// NDP, an [`attempt`] or an [`answer`]. Returns `false` if the frame is short or has VLAN tags or
/// extension headers.
#[doc(hidden)]
#[inline(always)]
pub fn is_bulk<F: Frame>(frame: &F) -> bool {
    const IPV4_FLAGS: usize = wire::ETHERNET_HEADER + IPV4_HEADER + TCP_FLAGS;
    const IPV6_FLAGS: usize = wire::ETHERNET_HEADER + wire::IPV6_HEADER + TCP_FLAGS;
    let is_bulk = |protocol: u8, flags: u8| {
        if protocol == PROTOCOL_TCP {
            flags & (TCP_SYN | TCP_RST) == 0
        } else {
            protocol == PROTOCOL_UDP || protocol == PROTOCOL_ESP
        }
    };
    let Some(bytes) = frame.load::<{ IPV4_FLAGS + 1 }>(0) else {
        return false;
    };
    let [_, _, _, _, _, _, _, _, _, _, _, _, high, low, ..] = bytes;
    // Compare in the frame's byte order, to avoid a swap at run time.
    let has_ethertype = |ethertype: u16| u16::from_le_bytes([high, low]) == ethertype.swap_bytes();
    if has_ethertype(wire::ETHERTYPE_IPV4) {
        let protocol = bytes[wire::ETHERNET_HEADER + IPV4_PROTOCOL];
        return is_bulk(protocol, bytes[IPV4_FLAGS]);
    }
    let next = bytes[wire::ETHERNET_HEADER + wire::IPV6_NEXT_HEADER];
    has_ethertype(wire::ETHERTYPE_IPV6)
        && frame
            .load::<{ IPV6_FLAGS + 1 }>(0)
            .is_some_and(|[.., flags]| is_bulk(next, flags))
}

/// Returns `true` if the outermost tag, stripped or not, matches `vlan`. Pass 0 to match untagged
/// and priority-tagged frames.
#[doc(hidden)]
#[inline(always)]
pub fn is_on_vlan<F: Frame>(frame: &F, vlan: u16) -> bool {
    let Some([type0, type1, tci0, tci1]) = frame.load(wire::ETHERNET_TYPE_OFFSET) else {
        return false;
    };
    let in_frame = if wire::is_tag(u16::from_be_bytes([type0, type1])) {
        u16::from_be_bytes([tci0, tci1]) & wire::VLAN_ID_MASK
    } else {
        0
    };
    ethernet::outer_vlan(frame, in_frame) == vlan
}

/// Returns the source IP address, with IPv4 mapped to `::ffff:a.b.c.d`.
#[inline(always)]
pub fn source<F: Frame>(frame: &F) -> Option<[u8; 16]> {
    match header(frame)? {
        (wire::ETHERTYPE_IPV4, ip) => frame.load(ip + IPV4_SOURCE).map(ipv4_mapped),
        (wire::ETHERTYPE_IPV6, ip) => frame.load(ip + wire::IPV6_SOURCE),
        _ => None,
    }
}

/// The destination of a TCP SYN or an echo request, which a host answers unless it filters them.
/// `None` for any other packet, and for one with IP options or extension headers.
#[inline(always)]
pub fn attempt<F: Frame>(frame: &F) -> Option<[u8; 16]> {
    attempted(frame).map(|(destination, _)| destination)
}

/// Like [`attempt`], but also returns the target service.
#[doc(hidden)]
#[inline(always)]
pub fn attempted<F: Frame>(frame: &F) -> Option<([u8; 16], Service)> {
    let packet = Transport::parse(frame)?;
    let port = if packet.protocol == PROTOCOL_TCP {
        if packet.tcp_flags(frame)? & (TCP_SYN | TCP_ACK) != TCP_SYN {
            return None;
        }
        Some(frame.load(packet.offset + 2)?)
    } else {
        packet.expect_icmp(frame, ICMP_ECHO_REQUEST, ICMPV6_ECHO_REQUEST)?;
        None
    };
    Some((packet.destination, packet.service(port)))
}

/// The service that a SYN-ACK, an RST-ACK or an echo reply comes from; `None` for any other packet.
#[doc(hidden)]
#[inline(always)]
pub fn answer<F: Frame>(frame: &F) -> Option<Service> {
    let packet = Transport::parse(frame)?;
    let port = if packet.protocol == PROTOCOL_TCP {
        let flags = packet.tcp_flags(frame)?;
        if flags & TCP_ACK == 0 || flags & (TCP_SYN | TCP_RST) == 0 {
            return None;
        }
        Some(frame.load(packet.offset)?)
    } else {
        packet.expect_icmp(frame, ICMP_ECHO_REPLY, ICMPV6_ECHO_REPLY)?;
        None
    };
    Some(packet.service(port))
}

/// An IP packet without options or extension headers before its transport header.
struct Transport {
    source: [u8; 16],
    destination: [u8; 16],
    is_ipv4: bool,
    protocol: u8,
    offset: usize,
}

impl Transport {
    #[inline(always)]
    fn parse<F: Frame>(frame: &F) -> Option<Self> {
        match header(frame)? {
            (wire::ETHERTYPE_IPV4, ip) => {
                let [version, _, _, _, _, _, high, low, _, protocol] = frame.load(ip)?;
                let is_first_fragment = u16::from_be_bytes([high, low]) & IPV4_FRAGMENT_OFFSET == 0;
                if version != IPV4_PLAIN || !is_first_fragment {
                    return None;
                }
                Some(Self {
                    source: ipv4_mapped(frame.load(ip + IPV4_SOURCE)?),
                    destination: ipv4_mapped(frame.load(ip + IPV4_DESTINATION)?),
                    is_ipv4: true,
                    protocol,
                    offset: ip + IPV4_HEADER,
                })
            }
            (wire::ETHERTYPE_IPV6, ip) => {
                let [protocol, _] = frame.load(ip + wire::IPV6_NEXT_HEADER)?;
                Some(Self {
                    source: frame.load(ip + wire::IPV6_SOURCE)?,
                    destination: frame.load(ip + IPV6_DESTINATION)?,
                    is_ipv4: false,
                    protocol,
                    offset: ip + wire::IPV6_HEADER,
                })
            }
            _ => None,
        }
    }

    #[inline(always)]
    fn tcp_flags<F: Frame>(&self, frame: &F) -> Option<u8> {
        // Load two bytes: the verifier of Linux 6.1 cannot follow a one-byte bounds check.
        let [flags, _] = frame.load(self.offset + TCP_FLAGS)?;
        Some(flags)
    }

    /// `Some` if the packet is ICMP of `ipv4_type` or ICMPv6 of `ipv6_type`, with code 0.
    #[inline(always)]
    fn expect_icmp<F: Frame>(&self, frame: &F, ipv4_type: u8, ipv6_type: u8) -> Option<()> {
        let (protocol, kind) = if self.is_ipv4 {
            (PROTOCOL_ICMP, ipv4_type)
        } else {
            (wire::NEXT_ICMPV6, ipv6_type)
        };
        if self.protocol == protocol && frame.load(self.offset)? == [kind, 0] {
            Some(())
        } else {
            None
        }
    }

    /// The remote host's service at the TCP `port`, or its ICMP echo for `None`.
    #[inline(always)]
    fn service(&self, port: Option<[u8; 2]>) -> Service {
        let hash = |address: [u8; 16]| {
            let address = u128::from_le_bytes(address);
            mix(mix(address as u64) ^ (address >> 64) as u64)
        };
        // Addition is commutative, so both directions produce the same ID.
        let hosts = hash(self.source).wrapping_add(hash(self.destination));
        // ICMP echo uses a number outside the port range.
        let number = port.map_or(1 << 16, |port| u16::from_le_bytes(port).into());
        Service {
            id: mix(hosts ^ number),
            is_echo: port.is_none(),
        }
    }
}

/// Mixes `number` so that every output bit depends on both its high and low bits.
#[inline(always)]
pub(crate) const fn mix(number: u64) -> u64 {
    let product = (number ^ number >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ product >> 29
}

/// Returns the EtherType and payload offset, skipping at most one VLAN tag.
#[inline(always)]
pub(crate) fn header<F: Frame>(frame: &F) -> Option<(u16, usize)> {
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
const fn ipv4_mapped([a, b, c, d]: [u8; 4]) -> [u8; 16] {
    [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, a, b, c, d]
}

//! Parses ordinary (non-NDP) IP packets to extract source addresses and to recognise attempts (TCP
//! SYNs and echo requests) and their replies.

use crate::{ethernet, frame::Frame, wire};

const PROTOCOL_ICMP: u8 = 1;
const PROTOCOL_TCP: u8 = 6;
const PROTOCOL_UDP: u8 = 17;
const PROTOCOL_GRE: u8 = 47;
const PROTOCOL_ESP: u8 = 50;
const PROTOCOL_SCTP: u8 = 132;
/// Version 4, and a header without options (RFC 791, 3.1).
const IPV4_WITHOUT_OPTIONS: u8 = 0x45;
const IPV4_HEADER: usize = 20;
// Field offsets in the IPv4 header.
const IPV4_PROTOCOL: usize = 9;
pub(crate) const IPV4_SOURCE: usize = 12;
const IPV4_DESTINATION: usize = 16;
const IPV4_FRAGMENT_OFFSET_MASK: u16 = 0x1fff;
pub(crate) const IPV6_DESTINATION: usize = 24;
const ICMP_ECHO_REQUEST: u8 = 8;
const ICMP_ECHO_REPLY: u8 = 0;
/// The types of ICMP's errors (RFC 1122, 3.2.2): destination unreachable, source quench, redirect,
/// time exceeded and parameter problem.
const ICMP_ERRORS: u32 = 1 << 3 | 1 << 4 | 1 << 5 | 1 << 11 | 1 << 12;
/// All lower types of ICMPv6 are errors (RFC 4443, 2.1).
const ICMPV6_FIRST_INFORMATIONAL: u8 = 128;
const ICMPV6_ECHO_REQUEST: u8 = 128;
const ICMPV6_ECHO_REPLY: u8 = 129;
/// The offset of the destination port in a TCP header.
const TCP_DESTINATION_PORT: usize = 2;
/// The offset of the flags in a TCP header (RFC 9293, 3.1).
const TCP_FLAGS: usize = 13;
const TCP_SYN: u8 = 0x02;
const TCP_RST: u8 = 0x04;
const TCP_ACK: u8 = 0x10;

/// A TCP port or ICMP echo responder on a remote host, as seen from one local address. This is the
/// granularity at which firewalls filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    /// A hash of both hosts' addresses and the port. An attempt and its answer have the same ID.
    pub id: u64,
    /// Whether the service is ICMP echo, not a TCP port.
    pub is_echo: bool,
}

/// Fast check for bulk traffic: UDP, ESP, GRE, SCTP, or TCP without SYN or RST. Such a frame cannot
/// be ARP, NDP, an attempt or the answer to one. Returns `false` if the frame is short or has VLAN
/// tags or extension headers.
#[inline(always)]
pub fn is_bulk<F: Frame>(frame: &F) -> bool {
    const IPV4_END: usize = wire::ETHERNET_HEADER + IPV4_HEADER;
    const IPV6_END: usize = wire::ETHERNET_HEADER + wire::IPV6_HEADER;
    let Some(bytes) = frame.load::<IPV4_END>(0) else {
        return false;
    };
    // The EtherType follows the two MAC addresses.
    let [_, _, _, _, _, _, _, _, _, _, _, _, high, low, ..] = bytes;
    // Compare in the frame's byte order, to avoid a swap at run time.
    let has_ethertype = |ethertype: u16| u16::from_le_bytes([high, low]) == ethertype.swap_bytes();
    if has_ethertype(wire::ETHERTYPE_IPV4) {
        let protocol = bytes[wire::ETHERNET_HEADER + IPV4_PROTOCOL];
        return is_bulk_transport::<F, { IPV4_END + TCP_FLAGS + 1 }>(frame, protocol);
    }
    let next_header = bytes[wire::ETHERNET_HEADER + wire::IPV6_NEXT_HEADER];
    has_ethertype(wire::ETHERTYPE_IPV6)
        && is_bulk_transport::<F, { IPV6_END + TCP_FLAGS + 1 }>(frame, next_header)
}

/// `FLAGS_END` is the length of a frame up to and including TCP's flags. Other protocols do not
/// need so many bytes: the linear part of a UDP packet may end with its header.
#[inline(always)]
fn is_bulk_transport<F: Frame, const FLAGS_END: usize>(frame: &F, protocol: u8) -> bool {
    if protocol == PROTOCOL_TCP {
        let flags = frame
            .load::<FLAGS_END>(0)
            .and_then(|bytes| bytes.last().copied());
        return flags.is_some_and(|flags| flags & (TCP_SYN | TCP_RST) == 0);
    }
    if protocol == PROTOCOL_UDP {
        return true;
    }
    core::hint::cold_path();
    matches!(protocol, PROTOCOL_GRE | PROTOCOL_ESP | PROTOCOL_SCTP)
}

/// Returns `true` if the outermost tag, stripped or not, matches `vlan`. Pass 0 to match untagged
/// and priority-tagged frames.
#[inline(always)]
pub fn is_on_vlan<F: Frame>(frame: &F, vlan: u16) -> bool {
    let Some([type0, type1, tci0, tci1]) = frame.load(wire::ETHERNET_TYPE_OFFSET) else {
        return false;
    };
    let vlan_in_frame = if wire::is_tag(u16::from_be_bytes([type0, type1])) {
        u16::from_be_bytes([tci0, tci1]) & wire::VLAN_ID_MASK
    } else {
        0
    };
    ethernet::outer_vlan(frame, vlan_in_frame) == vlan
}

/// Whether the frame is a TCP segment without IPv6 extension headers.
#[inline(always)]
pub fn is_tcp<F: Frame>(frame: &F) -> bool {
    // Load two bytes: the verifier of Linux 6.1 cannot follow a one-byte bounds check.
    let bytes = match ethertype_and_offset(frame) {
        Some((wire::ETHERTYPE_IPV4, ip_offset)) => frame.load(ip_offset + IPV4_PROTOCOL),
        Some((wire::ETHERTYPE_IPV6, ip_offset)) => frame.load(ip_offset + wire::IPV6_NEXT_HEADER),
        _ => None,
    };
    matches!(bytes, Some([PROTOCOL_TCP, _]))
}

/// Returns the source IP address, with IPv4 mapped to `::ffff:a.b.c.d`.
#[inline(always)]
pub fn source<F: Frame>(frame: &F) -> Option<[u8; 16]> {
    match ethertype_and_offset(frame)? {
        (wire::ETHERTYPE_IPV4, ip_offset) => frame.load(ip_offset + IPV4_SOURCE).map(ipv4_mapped),
        (wire::ETHERTYPE_IPV6, ip_offset) => frame.load(ip_offset + wire::IPV6_SOURCE),
        _ => None,
    }
}

/// The destination and the service of a TCP SYN or an echo request, which a host answers unless it
/// filters them. `None` for any other packet, and for one with IP options or extension headers.
#[inline(always)]
pub fn attempt_target<F: Frame>(frame: &F) -> Option<([u8; 16], Service)> {
    let packet = TransportPacket::parse(frame)?;
    let port = if packet.protocol == PROTOCOL_TCP {
        if packet.tcp_flags(frame)? & (TCP_SYN | TCP_ACK) != TCP_SYN {
            return None;
        }
        Some(frame.load(packet.offset + TCP_DESTINATION_PORT)?)
    } else {
        packet.expect_icmp(frame, ICMP_ECHO_REQUEST, ICMPV6_ECHO_REQUEST)?;
        None
    };
    Some((packet.destination, packet.service(port)))
}

/// The service that a SYN-ACK, an RST-ACK or an echo reply comes from; `None` for any other packet.
#[inline(always)]
pub fn answering_service<F: Frame>(frame: &F) -> Option<Service> {
    let packet = TransportPacket::parse(frame)?;
    let port = if packet.protocol == PROTOCOL_TCP {
        let flags = packet.tcp_flags(frame)?;
        if flags & TCP_ACK == 0 || flags & (TCP_SYN | TCP_RST) == 0 {
            return None;
        }
        // The source port is the first field of the TCP header.
        Some(frame.load(packet.offset)?)
    } else {
        packet.expect_icmp(frame, ICMP_ECHO_REPLY, ICMPV6_ECHO_REPLY)?;
        None
    };
    Some(packet.service(port))
}

/// Returns a hash of both addresses and the remote TCP or UDP port, which is the same in both
/// directions, and whether the packet is TCP.
#[inline(always)]
pub fn peer<F: Frame>(frame: &F, is_sent: bool) -> Option<(u64, bool)> {
    let packet = TransportPacket::parse(frame)?;
    let port = if matches!(packet.protocol, PROTOCOL_TCP | PROTOCOL_UDP) {
        let [a, b, c, d] = frame.load(packet.offset)?;
        Some(if is_sent { [c, d] } else { [a, b] })
    } else {
        None
    };
    let hash = packet.service(port).id ^ u64::from(packet.protocol);
    Some((hash, packet.protocol == PROTOCOL_TCP))
}

/// Whether the packet is a TCP RST, an ICMP or ICMPv6 error, or an ICMP redirect. A host also sends
/// these for an address that it no longer has. Returns `false` if the packet has IP options or
/// extension headers.
#[inline(always)]
pub fn is_refusal<F: Frame>(frame: &F) -> bool {
    let Some(packet) = TransportPacket::parse(frame) else {
        return false;
    };
    if packet.protocol == PROTOCOL_TCP {
        return matches!(packet.tcp_flags(frame), Some(flags) if flags & TCP_RST != 0);
    }
    let Some([icmp_type, _]) = frame.load(packet.offset) else {
        return false;
    };
    if packet.is_ipv4 {
        packet.protocol == PROTOCOL_ICMP && ICMP_ERRORS.unbounded_shr(icmp_type.into()) & 1 != 0
    } else {
        packet.protocol == wire::NEXT_ICMPV6 && icmp_type < ICMPV6_FIRST_INFORMATIONAL
    }
}

/// An IP packet without options or extension headers before its transport header.
struct TransportPacket {
    source: [u8; 16],
    destination: [u8; 16],
    is_ipv4: bool,
    protocol: u8,
    /// The offset of the transport header in the frame.
    offset: usize,
}

impl TransportPacket {
    #[inline(always)]
    fn parse<F: Frame>(frame: &F) -> Option<Self> {
        match ethertype_and_offset(frame)? {
            (wire::ETHERTYPE_IPV4, ip_offset) => {
                // `high` and `low` hold the flags and the fragment offset.
                let [version, _, _, _, _, _, high, low, _, protocol] = frame.load(ip_offset)?;
                let is_first_fragment =
                    u16::from_be_bytes([high, low]) & IPV4_FRAGMENT_OFFSET_MASK == 0;
                if version != IPV4_WITHOUT_OPTIONS || !is_first_fragment {
                    return None;
                }
                Some(Self {
                    source: ipv4_mapped(frame.load(ip_offset + IPV4_SOURCE)?),
                    destination: ipv4_mapped(frame.load(ip_offset + IPV4_DESTINATION)?),
                    is_ipv4: true,
                    protocol,
                    offset: ip_offset + IPV4_HEADER,
                })
            }
            (wire::ETHERTYPE_IPV6, ip_offset) => {
                let [protocol, _] = frame.load(ip_offset + wire::IPV6_NEXT_HEADER)?;
                Some(Self {
                    source: frame.load(ip_offset + wire::IPV6_SOURCE)?,
                    destination: frame.load(ip_offset + IPV6_DESTINATION)?,
                    is_ipv4: false,
                    protocol,
                    offset: ip_offset + wire::IPV6_HEADER,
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
pub(crate) fn ethertype_and_offset<F: Frame>(frame: &F) -> Option<(u16, usize)> {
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

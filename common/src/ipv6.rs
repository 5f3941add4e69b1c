//! Walks IPv6 extension headers (RFC 8200) and classifies NDP messages (RFC 4861).
//!
//! Headers are walked as in Open vSwitch's kernel datapath: version and payload length are ignored,
//! and any fragment header, even an atomic one, hides the ICMPv6 fields from the flows.

use crate::{
    frame::Frame,
    verdict::{Kind, Notes},
    wire,
};

/// Classifies the IPv6 packet at `offset` the way Open vSwitch matches it, and advances `offset`
/// to the ICMPv6 message.
#[inline(always)]
pub(crate) fn classify<F: Frame>(frame: &F, offset: &mut usize, notes: &mut Notes) -> Kind {
    let Some(header): Option<[u8; wire::IPV6_HEADER]> = frame.load(*offset) else {
        *notes |= Notes::TRUNCATED;
        return Kind::NotNeighbour;
    };
    let [_, _, _, _, length0, length1, next_header, hop_limit, ..] = header;
    let payload_offset = *offset + wire::IPV6_HEADER;
    let length = usize::from(u16::from_be_bytes([length0, length1]));
    let message = if next_header == wire::NEXT_ICMPV6 {
        *offset = payload_offset;
        Message::parse(frame.load(payload_offset), length, |at| {
            frame.load(payload_offset + at)
        })
    } else if is_extension_header(next_header) {
        let Some(icmpv6_offset) = skip_extension_headers(frame, next_header, payload_offset, notes)
        else {
            return Kind::NotNeighbour;
        };
        *offset = icmpv6_offset;
        let length = length.saturating_sub(icmpv6_offset - payload_offset);
        if notes.contains(Notes::FRAGMENTED) {
            // Flows cannot match past a fragment header, and receivers must discard fragmented NDP
            // (RFC 6980).
            if length > 0
                && let Some([icmpv6_type]) = frame.load_computed(icmpv6_offset)
                && let (kind, _) = ndp_kind_and_len(icmpv6_type)
                && !matches!(kind, Kind::NotNeighbour)
            {
                *notes |= Notes::FRAGMENTED_NDP;
            }
            return Kind::NotNeighbour;
        }
        Message::parse(frame.load_computed(icmpv6_offset), length, |at| {
            frame.load_computed(icmpv6_offset + at)
        })
    } else {
        return Kind::NotNeighbour;
    };

    let Some(message) = message else {
        *notes |= Notes::TRUNCATED;
        return Kind::NotNeighbour;
    };
    if matches!(message.kind, Kind::NotNeighbour) {
        return message.kind;
    }
    if !message.is_complete {
        *notes |= Notes::TOO_SHORT;
    }
    if message.has_multicast_target {
        *notes |= Notes::MULTICAST_TARGET;
    }
    if hop_limit != wire::NDP_HOP_LIMIT {
        *notes |= Notes::HOP_LIMIT_NOT_255;
    }
    if message.code != 0 {
        *notes |= Notes::CODE_NOT_ZERO;
    }
    message.kind
}

/// Whether `next_header` is an extension header that can be skipped. ESP, mobility and the like
/// cannot, as in Linux and Open vSwitch.
#[inline(always)]
const fn is_extension_header(next_header: u8) -> bool {
    matches!(
        next_header,
        wire::NEXT_HOP_BY_HOP
            | wire::NEXT_ROUTING
            | wire::NEXT_FRAGMENT
            | wire::NEXT_AUTHENTICATION
            | wire::NEXT_DESTINATION
    )
}

/// Walks the extension headers, from type `next_header` at `offset`, and returns the offset of
/// the ICMPv6 message. After a fragment header the walk continues only in a first fragment, and
/// adds no further notes.
#[inline(always)]
fn skip_extension_headers<F: Frame>(
    frame: &F,
    mut next_header: u8,
    mut offset: usize,
    notes: &mut Notes,
) -> Option<usize> {
    for _ in 0..wire::MAX_EXTENSION_HEADERS {
        // Like the kernel, read only the first two bytes. The ICMPv6 header still has to fit after
        // the rest.
        let Some([following, length]) = frame.load_computed(offset) else {
            if !notes.contains(Notes::FRAGMENTED) {
                *notes |= Notes::TRUNCATED;
            }
            return None;
        };
        let length = usize::from(length);
        // AH measures its length in 4-byte units and the others in 8-byte units. Both exclude the
        // first 8 bytes.
        offset += match next_header {
            wire::NEXT_FRAGMENT => {
                *notes |= Notes::FRAGMENTED;
                let [high, low] = frame.load_computed(offset + 2)?;
                if u16::from_be_bytes([high, low]) & wire::FRAGMENT_OFFSET_MASK != 0 {
                    return None;
                }
                wire::FRAGMENT_HEADER
            }
            wire::NEXT_AUTHENTICATION => (length + 2) * 4,
            _ => (length + 1) * 8,
        };
        next_header = following;
        if next_header == wire::NEXT_ICMPV6 {
            return Some(offset);
        }
        if !is_extension_header(next_header) {
            return None;
        }
    }
    if !notes.contains(Notes::FRAGMENTED) {
        *notes |= Notes::TOO_MANY_EXTENSION_HEADERS;
    }
    None
}

/// The NDP kind of an ICMPv6 type, and the length in bytes of its fixed part (RFC 4861, 4).
#[inline(always)]
const fn ndp_kind_and_len(icmpv6_type: u8) -> (Kind, usize) {
    match icmpv6_type {
        wire::ICMPV6_ROUTER_SOLICITATION => (Kind::RouterSolicitation, 8),
        wire::ICMPV6_ROUTER_ADVERTISEMENT => (Kind::RouterAdvertisement, 16),
        wire::ICMPV6_NEIGHBOR_SOLICITATION => (Kind::NeighborSolicitation, 24),
        wire::ICMPV6_NEIGHBOR_ADVERTISEMENT => {
            (Kind::NeighborAdvertisement, wire::NDP_ADVERTISEMENT)
        }
        wire::ICMPV6_REDIRECT => (Kind::Redirect, 40),
        _ => (Kind::NotNeighbour, 0),
    }
}

/// An ICMPv6 message.
struct Message {
    /// The NDP kind, or [`Kind::NotNeighbour`] for other ICMPv6.
    kind: Kind,
    code: u8,
    /// Whether the fixed-size part of the message is fully present.
    is_complete: bool,
    /// Whether the message is an NS or NA with a multicast target address.
    has_multicast_target: bool,
}

impl Message {
    /// Parses a message from `start`, its first eight bytes (the minimum that Open vSwitch
    /// accepts). `length` is the message length according to the IPv6 header, and `load_byte` loads
    /// a byte at an offset into the message.
    #[inline(always)]
    fn parse(
        start: Option<[u8; wire::ICMPV6_MIN]>,
        length: usize,
        load_byte: impl Fn(usize) -> Option<[u8; 1]>,
    ) -> Option<Self> {
        let [icmpv6_type, code, ..] = start?;
        let (kind, fixed_len) = ndp_kind_and_len(icmpv6_type);
        let is_complete =
            fixed_len == 0 || (length >= fixed_len && load_byte(fixed_len - 1).is_some());
        let has_target = matches!(
            kind,
            Kind::NeighborSolicitation | Kind::NeighborAdvertisement
        );
        Some(Self {
            kind,
            code,
            is_complete,
            has_multicast_target: has_target
                && is_complete
                && matches!(load_byte(wire::NDP_TARGET), Some([wire::IPV6_MULTICAST])),
        })
    }
}

//! Parses IPv6 packets for the oracle, walking the extension headers to find and validate a
//! Neighbor Discovery message.
//!
//! The *oracle* is an independent parser that predicts the eBPF program's verdict for a frame.

use std::net::Ipv6Addr;

use etherparse::{
    Icmpv6Slice, IpAuthHeaderSlice, Ipv6FragmentHeaderSlice, Ipv6HeaderSlice, Ipv6RawExtHeaderSlice,
};
use neighsteer_common::{
    verdict::{Kind, Notes},
    wire::MAX_EXTENSION_HEADERS,
};

use super::datapath::Datapath;

const NOT_NDP: Kind = Kind::NotNeighbour;
/// The length of a fragment header, and of an authentication header whose length field is 0.
const MIN_EXTENSION_LEN: usize = 8;
const HEADER_LEN: usize = 40;

// Next-header values.
const HOP_BY_HOP: u8 = 0;
const ROUTING: u8 = 43;
const FRAGMENT: u8 = 44;
const AUTHENTICATION: u8 = 51;
const ICMPV6: u8 = 58;
const DESTINATION_OPTIONS: u8 = 60;

// ICMPv6 types.
const ROUTER_SOLICITATION: u8 = 133;
const ROUTER_ADVERTISEMENT: u8 = 134;
const NEIGHBOR_SOLICITATION: u8 = 135;
const NEIGHBOR_ADVERTISEMENT: u8 = 136;
const REDIRECT: u8 = 137;

/// Classifies a packet, and also returns its message if it is NDP.
pub(super) fn parse(packet: &[u8], datapath: Datapath) -> (Kind, Notes, &[u8]) {
    if packet.len() < HEADER_LEN {
        return (NOT_NDP, Notes::TRUNCATED, &[]);
    }
    // etherparse rejects other IP versions, but neither datapath checks that field, so set it to 6.
    let mut header_bytes = packet[..HEADER_LEN].to_vec();
    header_bytes[0] = 0x60 | (header_bytes[0] & 0x0f);
    let Ok(header) = Ipv6HeaderSlice::from_slice(&header_bytes) else {
        return (NOT_NDP, Notes::TRUNCATED, &[]);
    };

    let declared_len = usize::from(header.payload_length());
    let payload = &packet[HEADER_LEN..];
    let payload = match datapath {
        // The kernel ignores the payload length field.
        Datapath::Kernel => payload,
        // Userspace rejects a length that overruns the frame, and ignores trailing padding.
        Datapath::Userspace => match payload.get(..declared_len) {
            Some(payload) => payload,
            None => return (NOT_NDP, Notes::default(), &[]),
        },
    };
    // Clamp the declared length to the bytes actually present.
    let declared_len = declared_len.min(payload.len());
    let mut header_count = 0;
    match skip_extension_headers(header.next_header().0, payload, datapath, &mut header_count) {
        Ok(message) => {
            let extensions_len = payload.len() - message.len();
            let declared_len = declared_len.saturating_sub(extensions_len);
            let (kind, notes) = classify_icmp(message, declared_len, header.hop_limit());
            (kind, notes, message)
        }
        Err(WalkEnd::NoIcmp(notes)) => (NOT_NDP, notes, &[]),
        Err(WalkEnd::AtFragment(icmp)) => {
            let mut notes = Notes::FRAGMENTED;
            let starts_within_declared_len =
                |message: &[u8]| payload.len() - message.len() < declared_len;
            // RFC 6980 forbids fragmenting any of the five NDP messages. The ICMPv6 type is in the
            // first fragment.
            if let Some(message) = icmp
                && starts_within_declared_len(message)
                && matches!(
                    message.first().copied(),
                    Some(ROUTER_SOLICITATION..=REDIRECT)
                )
            {
                notes |= Notes::FRAGMENTED_NDP;
            }
            (NOT_NDP, notes, &[])
        }
    }
}

/// The reason the header walk stopped before reaching an ICMPv6 message that flows can match.
enum WalkEnd<'a> {
    /// Hit another protocol, a truncated header or the header limit. Carries the notes for the
    /// verdict.
    NoIcmp(Notes),
    /// Hit a fragment header. For a first fragment, carries the start of the ICMPv6 message, if
    /// any.
    AtFragment(Option<&'a [u8]>),
}

/// Skips the extension headers and returns the ICMPv6 message. `header_count` counts the headers
/// visited so far, so that the kernel's limit still applies after a fragment header.
fn skip_extension_headers<'a>(
    first_header: u8,
    payload: &'a [u8],
    datapath: Datapath,
    header_count: &mut usize,
) -> Result<&'a [u8], WalkEnd<'a>> {
    let mut next = first_header;
    let mut rest = payload;
    loop {
        let is_extension = matches!(
            next,
            HOP_BY_HOP | ROUTING | FRAGMENT | AUTHENTICATION | DESTINATION_OPTIONS
        );
        let exceeds_limit = is_extension && *header_count == MAX_EXTENSION_HEADERS;
        if exceeds_limit && datapath == Datapath::Kernel {
            return Err(WalkEnd::NoIcmp(Notes::TOO_MANY_EXTENSION_HEADERS));
        }
        *header_count += 1;
        let length = match next {
            ICMPV6 => return Ok(rest),
            HOP_BY_HOP | ROUTING | DESTINATION_OPTIONS => {
                match Ipv6RawExtHeaderSlice::from_slice(rest) {
                    Ok(header) => {
                        next = header.next_header().0;
                        header.slice().len()
                    }
                    Err(_) => {
                        next = next_header_of_truncated(rest)?;
                        rest.len()
                    }
                }
            }
            AUTHENTICATION => {
                if let Ok(header) = IpAuthHeaderSlice::from_slice(rest) {
                    next = header.next_header().0;
                    header.slice().len()
                } else if let Some([next_header, 0, ..]) = rest.get(..MIN_EXTENSION_LEN) {
                    // etherparse rejects a length field of 0, which leaves no room for the fixed
                    // fields, but Open vSwitch accepts it.
                    next = *next_header;
                    MIN_EXTENSION_LEN
                } else {
                    next = next_header_of_truncated(rest)?;
                    rest.len()
                }
            }
            FRAGMENT => {
                // Report truncation if not even the first two bytes are present.
                next_header_of_truncated(rest)?;
                // In an atomic fragment, the offset, reserved bits and "more fragments" flag are
                // all zero.
                let is_atomic = rest.get(2..4) == Some(&[0, 0]);
                let Ok(header) = Ipv6FragmentHeaderSlice::from_slice(rest) else {
                    return Err(WalkEnd::AtFragment(None));
                };
                if datapath == Datapath::Kernel || !is_atomic {
                    return Err(WalkEnd::AtFragment(icmp_after_fragment(
                        &header,
                        rest,
                        datapath,
                        header_count,
                    )));
                }
                next = header.next_header().0;
                MIN_EXTENSION_LEN
            }
            _ => return Err(WalkEnd::NoIcmp(Notes::default())),
        };
        rest = rest
            .get(length..)
            .ok_or(WalkEnd::NoIcmp(Notes::TRUNCATED))?;
    }
}

/// Finds the ICMPv6 message after a fragment header. Only the first fragment carries the header
/// chain (RFC 7112).
fn icmp_after_fragment<'a>(
    header: &Ipv6FragmentHeaderSlice<'_>,
    fragment: &'a [u8],
    datapath: Datapath,
    header_count: &mut usize,
) -> Option<&'a [u8]> {
    if header.fragment_offset().value() != 0 {
        return None;
    }
    let rest = fragment.get(MIN_EXTENSION_LEN..)?;
    match skip_extension_headers(header.next_header().0, rest, datapath, header_count) {
        Ok(message) => Some(message),
        Err(WalkEnd::AtFragment(icmp)) => icmp,
        Err(WalkEnd::NoIcmp(_)) => None,
    }
}

/// Reads the next-header field of a truncated extension header. The kernel needs only two bytes to
/// continue its walk, and notices the truncation at the following header.
fn next_header_of_truncated<'a>(rest: &[u8]) -> Result<u8, WalkEnd<'a>> {
    match rest {
        [next, _, ..] => Ok(*next),
        _ => Err(WalkEnd::NoIcmp(Notes::TRUNCATED)),
    }
}

/// Classifies an ICMPv6 message. `declared_len` is its length according to the IPv6 header.
fn classify_icmp(message: &[u8], declared_len: usize, hop_limit: u8) -> (Kind, Notes) {
    // Flows do not match a message shorter than 8 bytes as ICMPv6.
    let Ok(icmp) = Icmpv6Slice::from_slice(message) else {
        return (NOT_NDP, Notes::TRUNCATED);
    };
    // Minimum message lengths, from RFC 4861 sections 4.1 to 4.5.
    let (kind, min_len) = match icmp.type_u8() {
        ROUTER_SOLICITATION => (Kind::RouterSolicitation, 8),
        ROUTER_ADVERTISEMENT => (Kind::RouterAdvertisement, 16),
        NEIGHBOR_SOLICITATION => (Kind::NeighborSolicitation, 24),
        NEIGHBOR_ADVERTISEMENT => (Kind::NeighborAdvertisement, 24),
        REDIRECT => (Kind::Redirect, 40),
        _ => return (NOT_NDP, Notes::default()),
    };
    let mut notes = Notes::default();
    if message.len().min(declared_len) < min_len {
        notes |= Notes::TOO_SHORT;
    }
    if icmp.code_u8() != 0 {
        notes |= Notes::CODE_NOT_ZERO;
    }
    if hop_limit != 255 {
        notes |= Notes::HOP_LIMIT_NOT_255;
    }
    // Multicast targets are invalid (RFC 4861 sections 7.1.1 and 7.1.2). Only complete messages can
    // be checked.
    let has_target = matches!(
        kind,
        Kind::NeighborSolicitation | Kind::NeighborAdvertisement
    );
    if has_target && !notes.contains(Notes::TOO_SHORT) && target(message).is_multicast() {
        notes |= Notes::MULTICAST_TARGET;
    }
    (kind, notes)
}

/// Returns the target address of an NS or NA.
pub(super) fn target(message: &[u8]) -> Ipv6Addr {
    let octets = message.get(8..24).and_then(|octets| octets.try_into().ok());
    octets.map_or(Ipv6Addr::UNSPECIFIED, |octets: [u8; 16]| octets.into())
}

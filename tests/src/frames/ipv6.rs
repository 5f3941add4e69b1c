//! Builds IPv6 packets for tests, including extension headers and fragments (RFC 8200).

use std::net::Ipv6Addr;

use etherparse::{IpNumber, Ipv6Header};
use neighsteer_common::ids::Mac;

use super::ethernet::ETHERTYPE_IPV6;
use crate::frames::ethernet::{EthernetFrame, Framing};

/// Next header: hop-by-hop options.
pub const HOP_BY_HOP: u8 = 0;
/// Next header: TCP.
pub(crate) const TCP: u8 = 6;
/// Next header: routing.
pub const ROUTING: u8 = 43;
/// Next header: fragment.
pub(crate) const FRAGMENT: u8 = 44;
/// Next header: encapsulating security payload.
pub(crate) const ESP: u8 = 50;
/// Next header: authentication header.
pub(crate) const AUTHENTICATION: u8 = 51;
/// Next header: ICMPv6.
pub const ICMPV6: u8 = 58;
/// Next header: nothing follows.
pub(crate) const NO_NEXT_HEADER: u8 = 59;
/// Next header: destination options.
pub const DESTINATION_OPTIONS: u8 = 60;

/// Option type for multi-byte padding.
const OPTION_PADN: u8 = 1;

/// An IPv6 extension header. Its first byte, the Next Header field, is filled in when the packet is
/// encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extension {
    /// The Next Header value that identifies this extension.
    pub(crate) number: u8,
    /// The whole header.
    pub(crate) bytes: Vec<u8>,
}

impl Extension {
    /// Builds a hop-by-hop, destination options or routing header that is `8 + 8 * extra` bytes
    /// long. Options headers are filled with PadN and routing headers with zeros.
    #[must_use]
    pub fn options(number: u8, extra: u8) -> Self {
        let length = 8 + 8 * usize::from(extra);
        let mut bytes = vec![0; length];
        bytes[1] = extra;
        if number != ROUTING {
            bytes[2] = OPTION_PADN;
            // PadN's length excludes the two header bytes and its own type and length.
            bytes[3] = u8::try_from(length - 4).unwrap_or(u8::MAX);
        }
        Self { number, bytes }
    }

    /// Builds an authentication header (RFC 4302) that is `4 * (length_field + 2)` bytes long. The
    /// usual value is 4, for a 96-bit ICV. Zero is too short to hold the fixed fields.
    #[must_use]
    pub fn authentication(length_field: u8) -> Self {
        let mut bytes = vec![0; (usize::from(length_field) + 2) * 4];
        bytes[1] = length_field;
        Self {
            number: AUTHENTICATION,
            bytes,
        }
    }

    /// Builds a fragment header. `offset` is in units of 8 bytes.
    #[must_use]
    pub(crate) fn fragment(offset: u16, more: bool) -> Self {
        // The offset fills the top 13 bits, and the M flag is the lowest bit.
        let offset_and_flag = (offset << 3) | u16::from(more);
        // The last four bytes are an arbitrary fragment ID.
        let mut bytes = vec![0, 0, 0, 0, 0x12, 0x34, 0x56, 0x78];
        bytes[2..4].copy_from_slice(&offset_and_flag.to_be_bytes());
        Self {
            number: FRAGMENT,
            bytes,
        }
    }
}

/// An IPv6 packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ipv6 {
    /// The version field, normally 6.
    pub version: u8,
    /// Source address.
    pub source: Ipv6Addr,
    /// Destination address.
    pub destination: Ipv6Addr,
    /// Hop limit.
    pub hop_limit: u8,
    /// The payload length field; `None` uses the actual length.
    pub payload_length: Option<u16>,
    /// Extension headers, in order.
    pub extensions: Vec<Extension>,
    /// The upper-layer protocol number.
    pub protocol: u8,
    /// The upper-layer payload.
    pub payload: Vec<u8>,
}

impl Ipv6 {
    /// Appends an extension header.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn with(mut self, extension: Extension) -> Self {
        self.extensions.push(extension);
        self
    }

    /// Encodes the packet.
    #[must_use]
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let extensions_length: usize = self
            .extensions
            .iter()
            .map(|extension| extension.bytes.len())
            .sum();
        let actual_length = self.payload.len() + extensions_length;
        let next_headers: Vec<u8> = self
            .extensions
            .iter()
            .map(|extension| extension.number)
            .chain([self.protocol])
            .collect();
        let mut bytes = Ipv6Header {
            payload_length: self
                .payload_length
                .unwrap_or_else(|| u16::try_from(actual_length).unwrap_or(u16::MAX)),
            next_header: IpNumber(next_headers[0]),
            hop_limit: self.hop_limit,
            source: self.source.octets(),
            destination: self.destination.octets(),
            ..Ipv6Header::default()
        }
        .to_bytes()
        .to_vec();
        // etherparse always writes version 6, so overwrite it.
        bytes[0] = (self.version << 4) | (bytes[0] & 0x0f);

        for (extension, next) in self.extensions.iter().zip(&next_headers[1..]) {
            let start = bytes.len();
            bytes.extend_from_slice(&extension.bytes);
            if let Some(next_header_field) = bytes.get_mut(start) {
                *next_header_field = *next;
            }
        }
        bytes.extend_from_slice(&self.payload);
        bytes
    }

    /// Wraps the packet in an Ethernet frame.
    #[must_use]
    pub fn frame(&self, source: Mac, destination: Mac) -> EthernetFrame {
        EthernetFrame {
            destination,
            source,
            tags: Vec::new(),
            framing: Framing::Type(ETHERTYPE_IPV6),
            payload: self.to_bytes(),
        }
    }
}

//! Builds Neighbor Discovery messages for tests, including options and checksums (RFC 4861).

use std::net::Ipv6Addr;

use etherparse::{Icmpv6Header, Icmpv6Type};
use neighsteer_common::ids::Mac;

use super::ipv6;
use crate::frames::ipv6::Ipv6;

/// ICMPv6 type: Router Solicitation.
pub(crate) const ROUTER_SOLICITATION: u8 = 133;
/// ICMPv6 type: Router Advertisement.
pub(crate) const ROUTER_ADVERTISEMENT: u8 = 134;
/// ICMPv6 type: Neighbor Solicitation.
pub(crate) const NEIGHBOR_SOLICITATION: u8 = 135;
/// ICMPv6 type: Neighbor Advertisement.
pub const NEIGHBOR_ADVERTISEMENT: u8 = 136;
/// ICMPv6 type: Redirect.
pub(crate) const REDIRECT: u8 = 137;

// Neighbor Advertisement flags.
const FLAG_SOLICITED: u8 = 0x40;
const FLAG_OVERRIDE: u8 = 0x20;

/// The reserved field that begins the body of a solicitation or a Redirect.
const RESERVED: [u8; 4] = [0; 4];

/// The link-local all-nodes multicast address.
pub const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The link-local all-routers multicast address.
pub(crate) const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);

/// The solicited-node multicast group of an address (RFC 4291, 2.7.1).
#[must_use]
pub fn solicited_node(address: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = address.octets();
    Ipv6Addr::from([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c])
}

/// An NDP option. The length field does not have to match the content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NdpOption {
    /// 1: source link-layer address, 2: target link-layer address, 3: prefix, 5: MTU, 14: nonce.
    pub kind: u8,
    /// Option length in units of 8 bytes. Zero is invalid.
    pub length: u8,
    /// The option data following the type and length fields.
    pub content: Vec<u8>,
}

impl NdpOption {
    /// Source link-layer address.
    #[must_use]
    pub(crate) fn source_link_layer(mac: Mac) -> Self {
        Self {
            kind: 1,
            length: 1,
            content: mac.0.to_vec(),
        }
    }

    /// Target link-layer address.
    #[must_use]
    pub(crate) fn target_link_layer(mac: Mac) -> Self {
        Self {
            kind: 2,
            length: 1,
            content: mac.0.to_vec(),
        }
    }
}

/// A Neighbor Discovery message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ndp {
    /// ICMPv6 type.
    pub kind: u8,
    /// ICMPv6 code, normally 0.
    pub code: u8,
    /// The fixed part after the checksum.
    pub body: Vec<u8>,
    /// Options.
    pub options: Vec<NdpOption>,
}

impl Ndp {
    /// Builds a Neighbor Solicitation for `target`.
    #[must_use]
    pub fn solicitation(target: Ipv6Addr, source: Mac) -> Self {
        Self {
            kind: NEIGHBOR_SOLICITATION,
            code: 0,
            body: [RESERVED.as_slice(), &target.octets()].concat(),
            options: vec![NdpOption::source_link_layer(source)],
        }
    }

    /// Builds a Neighbor Advertisement with the override flag: `target` is at `mac`.
    #[must_use]
    pub fn advertisement(target: Ipv6Addr, solicited: bool, mac: Mac) -> Self {
        let flags = if solicited {
            FLAG_SOLICITED | FLAG_OVERRIDE
        } else {
            FLAG_OVERRIDE
        };
        Self {
            kind: NEIGHBOR_ADVERTISEMENT,
            code: 0,
            body: [[flags, 0, 0, 0].as_slice(), &target.octets()].concat(),
            options: vec![NdpOption::target_link_layer(mac)],
        }
    }

    /// Builds a Neighbor Advertisement that answers a solicitation.
    #[must_use]
    pub fn solicited_advertisement(target: Ipv6Addr, mac: Mac) -> Self {
        Self::advertisement(target, /* solicited */ true, mac)
    }

    /// Builds a Neighbor Advertisement that announces an address unprompted.
    #[must_use]
    pub fn unsolicited_advertisement(target: Ipv6Addr, mac: Mac) -> Self {
        Self::advertisement(target, /* solicited */ false, mac)
    }

    /// Builds a Router Solicitation.
    #[must_use]
    pub fn router_solicitation(source: Mac) -> Self {
        Self {
            kind: ROUTER_SOLICITATION,
            code: 0,
            body: RESERVED.to_vec(),
            options: vec![NdpOption::source_link_layer(source)],
        }
    }

    /// Builds a Router Advertisement with hop limit 64 and lifetime 1800 s.
    #[must_use]
    pub fn router_advertisement(source: Mac) -> Self {
        Self {
            kind: ROUTER_ADVERTISEMENT,
            code: 0,
            // Hop limit, flags, lifetime (2 bytes), reachable time (4), retransmission timer (4).
            body: vec![64, 0, 0x07, 0x08, 0, 0, 0, 0, 0, 0, 0, 0],
            options: vec![NdpOption::source_link_layer(source)],
        }
    }

    /// Builds a Redirect that advertises `target` as a better next hop for `destination`.
    #[must_use]
    pub fn redirect(target: Ipv6Addr, destination: Ipv6Addr, mac: Mac) -> Self {
        Self {
            kind: REDIRECT,
            code: 0,
            body: [RESERVED.as_slice(), &target.octets(), &destination.octets()].concat(),
            options: vec![NdpOption::target_link_layer(mac)],
        }
    }

    /// Encodes the ICMPv6 message, using the given addresses to compute the checksum.
    #[must_use]
    pub(crate) fn to_bytes(&self, source: Ipv6Addr, destination: Ipv6Addr) -> Vec<u8> {
        let mut rest = self.body.clone();
        for option in &self.options {
            rest.push(option.kind);
            rest.push(option.length);
            rest.extend_from_slice(&option.content);
        }
        let mut bytes = vec![self.kind, self.code, 0, 0];
        bytes.extend_from_slice(&rest);
        // Fill in the checksum. etherparse counts the first four body bytes as part of the header,
        // so a shorter message keeps a checksum of zero.
        if let Some((header_tail, payload)) = rest.split_first_chunk::<4>() {
            let kind = Icmpv6Type::Unknown {
                type_u8: self.kind,
                code_u8: self.code,
                bytes5to8: *header_tail,
            };
            if let Ok(header) =
                Icmpv6Header::with_checksum(kind, source.octets(), destination.octets(), payload)
            {
                bytes[2..4].copy_from_slice(&header.checksum.to_be_bytes());
            }
        }
        bytes
    }

    /// Wraps the message in an IPv6 packet with a hop limit of 255.
    #[must_use]
    pub fn packet(&self, source: Ipv6Addr, destination: Ipv6Addr) -> Ipv6 {
        Ipv6 {
            version: 6,
            source,
            destination,
            hop_limit: 255,
            payload_length: None,
            extensions: Vec::new(),
            protocol: ipv6::ICMPV6,
            payload: self.to_bytes(source, destination),
        }
    }
}

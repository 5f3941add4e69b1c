//! Converts a raw frame into OpenFlow match fields for `ofproto/trace`. Tracing fields has no side
//! effects, whereas tracing the packet itself would cause the bridge and every gateway router to
//! learn from it.

mod ip;

use std::{
    fmt::{Display, Write as _},
    net::Ipv4Addr,
};

use neighsteer_common::ids::Mac;

/// The lowest EtherType. Lower values are lengths (IEEE 802.3).
const MIN_ETHER_TYPE: u16 = 0x0600;
/// The `dl_type` that flows see for a frame without an EtherType.
const NO_ETHER_TYPE: u16 = 0x05ff;
/// How many VLAN tags Open vSwitch reads on a node with OVN (`other_config:vlan-limit=0`).
const MAX_TAGS: usize = 2;
/// The bit in `vlan_tci` that marks a frame as tagged.
const TAGGED: u16 = 0x1000;

// EtherTypes.
const IPV4: u16 = 0x0800;
const ARP: u16 = 0x0806;
const RARP: u16 = 0x8035;
const IPV6: u16 = 0x86dd;
const MPLS: u16 = 0x8847;
const MPLS_MULTICAST: u16 = 0x8848;

/// A frame, described by its OpenFlow fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    /// The fields for `ofproto/trace`, each formatted as `,name=value`. The caller must prepend
    /// `in_port`.
    pub text: String,
    /// Describes any parts of the frame that could not be expressed as fields.
    pub unparsed_parts: Vec<String>,
}

impl Fields {
    /// Parses a frame the way ovs-vswitchd does, even if it is malformed. Produces no fields if the
    /// Ethernet header is missing.
    #[must_use]
    pub fn from_frame(frame: &[u8]) -> Self {
        let mut fields = Self::default();
        let unparsed = fields.parse_ethernet(frame).unwrap_or(frame.len());
        match unparsed {
            0 => {}
            1 => fields.note_unparsed("1 byte after the headers"),
            _ => fields.note_unparsed(&format!("{unparsed} bytes after the headers")),
        }
        fields
    }

    /// Wraps fields that are already formatted and describe the whole frame.
    #[must_use]
    pub const fn from_text(text: String) -> Self {
        Self {
            text,
            unparsed_parts: Vec::new(),
        }
    }

    fn add(&mut self, name: &str, value: impl Display) {
        // Writing to a `String` cannot fail.
        let _ = write!(self.text, ",{name}={value}");
    }

    fn note_unparsed(&mut self, part: &str) {
        self.unparsed_parts.push(part.to_owned());
    }

    /// Parses the Ethernet header and its payload. Like the parsers below, this returns the number
    /// of unparsed bytes, or `None` if the header is missing.
    fn parse_ethernet(&mut self, frame: &[u8]) -> Option<usize> {
        let (destination, rest) = frame.split_first_chunk()?;
        let (source, rest) = rest.split_first_chunk()?;
        let (ether_type, mut body) = rest.split_first_chunk()?;
        let mut ether_type = u16::from_be_bytes(*ether_type);
        self.add("dl_dst", Mac(*destination));
        self.add("dl_src", Mac(*source));

        for tag in 0..MAX_TAGS {
            // 802.1Q or 802.1ad.
            if !matches!(ether_type, 0x8100 | 0x88a8) {
                break;
            }
            let Some(([tci_hi, tci_lo, type_hi, type_lo], rest)) = body.split_first_chunk() else {
                break;
            };
            if tag == 0 {
                let tci = u16::from_be_bytes([*tci_hi, *tci_lo]) | TAGGED;
                self.add("vlan_tci", format_args!("{tci:#06x}"));
            } else {
                self.note_unparsed(
                    "the inner VLAN tag, which flows see once the outer one is removed",
                );
            }
            ether_type = u16::from_be_bytes([*type_hi, *type_lo]);
            body = rest;
        }
        if ether_type < MIN_ETHER_TYPE {
            ether_type = NO_ETHER_TYPE;
            // LLC and SNAP (RFC 1042).
            if let Some(([0xaa, 0xaa, 3, 0, 0, 0, type_hi, type_lo], rest)) =
                body.split_first_chunk()
            {
                body = rest;
                ether_type = u16::from_be_bytes([*type_hi, *type_lo]);
                if ether_type < MIN_ETHER_TYPE {
                    ether_type = NO_ETHER_TYPE;
                }
            }
        }

        self.add("dl_type", format_args!("{ether_type:#06x}"));
        let unparsed = match ether_type {
            ARP | RARP => self.parse_arp(body),
            IPV4 => self.parse_ipv4(body),
            IPV6 => self.parse_ipv6(body),
            MPLS | MPLS_MULTICAST => self.parse_mpls(body),
            _ => None,
        };
        Some(unparsed.unwrap_or(body.len()))
    }

    fn parse_arp(&mut self, body: &[u8]) -> Option<usize> {
        // Only ARP for Ethernet and IPv4 (6- and 4-byte addresses) produces fields.
        let rest = body.strip_prefix(&[0, 1, 8, 0, 6, 4])?;
        let (operation, rest) = rest.split_first_chunk::<2>()?;
        let (sender_mac, rest) = rest.split_first_chunk()?;
        let (sender_ip, rest) = rest.split_first_chunk::<4>()?;
        let (target_mac, rest) = rest.split_first_chunk()?;
        let (target_ip, padding) = rest.split_first_chunk::<4>()?;
        if let [0, operation] = operation {
            self.add("arp_op", operation);
        }
        self.add("arp_spa", Ipv4Addr::from(*sender_ip));
        self.add("arp_tpa", Ipv4Addr::from(*target_ip));
        self.add("arp_sha", Mac(*sender_mac));
        self.add("arp_tha", Mac(*target_mac));
        Some(padding.len())
    }

    /// Parses the outermost MPLS label (RFC 3032, 2.1), which is the only one flows can match on.
    fn parse_mpls(&mut self, body: &[u8]) -> Option<usize> {
        let (entry, rest) = body.split_first_chunk()?;
        let entry = u32::from_be_bytes(*entry);
        self.add("mpls_label", entry >> 12);
        self.add("mpls_tc", entry >> 9 & 7);
        self.add("mpls_bos", entry >> 8 & 1);
        self.add("mpls_ttl", entry & 0xff);
        Some(rest.len())
    }
}

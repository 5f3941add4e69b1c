//! Extracts OpenFlow match fields from IPv4 and IPv6 headers and their upper-layer protocols.
//!
//! Each `parse_*` method returns the number of bytes that it could not express as fields, or `None`
//! if the header is malformed or unknown.

use std::net::{Ipv4Addr, Ipv6Addr};

use neighsteer_common::ids::Mac;

use super::Fields;

// IP protocol numbers.
const HOP_BY_HOP: u8 = 0;
const ICMP: u8 = 1;
const IGMP: u8 = 2;
const TCP: u8 = 6;
const UDP: u8 = 17;
const ROUTING: u8 = 43;
const FRAGMENT: u8 = 44;
const AUTHENTICATION: u8 = 51;
const ICMPV6: u8 = 58;
const DESTINATION_OPTIONS: u8 = 60;
const SCTP: u8 = 132;

const NEIGHBOR_SOLICITATION: u8 = 135;
const NEIGHBOR_ADVERTISEMENT: u8 = 136;
const SOURCE_MAC_OPTION: u8 = 1;
const TARGET_MAC_OPTION: u8 = 2;

const IPV4_MIN_HEADER_LEN: usize = 20;
const TCP_MIN_HEADER_LEN: usize = 20;

const DSCP_MASK: u8 = 0xfc;
const ECN_MASK: u8 = 0x03;
const IPV4_OFFSET_MASK: u16 = 0x1fff;
const IPV4_MORE_FRAGMENTS: u16 = 0x2000;
const IPV6_OFFSET_MASK: u16 = 0xfff8;

/// The value of `nw_frag` for a packet that is not a fragment.
const UNFRAGMENTED: &str = "no";
const FIRST_FRAGMENT: &str = "first";
const LATER_FRAGMENT: &str = "later";

/// Skips IPv6 extension headers, and returns the protocol, `nw_frag` and the payload; `None` if a
/// header is truncated.
fn skip_extension_headers(
    mut protocol: u8,
    mut payload: &[u8],
) -> Option<(u8, &'static str, &[u8])> {
    let mut fragment = UNFRAGMENTED;
    while matches!(
        protocol,
        HOP_BY_HOP | ROUTING | FRAGMENT | AUTHENTICATION | DESTINATION_OPTIONS
    ) {
        let [next, length, frag_hi, frag_lo, ..] = *payload.first_chunk::<8>()?;
        let length = usize::from(length);
        let length = match protocol {
            FRAGMENT => 8,
            // This header's length is in units of 4 bytes, not 8.
            AUTHENTICATION => (length + 2) * 4,
            _ => (length + 1) * 8,
        };
        payload = payload.get(length..)?;
        let offset_and_flags = u16::from_be_bytes([frag_hi, frag_lo]);
        if protocol == FRAGMENT && offset_and_flags != 0 {
            if offset_and_flags & IPV6_OFFSET_MASK != 0 {
                return Some((protocol, LATER_FRAGMENT, payload));
            }
            fragment = FIRST_FRAGMENT;
        }
        protocol = next;
    }
    Some((protocol, fragment, payload))
}

impl Fields {
    pub(super) fn parse_ipv4(&mut self, packet: &[u8]) -> Option<usize> {
        let (header, addresses) = packet.split_first_chunk::<12>()?;
        let (src, rest) = addresses.split_first_chunk::<4>()?;
        let dst = rest.first_chunk::<4>()?;
        let [
            version_and_ihl,
            class,
            len_hi,
            len_lo,
            _,
            _,
            frag_hi,
            frag_lo,
            ttl,
            protocol,
            ..,
        ] = *header;
        let header_len = usize::from(version_and_ihl & 0x0f) * 4;
        let length = usize::from(u16::from_be_bytes([len_hi, len_lo]));
        if header_len < IPV4_MIN_HEADER_LEN {
            return None;
        }
        let payload = packet.get(header_len..length)?;

        self.add("nw_src", Ipv4Addr::from(*src));
        self.add("nw_dst", Ipv4Addr::from(*dst));
        let flags_and_offset = u16::from_be_bytes([frag_hi, frag_lo]);
        let fragment = if flags_and_offset & IPV4_OFFSET_MASK != 0 {
            LATER_FRAGMENT
        } else if flags_and_offset & IPV4_MORE_FRAGMENTS != 0 {
            FIRST_FRAGMENT
        } else {
            UNFRAGMENTED
        };
        if header_len > IPV4_MIN_HEADER_LEN {
            self.note_unparsed("IPv4 options");
        }
        self.add_ip_header_fields(protocol, class, ttl, fragment);
        let unparsed = match (fragment, protocol) {
            (LATER_FRAGMENT, _) => None,
            (_, ICMP) => self.parse_icmp(payload),
            _ => self.parse_transport(protocol, payload),
        };
        // Padding after the IP packet also counts as unparsed.
        let padding = packet.len() - length;
        Some(unparsed.unwrap_or(payload.len()) + padding)
    }

    pub(super) fn parse_ipv6(&mut self, packet: &[u8]) -> Option<usize> {
        let (header, body) = packet.split_first_chunk::<8>()?;
        let (src, body) = body.split_first_chunk::<16>()?;
        let (dst, body) = body.split_first_chunk::<16>()?;
        let [byte0, byte1, byte2, byte3, len_hi, len_lo, next, ttl] = *header;
        let length = usize::from(u16::from_be_bytes([len_hi, len_lo]));
        let payload = body.get(..length)?;
        self.add("ipv6_src", Ipv6Addr::from(*src));
        self.add("ipv6_dst", Ipv6Addr::from(*dst));
        let (protocol, fragment, upper_layer) = skip_extension_headers(next, payload)?;
        if upper_layer.len() < payload.len() {
            self.note_unparsed("IPv6 extension headers");
        }

        // The first word holds the version (4 bits), traffic class (8) and flow label (20).
        let word = u32::from_be_bytes([byte0, byte1, byte2, byte3]);
        self.add("ipv6_label", word & 0x000f_ffff);
        let without_version = word << 4;
        let [class, ..] = without_version.to_be_bytes();
        self.add_ip_header_fields(protocol, class, ttl, fragment);
        let unparsed = match (fragment, protocol) {
            (LATER_FRAGMENT, _) => None,
            (_, ICMPV6) => self.parse_icmpv6(upper_layer),
            _ => self.parse_transport(protocol, upper_layer),
        };
        let padding = body.len() - length;
        Some(unparsed.unwrap_or(upper_layer.len()) + padding)
    }

    fn add_ip_header_fields(&mut self, protocol: u8, class: u8, ttl: u8, fragment: &str) {
        self.add("nw_proto", protocol);
        self.add("nw_tos", class & DSCP_MASK);
        self.add("nw_ecn", class & ECN_MASK);
        self.add("nw_ttl", ttl);
        self.add("nw_frag", fragment);
    }

    fn parse_transport(&mut self, protocol: u8, payload: &[u8]) -> Option<usize> {
        let (name, length) = match protocol {
            TCP => {
                // The data offset, in 4-byte words.
                let length = usize::from(payload.get(12)? >> 4) * 4;
                if length < TCP_MIN_HEADER_LEN {
                    return None;
                }
                ("tcp", length)
            }
            UDP => ("udp", 8),
            SCTP => ("sctp", 12),
            IGMP => {
                self.note_unparsed("the IGMP message, which multicast snooping reads");
                return Some(0);
            }
            _ => return None,
        };
        let rest = payload.get(length..)?;
        let [src_hi, src_lo, dst_hi, dst_lo, ..] = *payload.first_chunk::<8>()?;
        self.add(&format!("{name}_src"), u16::from_be_bytes([src_hi, src_lo]));
        self.add(&format!("{name}_dst"), u16::from_be_bytes([dst_hi, dst_lo]));
        if protocol == TCP
            && let Some([high, low]) = payload.get(12..14)
        {
            let flags = u16::from_be_bytes([high & 0x0f, *low]);
            self.add("tcp_flags", format_args!("{flags:#05x}"));
        }
        Some(rest.len())
    }

    fn parse_icmp(&mut self, message: &[u8]) -> Option<usize> {
        let ([kind, code, ..], rest) = message.split_first_chunk::<8>()?;
        self.add("icmp_type", kind);
        self.add("icmp_code", code);
        Some(rest.len())
    }

    fn parse_icmpv6(&mut self, message: &[u8]) -> Option<usize> {
        let ([kind, code, ..], rest) = message.split_first_chunk::<8>()?;
        self.add("icmpv6_type", kind);
        self.add("icmpv6_code", code);
        let unparsed = match (*kind, *code) {
            (NEIGHBOR_SOLICITATION, 0) => self.parse_ndp(rest, SOURCE_MAC_OPTION, "nd_sll"),
            (NEIGHBOR_ADVERTISEMENT, 0) => self.parse_ndp(rest, TARGET_MAC_OPTION, "nd_tll"),
            _ => None,
        };
        Some(unparsed.unwrap_or(rest.len()))
    }

    /// Parses an NS or NA body. Adds the target address, and stores the MAC from the option of type
    /// `mac_option` in `mac_field`. Parsing stops at the first malformed option.
    ///
    /// Returns the number of unparsed bytes. If the option is duplicated, adds nothing and returns
    /// `None`.
    fn parse_ndp(&mut self, body: &[u8], mac_option: u8, mac_field: &str) -> Option<usize> {
        let (target, mut options) = body.split_first_chunk::<16>()?;
        let mut address = None;
        let mut unparsed = 0;
        while let Some(([option_type, length_units, mac @ ..], _)) =
            options.split_first_chunk::<8>()
        {
            let length = usize::from(*length_units) * 8;
            if length == 0 {
                break;
            }
            let Some(rest) = options.get(length..) else {
                break;
            };
            if *option_type == mac_option && length == 8 {
                if address.replace(Mac(*mac)).is_some() {
                    return None;
                }
            } else {
                unparsed += length;
            }
            options = rest;
        }
        self.add("nd_target", Ipv6Addr::from(*target));
        if let Some(address) = address {
            self.add(mac_field, address);
        }
        Some(unparsed + options.len())
    }
}

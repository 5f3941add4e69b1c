//! Encodes and decodes flow matches as lists of OXM fields (OpenFlow 1.3 section 7.2.3).
//!
//! Each field starts with a 32-bit header: class (16 bits), field number (7), has-mask flag (1) and
//! payload length (8).

use std::{
    fmt::Write as _,
    net::{Ipv4Addr, Ipv6Addr},
};

use bytes::{BufMut, BytesMut};
use neighsteer_common::ids::{Mac, OfPort};

use super::{
    padding,
    reader::{Reader, WireError},
    writer::{EncodeError, with_length},
};
use crate::{
    ids::Port,
    lasting::Tci,
    matching::{MULTICAST, Match, Protocol, set_once},
};

/// `OFPMT_OXM`: the match is a list of OXM fields.
const MATCH_OXM: u16 = 1;
/// `OFPVID_PRESENT`: set in the VLAN ID if the frame has a tag.
const VLAN_PRESENT: u16 = 0x1000;

const LOCAL: u32 = 0xffff_fffe;
/// Reserved port names in numerical order, ending at `u32::MAX`.
const RESERVED_PORTS: [&str; 8] = [
    "IN_PORT",
    "TABLE",
    "NORMAL",
    "FLOOD",
    "ALL",
    "CONTROLLER",
    "LOCAL",
    "ANY",
];

/// Set in a field header if the value is followed by a mask.
pub(super) const HAS_MASK: u32 = 1 << 8;
/// `NXM_OF_VLAN_TCI_W`, a Nicira extension: class 0, field 4, 4 bytes long.
const VLAN_TCI_MASKED: u32 = 4 << 9 | HAS_MASK | 4;
const ETH_DST_MASKED: u32 = basic_oxm_header(3, 12) | HAS_MASK;
/// Matches only the multicast bit of a MAC.
const MULTICAST_VALUE_AND_MASK: [u8; 12] = [1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0];
const IN_PORT: u32 = basic_oxm_header(0, 4);
/// `NXM_NX_PKT_MARK`, a Nicira extension: field 33, 4 bytes long.
const PKT_MARK: u32 = CLASS_NXM_1 << 16 | 33 << 9 | 4;
pub(super) const ETH_DST: u32 = basic_oxm_header(3, 6);
const ETH_SRC: u32 = basic_oxm_header(4, 6);
pub(super) const ETH_TYPE: u32 = basic_oxm_header(5, 2);
pub(super) const VLAN_VID: u32 = basic_oxm_header(6, 2);
const IP_PROTO: u32 = basic_oxm_header(10, 1);
const ARP_OP: u32 = basic_oxm_header(21, 2);
const ARP_SPA: u32 = basic_oxm_header(22, 4);
const ARP_TPA: u32 = basic_oxm_header(23, 4);
const ICMPV6_TYPE: u32 = basic_oxm_header(29, 1);
const ND_TARGET: u32 = basic_oxm_header(31, 16);

// OXM field classes.
const CLASS_BASIC: u32 = 0x8000;
const CLASS_NXM_1: u32 = 0x0001;

// IP protocol numbers.
const ICMP: u64 = 1;
const TCP: u64 = 6;
const UDP: u64 = 17;
const ICMPV6: u64 = 58;
const SCTP: u64 = 132;

// Ethernet types.
const RARP: u64 = 0x8035;
const ARP: u64 = 0x0806;
const IPV4: u64 = 0x0800;
const IPV6: u64 = 0x86dd;

/// Builds the header for an unmasked basic-class field that is `length` bytes long.
pub(super) const fn basic_oxm_header(field: u32, length: u32) -> u32 {
    CLASS_BASIC << 16 | field << 9 | length
}

/// Converts a port to its OpenFlow 1.3 port number.
pub(super) fn port_number(port: Port) -> u32 {
    match port {
        Port::Number(number) => number.get().into(),
        Port::Local => LOCAL,
    }
}

/// Converts an OpenFlow 1.3 port number to a port. Returns `None` for reserved ports other than
/// LOCAL.
pub(super) fn port_from_number(number: u32) -> Option<Port> {
    match number {
        LOCAL => Some(Port::Local),
        number => OfPort::from_column(Some(number.into())).map(Port::Number),
    }
}

/// Returns the name of a reserved port number.
pub(super) fn reserved_port_name(number: u32) -> Option<&'static str> {
    let from_last = usize::try_from(u32::MAX - number).ok()?;
    RESERVED_PORTS.iter().rev().nth(from_last).copied()
}

/// Appends a match and its padding, and returns the length without the padding. Each field comes
/// after its prerequisites.
pub(super) fn put_match(matches: &Match, buffer: &mut BytesMut) -> Result<u16, EncodeError> {
    put_match_with(matches, None, &[], buffer)
}

/// Like [`put_match`], but uses `tci` instead of `dl_vlan` and appends the pre-encoded
/// `extra_fields`.
pub(super) fn put_match_with(
    matches: &Match,
    tci: Option<Tci>,
    extra_fields: &[u8],
    buffer: &mut BytesMut,
) -> Result<u16, EncodeError> {
    fn put<const N: usize>(buffer: &mut BytesMut, header: u32, value: Option<[u8; N]>) {
        if let Some(value) = value {
            buffer.put_u32(header);
            buffer.put_slice(&value);
        }
    }
    if let Some(unsupported) = matches
        .other
        .iter()
        .find(|field| field.as_ref() != MULTICAST)
    {
        return Err(EncodeError(unsupported.to_string()));
    }

    let ethertype = matches.protocol.map(Protocol::ethertype);
    let vlan = matches.dl_vlan.map(|vlan| VLAN_PRESENT | vlan);
    let is_icmpv6 = matches.protocol == Some(Protocol::Icmp6);
    let length = with_length(buffer, |buffer| {
        buffer.put_u16(MATCH_OXM);
        buffer.put_u16(0); // length, filled in by `with_length`
        let in_port = matches.in_port.map(|port| port_number(port).to_be_bytes());
        put(buffer, IN_PORT, in_port);
        put(buffer, PKT_MARK, matches.pkt_mark.map(u32::to_be_bytes));
        put(buffer, ETH_DST, matches.dl_dst.map(|mac| mac.0));
        if matches.other.contains(MULTICAST) {
            put(buffer, ETH_DST_MASKED, Some(MULTICAST_VALUE_AND_MASK));
        }
        put(buffer, ETH_SRC, matches.dl_src.map(|mac| mac.0));
        put(buffer, ETH_TYPE, ethertype.map(u16::to_be_bytes));
        match tci {
            Some(Tci { value, mask }) => {
                buffer.put_u32(VLAN_TCI_MASKED);
                buffer.put_u16(value);
                buffer.put_u16(mask);
            }
            None => put(buffer, VLAN_VID, vlan.map(u16::to_be_bytes)),
        }
        if is_icmpv6 {
            put(buffer, IP_PROTO, Some([ICMPV6 as u8]));
        }
        put(buffer, ARP_OP, matches.arp_op.map(u16::to_be_bytes));
        put(
            buffer,
            ARP_SPA,
            matches.arp_spa.map(|address| address.octets()),
        );
        put(
            buffer,
            ARP_TPA,
            matches.arp_tpa.map(|address| address.octets()),
        );
        put(buffer, ICMPV6_TYPE, matches.icmpv6_type.map(|kind| [kind]));
        put(
            buffer,
            ND_TARGET,
            matches.nd_target.map(|address| address.octets()),
        );
        buffer.put_slice(extra_fields);
        Ok(())
    })?;
    buffer.put_bytes(0, padding(length.into()));
    Ok(length)
}

/// Reads a match with its padding.
pub(super) fn read_match(reader: &mut Reader<'_>) -> Result<Match, WireError> {
    Ok(match_from_fields(&read_fields(reader)?))
}

/// Reads the fields of a match, and its padding.
pub(super) fn read_fields<'a>(reader: &mut Reader<'a>) -> Result<Vec<Field<'a>>, WireError> {
    let kind = reader.u16()?;
    let length = reader.u16()?;
    let header_len = 4;
    let body = reader.sub_reader("a match", length, header_len)?;
    if kind != MATCH_OXM {
        return Err(body.error());
    }
    reader.skip(padding(length.into()))?;
    body.read_all(Field::read)
}

fn match_from_fields(fields: &[Field<'_>]) -> Match {
    let value_of = |header| {
        let field = fields.iter().find(|field| field.header == header)?;
        decode_unsigned(field.payload)
    };
    // A protocol without a `Protocol` variant is kept as the keyword that ovs-ofctl prints.
    let (protocol, keyword) = match (value_of(ETH_TYPE), value_of(IP_PROTO)) {
        (Some(ARP), None) => (Some(Protocol::Arp), None),
        (Some(IPV4), None) => (Some(Protocol::Ip), None),
        (Some(IPV6), None) => (Some(Protocol::Ipv6), None),
        (Some(IPV6), Some(ICMPV6)) => (Some(Protocol::Icmp6), None),
        (Some(RARP), None) => (None, Some("rarp")),
        (Some(IPV4), Some(ICMP)) => (None, Some("icmp")),
        (Some(IPV4), Some(TCP)) => (None, Some("tcp")),
        (Some(IPV4), Some(UDP)) => (None, Some("udp")),
        (Some(IPV4), Some(SCTP)) => (None, Some("sctp")),
        (Some(IPV6), Some(TCP)) => (None, Some("tcp6")),
        (Some(IPV6), Some(UDP)) => (None, Some("udp6")),
        (Some(IPV6), Some(SCTP)) => (None, Some("sctp6")),
        _ => (None, None),
    };

    let mut matches = Match {
        protocol,
        other: keyword.into_iter().map(Into::into).collect(),
        ..Match::default()
    };
    for field in fields {
        // Store the value in its own `Match` field if possible, and as text otherwise.
        let is_typed = match field.header {
            ETH_TYPE | IP_PROTO => protocol.is_some() || keyword.is_some(),
            IN_PORT => field.set_once(&mut matches.in_port, |bytes| {
                port_from_number(u32::from_be_bytes(bytes))
            }),
            PKT_MARK => field.set_once(&mut matches.pkt_mark, |bytes| {
                Some(u32::from_be_bytes(bytes))
            }),
            ETH_DST => field.set_once(&mut matches.dl_dst, |bytes| Some(Mac(bytes))),
            ETH_SRC => field.set_once(&mut matches.dl_src, |bytes| Some(Mac(bytes))),
            VLAN_VID => field.set_once(&mut matches.dl_vlan, |bytes| {
                let vid = u16::from_be_bytes(bytes);
                if vid & VLAN_PRESENT != 0 {
                    Some(vid & !VLAN_PRESENT)
                } else {
                    None
                }
            }),
            ARP_OP => field.set_once(&mut matches.arp_op, |bytes| Some(u16::from_be_bytes(bytes))),
            ARP_SPA => field.set_once(&mut matches.arp_spa, |bytes: [u8; 4]| Some(bytes.into())),
            ARP_TPA => field.set_once(&mut matches.arp_tpa, |bytes: [u8; 4]| Some(bytes.into())),
            ICMPV6_TYPE => field.set_once(&mut matches.icmpv6_type, |[kind]| Some(kind)),
            ND_TARGET => {
                field.set_once(&mut matches.nd_target, |bytes: [u8; 16]| Some(bytes.into()))
            }
            _ => false,
        };
        if !is_typed {
            let (name, value) = field.text();
            matches.other.insert(format!("{name}={value}").into());
        }
    }
    matches
}

/// A field of a match or of a set-field action.
pub(super) struct Field<'a> {
    /// The OXM header: class, field number, has-mask bit and payload length.
    pub(super) header: u32,
    /// The value, then the mask.
    pub(super) payload: &'a [u8],
}

impl<'a> Field<'a> {
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, WireError> {
        let header = reader.u32()?;
        let payload_len = (header & 0xff) as usize;
        let payload = reader.take(payload_len)?;
        Ok(Self { header, payload })
    }

    /// Decodes the value with `read` and stores it in `slot`, unless that is already set. Returns
    /// whether it did.
    fn set_once<T, const N: usize>(
        &self,
        slot: &mut Option<T>,
        read: impl Fn([u8; N]) -> Option<T>,
    ) -> bool {
        set_once(slot, self.payload.try_into().ok().and_then(read))
    }

    /// Returns the field's value if it is an unmasked `vlan_vid`.
    pub(super) fn vlan_vid(&self) -> Option<u64> {
        if self.header != VLAN_VID {
            return None;
        }
        decode_unsigned(self.payload)
    }

    /// Formats the field's name and value (`value/mask` if masked) in ovs-fields(7) syntax. Unknown
    /// fields are shown as their class and number with a hexadecimal value.
    pub(super) fn text(&self) -> (String, String) {
        // This is how ovs-ofctl prints a match on untagged frames.
        if self.vlan_vid() == Some(0) {
            return ("vlan_tci".to_owned(), "0x0000/0x1fff".to_owned());
        }
        let class = self.header >> 16;
        let number = self.header >> 9 & 0x7f;
        let (name, format) = match (class, number) {
            (CLASS_BASIC, 0) => ("in_port", Format::Port),
            (CLASS_BASIC, 2) => ("metadata", Format::Hex),
            (CLASS_BASIC, 3) => ("dl_dst", Format::Address),
            (CLASS_BASIC, 4) => ("dl_src", Format::Address),
            (CLASS_BASIC, 5) => ("dl_type", Format::Ethertype),
            (CLASS_BASIC, 6) => ("vlan_vid", Format::Hex),
            (CLASS_BASIC, 7) => ("dl_vlan_pcp", Format::Decimal),
            (CLASS_BASIC, 8) => ("ip_dscp", Format::Decimal),
            (CLASS_BASIC, 9) => ("nw_ecn", Format::Decimal),
            (CLASS_BASIC, 10) => ("nw_proto", Format::Decimal),
            (CLASS_BASIC, 11) => ("nw_src", Format::Address),
            (CLASS_BASIC, 12) => ("nw_dst", Format::Address),
            (CLASS_BASIC, 13 | 15 | 17) => ("tp_src", Format::Decimal),
            (CLASS_BASIC, 14 | 16 | 18) => ("tp_dst", Format::Decimal),
            (CLASS_BASIC, 19) => ("icmp_type", Format::Decimal),
            (CLASS_BASIC, 20) => ("icmp_code", Format::Decimal),
            (CLASS_BASIC, 21) => ("arp_op", Format::Decimal),
            (CLASS_BASIC, 22) => ("arp_spa", Format::Address),
            (CLASS_BASIC, 23) => ("arp_tpa", Format::Address),
            (CLASS_BASIC, 24) => ("arp_sha", Format::Address),
            (CLASS_BASIC, 25) => ("arp_tha", Format::Address),
            (CLASS_BASIC, 26) => ("ipv6_src", Format::Address),
            (CLASS_BASIC, 27) => ("ipv6_dst", Format::Address),
            (CLASS_BASIC, 28) => ("ipv6_label", Format::Hex),
            (CLASS_BASIC, 29) => ("icmpv6_type", Format::Decimal),
            (CLASS_BASIC, 30) => ("icmpv6_code", Format::Decimal),
            (CLASS_BASIC, 31) => ("nd_target", Format::Address),
            (CLASS_BASIC, 32) => ("nd_sll", Format::Address),
            (CLASS_BASIC, 33) => ("nd_tll", Format::Address),
            (CLASS_BASIC, 38) => ("tun_id", Format::Hex),
            (CLASS_NXM_1, 0..=15) => ("reg", Format::Hex),
            (CLASS_NXM_1, 26) => ("ip_frag", Format::Hex),
            (CLASS_NXM_1, 29) => ("nw_ttl", Format::Decimal),
            (CLASS_NXM_1, 33) => ("pkt_mark", Format::Hex),
            (CLASS_NXM_1, 105) => ("ct_state", Format::Hex),
            (CLASS_NXM_1, 106) => ("ct_zone", Format::Decimal),
            (CLASS_NXM_1, 107) => ("ct_mark", Format::Hex),
            (CLASS_NXM_1, 108) => ("ct_label", Format::Hex),
            _ => ("oxm", Format::Hex),
        };
        let name = match name {
            "reg" => format!("reg{number}"),
            "oxm" => format!("oxm({class:#06x},{number})"),
            name => name.to_owned(),
        };
        let half = self.payload.len() / 2;
        let text = match self.payload.split_at_checked(half) {
            Some((value, mask)) if self.header & HAS_MASK != 0 => {
                format!("{}/{}", format.value(value), format.mask(mask))
            }
            _ => format.value(self.payload),
        };
        (name, text)
    }
}

#[derive(Clone, Copy)]
enum Format {
    Decimal,
    Hex,
    Ethertype,
    Port,
    /// A MAC, IPv4 or IPv6 address, depending on the length.
    Address,
}

impl Format {
    fn value(self, bytes: &[u8]) -> String {
        let number = decode_unsigned(bytes);
        let text = match self {
            Self::Decimal => number.map(|number| number.to_string()),
            Self::Ethertype => number.map(|number| format!("{number:#06x}")),
            Self::Port => number.map(|number| {
                u32::try_from(number)
                    .ok()
                    .and_then(reserved_port_name)
                    .map_or_else(|| number.to_string(), str::to_owned)
            }),
            Self::Address => format_address(bytes),
            Self::Hex => None,
        };
        text.unwrap_or_else(|| hex(bytes))
    }

    /// Formats a mask. A contiguous IP mask is shown as its prefix length.
    fn mask(self, bytes: &[u8]) -> String {
        match (self, bytes.len()) {
            (Self::Address, 4 | 16) => {
                let bits = bytes
                    .iter()
                    .map(|byte| format!("{byte:08b}"))
                    .collect::<String>();
                let prefix = bits.trim_end_matches('0');
                if prefix.contains('0') {
                    self.value(bytes)
                } else {
                    prefix.len().to_string()
                }
            }
            (Self::Address, _) => self.value(bytes),
            _ => hex(bytes),
        }
    }
}

fn format_address(bytes: &[u8]) -> Option<String> {
    if let Ok(mac) = bytes.try_into() {
        return Some(Mac(mac).to_string());
    }
    if let Ok(address) = <[u8; 4]>::try_from(bytes) {
        return Some(Ipv4Addr::from(address).to_string());
    }
    let address = <[u8; 16]>::try_from(bytes).ok()?;
    Some(Ipv6Addr::from(address).to_string())
}

pub(super) fn decode_unsigned(bytes: &[u8]) -> Option<u64> {
    if bytes.len() > 8 {
        return None;
    }
    Some(
        bytes
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte)),
    )
}

/// Formats bytes as one hexadecimal number with `0x` and without leading zeros.
pub(super) fn hex(bytes: &[u8]) -> String {
    let mut digits = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        // Writing to a string does not fail.
        let _ = write!(digits, "{byte:02x}");
    }
    let digits = digits.trim_start_matches('0');
    format!("0x{}", if digits.is_empty() { "0" } else { digits })
}

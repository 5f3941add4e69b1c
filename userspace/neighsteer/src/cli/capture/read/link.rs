//! Converts captured packets to Ethernet frames. Supports Ethernet and the "cooked" headers (SLL
//! and SLL2) that Linux uses when capturing on the `any` interface.

use jiff::Timestamp;
use pcap_parser::Linktype;

use crate::ids::Mac;

const LINKTYPE_ETHERNET: i32 = 1;
const LINKTYPE_LINUX_SLL: i32 = 113;
const LINKTYPE_LINUX_SLL2: i32 = 276;
const IPV6_HEADER_BYTES: usize = 40;
/// The first byte of an IPv4 header that is 20 bytes long.
const IPV4_WITHOUT_OPTIONS: u8 = 0x45;
const DONT_FRAGMENT: u8 = 0x40;
/// The highest packet type that we expect in a cooked header, `PACKET_OUTGOING`.
const MAX_PACKET_TYPE: u8 = 4;
const MAC_LEN: u8 = 6;

/// A frame read from a capture.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturedFrame {
    /// The captured bytes, starting at the destination MAC. MACs missing from the capture are
    /// zeroed.
    pub bytes: Vec<u8>,
    /// The on-wire length in bytes, or the captured length if that was not recorded.
    pub length: usize,
    /// Whether the capture truncated the frame.
    pub is_cut: bool,
    /// The capture timestamp, if recorded.
    pub time: Option<Timestamp>,
    /// The source MAC. Not available in cooked captures from tunnels.
    pub source: Option<Mac>,
    /// The destination MAC. Not available in cooked captures.
    pub destination: Option<Mac>,
    /// Whether the frame was captured with Linux's cooked header (SLL or SLL2), as on the interface
    /// `any`.
    pub is_cooked: bool,
}

/// A supported link-layer header type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Ethernet,
    Sll,
    Sll2,
}

impl Link {
    /// Converts a pcap link type. For unsupported types, the error message is phrased to follow
    /// "the record …".
    pub(super) fn from_link_type(link_type: Linktype) -> Result<Self, String> {
        // The upper bits describe a frame check sequence.
        match link_type.0 & 0xffff {
            LINKTYPE_ETHERNET => Ok(Self::Ethernet),
            LINKTYPE_LINUX_SLL => Ok(Self::Sll),
            LINKTYPE_LINUX_SLL2 => Ok(Self::Sll2),
            other => Err(format!(
                "has link type {other}, which is not supported: capture on an Ethernet \
                 interface or on `any`"
            )),
        }
    }

    /// Guesses a hex dump's link type from its first bytes. Returns `None` if it starts directly
    /// with an ARP or IP header. None of these patterns resembles a real MAC address.
    pub(super) fn detect(bytes: &[u8], is_cut: bool) -> Option<Self> {
        let ipv6_length_matches = |high, low| {
            let length = IPV6_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
            length == bytes.len() || (is_cut && length > bytes.len())
        };
        // IPv4, ARP, IPv6, 802.1Q or 802.1ad.
        let has_ethertype = matches!(
            bytes.get(12..14),
            Some([0x08, 0x00 | 0x06] | [0x86, 0xdd] | [0x81, 0x00] | [0x88, 0xa8])
        );
        // SLL2: protocol (2 bytes), reserved (2), interface index (4), hardware type (2),
        // packet type (1) and address length (1).
        let starts_with_ethertype = matches!(bytes.first(), Some(0x08 | 0x81 | 0x86 | 0x88));
        // The reserved bytes and the top byte of the interface index are zero.
        let starts_like_sll2 = starts_with_ethertype && matches!(bytes.get(2..5), Some([0, 0, 0]));
        let has_sll2_type_and_length =
            matches!(bytes.get(10..12), Some([0..=MAX_PACKET_TYPE, 0 | MAC_LEN]));
        match *bytes {
            // A bare ARP header: Ethernet, IPv4, and their address lengths.
            [0, 1, 8, 0, 6, 4, 0, ..] => None,
            // A bare IPv4 header, unfragmented and without options.
            [
                IPV4_WITHOUT_OPTIONS,
                _,
                _,
                _,
                _,
                _,
                0 | DONT_FRAGMENT,
                0,
                ..,
            ] if !has_ethertype => None,
            // A bare IPv6 header. `high` and `low` are the bytes of its payload length.
            [0x60..=0x6f, _, _, _, high, low, ..]
                if !has_ethertype && ipv6_length_matches(high, low) =>
            {
                None
            }
            // SLL: packet type, hardware type (Ethernet, loopback, none) and address length.
            [0, 0..=MAX_PACKET_TYPE, 0, 1, 0, MAC_LEN, ..]
            | [0, 0..=MAX_PACKET_TYPE, 3, 4, 0, MAC_LEN, ..]
            | [0, 0..=MAX_PACKET_TYPE, 0xff, 0xfe, 0, 0, ..] => Some(Self::Sll),
            _ if starts_like_sll2 && has_sll2_type_and_length => Some(Self::Sll2),
            _ => Some(Self::Ethernet),
        }
    }

    /// Converts captured bytes to an Ethernet frame. `length` is the on-wire length. Fails on a
    /// truncated SLL or SLL2 header, with a message phrased to follow "the record …".
    pub(super) fn frame(self, captured: &[u8], length: usize) -> Result<CapturedFrame, String> {
        let mac_at = |at: usize| captured.get(at..)?.first_chunk().copied().map(Mac);
        let missing = length.saturating_sub(captured.len());
        // Offsets of the protocol field, the address length field (followed by the address) and the
        // payload.
        let (protocol_at, address_length_at, payload_at) = match self {
            Self::Ethernet => {
                return Ok(CapturedFrame {
                    bytes: captured.to_vec(),
                    length: captured.len() + missing,
                    is_cut: missing > 0,
                    source: mac_at(6),
                    destination: mac_at(0),
                    ..CapturedFrame::default()
                });
            }
            Self::Sll => (14, 5, 16),
            Self::Sll2 => (0, 11, 20),
        };
        let truncated = "ends inside its link-layer header";
        let protocol = captured
            .get(protocol_at..protocol_at + 2)
            .ok_or(truncated)?;
        let payload = captured.get(payload_at..).ok_or(truncated)?;
        let address_is_mac = captured.get(address_length_at) == Some(&MAC_LEN);
        let source = if address_is_mac {
            mac_at(address_length_at + 1)
        } else {
            None
        };
        let unknown_mac = [0; 6];
        let source_bytes = source.map_or(unknown_mac, |mac| mac.0);
        let bytes = [&unknown_mac, &source_bytes, protocol, payload].concat();
        Ok(CapturedFrame {
            length: bytes.len() + missing,
            bytes,
            is_cut: missing > 0,
            source,
            is_cooked: true,
            ..CapturedFrame::default()
        })
    }
}

//! Converts captured packets to Ethernet frames. Supports Ethernet and the "cooked" headers (SLL
//! and SLL2) that Linux uses when capturing on the `any` interface.

use jiff::Timestamp;
use neighsteer_common::ids::Mac;
use pcap_parser::Linktype;

const LINKTYPE_ETHERNET: i32 = 1;
const LINKTYPE_LINUX_SLL: i32 = 113;
const LINKTYPE_LINUX_SLL2: i32 = 276;
const IPV6_HEADER_BYTES: usize = 40;
const VLAN_TAG_BYTES: usize = 4;
const TCP: u8 = 6;
const UDP: u8 = 17;
const ICMPV6: u8 = 58;
/// The highest packet type in a cooked header, `PACKET_KERNEL`.
const MAX_PACKET_TYPE: u8 = 7;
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

    /// Guesses the link type of hex text from its first bytes. Returns `None` if it starts directly
    /// with an ARP or IP header. None of these patterns resembles a real MAC address.
    pub(super) fn detect(bytes: &[u8]) -> Option<Self> {
        let from = |offset: usize| bytes.get(offset..).unwrap_or_default();
        let is_like_ethernet = starts_with_ethertype(from(12));
        // Some versions of `tcpdump -x` keep the last four bytes of a tagged frame's header.
        let follows_tag = starts_with_ethertype(from(2)) && !is_like_ethernet;
        let starts_with_packet = |bytes: &[u8]| match *bytes {
            // ARP: the hardware type, IPv4, and their address lengths.
            [0, 1 | 6, 8, 0, MAC_LEN, 4, 0, ..] => true,
            // IPv6 with the next header and hop limit of NDP. Its source address is where an
            // Ethernet frame has its type.
            [0x60..=0x6f, _, _, _, 0, _, ICMPV6, 255, ..] => true,
            // Many MACs begin like IPv6 or IPv4, so a length or a checksum must fit too. Only the
            // usual protocols tell a truncated IPv6 packet.
            [0x60..=0x6f, _, _, _, high, low, next_header, ..] if !is_like_ethernet => {
                let length = IPV6_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
                let may_be_cut = matches!(next_header, TCP | UDP | ICMPV6);
                length == bytes.len() || (may_be_cut && length > bytes.len())
            }
            [first @ 0x45..=0x4f, _, high, low, ..] => {
                let length = usize::from(u16::from_be_bytes([high, low]));
                let header = bytes.get(..usize::from(first & 0x0f) * 4);
                header.is_some_and(has_valid_checksum)
                    || (!is_like_ethernet && length == bytes.len())
            }
            _ => false,
        };
        match *bytes {
            _ if starts_with_packet(bytes) => None,
            _ if follows_tag && starts_with_packet(from(VLAN_TAG_BYTES)) => None,
            // SLL: packet type, hardware type and address length. Its protocol is at offset 14.
            [0, 0..=MAX_PACKET_TYPE, high, low, 0, length, ..]
                if is_link_address([high, low], length)
                    && (!is_like_ethernet || starts_with_ethertype(from(14))) =>
            {
                Some(Self::Sll)
            }
            // SLL2: protocol, two reserved bytes, interface index, hardware type, packet type and
            // address length.
            [
                _,
                _,
                0,
                0,
                0,
                _,
                _,
                _,
                high,
                low,
                0..=MAX_PACKET_TYPE,
                length,
                ..,
            ] if is_link_address([high, low], length)
                && (!is_like_ethernet || starts_with_ethertype(bytes)) =>
            {
                Some(Self::Sll2)
            }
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

/// Whether the 16-bit words of an IPv4 header add up to zero in ones' complement.
fn has_valid_checksum(header: &[u8]) -> bool {
    let (words, _) = header.as_chunks();
    let sum: u32 = words
        .iter()
        .map(|word| u32::from(u16::from_be_bytes(*word)))
        .sum();
    sum.is_multiple_of(0xffff)
}

/// Whether `bytes` start with the type of IPv4, ARP, IPv6, 802.1Q or 802.1ad.
const fn starts_with_ethertype(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0x08, 0x00 | 0x06, ..] | [0x86, 0xdd, ..] | [0x81, 0x00, ..] | [0x88, 0xa8, ..]
    )
}

/// Whether a cooked header can have this hardware type and address length: Ethernet, InfiniBand,
/// loopback and IP tunnels, or no link layer.
const fn is_link_address(hardware_type: [u8; 2], length: u8) -> bool {
    matches!(
        (hardware_type, length),
        ([0, 1], 0 | MAC_LEN)
            | ([0, 32], 20)
            | ([3, _], 0 | 4 | MAC_LEN | 16)
            | ([0xff, 0xfe | 0xff], 0)
    )
}

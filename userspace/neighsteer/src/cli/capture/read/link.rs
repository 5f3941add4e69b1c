//! Link-layer headers: Ethernet, and the "cooked" ones (SLL, SLL2) of a capture on Linux's `any` interface.

use jiff::Timestamp;
use pcap_parser::Linktype;

use crate::ids::Mac;

/// One frame of a capture.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturedFrame {
    /// The frame from the destination MAC on, as far as it was captured. MACs that the capture lacks are zero.
    pub bytes: Vec<u8>,
    /// The frame's length on the wire in bytes, as far as the capture records it.
    pub length: usize,
    /// Whether the capture truncated the frame.
    pub is_cut: bool,
    /// The time of capture; `None` if the input records none.
    pub time: Option<Timestamp>,
    /// The source MAC. A tunnel's cooked header has none.
    pub source: Option<Mac>,
    /// The destination MAC. A cooked header has none.
    pub destination: Option<Mac>,
    /// Whether the frame was captured with Linux's cooked header (SLL or SLL2), as on the interface `any`.
    pub is_cooked: bool,
}

/// The link-layer header of the frames of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Ethernet,
    Sll,
    Sll2,
}

impl Link {
    /// The header for a pcap link type. The error, for an unsupported type, is text that completes "the record …".
    pub(super) fn of(link_type: Linktype) -> Result<Self, String> {
        // The upper bits describe a frame check sequence.
        match link_type.0 & 0xffff {
            1 => Ok(Self::Ethernet),
            113 => Ok(Self::Sll),
            276 => Ok(Self::Sll2),
            other => Err(format!(
                "has link type {other}, which is not supported: capture on an Ethernet \
                 interface or on `any`"
            )),
        }
    }

    /// Guesses the link-layer header of a hex dump from its first bytes; `None` if the dump begins with the ARP or IP
    /// header. No real MAC address looks like one of these beginnings.
    pub(super) fn detect(bytes: &[u8], is_cut: bool) -> Option<Self> {
        let is_length = |high, low, header: usize| {
            let length = header + usize::from(u16::from_be_bytes([high, low]));
            length == bytes.len() || is_cut && length > bytes.len()
        };
        let has_type = matches!(
            bytes.get(12..14),
            Some([0x08, 0x00 | 0x06] | [0x86, 0xdd] | [0x81, 0x00] | [0x88, 0xa8])
        );
        match *bytes {
            [0, 1, 8, 0, 6, 4, 0, ..] => None,
            [0x45, _, _, _, _, _, 0 | 0x40, 0, ..] if !has_type => None,
            [0x60..=0x6f, _, _, _, high, low, ..] if !has_type && is_length(high, low, 40) => None,
            // Packet type, hardware type (Ethernet, loopback, none) and the length of the address.
            [0, 0..=4, 0, 1, 0, 6, ..]
            | [0, 0..=4, 3, 4, 0, 6, ..]
            | [0, 0..=4, 0xff, 0xfe, 0, 0, ..] => Some(Self::Sll),
            // Protocol, two reserved bytes, the interface, and the three fields above.
            [
                0x08 | 0x81 | 0x86 | 0x88,
                _,
                0,
                0,
                0,
                _,
                _,
                _,
                _,
                _,
                0..=4,
                0 | 6,
                ..,
            ] => Some(Self::Sll2),
            _ => Some(Self::Ethernet),
        }
    }

    /// Converts captured bytes to an Ethernet frame. `length` is the length on the wire in bytes. The error, for a
    /// truncated SLL or SLL2 header, is text that completes "the record …".
    pub(super) fn frame(self, captured: &[u8], length: usize) -> Result<CapturedFrame, String> {
        let mac = |at: usize| captured.get(at..)?.first_chunk().copied().map(Mac);
        let missing = length.saturating_sub(captured.len());
        // The offsets of the protocol and of the length of the address, which the address follows.
        let (protocol, address_length, header) = match self {
            Self::Ethernet => {
                return Ok(CapturedFrame {
                    bytes: captured.to_vec(),
                    length: captured.len() + missing,
                    is_cut: missing > 0,
                    source: mac(6),
                    destination: mac(0),
                    ..CapturedFrame::default()
                });
            }
            Self::Sll => (14, 5, 16),
            Self::Sll2 => (0, 11, 20),
        };
        let parts = captured
            .get(protocol..protocol + 2)
            .zip(captured.get(header..));
        let (protocol, payload) = parts.ok_or("ends inside its link-layer header")?;
        let source = if captured.get(address_length) == Some(&6) {
            mac(address_length + 1)
        } else {
            None
        };
        let bytes = [
            &[0; 6],
            &source.map_or([0; 6], |mac| mac.0),
            protocol,
            payload,
        ]
        .concat();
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

//! Writes pcapng files (draft-ietf-opsawg-pcapng) with a single section and a single Ethernet
//! interface.

use std::io::{self, Write};

const SECTION: u32 = 0x0a0d_0d0a;
const INTERFACE: u32 = 1;
const ENHANCED_PACKET: u32 = 6;
/// The size of a block's type and its two length fields, in bytes.
const BLOCK_OVERHEAD: usize = 12;
const END_OF_OPTIONS: u16 = 0;
const COMMENT: u16 = 1;
/// The `epb_flags` option, which marks a frame as inbound or outbound.
const FLAGS: u16 = 2;
const INBOUND: u32 = 1;
const OUTBOUND: u32 = 2;
/// The link type of Ethernet frames (`LINKTYPE_ETHERNET`).
const ETHERNET: u16 = 1;

/// A little-endian pcapng writer.
#[derive(Debug)]
pub(crate) struct Pcapng<W> {
    writer: W,
}

impl<W: Write> Pcapng<W> {
    /// Writes the section header and interface description blocks.
    pub(crate) fn new(writer: W) -> io::Result<Self> {
        let mut file = Self { writer };
        // Byte-order magic, version 1.0 and an unspecified section length.
        let mut header = 0x1a2b_3c4d_u32.to_le_bytes().to_vec();
        header.extend([1, 0, 0, 0]);
        header.extend([0xff; 8]);
        file.write_block(SECTION, header)?;
        // Link type, two reserved bytes and an unlimited snapshot length.
        let mut interface = ETHERNET.to_le_bytes().to_vec();
        interface.extend([0; 6]);
        file.write_block(INTERFACE, interface)?;
        Ok(file)
    }

    /// Writes a frame with a comment. `at_ms` is a Unix timestamp in milliseconds, and `length` is
    /// the on-wire length in bytes.
    pub(crate) fn frame(
        &mut self,
        at_ms: u64,
        bytes: &[u8],
        length: u64,
        is_outbound: bool,
        comment: &str,
    ) -> io::Result<()> {
        // The timestamp is in microseconds, with the high word first.
        let [h0, h1, h2, h3, low @ ..] = (at_ms * 1_000).to_be_bytes();
        let high = u32::from_be_bytes([h0, h1, h2, h3]);
        let low = u32::from_be_bytes(low);
        let captured = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let length = u32::try_from(length).unwrap_or(u32::MAX).max(captured);
        // 48 bytes are enough for the fixed fields, option headers, flags and padding.
        let mut body = Vec::with_capacity(bytes.len() + comment.len() + 48);
        let interface_id = 0;
        for word in [interface_id, high, low, captured, length] {
            body.extend(word.to_le_bytes());
        }
        body.extend(bytes);
        pad(&mut body);
        push_option(&mut body, COMMENT, comment.as_bytes());
        let direction = if is_outbound { OUTBOUND } else { INBOUND };
        push_option(&mut body, FLAGS, &direction.to_le_bytes());
        push_option(&mut body, END_OF_OPTIONS, &[]);
        self.write_block(ENHANCED_PACKET, body)
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }

    fn write_block(&mut self, kind: u32, body: Vec<u8>) -> io::Result<()> {
        let length = u32::try_from(body.len() + BLOCK_OVERHEAD).map_or([0; 4], u32::to_le_bytes);
        let block = [&kind.to_le_bytes()[..], &length, &body, &length].concat();
        self.writer.write_all(&block)
    }
}

/// Appends an option to a block's body. A value is truncated at 65,535 bytes.
fn push_option(body: &mut Vec<u8>, code: u16, value: &[u8]) {
    let length = u16::try_from(value.len()).unwrap_or(u16::MAX);
    body.extend([code, length].into_iter().flat_map(u16::to_le_bytes));
    body.extend(value.iter().take(length.into()));
    pad(body);
}

/// Pads a block's body with zeros to a multiple of four bytes.
fn pad(body: &mut Vec<u8>) {
    body.resize(body.len().next_multiple_of(4), 0);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::capture::read::Capture;

    #[test]
    fn frames_round_trip() {
        let at_ms = 1_700_000_000_123;
        let wire_length = 90_u16;
        let is_outbound = false;
        let mut file = Pcapng::new(Vec::new()).unwrap();
        for length in [42, 61] {
            file.frame(
                at_ms,
                &vec![7; length],
                wire_length.into(),
                is_outbound,
                "steer-arp",
            )
            .unwrap();
        }
        let mut capture = Capture::new(&*file.writer).unwrap();
        for length in [42, 61] {
            let frame = capture.next_frame().unwrap().unwrap();
            assert_eq!(
                (frame.bytes.len(), frame.length),
                (length, usize::from(wire_length))
            );
            assert_eq!(frame.time.unwrap().as_millisecond(), 1_700_000_000_123);
        }
        assert!(capture.next_frame().unwrap().is_none());
    }
}

//! Streams frames from pcap, pcapng or hex text input, optionally gzipped, without loading the
//! whole file into memory.

mod hex_line;
mod hex_text;
mod input;
mod link;
mod pcap;
#[cfg(test)]
pub(crate) mod tests;

use std::{
    fs::File,
    io::{self, BufReader, Cursor, Read},
    path::Path,
};

use anyhow::Context as _;
use flate2::bufread::MultiGzDecoder;
use hex_text::HexText;
use input::Input;
pub(crate) use input::hex;
pub use input::{CaptureError, MAX_FRAME};
pub use link::CapturedFrame;
use pcap::{Pcap, Pcapng};

/// Read buffer size in bytes.
const BUFFER_BYTES: usize = 64 << 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Reads frames from pcap, pcapng or hex text input.
pub struct Capture<'a>(Format<'a>);

enum Format<'a> {
    Pcap(Pcap<'a>),
    Pcapng(Pcapng<'a>),
    Hex(HexText<'a>),
}

/// Opens a capture file, or standard input if `path` is `-` or `None`.
pub(crate) fn open(path: Option<&Path>) -> anyhow::Result<Box<dyn Read>> {
    let Some(path) = path.filter(|path| path.as_os_str() != "-") else {
        return Ok(Box::new(io::stdin().lock()));
    };
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    Ok(Box::new(file))
}

/// Adds the name of the file to an error about its content.
pub(crate) fn name_file(error: anyhow::Error, path: Option<&Path>) -> anyhow::Error {
    match path.filter(|path| path.as_os_str() != "-") {
        Some(path) if error.is::<CaptureError>() => error.context(path.display().to_string()),
        _ => error,
    }
}

impl<'a> Capture<'a> {
    /// Detects the format from the first bytes. Empty input is treated as an empty capture.
    ///
    /// # Errors
    /// If the input cannot be read, or has a format or link type that is not supported.
    pub fn new(reader: impl Read + 'a) -> Result<Self, CaptureError> {
        let (mut start, mut input) = peek(reader)?;
        // Only unwrap one layer of gzip, since each decoder uses memory.
        if start.starts_with(&GZIP_MAGIC) {
            (start, input) = peek(MultiGzDecoder::new(input))?;
        }
        Ok(Self(match start.as_slice() {
            [0x0a, 0x0d, 0x0d, 0x0a] => Format::Pcapng(Pcapng::new(input)),
            // The half of the magic number that all pcap variants share, in either byte order.
            [_, _, 0xb2, 0xa1] | [0xa1, 0xb2, _, _] => Format::Pcap(Pcap::new(input)?),
            _ => Format::Hex(HexText::new(input, &start)),
        }))
    }

    /// Returns the next frame, or `None` at the end of the input.
    ///
    /// # Errors
    /// If the frame cannot be read. Reading may continue only after [`CaptureError::Frame`].
    pub fn next_frame(&mut self) -> Result<Option<CapturedFrame>, CaptureError> {
        match &mut self.0 {
            Format::Pcap(file) => file.next_frame(),
            Format::Pcapng(file) => file.next_frame(),
            Format::Hex(text) => text.next_frame(),
        }
    }
}

/// Returns the first four bytes, and a reader that still yields them.
fn peek<'a>(reader: impl Read + 'a) -> Result<(Vec<u8>, Input<'a>), CaptureError> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, reader);
    let mut start = Vec::new();
    input
        .by_ref()
        .take(4)
        .read_to_end(&mut start)
        .map_err(|error| CaptureError::File(format!("cannot read the input: {error}")))?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(input))))
}

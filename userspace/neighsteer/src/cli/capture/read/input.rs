//! The input type, size limit and error type shared by all capture readers.

use std::io::BufRead;

/// Maximum frame size in bytes. Matches the largest snapshot length in tcpdump and Wireshark.
pub const MAX_FRAME: usize = 262_144;

/// The bytes of a capture, after decompression.
pub(super) type Input<'a> = Box<dyn BufRead + 'a>;

/// An error reading a capture or one of its frames.
#[derive(Debug, thiserror::Error)]
pub enum CaptureError {
    /// One frame cannot be read. Reading may continue with the next frame.
    #[error("{0}")]
    Frame(String),
    /// The rest of the input cannot be read.
    #[error("{0}")]
    File(String),
}

/// Formats bytes as lower-case hex without separators.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

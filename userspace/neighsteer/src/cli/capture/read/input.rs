//! What the readers of all capture formats share: the input, its limit, and the error.

use std::io::BufRead;

/// The longest frame that is read (bytes): the largest snapshot length of tcpdump and Wireshark.
pub const MAX_FRAME: usize = 262_144;

/// The bytes of a capture, after decompression.
pub(super) type Input<'a> = Box<dyn BufRead + 'a>;

/// Why a capture, or one frame of it, cannot be read.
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

//! Distinguishes a message after the end of a tar file, such as `Removing debug pod ...`, from damage.

use std::io::{self, Read};

/// A tar file ends with this many zeros.
const MARKER_BYTES: u64 = 1_024;
const MAX_MESSAGE_BYTES: u64 = 4 << 10;

/// A reader that remembers where the last zeros were. `tar` reads each header alone, so the marker arrives in reads
/// of only zeros.
pub(crate) struct EndMarker<R> {
    reader: R,
    position: u64,
    /// The number of zeros up to `zeros_end`; 0 if binary data has followed.
    zeros: u64,
    zeros_end: u64,
}

impl<R: Read> EndMarker<R> {
    pub(crate) const fn new(reader: R) -> Self {
        Self {
            reader,
            position: 0,
            zeros: 0,
            zeros_end: 0,
        }
    }

    /// Whether the position `end` is followed by the marker, a short text and nothing else.
    pub(crate) fn has_only_text_after(&mut self, end: u64) -> bool {
        let has_marker = |this: &Self| {
            this.zeros >= MARKER_BYTES && this.zeros_end.saturating_sub(end) >= MARKER_BYTES
        };
        if !has_marker(self) {
            return false;
        }
        let rest = io::copy(&mut self.by_ref().take(MAX_MESSAGE_BYTES), &mut io::sink());
        rest.is_ok_and(|bytes| bytes < MAX_MESSAGE_BYTES) && has_marker(self)
    }
}

impl<R: Read> Read for EndMarker<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.reader.read(buffer)?;
        let bytes = buffer.get(..length).unwrap_or_default();
        if bytes.contains(&0) {
            if self.zeros_end != self.position {
                self.zeros = 0;
            }
            let is_zero = bytes.iter().all(|byte| *byte == 0);
            self.zeros = if is_zero {
                self.zeros + length as u64
            } else {
                0
            };
            self.zeros_end = self.position + length as u64;
        }
        self.position += length as u64;
        Ok(length)
    }
}

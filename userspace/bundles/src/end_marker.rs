//! Detects harmless trailing text after a tar archive, such as `Removing debug pod ...`, so that it
//! is not mistaken for corruption.

use std::io::{self, Read};

/// Length of the all-zero end-of-archive marker.
const MARKER_BYTES: u64 = 1_024;
const MAX_MESSAGE_BYTES: u64 = 4 << 10;

/// A reader that tracks the most recent run of zeros. `tar` reads one header at a time, so the
/// marker always shows up as all-zero reads.
pub(crate) struct EndMarker<R> {
    reader: R,
    position: u64,
    /// Length of the run that ends at `zeros_end`. Reset to 0 if binary data follows.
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

    /// Returns `true` if only the marker and a short text message follow offset `end`.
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

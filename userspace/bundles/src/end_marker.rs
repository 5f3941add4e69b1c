//! Detects harmless trailing text after a tar archive, such as `Removing debug pod ...`, so that it
//! is not mistaken for corruption.

use std::io::{self, Read};

/// Length of the all-zero end-of-archive marker.
const MARKER_BYTES: u64 = 1_024;
const MAX_MESSAGE_BYTES: u64 = 4 << 10;

/// A reader that tracks the most recent run of zeros. `tar` reads one header at a time, so the
/// marker always shows up as all-zero reads.
pub(crate) struct EndMarkerReader<R> {
    reader: R,
    position: u64,
    /// Length of the run that ends at `zero_run_end`. Reset to 0 if binary data follows.
    zero_run_len: u64,
    zero_run_end: u64,
}

impl<R: Read> EndMarkerReader<R> {
    pub(crate) const fn new(reader: R) -> Self {
        Self {
            reader,
            position: 0,
            zero_run_len: 0,
            zero_run_end: 0,
        }
    }

    /// Returns `true` if only the marker and a short text message follow offset `end`.
    pub(crate) fn has_only_text_after(&mut self, end: u64) -> bool {
        let has_marker = |this: &Self| {
            this.zero_run_len >= MARKER_BYTES
                && this.zero_run_end.saturating_sub(end) >= MARKER_BYTES
        };
        if !has_marker(self) {
            return false;
        }
        let rest = io::copy(&mut self.by_ref().take(MAX_MESSAGE_BYTES), &mut io::sink());
        rest.is_ok_and(|bytes| bytes < MAX_MESSAGE_BYTES) && has_marker(self)
    }
}

impl<R: Read> Read for EndMarkerReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.reader.read(buffer)?;
        let bytes = buffer.get(..length).unwrap_or_default();
        if bytes.contains(&0) {
            if self.zero_run_end != self.position {
                self.zero_run_len = 0;
            }
            let is_zero = bytes.iter().all(|byte| *byte == 0);
            self.zero_run_len = if is_zero {
                self.zero_run_len + length as u64
            } else {
                0
            };
            self.zero_run_end = self.position + length as u64;
        }
        self.position += length as u64;
        Ok(length)
    }
}

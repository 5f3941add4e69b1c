//! Fuzzes the reader that `classify` and `trace` use for packet captures and hex dumps.

use std::io::{self, Read};

use neighsteer::cli::capture::read::{Capture, CaptureError, CapturedFrame, MAX_FRAME};

/// Limits the work per input, since a small gzip file can expand to millions of frames.
const MAX_FRAMES: usize = 1_000;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// A reader that yields one byte at a time.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(buffer)
    }
}

/// Reads up to `MAX_FRAMES` frames. An unreadable frame becomes `None`.
fn read(input: impl Read) -> Vec<Option<CapturedFrame>> {
    let mut frames = Vec::new();
    let Ok(mut capture) = Capture::new(input) else {
        return frames;
    };
    while frames.len() < MAX_FRAMES {
        match capture.next_frame() {
            Ok(Some(frame)) => frames.push(Some(frame)),
            Err(CaptureError::Frame(error)) => {
                assert!(!error.contains(char::is_control), "{error:?}");
                frames.push(None);
            }
            Ok(None) | Err(CaptureError::File(_)) => break,
        }
    }
    frames
}

pub(crate) fn run(data: &[u8]) {
    let frames = read(data);
    for frame in frames.iter().flatten() {
        assert!(frame.bytes.len() <= MAX_FRAME.min(frame.length));
    }
    // Skip gzip input: how much of a corrupt stream is decoded before the error depends on
    // buffering.
    if !data.starts_with(&GZIP_MAGIC) {
        assert_eq!(frames, read(Trickle(data)));
    }
}

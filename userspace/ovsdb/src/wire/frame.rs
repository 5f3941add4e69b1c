//! Splits a stream into JSON-RPC messages, which have no delimiters (RFC 7047, 4).

use bytes::{Buf, Bytes, BytesMut};

/// After a message larger than this, the input buffer is replaced to free its memory.
const MAX_RETAINED_BYTES: usize = 256 * 1024;

/// Splits a byte stream into JSON objects. Each byte is scanned only once, regardless of how the
/// input is chunked.
#[derive(Debug)]
pub struct Framer {
    /// The maximum message size in bytes.
    limit: usize,
    /// How many bytes of the current message have been scanned.
    scanned: usize,
    /// How many brackets and braces are open.
    depth: usize,
    in_string: bool,
    /// Whether the next byte is escaped by a backslash.
    escaped: bool,
}

/// An error splitting a stream into messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A message exceeded the size limit.
    #[error("a message is longer than the configured limit of {limit} bytes")]
    Oversized {
        /// The limit, in bytes.
        limit: usize,
    },
    /// A message does not start with `{`.
    #[error("a message starts with the unexpected byte {byte:#04x}: is this an OVSDB server?")]
    NotAnObject {
        /// The message's first byte.
        byte: u8,
    },
}

impl Framer {
    /// Creates a framer that accepts messages of up to `limit` bytes.
    #[must_use]
    pub const fn new(limit: usize) -> Self {
        Self {
            limit,
            scanned: 0,
            depth: 0,
            in_string: false,
            escaped: false,
        }
    }

    /// Removes the next complete message from `input`. Returns `None` if more data is needed.
    ///
    /// Pass the same buffer on every call and only ever append to it. The returned frame starts
    /// with `{` and has balanced brackets, but isn't necessarily valid JSON.
    ///
    /// # Errors
    /// Fails if a message is too long or not an object. The stream cannot be read any further.
    pub fn take(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
        if self.scanned == 0 {
            let whitespace_len = input.len() - input.trim_ascii_start().len();
            input.advance(whitespace_len);
            match input.first() {
                None => return Ok(None),
                Some(b'{') => {}
                Some(&byte) => return Err(FrameError::NotAnObject { byte }),
            }
        }
        let oversized = FrameError::Oversized { limit: self.limit };
        match self.find_end(input) {
            Some(end) if end > self.limit => Err(oversized),
            Some(end) => {
                *self = Self::new(self.limit);
                let frame = input.split_to(end).freeze();
                if frame.len() > MAX_RETAINED_BYTES {
                    // Copy the rest, so that the large buffer is freed together with this message.
                    *input = BytesMut::from(&input[..]);
                }
                Ok(Some(frame))
            }
            None if input.len() > self.limit => Err(oversized),
            None => {
                self.scanned = input.len();
                Ok(None)
            }
        }
    }

    /// Returns the length of the first message in `input`, if it is complete.
    fn find_end(&mut self, input: &[u8]) -> Option<usize> {
        // This loop runs for every received byte, so copy the fields into locals that can stay in
        // registers.
        let mut depth = self.depth;
        let mut in_string = self.in_string;
        let mut escaped = self.escaped;
        let mut rest = input.get(self.scanned..).unwrap_or_default().iter();
        while let Some(&byte) = rest.next() {
            if in_string {
                match byte {
                    _ if escaped => escaped = false,
                    b'\\' => escaped = true,
                    b'"' => in_string = false,
                    _ => {}
                }
                continue;
            }
            match byte {
                b'"' => in_string = true,
                b'{' | b'[' => depth += 1,
                b'}' | b']' => {
                    depth = depth.saturating_sub(1);
                    if depth == 0 {
                        return Some(input.len() - rest.len());
                    }
                }
                _ => {}
            }
        }
        self.depth = depth;
        self.in_string = in_string;
        self.escaped = escaped;
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Feeds `chunks` to a framer whose size limit is `limit` bytes, and returns the messages.
    fn frames(
        limit: usize,
        chunks: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<Vec<Bytes>, FrameError> {
        let mut framer = Framer::new(limit);
        let mut input = BytesMut::new();
        let mut found = Vec::new();
        for chunk in chunks {
            input.extend_from_slice(&chunk);
            while let Some(frame) = framer.take(&mut input)? {
                found.push(frame);
            }
        }
        Ok(found)
    }

    #[test]
    fn brackets_and_quotes_inside_strings_are_ignored() {
        let message = br#"{"a":"}]\"\\","b":[{"c":"{"}]}"#;
        let found = frames(100, [message.to_vec(), message.to_vec()]).unwrap();
        assert_eq!(found, [&message[..], &message[..]]);
    }

    #[test]
    fn two_messages_in_one_read_are_both_found() {
        let found = frames(100, [b" {\"a\":1}\n{\"b\":2} {".to_vec()]).unwrap();
        assert_eq!(found, [&b"{\"a\":1}"[..], b"{\"b\":2}"]);
    }

    #[test]
    fn unterminated_message_hits_size_limit() {
        let error = frames(1000, std::iter::repeat_n(b"{\"a".to_vec(), 1000)).unwrap_err();
        assert_eq!(error, FrameError::Oversized { limit: 1000 });
    }

    #[test]
    fn non_json_stream_is_rejected_at_first_byte() {
        let error = frames(1000, [b"HTTP/1.1 400".to_vec()]).unwrap_err();
        assert_eq!(error, FrameError::NotAnObject { byte: b'H' });
    }

    #[test]
    fn buffer_is_released_after_large_message() {
        let mut input = BytesMut::new();
        input.extend_from_slice(
            format!("{{\"a\":\"{}\"}}{{", "x".repeat(MAX_RETAINED_BYTES)).as_bytes(),
        );
        let frame = Framer::new(usize::MAX).take(&mut input).unwrap();
        assert!(frame.is_some());
        assert!(input.capacity() < MAX_RETAINED_BYTES);
        assert_eq!(&input[..], b"{");
    }

    proptest! {
        #[test]
        fn framing_is_independent_of_chunk_boundaries(
            strings in proptest::collection::vec("[\\\\\"{}\\[\\]a-zäß ]{0,40}", 1..8),
            splits in proptest::collection::vec(0usize..200, 0..20),
        ) {
            let messages: Vec<String> = strings
                .iter()
                .map(|text| serde_json::json!({ text: [text, {"x": text}] }).to_string())
                .collect();
            let stream = messages.join("\n").into_bytes();
            let mut cuts: Vec<usize> = splits.into_iter().map(|cut| cut.min(stream.len())).collect();
            cuts.sort_unstable();
            let mut start = 0;
            let mut chunks = Vec::new();
            for cut in cuts.into_iter().chain([stream.len()]) {
                chunks.push(stream[start..cut].to_vec());
                start = cut;
            }
            let found = frames(1 << 20, chunks).unwrap();
            prop_assert_eq!(found, messages);
        }

        #[test]
        fn arbitrary_bytes_never_panic(chunks in proptest::collection::vec(any::<Vec<u8>>(), 0..10)) {
            let _ = frames(64, chunks);
        }
    }
}

//! Turns bytes into text. UTF-8 is accepted, and so is UTF-16 with a byte order mark, which
//! PowerShell's `>` writes.

use std::{
    borrow::Cow,
    io::{self, Read},
};

use encoding_rs_io::DecodeReaderBytesBuilder;

/// The bytes are binary data, or text in another encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not plain text in UTF-8: save it as UTF-8")]
pub struct NotText;

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes a whole file. The text has no byte order mark, and its lines end with LF.
///
/// # Errors
/// If the bytes are not text in an accepted encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-32, and UTF-16 without a byte order mark, can be well-formed, but have NULs.
    if is_malformed || text.contains('\0') {
        Err(NotText)
    } else if text.contains('\r') {
        Ok(text.replace("\r\n", "\n").replace('\r', "\n").into())
    } else {
        Ok(text)
    }
}

/// Removes a stream's byte order mark, and converts UTF-16 to UTF-8. Damage in UTF-16 becomes
/// U+FFFD, and any other stream passes unchanged, so the caller must check what it reads.
pub fn decoder(stream: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = 1\n\n# café – 5 €\n";

    #[test]
    fn accepted_encodings_and_line_endings_give_the_same_text() {
        for end in ["\n", "\r\n", "\r"] {
            let text = TEXT.replace('\n', end);
            let marked = format!("\u{feff}{text}");
            for bytes in [
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                marked.into_bytes(),
                text.clone().into_bytes(),
            ] {
                assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:x?}");
                assert_eq!(io::read_to_string(decoder(&*bytes)).unwrap(), text);
            }
        }
    }

    #[test]
    fn other_bytes_are_refused() {
        for (bytes, what) in [
            (&b"caf\xe9"[..], "Windows-1252"),
            (b"a\0b\0", "UTF-16 without a mark"),
            (b"\0a\0b", "big-endian UTF-16 without a mark"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\xff\xfea\0b", "half a code unit"),
            (b"\xff\xfea\0\0\xd8", "half a surrogate pair"),
            (b"\x1f\x8b\x08\0", "gzip"),
            (b"\x7fELF\x02\0", "a program"),
        ] {
            assert_eq!(decode(bytes), Err(NotText), "{what}");
        }
    }
}

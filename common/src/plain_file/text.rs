//! Decodes the text encodings that editors and shells commonly produce: UTF-8 and UTF-16, with or
//! without a byte order mark, and Windows-1252 (which covers Latin-1). LF, CRLF and CR line endings
//! are all accepted.

use std::{
    borrow::Cow,
    io::{self, BufRead},
};

const LF: u16 = 0x0a;
const CR: u16 = 0x0d;
const BYTE_ORDER_MARK: u16 = 0xfeff;
const UTF8_BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The Windows-1252 characters in 0x80..0xa0, the only range that differs from Latin-1.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// An error decoding text. Messages never quote the input, since it may contain secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// A compressed file or an archive, with the name of its format.
    #[error("it is compressed with {0}: unpack it first")]
    Compressed(&'static str),
    /// The text is in UTF-32, which is not supported.
    #[error("it is encoded in UTF-32: save it as UTF-8")]
    Utf32,
    /// UTF-16 with an incomplete code unit or surrogate pair.
    #[error("it looks like UTF-16 but cannot be decoded: save it as UTF-8")]
    InvalidUtf16,
    /// The bytes contain a NUL character.
    #[error("it is binary data, not text")]
    Binary,
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// A supported text encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8 if the bytes are valid UTF-8, otherwise Windows-1252.
    Bytes,
    /// Little-endian UTF-16, as written by `>` in Windows PowerShell.
    Utf16Le,
    /// UTF-16, big-endian.
    Utf16Be,
}

impl Encoding {
    /// Detects the encoding from the first four bytes.
    ///
    /// # Errors
    /// If the input looks like UTF-32 or a compressed file.
    pub const fn detect(start: &[u8]) -> Result<Self, TextError> {
        match start {
            [0x1f, 0x8b, ..] => Err(TextError::Compressed("gzip")),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Err(TextError::Compressed("zstd")),
            [0xfd, b'7', b'z', b'X', ..] => Err(TextError::Compressed("xz")),
            [0x04, 0x22, 0x4d, 0x18, ..] => Err(TextError::Compressed("lz4")),
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => Err(TextError::Compressed("bzip2")),
            [b'P', b'K', 3, 4, ..] => Err(TextError::Compressed("zip")),
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextError::Utf32),
            // A byte order mark, or two ASCII characters that are each padded with a zero byte.
            [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => Ok(Self::Utf16Le),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => Ok(Self::Utf16Be),
            _ => Ok(Self::Bytes),
        }
    }

    /// Decodes `bytes`, stripping any byte order mark.
    fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
        let text = match self {
            Self::Bytes => {
                let bytes = bytes.strip_prefix(UTF8_BYTE_ORDER_MARK).unwrap_or(bytes);
                match str::from_utf8(bytes) {
                    Ok(text) => Cow::Borrowed(text),
                    Err(_) => bytes.iter().copied().map(windows_1252).collect(),
                }
            }
            Self::Utf16Le | Self::Utf16Be => {
                let (pairs, leftover) = bytes.as_chunks();
                if !leftover.is_empty() {
                    return Err(TextError::InvalidUtf16);
                }
                let units = pairs
                    .iter()
                    .map(|pair| self.code_unit(*pair))
                    .skip_while(|unit| *unit == BYTE_ORDER_MARK);
                char::decode_utf16(units)
                    .collect::<Result<_, _>>()
                    .map_err(|_| TextError::InvalidUtf16)?
            }
        };
        if text.contains('\0') {
            Err(TextError::Binary)
        } else {
            Ok(text)
        }
    }

    const fn code_unit(self, bytes: [u8; 2]) -> u16 {
        match self {
            Self::Utf16Be => u16::from_be_bytes(bytes),
            Self::Utf16Le | Self::Bytes => u16::from_le_bytes(bytes),
        }
    }
}

fn windows_1252(byte: u8) -> char {
    let table_index = byte.checked_sub(0x80).filter(|index| *index < 0x20);
    let special = table_index.and_then(|index| WINDOWS_1252.chars().nth(index.into()));
    special.unwrap_or(byte.into())
}

/// Decodes `bytes` to UTF-8, stripping any byte order mark and normalising line endings to LF.
///
/// # Errors
/// If the bytes are not text.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = Encoding::detect(bytes)?.decode(bytes)?;
    Ok(if text.contains('\r') {
        text.replace("\r\n", "\n").replace('\r', "\n").into()
    } else {
        text
    })
}

/// One line of [`Lines`].
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    /// The contents of the line, without its terminator.
    Text(String),
    /// The line is longer than the limit, and was skipped.
    TooLong,
}

/// Reads lines from a stream that may never end. A line is returned as soon as it is complete.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    encoding: Encoding,
    max_units: usize,
    /// Whether the previous character was CR, so that an LF now only completes a CRLF.
    after_cr: bool,
}

impl<R: BufRead> Lines<R> {
    /// Creates a reader for lines of at most `max_units` code units. An ASCII character is one
    /// unit.
    pub const fn new(input: R, encoding: Encoding, max_units: usize) -> Self {
        Self {
            input,
            encoding,
            max_units,
            after_cr: false,
        }
    }

    /// Returns the next line, or `None` at EOF.
    ///
    /// # Errors
    /// If the input cannot be read, or is not text ([`io::ErrorKind::InvalidData`]).
    pub fn next_line(&mut self) -> io::Result<Option<Line>> {
        // A code unit is one byte, or two in UTF-16.
        let width = if self.encoding == Encoding::Bytes {
            1
        } else {
            2
        };
        let mut line = Vec::new();
        let mut units = 0_usize;
        loop {
            if self.input.fill_buf()?.is_empty() {
                if units == 0 {
                    return Ok(None);
                }
                break;
            }
            let mut unit = [0; 2];
            let (bytes, _) = unit.split_at_mut(width);
            match self.input.read_exact(bytes) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(TextError::InvalidUtf16.into());
                }
                result => result?,
            }
            let character = self.encoding.code_unit(unit);
            let after_cr = std::mem::replace(&mut self.after_cr, character == CR);
            match character {
                LF if after_cr => continue,
                LF | CR => break,
                0 => return Err(TextError::Binary.into()),
                _ if units < self.max_units => line.extend_from_slice(unit.split_at(width).0),
                // The rest of an overlong line is counted, but not stored.
                _ => {}
            }
            units = units.saturating_add(1);
        }
        Ok(Some(if units > self.max_units {
            Line::TooLong
        } else {
            Line::Text(self.encoding.decode(&line)?.into_owned())
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = 1\n\n# café – 5 €\n";

    /// Returns `text` in every supported combination of encoding and line ending.
    fn encodings(text: &str) -> Vec<Vec<u8>> {
        let mut encodings = Vec::new();
        for end in ["\n", "\r\n", "\r"] {
            let text = text.replace('\n', end);
            let to_windows_1252 = |character| {
                (0..=255)
                    .find(|byte| windows_1252(*byte) == character)
                    .unwrap()
            };
            encodings.push(text.chars().map(to_windows_1252).collect());
            for text in [format!("\u{feff}{text}"), text] {
                encodings.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
                encodings.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
                encodings.push(text.into_bytes());
            }
        }
        encodings
    }

    fn lines(bytes: &[u8], max_units: usize) -> io::Result<Vec<Line>> {
        let input = io::BufReader::with_capacity(1, bytes);
        let mut lines = Lines::new(input, Encoding::detect(bytes)?, max_units);
        std::iter::from_fn(|| lines.next_line().transpose()).collect()
    }

    #[test]
    fn all_encodings_and_line_endings_decode_identically() {
        assert_eq!(decode(b"caf\xe9 \x96 \x80\x9f").unwrap(), "café – €Ÿ");
        let expected: Vec<_> = TEXT.lines().map(|line| Line::Text(line.into())).collect();
        for bytes in encodings(TEXT) {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:x?}");
            assert_eq!(lines(&bytes, 80).unwrap(), expected, "{bytes:x?}");
        }
    }

    #[test]
    fn undecodable_input_reports_specific_error() {
        for (bytes, error) in [
            (&b"\x1f\x8b\x08\0"[..], TextError::Compressed("gzip")),
            (b"\xff\xfe\0\0a\0\0\0", TextError::Utf32),
            (b"\xff\xfea\0b", TextError::InvalidUtf16),
            (b"\xff\xfea\0\0\xd8", TextError::InvalidUtf16),
            (b"\x7fELF\x02\0", TextError::Binary),
        ] {
            assert_eq!(decode(bytes), Err(error));
            assert_eq!(lines(bytes, 80).unwrap_err().to_string(), error.to_string());
        }
    }

    #[test]
    fn reader_skips_overlong_line_and_continues() {
        for bytes in encodings("ab\nabcdef\nabcde") {
            let text = |text: &str| Line::Text(text.into());
            let expected = [text("ab"), Line::TooLong, text("abcde")];
            assert_eq!(lines(&bytes, 5).unwrap(), expected);
        }
    }
}

//! The records of a database file: a line `OVSDB JSON LENGTH SHA-1`, and then that many bytes of JSON.

use std::io::{self, BufRead as _, BufReader, Read, Take};

use serde_json::{Deserializer, de::IoRead};
use sha1::{Digest as _, Sha1};

use super::FileError;

const STANDALONE: &str = "OVSDB JSON ";
const CLUSTERED: &str = "OVSDB CLUSTER ";
/// The maximum number of bytes of messages that a copying tool may have put before or after the records.
const MAX_MESSAGE_BYTES: usize = 4 << 10;
/// The byte order marks of UTF-8 and UTF-16.
const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

/// Whether a file that begins with `head` is a standalone or clustered database, maybe after some lines of messages.
#[must_use]
pub fn is_database(head: &[u8]) -> bool {
    let mut text = Vec::new();
    let read = Records::new(head).and_then(|mut records| records.text.read_to_end(&mut text));
    let is_header = |line: &str| line.starts_with(STANDALONE) || line.starts_with(CLUSTERED);
    read.is_ok() && String::from_utf8_lossy(&text).lines().any(is_header)
}

/// The JSON of one record.
type Json<'a, 'b, R> = Deserializer<IoRead<BufReader<&'a mut Body<'b, R>>>>;

pub(super) struct Records<R> {
    text: BufReader<StripCrAndNul<R>>,
    /// The number of the record that was begun last, from 1.
    pub(super) number: u64,
}

impl<R: Read> Records<R> {
    pub(super) fn new(file: R) -> io::Result<Self> {
        let mut text = BufReader::with_capacity(64 << 10, StripCrAndNul { file, zeros: 0 });
        let head = text.fill_buf()?;
        let mark = MARKS.iter().find(|mark| head.starts_with(mark));
        text.consume(mark.map_or(0, |mark| mark.len()));
        Ok(Self { text, number: 0 })
    }

    /// The error for the record that was begun last.
    pub(super) const fn damaged(&self) -> FileError {
        FileError::Damaged(self.number)
    }

    /// The error for a record that is not whole. It is cut off if at most a short message follows.
    fn cut_off_or_damaged(&mut self) -> FileError {
        let mut rest = Vec::new();
        let mut text = self.text.by_ref().take(MAX_MESSAGE_BYTES as u64);
        let is_short = text.read_to_end(&mut rest).is_ok() && text.limit() > 0;
        let is_record = |line: &str| line.starts_with('{') || line.contains(STANDALONE);
        if is_short && !String::from_utf8_lossy(&rest).lines().any(is_record) {
            FileError::CutOff
        } else {
            self.damaged()
        }
    }

    /// Parses the next record, and returns the result if the record is whole. `None` at the end of the file.
    pub(super) fn next<T>(
        &mut self,
        max_bytes: u64,
        parse: impl FnOnce(&mut Json<'_, '_, R>) -> serde_json::Result<T>,
    ) -> Result<Option<T>, FileError> {
        self.number += 1;
        let Some((length, checksum)) = self.header()? else {
            return Ok(None);
        };
        if length > max_bytes {
            return Err(FileError::LongRecord(self.number, max_bytes >> 20));
        }

        let mut body = Body {
            bytes: self.text.by_ref().take(length),
            hash: Sha1::new(),
            has_line_break: false,
        };
        let mut json = Deserializer::from_reader(BufReader::new(&mut body));
        let parsed = parse(&mut json);
        let has_value = parsed.is_ok();
        let parsed = parsed.and_then(|value| json.end().map(|()| value));
        if let Err(error) = &parsed
            && let Some(kind) = error.io_error_kind()
        {
            return Err(FileError::Io(kind));
        }

        io::copy(&mut body, &mut io::sink())?;
        match body.bytes.limit() {
            0 => {}
            // A shell drops the last line break of a command's output.
            1 if has_value => body.hash.update(b"\n"),
            _ if has_value => return Err(self.damaged()),
            // The tool's error message may follow the cut.
            _ => return Err(FileError::CutOff),
        }

        // A message after a cut may be longer than the bytes that are lost.
        let may_be_cut = !has_value || parsed.is_err() && !body.has_line_break;
        let hash = body.hash.finalize();
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        if may_be_cut && hash != checksum {
            return Err(self.cut_off_or_damaged());
        }
        match parsed {
            Ok(value) if hash == checksum => Ok(Some(value)),
            _ => Err(self.damaged()),
        }
    }

    /// The length and the checksum of the next record. Skips empty lines, and messages before the first record or after
    /// the last, such as those of `kubectl exec` and `oc debug`.
    fn header(&mut self) -> Result<Option<(u64, String)>, FileError> {
        let is_first = self.number == 1;
        let mut skipped = 0;
        loop {
            let mut line = Vec::new();
            let mut text = self.text.by_ref().take(MAX_MESSAGE_BYTES as u64);
            if text.read_until(b'\n', &mut line)? == 0 {
                if is_first && skipped > 0 {
                    return Err(FileError::NoSchema);
                }
                // An interrupted copy may leave the rest of a preallocated file zero. UTF-16 ends with one NUL.
                if self.text.get_ref().zeros > 1 {
                    return Err(FileError::CutOff);
                }
                return Ok(None);
            }

            let line = String::from_utf8_lossy(&line);
            if line.starts_with(CLUSTERED) {
                return Err(FileError::Clustered);
            }
            let is_header = line.starts_with(STANDALONE) || STANDALONE.starts_with(&*line);
            if is_header && self.text.fill_buf()?.is_empty() && !line.ends_with('\n') {
                return Err(FileError::CutOff);
            }
            if let Some(fields) = line.strip_prefix(STANDALONE) {
                // Messages are allowed before the first record, but not between records.
                if !is_first && skipped > 0 {
                    return Err(self.cut_off_or_damaged());
                }
                let header = fields
                    .trim()
                    .split_once(' ')
                    .and_then(|(length, sum)| Some((length.parse().ok()?, sum.to_owned())));
                return header.map(Some).ok_or_else(|| self.cut_off_or_damaged());
            }

            skipped += line.trim_start().len();
            if skipped >= MAX_MESSAGE_BYTES || line.starts_with('{') {
                return Err(if is_first {
                    FileError::NoSchema
                } else {
                    self.damaged()
                });
            }
        }
    }
}

/// The bytes of one record, which are hashed as they are read.
pub(super) struct Body<'a, R> {
    bytes: Take<&'a mut BufReader<StripCrAndNul<R>>>,
    hash: Sha1,
    has_line_break: bool,
}

impl<R: Read> Read for Body<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.bytes.read(buffer)?;
        let read = buffer.get(..length).unwrap_or_default();
        self.hash.update(read);
        self.has_line_break |= read.contains(&b'\n');
        Ok(length)
    }
}

/// Drops CR and NUL, which ovsdb-server never writes. `kubectl exec -t` adds the first, and PowerShell's `>` both, as
/// it converts ASCII to UTF-16. The checksums show whether that restores the file.
struct StripCrAndNul<R> {
    file: R,
    /// How many NUL bytes the file has had since its last other byte.
    zeros: usize,
}

impl<R: Read> Read for StripCrAndNul<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.file.read(buffer)?;
            let read = buffer.get_mut(..length).unwrap_or_default();
            let zeros = read.iter().rev().take_while(|byte| **byte == 0).count();
            self.zeros = if zeros == length {
                self.zeros.saturating_add(zeros)
            } else {
                zeros
            };
            if !read.contains(&b'\r') && !read.contains(&0) {
                return Ok(length);
            }
            let kept: Vec<_> = read
                .iter()
                .copied()
                .filter(|byte| !b"\r\0".contains(byte))
                .collect();
            if !kept.is_empty() {
                return kept.as_slice().read(buffer);
            }
        }
    }
}

//! Splits a database file into records and verifies their checksums. Each record is an
//! `OVSDB JSON LENGTH SHA-1` header line followed by `LENGTH` bytes of JSON.
//!
//! Users copy these files with tools such as `kubectl exec` and `oc debug`, which may print their
//! own messages around the data, change its line endings or stop early. The reader tolerates such
//! messages and line endings, and distinguishes a truncated copy from a damaged one.

use std::io::{self, BufRead as _, BufReader, Read, Take};

use serde_json::{Deserializer, de::IoRead};
use sha1::{Digest as _, Sha1};

use super::FileError;

const STANDALONE: &str = "OVSDB JSON ";
const CLUSTERED: &str = "OVSDB CLUSTER ";
/// The length of a SHA-1 checksum in hexadecimal.
const CHECKSUM_DIGITS: usize = 40;
/// How many bytes of stray output from the tool that copied the file are tolerated before or after
/// the records.
const MAX_STRAY_OUTPUT_BYTES: usize = 4 << 10;
const BUFFER_BYTES: usize = 64 << 10;

/// Returns `true` if `head` looks like the start of a standalone or clustered database, ignoring
/// any leading lines of stray output.
#[must_use]
pub fn is_database(head: &[u8]) -> bool {
    let mut bytes = Vec::new();
    let read = Records::new(head).reader.read_to_end(&mut bytes);
    let is_header = |line: &str| line.starts_with(STANDALONE) || line.starts_with(CLUSTERED);
    read.is_ok() && String::from_utf8_lossy(&bytes).lines().any(is_header)
}

/// A JSON deserialiser over one record's body.
type Json<'a, 'b, R> = Deserializer<IoRead<BufReader<&'a mut Body<'b, R>>>>;

/// The fields of a record's header line.
struct Header {
    length: u64,
    checksum: String,
}

impl Header {
    fn parse(fields: &str) -> Option<Self> {
        let (length, checksum) = fields.trim().split_once(' ')?;
        // If the header has lost its line break, the record's body makes the checksum too long.
        if checksum.len() > CHECKSUM_DIGITS {
            return None;
        }
        Some(Self {
            length: length.parse().ok()?,
            checksum: checksum.to_owned(),
        })
    }
}

pub(super) struct Records<R> {
    reader: BufReader<WithoutCrAndPadding<R>>,
    /// The 1-based number of the current record.
    pub(super) number: u64,
}

impl<R: Read> Records<R> {
    pub(super) fn new(file: R) -> Self {
        let file = WithoutCrAndPadding {
            file,
            is_after_nul: false,
        };
        Self {
            reader: BufReader::with_capacity(BUFFER_BYTES, file),
            number: 0,
        }
    }

    /// Returns an error reporting the current record as damaged.
    pub(super) const fn damage_error(&self) -> FileError {
        FileError::Damaged(self.number)
    }

    /// Classifies an incomplete record. If it is followed by nothing but a short message, the file
    /// was truncated; otherwise it is damaged.
    fn truncation_or_damage_error(&mut self) -> FileError {
        let mut rest = Vec::new();
        let mut reader = self.reader.by_ref().take(MAX_STRAY_OUTPUT_BYTES as u64);
        let is_near_eof = reader.read_to_end(&mut rest).is_ok() && reader.limit() > 0;
        let is_record = |line: &str| line.starts_with('{') || line.contains(STANDALONE);
        if is_near_eof && !String::from_utf8_lossy(&rest).lines().any(is_record) {
            FileError::CutOff
        } else {
            self.damage_error()
        }
    }

    /// Parses and verifies the next record. Returns `None` at the end of the file.
    pub(super) fn next<T>(
        &mut self,
        max_bytes: u64,
        parse: impl FnOnce(&mut Json<'_, '_, R>) -> serde_json::Result<T>,
    ) -> Result<Option<T>, FileError> {
        self.number += 1;
        let Some(Header { length, checksum }) = self.read_header()? else {
            return Ok(None);
        };
        if length > max_bytes {
            let max_mib = max_bytes >> 20;
            return Err(FileError::LongRecord(self.number, max_mib));
        }

        let mut body = Body {
            bytes: self.reader.by_ref().take(length),
            hash: Sha1::new(),
            has_line_break: false,
        };
        let mut json = Deserializer::from_reader(BufReader::new(&mut body));
        let parsed = parse(&mut json);
        let is_json_complete = parsed.is_ok();
        // Only whitespace may follow the JSON value.
        let parsed = parsed.and_then(|value| json.end().map(|()| value));
        if let Err(error) = &parsed
            && let Some(kind) = error.io_error_kind()
        {
            return Err(FileError::Io(kind));
        }

        // Hash whatever the parser left unread, then check that the record has its declared length.
        io::copy(&mut body, &mut io::sink())?;
        let missing_bytes = body.bytes.limit();
        if missing_bytes > 0 {
            if !is_json_complete {
                // The record is truncated, possibly with the copying tool's error message appended.
                return Err(FileError::CutOff);
            }
            if missing_bytes > 1 {
                // The JSON is all there, so the declared length must be wrong.
                return Err(self.damage_error());
            }
            // Shells strip the trailing newline from command output.
            body.hash.update(b"\n");
        }

        // A truncated record can still reach its full length if an appended message makes up for
        // the missing bytes.
        let may_be_truncated = !is_json_complete || (parsed.is_err() && !body.has_line_break);
        let digest = body.hash.finalize();
        let hash: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        if may_be_truncated && hash != checksum {
            return Err(self.truncation_or_damage_error());
        }
        match parsed {
            Ok(value) if hash == checksum => Ok(Some(value)),
            _ => Err(self.damage_error()),
        }
    }

    /// Reads the next record's length and checksum. Skips blank lines, as well as any output that
    /// tools like `kubectl exec` and `oc debug` print before the first record or after the last.
    fn read_header(&mut self) -> Result<Option<Header>, FileError> {
        let is_first = self.number == 1;
        let mut skipped_bytes = 0;
        loop {
            let mut line = Vec::new();
            let mut reader = self.reader.by_ref().take(MAX_STRAY_OUTPUT_BYTES as u64);
            if reader.read_until(b'\n', &mut line)? == 0 {
                if is_first && skipped_bytes > 0 {
                    return Err(FileError::NoSchema);
                }
                if self.reader.get_ref().is_after_nul {
                    return Err(FileError::CutOff);
                }
                return Ok(None);
            }

            let line = String::from_utf8_lossy(&line);
            if line.starts_with(CLUSTERED) {
                return Err(FileError::Clustered);
            }
            // The file may end in the middle of a header line.
            let may_be_header = line.starts_with(STANDALONE) || STANDALONE.starts_with(&*line);
            if may_be_header && self.reader.fill_buf()?.is_empty() && !line.ends_with('\n') {
                return Err(FileError::CutOff);
            }
            if let Some(fields) = line.strip_prefix(STANDALONE) {
                // Messages are allowed before the first record, but not between records.
                if !is_first && skipped_bytes > 0 {
                    return Err(self.truncation_or_damage_error());
                }
                let header =
                    Header::parse(fields).ok_or_else(|| self.truncation_or_damage_error())?;
                return Ok(Some(header));
            }

            // This line is stray output. JSON here means that a header was lost.
            skipped_bytes += line.trim_start().len();
            if skipped_bytes >= MAX_STRAY_OUTPUT_BYTES || line.starts_with('{') {
                return Err(if is_first {
                    FileError::NoSchema
                } else {
                    self.damage_error()
                });
            }
        }
    }
}

/// A reader that hashes a record's body as it is consumed.
pub(super) struct Body<'a, R> {
    bytes: Take<&'a mut BufReader<WithoutCrAndPadding<R>>>,
    hash: Sha1,
    /// Whether a newline has been read. An intact body ends with one.
    has_line_break: bool,
}

impl<R: Read> Read for Body<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.bytes.read(buffer)?;
        let chunk = buffer.get(..length).unwrap_or_default();
        self.hash.update(chunk);
        self.has_line_break |= chunk.contains(&b'\n');
        Ok(length)
    }
}

/// A reader that strips CR and NUL bytes, neither of which ovsdb-server ever writes.
/// `kubectl exec -t` inserts CRs, and an interrupted copy can leave a preallocated file padded with
/// NULs. The checksums verify that stripping them restored the original file.
struct WithoutCrAndPadding<R> {
    file: R,
    /// Whether the data read so far ends with a NUL.
    is_after_nul: bool,
}

impl<R: Read> Read for WithoutCrAndPadding<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.file.read(buffer)?;
            let chunk = buffer.get(..length).unwrap_or_default();
            let is_clean = !self.is_after_nul && !chunk.contains(&b'\r') && !chunk.contains(&0);
            if is_clean || length == 0 {
                return Ok(length);
            }
            let mut kept = Vec::new();
            for &byte in chunk.iter().filter(|byte| **byte != b'\r') {
                if byte != 0 {
                    // NULs with data after them are a hole, which must spoil its record.
                    kept.push(if self.is_after_nul { 0 } else { byte });
                }
                self.is_after_nul = byte == 0;
            }
            // Copy the kept bytes back. If there are none, read on, since 0 would signal EOF.
            if !kept.is_empty() {
                return kept.as_slice().read(buffer);
            }
        }
    }
}

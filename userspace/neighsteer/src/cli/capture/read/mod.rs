//! Reads frames out of a pcap, a pcapng or lines of hex, one after the other. The file is never in memory
//! as a whole.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Chain, Cursor, Read},
    ops::Range,
    path::Path,
};

use anyhow::Context as _;

/// The longest frame that is read (bytes): the largest snapshot length of tcpdump and Wireshark.
const MAX_FRAME: usize = 262_144;
/// The longest pcapng block that is read (bytes). Decryption secrets and comments are blocks, too.
const MAX_BLOCK: usize = 16 << 20;
/// The longest line of hex (bytes): three characters a byte, and room for a comment.
const MAX_LINE: usize = 4 * MAX_FRAME;
/// How many interfaces a pcapng section may describe. Each of them is kept.
const MAX_INTERFACES: usize = 65_536;
/// How much is read at once (bytes).
const CHUNK: usize = 64 << 10;

/// The header of a pcap file (bytes).
const PCAP_HEADER: usize = 24;
/// Type, length and length again (bytes): no pcapng block is shorter.
const MIN_BLOCK: usize = 12;
/// The block that starts a pcapng section. Its type reads the same in either byte order.
const SECTION: usize = 0x0a0d_0d0a;
const INTERFACE: usize = 1;
const SIMPLE_PACKET: usize = 3;
const ENHANCED_PACKET: usize = 6;
/// The link-layer header type of Ethernet (LINKTYPE_ETHERNET).
const ETHERNET: usize = 1;

/// One frame of a capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CapturedFrame<'a> {
    /// From the destination address on, as far as it was captured.
    pub(crate) bytes: &'a [u8],
    /// Its length on the wire (bytes): more than `bytes` where the capture was cut short.
    pub(crate) length: usize,
}

/// Why a capture, or one frame of it, cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CaptureError {
    /// One frame cannot be read. The next call gives the frame behind it.
    #[error("{0}")]
    Frame(String),
    /// Nothing from here on can be read. Another call is of no use.
    #[error("{0}")]
    File(String),
}

/// A capture that is being read.
#[derive(Debug)]
pub(crate) struct Capture<R> {
    input: Chain<Cursor<Vec<u8>>, BufReader<R>>,
    format: Format,
    big_endian: bool,
    /// Link type and snapshot length of each interface of a pcapng section. A snapshot length of 0 is no
    /// limit.
    interfaces: Vec<(usize, usize)>,
    /// The record, block or line that was read last.
    record: Vec<u8>,
    /// Where the record starts, bytes from the start of the file.
    offset: u64,
    /// Lines of hex so far.
    line: u64,
    /// The bytes of a line of hex.
    bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Format {
    /// A file header, then a record a frame (draft-ietf-opsawg-pcap), whose header has so many bytes.
    Pcap(usize),
    /// Blocks, some of which hold a frame (draft-ietf-opsawg-pcapng).
    Pcapng,
    /// One frame a line. `#` starts a comment. Blank lines hold no frame.
    Hex,
}

/// Where in the record a frame is, and its length on the wire.
type Place = (Range<usize>, usize);

/// Opens a capture's file. `-` and `None` are the standard input.
pub(crate) fn open(path: Option<&Path>) -> anyhow::Result<Box<dyn Read>> {
    let Some(path) = path.filter(|path| path.as_os_str() != "-") else {
        return Ok(Box::new(io::stdin().lock()));
    };
    let file = File::open(path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    Ok(Box::new(file))
}

impl<R: Read> Capture<R> {
    /// Tells the format by the first bytes. An empty input is an empty capture.
    pub(crate) fn new(reader: R) -> Result<Self, CaptureError> {
        let mut input = BufReader::with_capacity(CHUNK, reader);
        let mut start = Vec::new();
        let read = input.by_ref().take(4).read_to_end(&mut start);
        read.map_err(|error| unreadable(0, &error))?;
        let (format, big_endian) = match start.as_slice() {
            [0x0a, 0x0d, 0x0d, 0x0a] => (Format::Pcapng, false),
            [0xd4, 0xc3, 0xb2, 0xa1] | [0x4d, 0x3c, 0xb2, 0xa1] => (Format::Pcap(16), false),
            [0xa1, 0xb2, 0xc3, 0xd4] | [0xa1, 0xb2, 0x3c, 0x4d] => (Format::Pcap(16), true),
            // Records of Kuznetzov's libpcap have more fields.
            [0x34, 0xcd, 0xb2, 0xa1] => (Format::Pcap(24), false),
            [first, ..] if !first.is_ascii_hexdigit() && !b" \t\r\n#".contains(first) => {
                return Err(CaptureError::File(format!(
                    "the input is neither pcap nor pcapng nor lines of hex: it starts with the bytes {}",
                    hex(&start)
                )));
            }
            _ => (Format::Hex, false),
        };
        let mut capture = Self {
            input: Cursor::new(start).chain(input),
            format,
            big_endian,
            interfaces: Vec::new(),
            record: Vec::new(),
            offset: 0,
            line: 0,
            bytes: Vec::new(),
        };
        if let Format::Pcap(_) = format {
            capture.fill(PCAP_HEADER)?;
            // The upper bits tell of a frame check sequence.
            let link_type = capture.number(20) & 0xffff;
            let checked = capture.check_link_type(link_type);
            checked.map_err(CaptureError::File)?;
        }
        Ok(capture)
    }

    /// The next frame, `None` at the end.
    ///
    /// # Errors
    /// If it cannot be read. After any error but [`CaptureError::Frame`], another call is of no use.
    pub(crate) fn next_frame(&mut self) -> Result<Option<CapturedFrame<'_>>, CaptureError> {
        let place = match self.format {
            Format::Pcap(header) => self.next_record(header)?,
            Format::Pcapng => self.next_block()?,
            Format::Hex => {
                return Ok(self.next_line()?.then_some(CapturedFrame {
                    bytes: &self.bytes,
                    length: self.bytes.len(),
                }));
            }
        };
        Ok(place.map(|(place, length)| {
            let bytes = self.record.get(place).unwrap_or_default();
            let length = length.max(bytes.len());
            CapturedFrame { bytes, length }
        }))
    }

    /// The next record of a pcap.
    fn next_record(&mut self, header: usize) -> Result<Option<Place>, CaptureError> {
        self.advance();
        if !self.fill(header)? {
            return Ok(None);
        }
        let (captured, length) = (self.number(8), self.number(12));
        self.check_length(captured, MAX_FRAME)?;
        self.fill(header + captured)?;
        Ok(Some((header..header + captured, length)))
    }

    /// The next block of a pcapng that holds a frame.
    fn next_block(&mut self) -> Result<Option<Place>, CaptureError> {
        loop {
            self.advance();
            if !self.fill(MIN_BLOCK)? {
                return Ok(None);
            }
            if self.number(0) == SECTION {
                self.interfaces.clear();
                match self.number(8) {
                    0x1a2b_3c4d => {}
                    0x4d3c_2b1a => self.big_endian = !self.big_endian,
                    _ => return Err(self.malformed("its byte-order magic is unknown")),
                }
            }
            let length = self.number(4);
            self.check_length(length, MAX_BLOCK)?;
            // What a block has besides options and the frame.
            let least = match self.number(0) {
                SECTION => 28,
                INTERFACE => 20,
                SIMPLE_PACKET => 16,
                ENHANCED_PACKET => 32,
                _ => MIN_BLOCK,
            };
            if length < least || !length.is_multiple_of(4) {
                return Err(self.malformed("its length is impossible"));
            }
            self.fill(length)?;
            if self.number(length - 4) != length {
                return Err(self.malformed("its two lengths differ"));
            }
            if let Some(place) = self.frame_of_block()? {
                return Ok(Some(place));
            }
        }
    }

    /// Takes a whole block: finds its frame, or remembers its interface.
    fn frame_of_block(&mut self) -> Result<Option<Place>, CaptureError> {
        let (interface, header, captured, length) = match self.number(0) {
            INTERFACE if self.interfaces.len() == MAX_INTERFACES => {
                return Err(self.malformed("its section describes more than 65536 interfaces"));
            }
            INTERFACE => {
                // Two bytes of the link type, and two that are reserved.
                let link_type = self.number(8) >> if self.big_endian { 16 } else { 0 };
                let interface = (link_type & 0xffff, self.number(12));
                self.interfaces.push(interface);
                return Ok(None);
            }
            SIMPLE_PACKET => (0, 12, None, self.number(8)),
            ENHANCED_PACKET => (self.number(8), 28, Some(self.number(20)), self.number(24)),
            _ => return Ok(None),
        };
        let Some((link_type, snapshot)) = self.interfaces.get(interface).copied() else {
            return Err(self.malformed("it names an interface that no block described"));
        };
        self.check_link_type(link_type)
            .map_err(CaptureError::Frame)?;
        let room = self.record.len() - header - 4;
        // A simple packet block does not say how much was captured.
        let captured = captured.unwrap_or_else(|| match snapshot {
            0 => length.min(room),
            _ => length.min(room).min(snapshot),
        });
        self.check_length(captured, MAX_FRAME)?;
        if captured > room {
            return Err(self.malformed("its frame does not fit into it"));
        }
        Ok(Some((header..header + captured, length)))
    }

    /// Reads lines of hex up to the next one that holds a frame; `false` at the end.
    fn next_line(&mut self) -> Result<bool, CaptureError> {
        loop {
            self.advance();
            self.line += 1;
            let mut line = self.input.by_ref().take(MAX_LINE as u64);
            let read = line.read_until(b'\n', &mut self.record);
            if read.map_err(|error| unreadable(self.offset, &error))? == 0 {
                return Ok(false);
            }
            let parsed = if self.record.len() == MAX_LINE && !self.record.ends_with(b"\n") {
                let skipped = self.input.skip_until(b'\n');
                self.offset += skipped.map_err(|error| unreadable(self.offset, &error))? as u64;
                Err(too_long())
            } else {
                parse_hex(&self.record, &mut self.bytes)
            };
            let line = self.line;
            parsed.map_err(|problem| {
                CaptureError::Frame(format!("line {line} is not a frame in hex: {problem}"))
            })?;
            if !self.bytes.is_empty() {
                return Ok(true);
            }
        }
    }

    /// Leaves the record behind.
    fn advance(&mut self) {
        self.offset += self.record.len() as u64;
        self.record.clear();
    }

    /// Reads on until the record has `needed` bytes; `false` where the file ended before the record.
    fn fill(&mut self, needed: usize) -> Result<bool, CaptureError> {
        let missing = needed.saturating_sub(self.record.len()) as u64;
        let mut input = self.input.by_ref().take(missing);
        let read = input.read_to_end(&mut self.record);
        read.map_err(|error| unreadable(self.offset, &error))?;
        match self.record.len() {
            left if (1..needed).contains(&left) => Err(CaptureError::File(format!(
                "the {} file is cut short: the record at offset {} needs {needed} bytes, {left} are left",
                self.name(),
                self.offset
            ))),
            left => Ok(left > 0),
        }
    }

    /// The four bytes at a place of the record as a number; 0 behind its end.
    fn number(&self, at: usize) -> usize {
        let bytes = self.record.get(at..).and_then(<[u8]>::first_chunk);
        let bytes = bytes.copied().unwrap_or_default();
        let number = match self.big_endian {
            true => u32::from_be_bytes(bytes),
            false => u32::from_le_bytes(bytes),
        };
        usize::try_from(number).unwrap_or(usize::MAX)
    }

    /// The record, for errors.
    fn this_record(&self) -> String {
        format!("the {} record at offset {}", self.name(), self.offset)
    }

    fn malformed(&self, problem: &str) -> CaptureError {
        CaptureError::File(format!("{} is malformed: {problem}", self.this_record()))
    }

    /// Refuses what no capture holds before anything is read for it.
    fn check_length(&self, length: usize, limit: usize) -> Result<(), CaptureError> {
        if length <= limit {
            return Ok(());
        }
        Err(CaptureError::File(format!(
            "{} claims {length} bytes, more than the {limit} that are read: the file is damaged",
            self.this_record()
        )))
    }

    fn check_link_type(&self, link_type: usize) -> Result<(), String> {
        if link_type == ETHERNET {
            return Ok(());
        }
        Err(format!(
            "{} has link type {link_type}, not Ethernet (1): capture on an Ethernet interface, not on `any`",
            self.this_record()
        ))
    }

    /// The name of the format.
    const fn name(&self) -> &'static str {
        match self.format {
            Format::Pcap(_) => "pcap",
            Format::Pcapng => "pcapng",
            Format::Hex => "hex",
        }
    }
}

/// Bytes in hex.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unreadable(offset: u64, error: &io::Error) -> CaptureError {
    CaptureError::File(format!(
        "cannot read the input behind offset {offset}: {error}"
    ))
}

fn too_long() -> String {
    format!("it is longer than {MAX_FRAME} bytes")
}

/// Reads pairs of digits. Blanks, `:`, `-` and `.` may stand between bytes, and `0x` in front.
fn parse_hex(line: &[u8], frame: &mut Vec<u8>) -> Result<(), String> {
    frame.clear();
    let text = std::str::from_utf8(line).map_err(|_| "it is not text")?;
    let text = text.split('#').next().unwrap_or_default();
    let digits = text.trim_start();
    let digits = digits.strip_prefix("0x").unwrap_or(digits);
    let before = text.chars().count() - digits.chars().count();
    let mut high = None;
    // The blank at the end finds a last byte of one digit.
    for (column, character) in (before + 1..).zip(digits.chars().chain([' '])) {
        match (character.to_digit(16), high.take()) {
            (Some(digit), None) => high = Some(digit),
            // Two hex digits are at most 0xff.
            (Some(low), Some(high)) => {
                frame.push(u8::try_from(high * 16 + low).unwrap_or(u8::MAX));
            }
            (None, _) if !character.is_whitespace() && !":-.".contains(character) => {
                return Err(format!("column {column} holds {character:?}"));
            }
            (None, Some(_)) => {
                let column = column - 1;
                return Err(format!(
                    "the byte that ends at column {column} has one digit"
                ));
            }
            (None, None) => {}
        }
    }
    match frame.len() {
        0..=MAX_FRAME => Ok(()),
        _ => Err(too_long()),
    }
}

#[cfg(test)]
pub(crate) mod tests;

//! Reads frames from hex text, written either one per line or as multi-line dumps. `#` starts a
//! comment.
//!
//! Tools such as tcpdump print a *description* of each frame above its dump. Lines that are not hex
//! are therefore held back, and only reported as errors if no dump follows.

use std::{
    collections::VecDeque,
    io::{self, BufRead as _, BufReader, Read as _},
};

use neighsteer_common::plain_file::text::{NotText, decoder};

use super::{
    hex_line::{OD_OFFSET_DIGITS, Row, WrapStyle, parse_plain},
    input::{CaptureError, Input, MAX_FRAME, hex},
    link::{CapturedFrame, Link},
};

/// Maximum line length in bytes. Allows three per byte of the frame, plus room for a comment.
const MAX_LINE: usize = 4 * MAX_FRAME;
/// How many lines of prose may precede a dump. `tshark -V` prints hundreds.
const MAX_DESCRIPTION_LINES: usize = 1_000;

/// ARP frame lengths, ranging from unpadded to padded and VLAN-tagged.
const ARP_BYTES: std::ops::RangeInclusive<usize> = 42..=64;
/// Length of an Ethernet header in hex digits.
const HEADER_DIGITS: usize = 28;
/// Hex text does not record a frame's on-wire length.
const UNKNOWN_WIRE_LENGTH: usize = 0;
const XXD_ARRAY_BYTES_PER_LINE: usize = 12;
const ETHERTYPE_FIELD: std::ops::Range<usize> = 12..14;
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
/// The first bytes of a little-endian pcap file.
const PCAP_MAGIC: [u8; 4] = [0xd4, 0xc3, 0xb2, 0xa1];
const PCAPNG_MAGIC: [u8; 4] = [0x0a, 0x0d, 0x0d, 0x0a];

type FrameResult = Result<CapturedFrame, CaptureError>;

/// Reads frames from hex text.
pub(super) struct HexText<'a> {
    /// The input as UTF-8.
    input: Input<'a>,
    /// The first bytes of the input in hex, for errors.
    start: String,
    line_number: u64,
    /// Set until the first hex line is seen, since up to then the input could be unrelated text.
    may_be_other_format: bool,
    /// Pending errors for recent non-hex lines. If a dump follows, the lines were just its
    /// description and the errors are discarded.
    pending_errors: Vec<String>,
    /// Whether the description indicates that the frame was truncated during capture.
    is_cut: bool,
    /// Whether the previous line was a tcpdump heading for an NDP option.
    after_option_heading: bool,
    /// The most recent line that was parsed as a whole frame despite being too short for ARP or
    /// NDP.
    short_line: Option<u64>,
    has_warned: bool,
    current_dump: Option<Dump>,
    /// Frames and errors waiting to be returned.
    ready: VecDeque<FrameResult>,
}

/// A partially read multi-line frame.
struct Dump {
    layout: Layout,
    first_line: u64,
    is_cut: bool,
    /// The frame's bytes so far, or the first error in its lines.
    bytes: Result<Vec<u8>, String>,
    last_row: Vec<u8>,
    /// Set after a `*` line, which means that the previous row repeats up to the next offset.
    repeats: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Rows that begin with an offset in this radix.
    Rows(u32),
    Wrapped(WrapStyle),
    /// A C array, as written by `xxd -i` and Wireshark.
    Array,
    /// A C array without braces, as written by `xxd -i` when reading from a pipe.
    BareArray,
}

impl Layout {
    /// Whether `line` ends a dump with this layout. `text` is the line without its comment.
    fn is_last_line(self, line: &str, text: &str) -> bool {
        match self {
            // Only the next line can show that these dumps have ended.
            Self::Rows(_) => false,
            Self::Wrapped(_) => WrapStyle::detect_full_line(text).is_none() && text.trim() != "*",
            Self::Array => line.contains('}'),
            Self::BareArray => !text.trim_end().ends_with(','),
        }
    }
}

impl<'a> HexText<'a> {
    pub(super) fn new(input: Input<'a>, start: &[u8]) -> Self {
        Self {
            input: Box::new(BufReader::new(decoder(input))),
            start: hex(start),
            line_number: 0,
            may_be_other_format: true,
            pending_errors: Vec::new(),
            is_cut: false,
            after_option_heading: false,
            short_line: None,
            has_warned: false,
            current_dump: None,
            ready: VecDeque::new(),
        }
    }

    pub(super) fn next_frame(&mut self) -> Result<Option<CapturedFrame>, CaptureError> {
        while self.ready.is_empty() {
            self.line_number += 1;
            match self.read_line() {
                Ok(true) => {}
                Ok(false) => {
                    self.finish_dump();
                    self.report_pending_errors();
                    break;
                }
                Err(error) => {
                    self.finish_dump();
                    self.ready.push_back(Err(self.read_error(&error)));
                }
            }
        }
        self.ready.pop_front().transpose()
    }

    /// Reads and handles a line. Returns `false` at the end of the input.
    fn read_line(&mut self) -> io::Result<bool> {
        let mut bytes = Vec::new();
        let mut limited = self.input.by_ref().take(MAX_LINE as u64);
        if limited.read_until(b'\n', &mut bytes)? == 0 {
            return Ok(false);
        }
        if bytes.contains(&0) {
            return Err(NotText.into());
        }
        if bytes.len() == MAX_LINE && !bytes.ends_with(b"\n") {
            self.input.skip_until(b'\n')?;
            self.add_plain_line(Err(too_long()));
            return Ok(true);
        }
        let line = str::from_utf8(&bytes).or(Err(NotText))?;
        if line.contains(char::REPLACEMENT_CHARACTER) {
            return Err(NotText.into());
        }
        // A CR alone also ends a line. As a space, it would join two frames.
        for (index, line) in line.lines().flat_map(|line| line.split('\r')).enumerate() {
            self.line_number += u64::from(index > 0);
            self.push_line(&without_formatting(line));
        }
        Ok(true)
    }

    fn push_line(&mut self, line: &str) {
        // `text` is the line without its comment. Dump rows are parsed from the whole `line`,
        // because their ASCII column may contain `#`.
        let text = line.split('#').next().unwrap_or_default();
        let previous_layout = self.current_dump.as_ref().map(|dump| dump.layout);
        let is_in_option_description = self.after_option_heading && !self.pending_errors.is_empty();
        if is_option_row(line) && is_in_option_description {
            return;
        }
        if let Some(dump) = &mut self.current_dump
            && dump.push_line(line, text, self.line_number)
        {
            if dump.layout.is_last_line(line, text) {
                self.finish_dump();
            }
            return;
        }

        // The line does not continue a dump, so check whether it starts one.
        self.finish_dump();
        let follows_row = matches!(previous_layout, Some(Layout::Rows(_)));
        if let Some(row) = Row::parse(line, follows_row) {
            let radix = if row.offset.len() == OD_OFFSET_DIGITS {
                8
            } else {
                16
            };
            self.pending_errors.clear();
            self.begin_dump(Layout::Rows(radix), line, text);
        } else if text.contains("char ") && text.trim_end().ends_with('{') {
            self.pending_errors.clear();
            // The line that declares the array contains no bytes.
            self.begin_dump(Layout::Array, "", "");
        } else if is_full_array_line(text) {
            self.may_be_other_format = false;
            self.report_pending_errors();
            self.begin_dump(Layout::BareArray, line, text);
        } else if let Some(style) = WrapStyle::detect_full_line(text) {
            self.may_be_other_format = false;
            self.report_pending_errors();
            self.begin_dump(Layout::Wrapped(style), line, text);
        } else if !is_summary(text.trim()) {
            self.push_standalone_line(line, text);
        }
    }

    /// Handles a line outside any dump, which is either a whole frame or part of a description.
    fn push_standalone_line(&mut self, line: &str, text: &str) {
        let is_indented = line.starts_with([' ', '\t']);
        self.after_option_heading = is_indented && line.contains(" option ");
        // A line with over 80% hex digits is a frame with a typo, not another format.
        let count = |predicate: fn(&u8) -> bool| text.bytes().filter(predicate).count();
        let digits = count(u8::is_ascii_hexdigit);
        let alphanumerics = count(u8::is_ascii_alphanumeric);
        if 100 * digits > 80 * alphanumerics {
            self.may_be_other_format = false;
        }
        // tcpdump marks a truncated packet with `[|protocol]`.
        self.is_cut |= line.contains("[|");
        self.add_plain_line(parse_plain(text));
        // A frame with a typo (over 95% hex digits) is an error, not the description of the
        // dump that follows.
        let looks_like_frame = digits >= HEADER_DIGITS && 100 * digits > 95 * alphanumerics;
        if looks_like_frame && !is_indented {
            self.report_pending_errors();
        }
    }

    /// Queues a line of plain hex as a frame, or holds its error back in `pending_errors`.
    fn add_plain_line(&mut self, bytes: Result<Vec<u8>, String>) {
        self.finish_dump();
        match bytes {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) if bytes.len() <= MAX_FRAME => {
                self.may_be_other_format = false;
                self.report_pending_errors();
                if let Some(line) = self.short_line
                    && line + 1 == self.line_number
                {
                    self.warn(format_args!(
                        "line {line} is too short for ARP or NDP, and is read as a frame of its \
                         own; if one frame is wrapped over several lines, join them"
                    ));
                }
                self.short_line = if bytes.len() < *ARP_BYTES.start() {
                    Some(self.line_number)
                } else {
                    None
                };
                let line = self.line_number;
                let frame = decode(&bytes)
                    .map_err(|problem| CaptureError::Frame(format!("line {line} {problem}")));
                self.ready.push_back(frame);
            }
            invalid_or_too_long => {
                let line = self.line_number;
                let problem = invalid_or_too_long.err().unwrap_or_else(too_long);
                let error = format!("line {line} is not a frame in hex: {problem}");
                self.pending_errors.push(error);
                if self.pending_errors.len() > MAX_DESCRIPTION_LINES {
                    self.report_pending_errors();
                }
            }
        }
    }

    fn begin_dump(&mut self, layout: Layout, line: &str, text: &str) {
        self.may_be_other_format = false;
        let mut dump = Dump {
            layout,
            first_line: self.line_number,
            is_cut: std::mem::take(&mut self.is_cut),
            bytes: Ok(Vec::new()),
            last_row: Vec::new(),
            repeats: false,
        };
        dump.push_line(line, text, self.line_number);
        self.current_dump = Some(dump);
    }

    fn finish_dump(&mut self) {
        let Some(dump) = self.current_dump.take() else {
            return;
        };
        if let (Layout::Wrapped(_), Ok(bytes)) = (dump.layout, &dump.bytes)
            && bytes.get(ETHERTYPE_FIELD) == Some(&ETHERTYPE_ARP)
            && bytes.len() > *ARP_BYTES.end()
        {
            let line = dump.first_line;
            self.warn(format_args!(
                "the dump at line {line} is read as one ARP frame, but is too long for one; \
                 put a blank line between frames"
            ));
        }
        self.ready.push_back(dump.into_frame());
    }

    /// Logs a warning about ambiguous line breaks, at most once for each input.
    fn warn(&mut self, text: std::fmt::Arguments<'_>) {
        if !self.has_warned {
            self.has_warned = true;
            tracing::warn!("{text}");
        }
    }

    /// Reports the pending lines that are not hex as errors, because no dump follows them.
    fn report_pending_errors(&mut self) {
        self.is_cut = false;
        let mut errors = self.pending_errors.drain(..);
        if !self.may_be_other_format {
            self.ready.extend(errors.map(CaptureError::Frame).map(Err));
        } else if let Some(first) = errors.next() {
            let problem = format!("{first}. tcpdump prints hex with -xx, tshark with -x");
            self.ready.push_back(Err(unknown_format(&problem)));
        }
    }

    fn read_error(&self, error: &io::Error) -> CaptureError {
        if self.may_be_other_format && error.kind() == io::ErrorKind::InvalidData {
            unknown_format(&format!(
                "it starts with the bytes {}; unpack it, or save it as UTF-8",
                self.start
            ))
        } else {
            CaptureError::File(format!("cannot read line {}: {error}", self.line_number))
        }
    }
}

impl Dump {
    /// Adds a line to the dump, or returns `false` if the line is not part of it. `text` is the
    /// line without its comment.
    fn push_line(&mut self, line: &str, text: &str, line_number: u64) -> bool {
        let bytes = match self.layout {
            Layout::BareArray if !text.trim_start().starts_with("0x") => return false,
            // A web page may add blank lines. Offset 0 begins the next frame.
            Layout::Rows(_) if line.trim().is_empty() => return true,
            Layout::Array | Layout::BareArray => {
                // Stop at a C comment or the closing brace.
                parse_plain(line.split(['/', '}']).next().unwrap_or_default())
            }
            Layout::Rows(_) if text.trim() == "*" => {
                self.repeats = true;
                return true;
            }
            Layout::Wrapped(_) if text.trim() == "*" => {
                Err("`*` hides how many rows are left out: use `od -v`".to_owned())
            }
            Layout::Wrapped(style) if style.fits(text) => parse_plain(text),
            Layout::Wrapped(_) => return false,
            Layout::Rows(radix) => {
                let follows_row = true;
                let Some(row) = Row::parse(line, follows_row) else {
                    return false;
                };
                let offset = usize::from_str_radix(row.offset, radix).ok();
                if offset == Some(0) && line_number != self.first_line {
                    return false;
                }
                self.parse_row(row, offset)
            }
        };
        if let Ok(frame) = &mut self.bytes {
            match bytes {
                Ok(bytes) if frame.len() + bytes.len() <= MAX_FRAME => {
                    frame.extend(&bytes);
                    self.last_row = bytes;
                }
                invalid_or_too_long => {
                    let problem = invalid_or_too_long.err().unwrap_or_else(too_long);
                    self.bytes = Err(format!("cannot be read at line {line_number}: {problem}"));
                }
            }
        }
        true
    }

    /// Parses a row's bytes, and fails unless its offset equals the frame's length so far. After a
    /// `*` line, first appends copies of the last row up to `offset`.
    fn parse_row(&mut self, row: Row<'_>, offset: Option<usize>) -> Result<Vec<u8>, String> {
        if row.has_words() {
            let problem = "it has multi-byte words of unknown byte order: use `hexdump -C` or `od \
                 -Ax -tx1`";
            return Err(problem.to_owned());
        }
        if let Ok(frame) = &mut self.bytes {
            // Old versions of xxd print seven-digit offsets like od, but in hex.
            let hex_offset = usize::from_str_radix(row.offset, 16).ok();
            if std::mem::take(&mut self.repeats) {
                let missing = offset
                    .unwrap_or(0)
                    .min(MAX_FRAME)
                    .saturating_sub(frame.len());
                frame.extend(self.last_row.iter().cycle().take(missing));
            }
            if offset != Some(frame.len()) && hex_offset != Some(frame.len()) {
                let offset = row.offset;
                let length = frame.len();
                return Err(format!(
                    "its offset is {offset}, but {length} bytes precede it"
                ));
            }
        }
        row.bytes()
    }

    fn into_frame(self) -> FrameResult {
        let frame = self.bytes.and_then(|bytes| {
            if self.repeats {
                return Err("ends with `*`, so its length is unknown".to_owned());
            }
            if bytes.starts_with(&PCAP_MAGIC) || bytes.starts_with(&PCAPNG_MAGIC) {
                return Err("shows a capture file, not a frame: pass that file itself".to_owned());
            }
            let frame = decode(&bytes)?;
            Ok(CapturedFrame {
                is_cut: self.is_cut,
                ..frame
            })
        });
        let line = self.first_line;
        frame.map_err(|problem| CaptureError::Frame(format!("the dump at line {line} {problem}")))
    }
}

/// Reads a frame of unknown link type. An error is phrased to follow "the dump …".
fn decode(bytes: &[u8]) -> Result<CapturedFrame, String> {
    let link = Link::detect(bytes).ok_or(
        "is no Ethernet frame, because it has no link-layer header: use tcpdump's -xx or -XX, not \
         -x or -X, or copy the whole frame in Wireshark",
    )?;
    link.frame(bytes, UNKNOWN_WIRE_LENGTH)
}

/// Strips terminal colours (printed by xxd) and the byte order marks of joined files, and replaces
/// non-breaking spaces (copied from web pages).
fn without_formatting(line: &str) -> String {
    let line = line.trim_start_matches('\u{feff}').replace('\u{a0}', " ");
    if line.contains('\x1b') {
        anstream::adapter::strip_str(&line).to_string()
    } else {
        line
    }
}

/// Whether a line is empty, or a summary that tcpdump or `xxd -i` prints after the last frame. A
/// leading `^C` is ignored.
fn is_summary(line: &str) -> bool {
    let line = line.trim_start_matches("^C");
    let after_count = line.trim_start_matches(|c: char| c.is_ascii_digit());
    line.is_empty() || after_count.starts_with(" packet") || line.starts_with("unsigned int ")
}

/// Whether `line` looks like a row of an NDP option. `tcpdump -vv` prints some options as separate
/// dumps, indented further than the frame.
fn is_option_row(line: &str) -> bool {
    line.trim_start().starts_with("0x")
        && (line.starts_with("\t ") || line.starts_with(&" ".repeat(12)))
}

/// Whether `text` is a full line of `xxd -i` output, with more bytes to follow.
fn is_full_array_line(text: &str) -> bool {
    text.starts_with("  0x")
        && text.trim_end().ends_with(',')
        && text.matches(',').count() == XXD_ARRAY_BYTES_PER_LINE
}

fn unknown_format(problem: &dyn std::fmt::Display) -> CaptureError {
    CaptureError::File(format!(
        "the input is neither pcap nor pcapng nor hex text: {problem}"
    ))
}

fn too_long() -> String {
    format!("it is longer than {MAX_FRAME} bytes")
}

//! Reads pcap and pcapng files one record at a time. This module enforces size limits and leaves
//! record parsing to `pcap-parser`.

use std::io::Read as _;

use jiff::Timestamp;
use pcap_parser::{
    Block, EPB_MAGIC, IDB_MAGIC, LegacyPcapBlock, Linktype, PcapError, PcapHeader, SHB_MAGIC,
    SPB_MAGIC, nom, parse_block_be, parse_block_le, parse_pcap_frame, parse_pcap_frame_be,
    parse_pcap_frame_modified, parse_pcap_header,
};

use super::{
    input::{CaptureError, Input, MAX_FRAME},
    link::{CapturedFrame, Link},
};

/// Maximum pcapng block size in bytes. This must also accommodate decryption secrets blocks.
const MAX_BLOCK: usize = 16 << 20;
/// Maximum size of a block that we parse, in bytes. Options can expand up to eightfold when parsed.
const MAX_PARSED_BLOCK: usize = 4 * MAX_FRAME;
/// Maximum number of interfaces per pcapng section, to bound memory use.
const MAX_INTERFACES: usize = 65_536;
/// Minimum pcapng block size in bytes: the type plus the leading and trailing length fields.
const MIN_BLOCK: usize = 12;
/// The type of pcapng's obsolete Packet Block.
const OBSOLETE_PACKET: u32 = 2;
/// The offset of a block's leading length field.
const LENGTH_OFFSET: usize = 4;
/// The offset of the byte-order magic in a section header.
const BOM_OFFSET: usize = 8;
/// The byte-order magic as it appears when read in the wrong byte order.
const SWAPPED_BOM_MAGIC: u32 = 0x4d3c_2b1a;

type ParseRecord = fn(&[u8]) -> nom::IResult<&[u8], LegacyPcapBlock<'_>, PcapError<&[u8]>>;

/// Reads a pcap or pcapng file one record at a time.
struct RecordReader<'a> {
    input: Input<'a>,
    format: &'static str,
    record: Vec<u8>,
    /// The offset of the current record in the file, in bytes.
    offset: u64,
}

impl<'a> RecordReader<'a> {
    fn new(input: Input<'a>, format: &'static str) -> Self {
        Self {
            input,
            format,
            record: Vec::new(),
            offset: 0,
        }
    }

    /// Reads the first `length` bytes of the next record; `false` at the end of the file.
    fn advance(&mut self, length: usize) -> Result<bool, CaptureError> {
        self.offset += self.record.len() as u64;
        self.record.clear();
        self.fill(length)
    }

    /// Reads until the current record has `needed` bytes. Returns `false` on EOF at a record
    /// boundary, and an error on EOF mid-record.
    fn fill(&mut self, needed: usize) -> Result<bool, CaptureError> {
        let missing = needed.saturating_sub(self.record.len()) as u64;
        (&mut self.input)
            .take(missing)
            .read_to_end(&mut self.record)
            .map_err(|error| self.fatal(&format!("cannot be read: {error}")))?;
        let available = self.record.len();
        if available > 0 && available < needed {
            return Err(CaptureError::File(format!(
                "the {} file is cut short: the record at offset {} needs {needed} bytes, but \
                 only {available} are left",
                self.format, self.offset
            )));
        }
        Ok(available > 0)
    }

    /// Fails if a record claims more than `limit` bytes. Called before the record's content is
    /// read.
    fn check_length(&self, length: usize, limit: usize) -> Result<(), CaptureError> {
        if length <= limit {
            return Ok(());
        }
        Err(self.fatal(&format!(
            "claims {length} bytes, more than the limit of {limit}: the file is damaged"
        )))
    }

    fn describe(&self, problem: &str) -> String {
        let format = self.format;
        let offset = self.offset;
        format!("the {format} record at offset {offset} {problem}")
    }

    /// An error that ends the reading of the whole file.
    fn fatal(&self, problem: &str) -> CaptureError {
        CaptureError::File(self.describe(problem))
    }

    fn malformed(&self, problem: &str) -> CaptureError {
        self.fatal(&format!("is malformed: {problem}"))
    }

    fn frame(
        &self,
        link_type: Linktype,
        captured: &[u8],
        length: u32,
        time: Option<Timestamp>,
    ) -> Result<Option<CapturedFrame>, CaptureError> {
        self.check_length(captured.len(), MAX_FRAME)?;
        let frame = Link::from_link_type(link_type)
            .and_then(|link| link.frame(captured, length as usize))
            .map_err(|problem| CaptureError::Frame(self.describe(&problem)))?;
        Ok(Some(CapturedFrame { time, ..frame }))
    }
}

/// Builds a timestamp from `seconds` since the epoch plus `ticks`.
fn timestamp(seconds: i64, ticks: u64, ticks_per_second: u64) -> Option<Timestamp> {
    let nanos = (i128::from(ticks) * 1_000_000_000).checked_div(ticks_per_second.into())?;
    let extra_seconds = i64::try_from(nanos / 1_000_000_000).ok()?;
    let seconds = seconds.checked_add(extra_seconds)?;
    let subsecond_nanos = i32::try_from(nanos % 1_000_000_000).ok()?;
    Timestamp::new(seconds, subsecond_nanos).ok()
}

/// A pcap file reader.
pub(super) struct Pcap<'a> {
    file: RecordReader<'a>,
    header: PcapHeader,
}

impl<'a> Pcap<'a> {
    pub(super) fn new(input: Input<'a>) -> Result<Self, CaptureError> {
        let mut file = RecordReader::new(input, "pcap");
        file.advance(PcapHeader::new().size())?;
        let (_, header) = parse_pcap_header(&file.record)
            .map_err(|_| file.malformed("its magic number is unknown"))?;
        Link::from_link_type(header.network).map_err(|problem| file.fatal(&problem))?;
        Ok(Self { file, header })
    }

    pub(super) fn next_frame(&mut self) -> Result<Option<CapturedFrame>, CaptureError> {
        let Self { file, header } = self;
        // The "modified" pcap format of some old Linux tools has a longer record header.
        let (parse, header_length): (ParseRecord, _) = if header.is_modified_format() {
            (parse_pcap_frame_modified, 24)
        } else if header.is_bigendian() {
            (parse_pcap_frame_be, 16)
        } else {
            (parse_pcap_frame, 16)
        };
        if !file.advance(header_length)? {
            return Ok(None);
        }

        // Given only the record header, the parser reports how many more bytes it needs.
        if let Err(nom::Err::Incomplete(nom::Needed::Size(captured_length))) = parse(&file.record) {
            file.check_length(captured_length.get(), MAX_FRAME)?;
            file.fill(header_length + captured_length.get())?;
        }
        let (_, record) =
            parse(&file.record).map_err(|_| file.malformed("its length is invalid"))?;
        let ticks_per_second = if header.is_nanosecond_precision() {
            1_000_000_000
        } else {
            1_000_000
        };
        let time = timestamp(
            record.ts_sec.into(),
            record.ts_usec.into(),
            ticks_per_second,
        );
        file.frame(header.network, record.data, record.origlen, time)
    }
}

/// A pcapng file reader.
pub(super) struct Pcapng<'a> {
    file: RecordReader<'a>,
    big_endian: bool,
    /// Interfaces declared in the current section.
    interfaces: Vec<Interface>,
}

struct Interface {
    link_type: Linktype,
    /// Maximum bytes captured per frame, or 0 for no limit.
    snapshot_length: u32,
    /// The resolution of timestamps; 0 if unknown.
    ticks_per_second: u64,
    /// Seconds to add to each timestamp.
    time_offset: i64,
}

impl<'a> Pcapng<'a> {
    pub(super) fn new(input: Input<'a>) -> Self {
        Self {
            file: RecordReader::new(input, "pcapng"),
            big_endian: false,
            interfaces: Vec::new(),
        }
    }

    pub(super) fn next_frame(&mut self) -> Result<Option<CapturedFrame>, CaptureError> {
        while let Some(kind) = self.next_block()? {
            // SHB: section header. IDB: interface description. SPB, EPB: simple or enhanced packet.
            match kind {
                SHB_MAGIC => self.interfaces.clear(),
                IDB_MAGIC | SPB_MAGIC | EPB_MAGIC => {
                    if let Some(frame) = self.parse_block()? {
                        return Ok(Some(frame));
                    }
                }
                OBSOLETE_PACKET => {
                    let problem = "is an obsolete packet block: convert the file with editcap";
                    return Err(CaptureError::Frame(self.file.describe(problem)));
                }
                // Skip blocks without frames, such as statistics and name resolution.
                _ => {}
            }
        }
        Ok(None)
    }

    /// Reads a whole block, and returns its type.
    fn next_block(&mut self) -> Result<Option<u32>, CaptureError> {
        if !self.file.advance(MIN_BLOCK)? {
            return Ok(None);
        }
        // The type of a section header reads the same in either byte order.
        let kind = self.u32_at(0);
        if kind == SHB_MAGIC {
            match self.u32_at(BOM_OFFSET) {
                pcap_parser::BOM_MAGIC => {}
                SWAPPED_BOM_MAGIC => self.big_endian = !self.big_endian,
                _ => return Err(self.file.malformed("its byte-order magic is unknown")),
            }
        }
        let length = self.u32_at(LENGTH_OFFSET) as usize;
        self.file.check_length(length, MAX_BLOCK)?;
        if length < MIN_BLOCK || !length.is_multiple_of(4) {
            return Err(self.file.malformed("its length is invalid"));
        }
        self.file.fill(length)?;
        if self.u32_at(length - 4) != self.u32_at(LENGTH_OFFSET) {
            return Err(self
                .file
                .malformed("its leading and trailing lengths differ"));
        }
        Ok(Some(kind))
    }

    /// Parses the current block. Packet blocks yield a frame, while interface descriptions are
    /// stored for later.
    fn parse_block(&mut self) -> Result<Option<CapturedFrame>, CaptureError> {
        let file = &self.file;
        file.check_length(file.record.len(), MAX_PARSED_BLOCK)?;
        let block = if self.big_endian {
            parse_block_be(&file.record)
        } else {
            parse_block_le(&file.record)
        };
        let (_, block) = block.map_err(|_| file.malformed("its content exceeds its length"))?;
        let interface_at = |index: u32| {
            let interface = self.interfaces.get(index as usize);
            interface.ok_or_else(|| file.malformed("it names an undeclared interface"))
        };
        // A block's data includes its padding.
        let unpadded =
            |data: &[u8], length: u32| data.get(..length as usize).unwrap_or(data).to_vec();
        match block {
            Block::EnhancedPacket(packet) => {
                let interface = interface_at(packet.if_id)?;
                let ticks = u64::from(packet.ts_high) << 32 | u64::from(packet.ts_low);
                let time = timestamp(interface.time_offset, ticks, interface.ticks_per_second);
                let captured = unpadded(packet.data, packet.caplen);
                file.frame(interface.link_type, &captured, packet.origlen, time)
            }
            Block::SimplePacket(packet) => {
                let interface = interface_at(0)?;
                let captured = match interface.snapshot_length {
                    0 => unpadded(packet.data, packet.origlen),
                    limit => unpadded(packet.data, packet.origlen.min(limit)),
                };
                file.frame(interface.link_type, &captured, packet.origlen, None)
            }
            Block::InterfaceDescription(_) if self.interfaces.len() == MAX_INTERFACES => {
                Err(file.malformed("its section describes more than 65536 interfaces"))
            }
            Block::InterfaceDescription(block) => {
                // `pcap-parser` always reads the time offset as little-endian, so it cannot be
                // trusted in a big-endian section.
                let is_time_unknown = self.big_endian && block.ts_offset() != 0;
                self.interfaces.push(Interface {
                    link_type: block.linktype,
                    snapshot_length: block.snaplen,
                    ticks_per_second: if is_time_unknown {
                        0
                    } else {
                        block.ts_resolution().unwrap_or(0)
                    },
                    time_offset: block.ts_offset(),
                });
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// The 32-bit number at byte `at` of the current block, in the section's byte order.
    fn u32_at(&self, at: usize) -> u32 {
        let bytes = self.file.record.get(at..).and_then(<[u8]>::first_chunk);
        let bytes = bytes.copied().unwrap_or_default();
        if self.big_endian {
            u32::from_be_bytes(bytes)
        } else {
            u32::from_le_bytes(bytes)
        }
    }
}

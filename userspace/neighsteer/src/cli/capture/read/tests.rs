//! Tests the pcap, pcapng and hex text readers, and provides helpers for building capture files.

use proptest::prelude::*;

use super::*;

/// The byte order of a capture file.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    Little,
    Big,
}

impl Order {
    pub(crate) fn encode_u32(self, value: u32) -> [u8; 4] {
        match self {
            Self::Little => value.to_le_bytes(),
            Self::Big => value.to_be_bytes(),
        }
    }

    pub(crate) fn encode_u16(self, value: u16) -> [u8; 2] {
        match self {
            Self::Little => value.to_le_bytes(),
            Self::Big => value.to_be_bytes(),
        }
    }
}

const MICROSECOND_MAGIC: u32 = 0xa1b2_c3d4;
const NANOSECOND_MAGIC: u32 = 0xa1b2_3c4d;
const ETHERNET: u32 = 1;
/// A link type that the readers do not support.
const RAW_IP: u16 = 101;
const NO_SNAPSHOT_LIMIT: u32 = 0;

const SECTION_BLOCK: u32 = 0x0a0d_0d0a;
const INTERFACE_BLOCK: u32 = 1;
const SIMPLE_PACKET_BLOCK: u32 = 3;
const ENHANCED_PACKET_BLOCK: u32 = 6;

pub(crate) const LITTLE_ENDIAN: Order = Order::Little;
pub(crate) const BIG_ENDIAN: Order = Order::Big;

pub(crate) fn pcap(order: Order, magic: u32, link_type: u32, frames: &[&[u8]]) -> Vec<u8> {
    let mut file = Vec::new();
    file.extend(order.encode_u32(magic));

    // Version 2.4.
    file.extend(order.encode_u16(2));
    file.extend(order.encode_u16(4));

    // Time zone, timestamp accuracy, snapshot length and link type.
    for word in [0, 0, 65_535, link_type] {
        file.extend(order.encode_u32(word));
    }
    for frame in frames {
        append_record(order, frame, frame.len(), &mut file);
    }
    file
}

fn append_record(order: Order, frame: &[u8], length: usize, file: &mut Vec<u8>) {
    // Seconds, fraction of a second, captured length and on-wire length.
    for word in [1_700_000_000, 0, frame.len() as u32, length as u32] {
        file.extend(order.encode_u32(word));
    }
    file.extend(frame);
}

/// Builds a pcapng block. The type and two length fields add 12 bytes to the padded body.
pub(crate) fn block(order: Order, kind: u32, body: &[u8]) -> Vec<u8> {
    let padded = body.len().next_multiple_of(4);
    let length = order.encode_u32(padded as u32 + 12);
    let mut block = Vec::new();
    block.extend(order.encode_u32(kind));
    block.extend(length);
    block.extend(body);
    block.resize(8 + padded, 0);
    block.extend(length);
    block
}

pub(crate) fn section_header(order: Order) -> Vec<u8> {
    // Byte-order magic, version 1.0 and an unspecified section length.
    let mut body = order.encode_u32(0x1a2b_3c4d).to_vec();
    body.extend(order.encode_u16(1));
    body.extend(order.encode_u16(0));
    body.extend([0xff; 8]);
    block(order, SECTION_BLOCK, &body)
}

pub(crate) fn interface(order: Order, link_type: u16, snapshot_length: u32) -> Vec<u8> {
    let mut body = order.encode_u16(link_type).to_vec();
    body.extend(order.encode_u16(0));
    body.extend(order.encode_u32(snapshot_length));
    block(order, INTERFACE_BLOCK, &body)
}

/// Builds an Enhanced Packet Block. `length` is the on-wire length.
pub(crate) fn enhanced_packet(order: Order, interface: u32, frame: &[u8], length: u32) -> Vec<u8> {
    // The two zeros are the timestamp.
    let words = [interface, 0, 0, frame.len() as u32, length];
    let mut body: Vec<u8> = words
        .into_iter()
        .flat_map(|word| order.encode_u32(word))
        .collect();
    body.extend(frame);
    block(order, ENHANCED_PACKET_BLOCK, &body)
}

fn ethernet_interface(order: Order) -> Vec<u8> {
    interface(order, ETHERNET as u16, NO_SNAPSHOT_LIMIT)
}

/// Builds a packet block with an untruncated frame on the first interface.
fn packet_block(order: Order, frame: &[u8]) -> Vec<u8> {
    enhanced_packet(order, 0, frame, frame.len() as u32)
}

/// Reads a whole capture, and returns its frames and all errors.
fn read_all(file: &[u8]) -> (Vec<Vec<u8>>, Vec<String>) {
    let mut frames = Vec::new();
    let mut errors = Vec::new();
    let mut capture = match Capture::new(file) {
        Ok(capture) => capture,
        Err(error) => return (frames, vec![error.to_string()]),
    };
    loop {
        match capture.next_frame() {
            Ok(Some(frame)) => frames.push(frame.bytes),
            Ok(None) => return (frames, errors),
            Err(error) => {
                errors.push(error.to_string());
                if !matches!(error, CaptureError::Frame(_)) {
                    return (frames, errors);
                }
            }
        }
    }
}

fn read_valid(file: &[u8]) -> Vec<Vec<u8>> {
    let (frames, errors) = read_all(file);
    assert_eq!(errors, Vec::<String>::new());
    frames
}

/// A reader that yields one byte at a time, like a slow pipe.
struct OneByteReader<'a>(&'a [u8]);

impl Read for OneByteReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match (self.0.split_first(), buffer.first_mut()) {
            (Some((byte, rest)), Some(space)) => {
                *space = *byte;
                self.0 = rest;
                Ok(1)
            }
            _ => Ok(0),
        }
    }
}

const FRAME_ONE: &[u8] = b"frame one";
const FRAME_TWO: &[u8] = b"and two";

#[test]
fn reads_pcap_in_either_byte_order_and_precision() {
    for order in [LITTLE_ENDIAN, BIG_ENDIAN] {
        for magic in [MICROSECOND_MAGIC, NANOSECOND_MAGIC] {
            let file = pcap(order, magic, ETHERNET, &[FRAME_ONE, FRAME_TWO, b""]);
            assert_eq!(read_valid(&file), [FRAME_ONE, FRAME_TWO, b""]);
        }
    }
}

#[test]
fn reads_pcapng_with_mixed_byte_order_sections() {
    let file = [
        section_header(LITTLE_ENDIAN),
        ethernet_interface(LITTLE_ENDIAN),
        packet_block(LITTLE_ENDIAN, FRAME_ONE),
        block(LITTLE_ENDIAN, 0x0bad, b"a block of an unknown type"),
        section_header(BIG_ENDIAN),
        ethernet_interface(BIG_ENDIAN),
        packet_block(BIG_ENDIAN, FRAME_TWO),
    ]
    .concat();
    assert_eq!(read_valid(&file), [FRAME_ONE, FRAME_TWO]);
}

#[test]
fn simple_packet_block_respects_snapshot_length() {
    let snapshot_length = 5;
    let simple = || {
        let length = FRAME_ONE.len() as u32;
        let body = [LITTLE_ENDIAN.encode_u32(length).as_slice(), FRAME_ONE].concat();
        block(LITTLE_ENDIAN, SIMPLE_PACKET_BLOCK, &body)
    };
    let file = [
        section_header(LITTLE_ENDIAN),
        interface(LITTLE_ENDIAN, ETHERNET as u16, snapshot_length),
        simple(),
    ]
    .concat();
    assert_eq!(read_valid(&file), [&FRAME_ONE[..snapshot_length as usize]]);
    let file = [
        section_header(LITTLE_ENDIAN),
        ethernet_interface(LITTLE_ENDIAN),
        simple(),
    ]
    .concat();
    assert_eq!(read_valid(&file), [FRAME_ONE]);
}

#[test]
fn wire_length_is_preserved() {
    let mut file = pcap(LITTLE_ENDIAN, MICROSECOND_MAGIC, ETHERNET, &[]);
    append_record(LITTLE_ENDIAN, FRAME_ONE, 1500, &mut file);
    let mut capture = Capture::new(file.as_slice()).unwrap();
    let frame = capture.next_frame().unwrap().unwrap();
    assert_eq!((&*frame.bytes, frame.length), (FRAME_ONE, 1500));
}

#[test]
fn hex_lines_may_have_separators_comments_and_a_prefix() {
    let text = "# two frames\n\n0a0B0c\n  0x0a:0b:0c # the same\r\n0a-0b 0c\t\n0a0b.0c";
    assert_eq!(read_valid(text.as_bytes()), vec![[10, 11, 12]; 4]);
}

/// A 20-byte frame in Wireshark's dump format.
const ROWS: [&str; 2] = [
    "0000   00 01 02 03 04 05 06 07 08 09 0a 0b 08 06 0e 0f",
    "0010   10 11 12 13",
];

#[test]
fn reads_dumps_with_blank_lines_and_bare_c_arrays() {
    let frame = read_valid(ROWS.join("\n").as_bytes());
    assert_eq!(frame[0].len(), 20);
    assert_eq!(read_valid(ROWS.join("\n\n").as_bytes()), frame);
    let array = "  0x00, 0x01, 0x02, 0x03, 0x04, 0x05, 0x06, 0x07, 0x08, 0x09, 0x0a, 0x0b,\n  \
                 0x08, 0x06, 0x0e, 0x0f, 0x10, 0x11, 0x12, 0x13\n";
    assert_eq!(
        read_valid(array.repeat(2).as_bytes()),
        [&frame[..], &frame].concat()
    );
}

#[test]
fn typo_in_frame_before_dump_is_reported() {
    let text = format!("{}zz\n{}", "0a".repeat(41), ROWS.join("\n"));
    let (frames, errors) = read_all(text.as_bytes());
    assert_eq!((frames.len(), errors.len()), (1, 1), "{errors:?}");
    assert!(errors[0].starts_with("line 1 "), "{errors:?}");
}

#[test]
fn rejects_32_bit_words_but_accepts_mac_with_leading_zeros() {
    let (frames, errors) = read_all(b"000000 ffffffff 4202ffff\n000008 030012ac\n00000c\n");
    assert_eq!((frames.len(), errors.len()), (0, 1), "{errors:?}");
    let line = format!("0000 5e 00 01 01 {}", "02".repeat(36));
    assert_eq!(read_valid(line.as_bytes())[0][..3], [0, 0, 0x5e]);
}

#[test]
fn invalid_hex_lines_are_reported_and_skipped() {
    let (frames, errors) = read_all(b"0a\n0a0\n\nxyz\n0b 0 c\n0c");
    assert_eq!(frames, [[10], [12]]);
    assert_eq!(
        errors,
        [
            "line 2 is not a frame in hex: the byte that ends at column 3 has only one digit",
            "line 4 is not a frame in hex: column 1 contains 'x'",
            "line 5 is not a frame in hex: the byte that ends at column 4 has only one digit",
        ]
    );
}

#[test]
fn oversized_line_is_rejected() {
    let mut text = b"0a\n".to_vec();
    text.resize(8 * MAX_FRAME, b'0');
    text.extend(b"\n0b\n");
    let (frames, errors) = read_all(&text);
    assert_eq!(frames, [[10], [11]]);
    assert_eq!(
        errors,
        ["line 2 is not a frame in hex: it is longer than 262144 bytes"]
    );
}

#[test]
fn empty_input_yields_no_frames() {
    assert_eq!(read_valid(b""), Vec::<Vec<u8>>::new());
}

#[test]
fn unknown_format_is_rejected() {
    let (_, errors) = read_all(b"\x7fELF\x02\x01\x01\0");
    assert_eq!(
        errors,
        [
            "the input is neither pcap nor pcapng nor hex text: it starts with the bytes 7f454c46; \
         unpack it, or save it as UTF-8"
        ]
    );
}

#[test]
fn hex_in_another_encoding_is_rejected() {
    for text in [
        &b"0\0a\0\n\0"[..],
        b"\x000\0a\0\n",
        b"\xff\xfe\0\x000\0\0\0a\0\0\0",
        b"\xff\xfe0\0a\x000",
        b"0a # caf\xe9\n",
    ] {
        let (frames, errors) = read_all(text);
        assert!(frames.is_empty(), "{text:x?}");
        assert!(errors[0].ends_with("save it as UTF-8"), "{errors:?}");
    }
}

#[test]
fn any_line_ending_separates_frames() {
    let text = "\u{feff}# three\r0a\r0b\r\n\u{feff}0c\r";
    assert_eq!(read_valid(text.as_bytes()), [[10], [11], [12]]);
}

#[test]
fn pcap_with_unsupported_link_type_is_rejected() {
    let (_, errors) = read_all(&pcap(
        LITTLE_ENDIAN,
        MICROSECOND_MAGIC,
        RAW_IP.into(),
        &[FRAME_ONE],
    ));
    assert_eq!(
        errors,
        [
            "the pcap record at offset 0 has link type 101, which is not supported: capture on an \
             Ethernet interface or on `any`"
        ]
    );
}

#[test]
fn unsupported_pcapng_frames_are_reported_and_skipped() {
    let raw_ip_interface = 1;
    let file = [
        section_header(LITTLE_ENDIAN),
        ethernet_interface(LITTLE_ENDIAN),
        interface(LITTLE_ENDIAN, RAW_IP, NO_SNAPSHOT_LIMIT),
        enhanced_packet(
            LITTLE_ENDIAN,
            raw_ip_interface,
            FRAME_TWO,
            FRAME_TWO.len() as u32,
        ),
        packet_block(LITTLE_ENDIAN, FRAME_ONE),
    ]
    .concat();
    let (frames, errors) = read_all(&file);
    assert_eq!(frames, [FRAME_ONE]);
    assert!(
        errors[0].contains("at offset 68 has link type 101"),
        "{errors:?}"
    );
}

#[test]
fn truncated_file_yields_complete_frames_then_error() {
    // The second record starts at 49: file header (24), record header (16) and `FRAME_ONE` (9).
    let file = pcap(
        LITTLE_ENDIAN,
        MICROSECOND_MAGIC,
        ETHERNET,
        &[FRAME_ONE, FRAME_TWO],
    );
    let (frames, errors) = read_all(&file[..file.len() - 1]);
    assert_eq!(frames, [FRAME_ONE]);
    assert_eq!(
        errors,
        [
            "the pcap file is cut short: the record at offset 49 needs 23 bytes, but only \
             22 are left"
        ]
    );
    let (frames, errors) = read_all(&file[..file.len() - 20]);
    assert_eq!(frames, [FRAME_ONE]);
    assert_eq!(
        errors,
        [
            "the pcap file is cut short: the record at offset 49 needs 16 bytes, but only \
             3 are left"
        ]
    );
    let (_, errors) = read_all(&file[..10]);
    assert_eq!(
        errors,
        [
            "the pcap file is cut short: the record at offset 0 needs 24 bytes, but only \
             10 are left"
        ]
    );

    let file = [
        section_header(BIG_ENDIAN),
        ethernet_interface(BIG_ENDIAN),
        packet_block(BIG_ENDIAN, FRAME_ONE),
        packet_block(BIG_ENDIAN, FRAME_TWO),
    ]
    .concat();
    let (frames, errors) = read_all(&file[..file.len() - 4]);
    assert_eq!(frames, [FRAME_ONE]);
    assert_eq!(
        errors,
        [
            "the pcapng file is cut short: the record at offset 92 needs 40 bytes, but only \
             36 are left"
        ]
    );
}

#[test]
fn corrupt_length_is_rejected_before_reading_body() {
    let mut file = pcap(LITTLE_ENDIAN, MICROSECOND_MAGIC, ETHERNET, &[FRAME_ONE]);
    // The high byte of the captured length, after the 24-byte file header.
    file[24 + 11] = 0x7f;
    let (_, errors) = read_all(&file);
    assert!(errors[0].contains("claims 2130706441 bytes"), "{errors:?}");

    let mut file = [
        section_header(LITTLE_ENDIAN),
        ethernet_interface(LITTLE_ENDIAN),
    ]
    .concat();
    // The length of the block after the 28-byte section header. It must be a multiple of 4.
    file[28 + 4] = 21;
    let (_, errors) = read_all(&file);
    assert!(errors[0].contains("its length is invalid"), "{errors:?}");
}

#[test]
fn frame_on_undeclared_interface_is_rejected() {
    let file = [
        section_header(LITTLE_ENDIAN),
        packet_block(LITTLE_ENDIAN, FRAME_ONE),
    ]
    .concat();
    let (_, errors) = read_all(&file);
    assert!(errors[0].contains("an undeclared interface"), "{errors:?}");
}

#[test]
fn single_byte_reads_yield_same_frames() {
    for file in [
        pcap(
            BIG_ENDIAN,
            MICROSECOND_MAGIC,
            ETHERNET,
            &[FRAME_ONE, FRAME_TWO],
        ),
        [
            section_header(LITTLE_ENDIAN),
            ethernet_interface(LITTLE_ENDIAN),
            packet_block(LITTLE_ENDIAN, FRAME_ONE),
        ]
        .concat(),
        b"0a0b\n0c".to_vec(),
    ] {
        let mut capture = Capture::new(OneByteReader(&file)).unwrap();
        let mut frames = Vec::new();
        while let Some(frame) = capture.next_frame().unwrap() {
            frames.push(frame.bytes);
        }
        assert_eq!(frames, read_valid(&file));
    }
}

proptest! {
    /// Prefixes the random bytes with a valid header so that they reach the block parsers.
    #[test]
    fn reader_never_panics_on_arbitrary_input(
        start in prop::sample::select(vec![
            Vec::new(),
            pcap(LITTLE_ENDIAN, MICROSECOND_MAGIC, ETHERNET, &[]),
            [section_header(BIG_ENDIAN), ethernet_interface(BIG_ENDIAN)].concat(),
            [section_header(LITTLE_ENDIAN), ethernet_interface(LITTLE_ENDIAN), packet_block(LITTLE_ENDIAN, FRAME_ONE)].concat(),
        ]),
        // The pcapng block type.
        kind in prop::sample::select(vec![1u32, 2, 3, 4, 5, 6, 10, 0x0bad, 0x0a0d_0d0a]),
        body in prop::collection::vec(any::<u8>(), 0..64),
        flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let mut file = [start, block(LITTLE_ENDIAN, kind, &body), body].concat();
        for (index, byte) in flips {
            let at = index.index(file.len());
            file[at] = byte;
        }
        read_all(&file);
    }
}

#[test]
fn section_with_too_many_interfaces_is_rejected() {
    let mut file = section_header(LITTLE_ENDIAN);
    let interface = ethernet_interface(LITTLE_ENDIAN);
    let frame = enhanced_packet(LITTLE_ENDIAN, 65_535, FRAME_ONE, FRAME_ONE.len() as u32);
    file.extend(interface.repeat(65_536));
    file.extend(&frame);
    assert_eq!(read_valid(&file), [FRAME_ONE]);
    // Each section has its own interfaces.
    file.extend([section_header(LITTLE_ENDIAN), interface.clone()].concat());
    assert_eq!(read_valid(&file).len(), 1);
    file.extend(interface.repeat(65_536));
    let (frames, errors) = read_all(&file);
    assert_eq!(frames.len(), 1);
    assert!(
        errors[0].contains("more than 65536 interfaces"),
        "{errors:?}"
    );
}

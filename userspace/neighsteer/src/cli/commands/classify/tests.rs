//! Tests the output formats, argument validation and I/O error handling of `neighsteer classify`.

use std::{cell::RefCell, io::Write};

use clap::Parser;

use super::*;
use crate::cli::{
    capture::read::tests::{LITTLE_ENDIAN, enhanced_packet, interface, pcap, section_header},
    output::{Format, terminal::Terminal},
};

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    args: ClassifyArgs,
}

pub(super) const BRIDGE_MAC_FLAG: &str = "--bridge-mac=02:42:ac:12:00:03";

/// One frame of each kind, addressed to the bridge MAC or to broadcast.
const FRAMES: &str = "\
# ARP reply
0242ac120003 0242ac120063 0806 0001080006040002 0242ac120063 ac120063 0242ac120003 ac120003
# who-has, broadcast
ffffffffffff 0242ac120063 0806 0001080006040001 0242ac120063 ac120063 000000000000 ac120003
# ARP, truncated, VLAN 5
0242ac120003 0242ac120063 81000005 0806 0001080006040002
# Neighbor Advertisement, hop limit 64, code 1, 8 bytes
0242ac120003 0242ac120063 86dd 6000000000083a40 fd000000000000000000000000000099 fd000000000000000000000000000003 8801000060000000
# IPv4
0242ac120003 0242ac120063 0800 4500
";

const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
const LINK_TYPE_ETHERNET: u16 = 1;
const PCAP_MAGIC: u32 = 0xa1b2_c3d4;

type PrintResult = anyhow::Result<Summary>;

fn all_readable(frames: u64) -> Summary {
    Summary {
        frames,
        error: None,
    }
}

/// Classifies without a policy.
fn print_to(writer: &mut dyn Write, format: Format, input: impl Read) -> PrintResult {
    print_all(None, input, &mut Output::new(format, writer))
}

pub(super) fn run_classify(
    flags: &[&str],
    format: Format,
    input: impl Read,
) -> (String, PrintResult) {
    let args = Cli::try_parse_from(["classify"].iter().chain(flags));
    let policy = args.unwrap().args.policy.policy();
    let mut bytes = Vec::new();
    let mut output = Output::new(format, &mut bytes);
    let result = print_all(policy.as_ref(), input, &mut output);
    (String::from_utf8(bytes).unwrap(), result)
}

#[test]
fn text_output_has_one_line_per_frame() {
    let (output, result) = run_classify(&[BRIDGE_MAC_FLAG], Format::Text, FRAMES.as_bytes());
    insta::assert_snapshot!(output);
    assert_eq!(result.unwrap(), all_readable(5));
}

#[test]
fn json_output_has_one_object_per_frame() {
    let (output, result) = run_classify(
        &[BRIDGE_MAC_FLAG, "--vlan=5"],
        Format::Json,
        FRAMES.as_bytes(),
    );
    insta::assert_snapshot!(output);
    assert_eq!(result.unwrap(), all_readable(5));
}

#[test]
fn frames_are_undecided_without_bridge_mac() {
    let (output, result) = run_classify(&[], Format::Text, FRAMES.as_bytes());
    result.unwrap();
    assert!(
        output.lines().all(|line| line.contains(" undecided ")),
        "{output}"
    );
}

#[test]
fn invalid_policy_flags_are_rejected() {
    for flags in [
        vec!["--vlan=5"],
        vec![BRIDGE_MAC_FLAG, "--vlan=0"],
        vec![BRIDGE_MAC_FLAG, "--vlan=4095"],
        vec!["--bridge-mac=02:42"],
    ] {
        assert!(
            Cli::try_parse_from(["classify"].iter().chain(&flags)).is_err(),
            "{flags:?}"
        );
    }
}

#[test]
fn valid_frames_around_invalid_line_are_printed() {
    let text = "ffffffffffff0242ac1200630806\n123\nffffffffffff0242ac1200630800";
    let (output, result) = run_classify(&[BRIDGE_MAC_FLAG], Format::Text, text.as_bytes());
    insta::assert_snapshot!(output, @r"
         1  arp-other               flood      truncated  02:42:ac:12:00:63 > ff:ff:ff:ff:ff:ff
         3  not-neighbour           normal     -  02:42:ac:12:00:63 > ff:ff:ff:ff:ff:ff
    ");
    let expected_error = "1 of 3 frames cannot be read, starting with frame 2: line 2 is not a frame in hex: \
         the byte that ends at column 3 has only one digit";
    assert_eq!(
        result.unwrap(),
        Summary {
            frames: 3,
            error: Some(expected_error.to_owned())
        }
    );
}

#[test]
fn truncated_pcap_prints_frames_then_reports_offset() {
    let frame = [[0xff; 12].as_slice(), &ETHERTYPE_ARP].concat();
    let file = pcap(
        LITTLE_ENDIAN,
        PCAP_MAGIC,
        LINK_TYPE_ETHERNET.into(),
        &[&frame, &frame],
    );
    let (output, result) = run_classify(&[BRIDGE_MAC_FLAG], Format::Text, &file[..file.len() - 5]);
    assert_eq!(output.lines().count(), 1, "{output}");
    let error = result.unwrap_err();
    assert_eq!(
        format!("{error:#}"),
        "stopped after frame 1: the pcap file is cut short: the record at offset 54 needs 30 \
         bytes, but only 25 are left"
    );
}

#[test]
fn truncated_frame_shows_captured_length() {
    let frame = [[0xff; 12].as_slice(), &ETHERTYPE_ARP].concat();
    let snapshot_length = 14;
    let interface_id = 0;
    let wire_length = 60;
    // The blocks of a pcapng file.
    let file = [
        section_header(LITTLE_ENDIAN),
        interface(LITTLE_ENDIAN, LINK_TYPE_ETHERNET, snapshot_length),
        enhanced_packet(LITTLE_ENDIAN, interface_id, &frame, wire_length),
    ]
    .concat();
    let (output, result) = run_classify(&[], Format::Text, file.as_slice());
    result.unwrap();
    insta::assert_snapshot!(output, @"     1  arp-other               undecided  truncated,odd-sender  1970-01-01T00:00:00.000000Z  ff:ff:ff:ff:ff:ff > ff:ff:ff:ff:ff:ff  (14 of 60 bytes captured)");
}

/// A writer that fails with `BrokenPipe` after accepting the given number of bytes.
struct ClosingPipe {
    capacity: usize,
}

impl Write for ClosingPipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.capacity == 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let written = bytes.len().min(self.capacity);
        self.capacity -= written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn broken_pipe_is_detected_and_stops_output() {
    for format in [Format::Text, Format::Json] {
        for capacity in [0, 10, 100, 20_000] {
            let text = FRAMES.repeat(1_000);
            let mut output = Terminal::new(ClosingPipe { capacity });
            print_to(&mut output, format, text.as_bytes()).unwrap_err();
            assert!(output.is_pipe_broken(), "{capacity}");
        }
    }
}

/// A writer that behaves like a full disk.
struct FullDisk;

impl Write for FullDisk {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::StorageFull.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn write_error_is_reported() {
    let error = print_to(&mut FullDisk, Format::Text, FRAMES.as_bytes()).unwrap_err();
    assert_eq!(error.to_string(), "cannot write the verdicts");
}

/// Simulates a live capture. Each read asserts that all earlier frames have been printed.
struct LiveCapture<'a> {
    lines: std::slice::Iter<'a, &'a str>,
    shown: &'a RefCell<Vec<u8>>,
    lines_sent: usize,
}

impl Read for LiveCapture<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let shown = self
            .shown
            .borrow()
            .iter()
            .filter(|byte| **byte == b'\n')
            .count();
        assert_eq!(shown, self.lines_sent);
        let Some(line) = self.lines.next() else {
            return Ok(0);
        };
        self.lines_sent += 1;
        buffer[..line.len()].copy_from_slice(line.as_bytes());
        Ok(line.len())
    }
}

struct SharedBuffer<'a>(&'a RefCell<Vec<u8>>);

impl Write for SharedBuffer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn frames_are_printed_as_they_arrive() {
    let shown = RefCell::new(Vec::new());
    let live = LiveCapture {
        lines: ["0a0b\n", "0c0d\n", "0e\n"].iter(),
        shown: &shown,
        lines_sent: 0,
    };
    let outcome = print_to(&mut SharedBuffer(&shown), Format::Text, live);
    assert_eq!(outcome.unwrap(), all_readable(3));
}

#[test]
fn missing_file_error_includes_path() {
    let args = Cli::try_parse_from(["classify", "/nonexistent.pcap"])
        .unwrap()
        .args;
    let error = read::open(args.file.as_deref()).err().unwrap();
    assert_eq!(error.to_string(), "cannot open /nonexistent.pcap");
}

#[test]
fn recorded_ovn_probes_and_replies_pass_all_checks() {
    let capture = neighsteer_ovn::fixtures::Recorded::STALE_PROBES;
    let (output, result) = run_classify(&[BRIDGE_MAC_FLAG], Format::Json, capture);
    assert_eq!(result.unwrap(), all_readable(60));
    assert_eq!(output.matches(r#""notes":[]"#).count(), 60, "{output}");
}

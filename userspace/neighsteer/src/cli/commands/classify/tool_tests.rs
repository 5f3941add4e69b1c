//! Files that other tools wrote. Those named `real-*` show the same ARP request and Neighbor Solicitation.

use std::fs;

use serde_json::{Value, json};

use super::tests::{BRIDGE, run_on};
use crate::cli::output::Format;

fn file(name: &str) -> Vec<u8> {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/capture");
    fs::read(format!("{corpus}/{name}")).unwrap()
}

/// The JSON of each frame, and the error text about unreadable frames.
fn classified(bytes: &[u8]) -> (Vec<Value>, String) {
    let (output, result) = run_on(&[BRIDGE], Format::Json, bytes);
    let frames = output.lines().map(|line| line.parse().unwrap()).collect();
    let error = result.map(|(_, unread)| unread.unwrap_or_default());
    (frames, error.unwrap_or_else(|error| format!("{error:#}")))
}

/// Kind, decision, failed checks, length and target of each frame.
fn summary(bytes: &[u8]) -> Vec<String> {
    let (frames, error) = classified(bytes);
    let fields = ["kind", "decision", "notes", "captured", "target_ip"];
    let line = |frame: &Value| {
        fields
            .map(|field| frame[field].to_string().replace('"', ""))
            .join(" ")
    };
    let error = Some(error).filter(|error| !error.is_empty());
    frames.iter().map(line).chain(error).collect()
}

const ARP: &str = "arp-request flood [] 42 172.18.0.1";
const NS: &str = "neighbor-solicitation flood [] 86 fd00::1";
const PADDED_ARP: &str = "arp-request flood [] 120 172.18.0.1";
const CUT_NS: &str = "neighbor-solicitation flood [] 64 null";
const COOKED: &[&str] = &[
    "arp-request undecided [] 42 172.18.0.1",
    "neighbor-solicitation undecided [] 86 fd00::1",
];

const FILES: &[(&str, &[&str])] = &[
    ("real-tcpdump.pcap", &[ARP, NS]),
    ("real-editcap.pcapng", &[ARP, NS]),
    ("real-editcap.pcapng.gz", &[ARP, NS]),
    ("real-editcap-ns.pcapng", &[ARP, NS]),
    ("real-editcap-modified.pcap", &[ARP, NS]),
    ("real-tcpdump-s64.pcap", &[ARP, CUT_NS]),
    ("real-tcpdump-any-sll.pcap", COOKED),
    ("real-tcpdump-any-sll2.pcap", COOKED),
    ("real-tcpdump-xx.txt", &[ARP, NS]),
    ("real-tcpdump-xx-ascii.txt", &[ARP, NS]),
    ("real-tcpdump-evv-xx.txt", &[ARP, NS]),
    ("real-tcpdump-s64-xx.txt", &[ARP, CUT_NS]),
    ("real-tcpdump-any-xx.txt", COOKED),
    ("real-tcpdump-any-sll-xx.txt", COOKED),
    ("real-tshark-x.txt", &[ARP, NS]),
    ("real-tshark-px.txt", &[ARP, NS]),
    ("real-xxd.txt", &[PADDED_ARP]),
    ("real-xxd-a.txt", &[PADDED_ARP]),
    ("real-xxd-p.txt", &[NS]),
    ("real-xxd-i.txt", &[NS]),
    ("real-hexdump-c.txt", &[PADDED_ARP]),
    ("real-od-ax.txt", &[PADDED_ARP]),
    ("real-od-tx1.txt", &[PADDED_ARP]),
    ("real-od-an.txt", &[NS]),
    ("made-wireshark-hex-dump.txt", &[ARP]),
    ("made-tcpdump-xx.txt", &[ARP]),
    ("made-snaplen-64.pcap", &[CUT_NS]),
    ("made-any-sll2.pcap", &["arp-reply undecided [] 42 null"]),
    ("made-arp.pcap.gz", &["arp-reply steer-arp [] 42 null"]),
];

#[test]
fn each_tools_file_gives_its_frames() {
    for (name, expected) in FILES {
        assert_eq!(summary(&file(name)), *expected, "{name}");
    }
}

#[test]
fn a_dump_gives_the_same_frames_when_it_is_saved_on_windows_or_pasted_from_a_page() {
    for (name, expected) in FILES.iter().filter(|(name, _)| name.ends_with(".txt")) {
        let text = String::from_utf8(file(name)).unwrap();
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(summary(&utf16), *expected, "{name}");
        assert_eq!(
            summary(text.replace('\t', "        ").as_bytes()),
            *expected,
            "{name}"
        );
        let coloured = text.replace(' ', "\x1b[0m\u{a0}\x1b[1;32m");
        assert_eq!(summary(coloured.as_bytes()), *expected, "{name}");
        if !name.contains("evv") {
            let squeezed = text
                .lines()
                .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
                .collect::<Vec<_>>()
                .join("\n");
            assert_eq!(summary(squeezed.as_bytes()), *expected, "{name}");
        }
    }
}

#[test]
fn a_dump_that_would_be_misread_is_refused_with_what_to_do() {
    for (name, advice) in [
        ("real-tcpdump-x.txt", "2 of 2 frames cannot be read"),
        ("real-tcpdump-x-ascii.txt", "use tcpdump's -xx or -XX"),
        ("real-hexdump.txt", "use `hexdump -C`"),
        ("real-od-x.txt", "words of several bytes"),
        ("real-od.txt", "words of several bytes"),
    ] {
        let (frames, error) = classified(&file(name));
        assert!(
            frames.is_empty() && error.contains(advice),
            "{name}: {frames:?} {error}"
        );
    }
    let (frames, error) = classified(b"07:46:36.666019 ARP, Request who-has 10.0.0.1\n");
    assert!(
        frames.is_empty() && error.contains("tcpdump prints hex with -xx"),
        "{error}"
    );
}

#[test]
fn a_dump_with_a_missing_row_is_an_error_and_the_next_dump_is_read() {
    for name in ["real-tcpdump-xx.txt", "real-tshark-x.txt"] {
        let text = String::from_utf8(file(name)).unwrap();
        let mut lines: Vec<_> = text.lines().collect();
        lines.remove(lines.iter().position(|line| line.contains("0010")).unwrap());
        let read = summary(lines.join("\n").as_bytes());
        assert_eq!((read.len(), &*read[0]), (2, NS));
        assert!(
            read[1].ends_with("its offset is 0020, but 16 bytes come before"),
            "{read:?}"
        );
    }
}

#[test]
fn plain_hex_that_starts_like_an_offset_is_one_frame() {
    let vrrp = "0000 5e00 0101 0242 ac12 0003 0806 0001 0800 0604 0001 0242 ac12 0003 ac12 0003 0000 \
         0000 0000 ac12 0001";
    assert_eq!(summary(vrrp.as_bytes()), [ARP.replace("flood", "normal")]);
}

#[test]
fn time_and_addresses_are_printed_in_any_precision() {
    let (frames, _) = classified(&file("real-tcpdump.pcap"));
    let expected = json!({
        "index": 1, "kind": "arp-request", "decision": "flood", "notes": [], "length": 42, "captured": 42,
        "time": "2026-12-26T13:04:49.328438Z", "source": "02:42:ac:12:00:03", "destination": "ff:ff:ff:ff:ff:ff",
        "sender_ip": "172.18.0.3", "sender_mac": "02:42:ac:12:00:03", "target_ip": "172.18.0.1",
    });
    assert_eq!(frames[0], expected);
    for name in ["real-editcap.pcapng", "real-editcap-ns.pcapng"] {
        assert_eq!(classified(&file(name)).0, frames, "{name}");
    }
}

#[test]
fn a_message_that_was_too_short_on_the_wire_fails_the_check_in_a_cut_capture_too() {
    let mut capture = file("made-snaplen-64.pcap");
    // The IPv6 payload length, after the headers of the file, the record and Ethernet.
    capture[24 + 16 + 14 + 5] = 16;
    assert_eq!(summary(&capture), [CUT_NS.replace("[]", "[too-short]")]);
}

#[test]
fn a_cut_gzip_file_is_an_error() {
    let capture = file("real-editcap.pcapng.gz");
    let (_, error) = classified(&capture[..capture.len() - 4]);
    assert!(error.contains("cannot"), "{error}");
}

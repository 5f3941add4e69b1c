//! Tests that `classify` can read captures and hex dumps from tcpdump, Wireshark, xxd and similar
//! tools. The `real-*` files are all based on the same ARP request and Neighbor Solicitation.

use std::fs;

use serde_json::{Value, json};

use super::tests::{BRIDGE_MAC_FLAG, run_classify};
use crate::cli::output::Format;

fn read_fixture(name: &str) -> Vec<u8> {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/capture");
    fs::read(format!("{corpus}/{name}")).unwrap()
}

/// Runs `classify` and returns each frame's JSON along with any error message.
fn classify_to_json(bytes: &[u8]) -> (Vec<Value>, String) {
    let (output, result) = run_classify(&[BRIDGE_MAC_FLAG], Format::Json, bytes);
    let frames = output.lines().map(|line| line.parse().unwrap()).collect();
    let error = match result {
        Ok(summary) => summary.error.unwrap_or_default(),
        Err(error) => format!("{error:#}"),
    };
    (frames, error)
}

/// Summarises each frame as its kind, decision, failed checks, length and target. An error message
/// follows as the last line.
fn summary(bytes: &[u8]) -> Vec<String> {
    let (frames, error) = classify_to_json(bytes);
    let fields = ["kind", "decision", "notes", "captured", "target_ip"];
    let line = |frame: &Value| {
        let [kind, decision, notes, captured, target] =
            fields.map(|field| frame[field].to_string().replace('"', ""));
        format!("{kind} {decision} notes={notes} captured={captured} target={target}")
    };
    let mut lines: Vec<String> = frames.iter().map(line).collect();
    if !error.is_empty() {
        lines.push(error);
    }
    lines
}

const ARP: &str = "arp-request flood notes=[] captured=42 target=172.18.0.1";
const NS: &str = "neighbor-solicitation flood notes=[] captured=86 target=fd00::1";
const PADDED_ARP: &str = "arp-request flood notes=[] captured=120 target=172.18.0.1";
const TRUNCATED_NS: &str = "neighbor-solicitation flood notes=[] captured=64 target=null";
/// Frames captured on `any` have a Linux "cooked" header, which lacks the destination MAC.
const COOKED: &[&str] = &[
    "arp-request undecided notes=[] captured=42 target=172.18.0.1",
    "neighbor-solicitation undecided notes=[] captured=86 target=fd00::1",
];

/// Each fixture, with the expected summary of its frames.
const FILES: &[(&str, &[&str])] = &[
    ("real-tcpdump.pcap", &[ARP, NS]),
    ("real-editcap.pcapng", &[ARP, NS]),
    ("real-editcap.pcapng.gz", &[ARP, NS]),
    ("real-editcap-ns.pcapng", &[ARP, NS]),
    ("real-editcap-modified.pcap", &[ARP, NS]),
    ("real-tcpdump-s64.pcap", &[ARP, TRUNCATED_NS]),
    ("real-tcpdump-any-sll.pcap", COOKED),
    ("real-tcpdump-any-sll2.pcap", COOKED),
    ("real-tcpdump-xx.txt", &[ARP, NS]),
    ("real-tcpdump-xx-ascii.txt", &[ARP, NS]),
    ("real-tcpdump-evv-xx.txt", &[ARP, NS]),
    ("real-tcpdump-s64-xx.txt", &[ARP, TRUNCATED_NS]),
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
    ("made-snaplen-64.pcap", &[TRUNCATED_NS]),
    (
        "made-any-sll2.pcap",
        &["arp-reply undecided notes=[] captured=42 target=null"],
    ),
    (
        "made-arp.pcap.gz",
        &["arp-reply steer-arp notes=[] captured=42 target=null"],
    ),
];

#[test]
fn all_supported_formats_are_parsed() {
    for (name, expected) in FILES {
        assert_eq!(summary(&read_fixture(name)), *expected, "{name}");
    }
}

#[test]
fn hex_dumps_survive_windows_encoding_and_copy_paste() {
    for (name, expected) in FILES.iter().filter(|(name, _)| name.ends_with(".txt")) {
        let text = String::from_utf8(read_fixture(name)).unwrap();
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(summary(&utf16), *expected, "{name}");
        assert_eq!(
            summary(text.replace('\t', "        ").as_bytes()),
            *expected,
            "{name}"
        );
        // Add terminal colour codes and non-breaking spaces.
        let coloured = text.replace(' ', "\x1b[0m\u{a0}\x1b[1;32m");
        assert_eq!(summary(coloured.as_bytes()), *expected, "{name}");
        // Collapse all whitespace, except in the verbose (`tcpdump -evv`) dump.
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
fn unsupported_dumps_are_rejected_with_advice() {
    for (name, advice) in [
        ("real-tcpdump-x.txt", "2 of 2 frames cannot be read"),
        ("real-tcpdump-x-ascii.txt", "use tcpdump's -xx or -XX"),
        ("real-hexdump.txt", "use `hexdump -C`"),
        ("real-od-x.txt", "multi-byte words"),
        ("real-od.txt", "multi-byte words"),
    ] {
        let (frames, error) = classify_to_json(&read_fixture(name));
        assert!(
            frames.is_empty() && error.contains(advice),
            "{name}: {frames:?} {error}"
        );
    }
    let (frames, error) = classify_to_json(b"07:46:36.666019 ARP, Request who-has 10.0.0.1\n");
    assert!(
        frames.is_empty() && error.contains("tcpdump prints hex with -xx"),
        "{error}"
    );
}

/// Returns the bytes of each frame in a dump of tcpdump, as Wireshark copies a hex stream.
fn hex_streams(name: &str) -> Vec<String> {
    let text = String::from_utf8(read_fixture(name)).unwrap();
    let mut streams = Vec::new();
    for line in text.lines() {
        match line.split_once(":  ") {
            Some((_, row)) => {
                let stream: &mut String = streams.last_mut().unwrap();
                stream.push_str(&row.replace(' ', ""));
            }
            None => streams.push(String::new()),
        }
    }
    streams
}

#[test]
fn hex_stream_of_a_capture_on_any_is_read() {
    for name in ["real-tcpdump-any-xx.txt", "real-tcpdump-any-sll-xx.txt"] {
        let text = hex_streams(name).join("\n");
        assert_eq!(summary(text.as_bytes()), COOKED, "{name}");
    }
}

#[test]
fn frame_to_a_mac_that_begins_like_an_ip_header_is_read() {
    for header in [
        "4c5e0c1122330242ac1200018035",
        "6045bd1100330042ac120001002e",
    ] {
        let (frames, error) = classify_to_json(format!("{header}{}", "00".repeat(46)).as_bytes());
        assert_eq!(frames.len(), 1, "{header}: {error}");
    }
}

#[test]
fn packet_without_a_link_header_is_refused_in_every_layout() {
    let [arp, ns] = hex_streams("real-tcpdump-x.txt").try_into().unwrap();
    let ping = "4500001c0001400040010000ac120003ac1200010800f7ff00000000";
    for packet in [
        ping.to_owned(),
        // From 8.6.0.3, which looks like the type of ARP.
        "4500001c00014000400186c408060003ac1200010800f7ff00000000".to_owned(),
        format!("00640806{arp}"),
        format!("006486dd{ns}"),
        // Cut short, and with a source address that looks like the type of an Ethernet frame.
        ns[..96].to_owned(),
        ns.replacen("fe8000000000", "fd0000000800", 1),
        arp,
        ns,
    ] {
        let rows = packet.as_bytes().chunks(32).enumerate();
        let dump = rows.map(|(row, hex)| {
            let words: Vec<_> = hex.chunks(4).map(String::from_utf8_lossy).collect();
            format!("\t0x{:04x}:  {}", 16 * row, words.join(" "))
        });
        for text in [&dump.collect::<Vec<_>>().join("\n"), &packet] {
            let (frames, error) = classify_to_json(text.as_bytes());
            assert!(
                frames.is_empty() && error.contains("is no Ethernet frame"),
                "{text}: {frames:?} {error}"
            );
        }
    }
}

#[test]
fn ethernet_frame_to_a_mac_that_resembles_another_header_is_read() {
    let request = &hex_streams("real-tcpdump-xx.txt")[0];
    for mac in [
        "000000010006",
        "600000000020",
        "460000280001",
        "000486dd6000",
    ] {
        let (frames, error) = classify_to_json(format!("{mac}{}", &request[12..]).as_bytes());
        assert_eq!(frames[0]["source"], "02:42:ac:12:00:03", "{mac}: {error}");
        assert_eq!(frames[0]["kind"], "arp-request", "{mac}");
    }
}

#[test]
fn parsing_resumes_after_dump_with_missing_row() {
    for name in ["real-tcpdump-xx.txt", "real-tshark-x.txt"] {
        let text = String::from_utf8(read_fixture(name)).unwrap();
        let mut lines: Vec<_> = text.lines().collect();
        // Remove the first frame's row at offset 0x10.
        lines.remove(lines.iter().position(|line| line.contains("0010")).unwrap());
        let summaries = summary(lines.join("\n").as_bytes());
        assert_eq!(summaries.len(), 2, "{summaries:?}");
        assert_eq!(summaries[0], NS);
        assert!(
            summaries[1].ends_with("its offset is 0020, but 16 bytes precede it"),
            "{summaries:?}"
        );
    }
}

#[test]
fn leading_zeros_in_plain_hex_are_not_an_offset() {
    let arp_to_vrrp_mac = "0000 5e00 0101 0242 ac12 0003 0806 0001 0800 0604 0001 0242 ac12 0003 ac12 0003 0000 \
         0000 0000 ac12 0001";
    assert_eq!(
        summary(arp_to_vrrp_mac.as_bytes()),
        [ARP.replace("flood", "normal")]
    );
}

#[test]
fn output_is_independent_of_timestamp_precision() {
    let (frames, _) = classify_to_json(&read_fixture("real-tcpdump.pcap"));
    let expected = json!({
        "index": 1, "kind": "arp-request", "decision": "flood", "notes": [], "length": 42, "captured": 42,
        "time": "2026-12-26T13:04:49.328438Z", "source": "02:42:ac:12:00:03", "destination": "ff:ff:ff:ff:ff:ff",
        "sender_ip": "172.18.0.3", "sender_mac": "02:42:ac:12:00:03", "target_ip": "172.18.0.1",
    });
    assert_eq!(frames[0], expected);
    for name in ["real-editcap.pcapng", "real-editcap-ns.pcapng"] {
        assert_eq!(classify_to_json(&read_fixture(name)).0, frames, "{name}");
    }
}

#[test]
fn short_message_is_still_flagged_in_truncated_capture() {
    let mut capture = read_fixture("made-snaplen-64.pcap");
    // Shrink the IPv6 payload length.
    let file_header_len = 24;
    let record_header_len = 16;
    let ethernet_header_len = 14;
    let ipv6_start = file_header_len + record_header_len + ethernet_header_len;
    let payload_length_low_byte = ipv6_start + 5;
    capture[payload_length_low_byte] = 16;
    assert_eq!(
        summary(&capture),
        [TRUNCATED_NS.replace("[]", "[too-short]")]
    );
}

#[test]
fn truncated_gzip_is_an_error() {
    let capture = read_fixture("real-editcap.pcapng.gz");
    let (_, error) = classify_to_json(&capture[..capture.len() - 4]);
    assert!(error.contains("cannot"), "{error}");
}

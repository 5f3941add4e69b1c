//! Tests bundle round trips, the keys that are left out and the handling of corrupt or unusual archives.

use std::io::{Read as _, Write as _};

use flate2::{Compression, write::GzEncoder};
use neighsteer_ovn::{fixtures::Recorded, model::gateway::Northbound};
use neighsteer_ovsdb::{
    cache::Change,
    value::{Datum, Uuid},
};
use serde_json::{Value, json};

use super::*;
use crate::agent::{api::socket::Command, errors::format_error_chain};

/// 2023-11-14 22:13:20 UTC.
const RECORDED_AT_MS: i64 = 1_700_000_000_000;
const MTIME_SECS: u64 = 0;

/// A bundle with one recorded part, one missing part, and a node name that needs escaping.
fn bundle() -> Bundle {
    let mut bundle = Bundle::new("../a b".to_owned(), RECORDED_AT_MS);
    bundle.add(
        parts::STATUS,
        RECORDED_AT_MS,
        Ok(br#"{"paused":true}"#.to_vec()),
    );
    bundle.add(parts::HOST, RECORDED_AT_MS, Err("timed out".to_owned()));
    bundle
}

fn unpack(packed: &[u8]) -> anyhow::Result<Bundle> {
    Bundle::read_single(&Input::from_bytes(packed.to_vec()))
}

fn unpack_error(packed: &[u8]) -> String {
    format_error_chain(&*unpack(packed).unwrap_err())
}

fn pack_files(files: &[(&str, &str)]) -> Vec<u8> {
    let files = files.iter().map(|(name, text)| (*name, text.as_bytes()));
    archive::pack("folder", MTIME_SECS, files).unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn round_trip_preserves_parts_and_missing_part_reasons() {
    let unpacked = unpack(&bundle().pack().unwrap()).unwrap();
    assert_eq!(
        unpacked.directory_name(),
        "neighsteer-..%2Fa%20b-20231114T221320Z"
    );
    let status: Value = unpacked.answer(Command::Status).unwrap();
    assert_eq!(status, json!({ "paused": true }));
    assert_eq!(
        unpacked.host().unwrap_err().to_string(),
        "the bundle lacks host.json, which could not be read on the node: timed out"
    );
}

#[test]
fn rejects_truncated_or_corrupt_archive() {
    let intact = bundle().pack().unwrap();
    // Always keep the two-byte gzip magic.
    for length in 2..intact.len() {
        let error = unpack_error(&intact[..length]);
        assert!(error.contains("damaged or cut off"), "{length}: {error}");
    }
    // Skip the 10-byte gzip header, since some of its fields are not validated.
    for position in 10..intact.len() {
        let mut corrupt = intact.clone();
        corrupt[position] ^= 0xff;
        unpack(&corrupt).unwrap_err();
    }
}

#[test]
fn rejects_invalid_bundles_with_reason() {
    let manifest_with_status = r#"{"format":1,"parts":{"agent/status.json":1}}"#;
    let other_manifest = r#"{"format":1,"node":"b"}"#;
    let two_bundles = [
        ("a/manifest.json", manifest_with_status),
        ("b/manifest.json", other_manifest),
    ];
    for (packed, expected) in [
        (Vec::new(), "not a folder or a tar or zip archive"),
        (gzip(&[b'x'; 600]), "not a folder or a tar or zip archive"),
        (pack_files(&[("a.txt", "")]), "has no manifest.json"),
        (
            pack_files(&[("a.tar.gz", "")]),
            "a.tar.gz: it is not a folder",
        ),
        (pack_files(&two_bundles), "it has 2 bundles"),
        (pack_files(&[(MANIFEST, "{}")]), "manifest.json is damaged"),
        (
            pack_files(&[(MANIFEST, r#"{"format":2,"node":[]}"#)]),
            "it uses format 2, but this release only supports formats up to 1",
        ),
        (
            pack_files(&[(MANIFEST, manifest_with_status)]),
            "it lacks agent/status.json",
        ),
        (
            pack_files(&[(MANIFEST, manifest_with_status), (parts::STATUS, "{")]),
            "agent/status.json is damaged",
        ),
        (
            pack_files(&[
                (MANIFEST, manifest_with_status),
                (MANIFEST, manifest_with_status),
            ]),
            "a second entry",
        ),
    ] {
        let error = unpack_error(&packed);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn accepts_unknown_parts_and_fields() {
    let manifest = r#"{"format":1,"node":"a","new":[],"parts":{"new.bin":1}}"#;
    let unpacked = unpack(&pack_files(&[("new.bin", "x"), (MANIFEST, manifest)])).unwrap();
    assert_eq!(unpacked.manifest.node, "a");
}

#[test]
fn reads_uncompressed_and_flat_archives() {
    let manifest = r#"{"format":1,"parts":{"agent/status.json":1}}"#;
    let files = [(MANIFEST, manifest.as_bytes()), (parts::STATUS, b"7")];
    let flat = archive::pack(".", MTIME_SECS, files).unwrap();
    let compressed = archive::pack("folder", MTIME_SECS, files).unwrap();
    let mut uncompressed = Vec::new();
    flate2::read::GzDecoder::new(&*compressed)
        .read_to_end(&mut uncompressed)
        .unwrap();
    for archive in [flat, uncompressed] {
        let unpacked = unpack(&archive).unwrap();
        assert_eq!(unpacked.answer::<u8>(Command::Status).unwrap(), 7);
    }
}

#[test]
fn oversized_part_is_omitted() {
    let mut bundle = bundle();
    let large = vec![0; usize::try_from(MAX_UNPACKED_BYTES).unwrap()];
    bundle.add(parts::BINDINGS, RECORDED_AT_MS, Ok(large));
    let unpacked = unpack(&bundle.pack().unwrap()).unwrap();
    assert!(unpacked.manifest.missing[parts::BINDINGS].contains("more than 128 MiB"));
    assert!(unpacked.has(parts::STATUS));
}

#[test]
fn rows_round_trip_without_keys_of_other_programs() {
    let read = [("ovn-localnet-port", "a"), ("ovn-bridge-mappings-1", "b:c")];
    let foreign = [
        ("k8s-api-token", "secret"),
        ("snmp-community", "secret"),
        ("exporter-dsn", "admin:secret@db.example/x"),
        ("args", "--password=secret"),
        // neighsteer reads this key only in `options`.
        ("peer", "secret"),
    ];
    let change = |external_ids| {
        let columns = [
            ("external_ids".into(), external_ids),
            ("ports".into(), Datum::set([Uuid::NIL])),
            ("tag".into(), Datum::Set(Vec::new())),
            ("ofport".into(), 3.into()),
        ];
        Change {
            table: "Port".into(),
            uuid: Uuid::NIL,
            old: None,
            new: Some(std::collections::BTreeMap::from(columns).into()),
        }
    };
    let text = parts::encode_rows(&[change(Datum::map(read.into_iter().chain(foreign)))]).unwrap();
    let mut unpacked = Vec::new();
    parts::decode_rows(str::from_utf8(&text).unwrap(), |row| unpacked.push(row.new)).unwrap();
    assert_eq!(unpacked, [change(Datum::map(read)).new]);
}

#[test]
fn rows_of_real_nodes_give_the_same_routes_after_a_round_trip() {
    for node in [Recorded::EGRESS_IP, Recorded::VLAN] {
        let rows = node.routing_rows().unwrap();
        let text = parts::encode_rows(&rows).unwrap();
        let mut unpacked = Vec::new();
        parts::decode_rows(str::from_utf8(&text).unwrap(), |row| unpacked.push(row)).unwrap();
        let [before, after] = [rows, unpacked].map(|rows| {
            let mut northbound = Northbound::default();
            for row in rows {
                northbound.insert(&row.table, row.uuid, &row.new.unwrap());
            }
            format!("{northbound:?}")
        });
        assert_eq!(before, after);
    }
}

#[test]
fn manifest_lists_checksums_in_the_released_format() {
    let mut bundle = bundle();
    bundle.add(
        parts::DATAPATH_PORTS,
        RECORDED_AT_MS,
        Ok(b"123456789".to_vec()),
    );
    let input = Input::from_bytes(bundle.pack().unwrap());
    let files = input.read(&input.search().unwrap().bundles[0]).unwrap();
    let manifest: Value = serde_json::from_slice(&files[MANIFEST]).unwrap();
    assert_eq!(manifest["format"], 1);
    assert_eq!(manifest["parts"][parts::DATAPATH_PORTS], RECORDED_AT_MS);
    assert_eq!(
        manifest["checksums"][parts::DATAPATH_PORTS],
        json!({ "bytes": 9, "crc32": 0xcbf4_3926_u32 })
    );
}

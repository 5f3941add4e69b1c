//! Tests for reading database files, including truncated, corrupted and re-encoded copies.

use std::collections::BTreeSet;

use neighsteer_common::plain_file::text::decoder;
use proptest::{collection, option, prelude::*};
use serde_json::{Value, json};
use sha1::{Digest as _, Sha1};

use super::*;
use crate::{
    value::{Datum, Uuid},
    wire::monitor::TableRequest,
};

const DATE_MS: i64 = 7;

/// A row's optional scalar, set and map.
#[derive(Clone, Debug, Default)]
struct Values {
    optional: Option<i64>,
    set: BTreeSet<i64>,
    map: BTreeMap<i64, i64>,
}

/// The rows of table `T`, by row number.
type TableState = BTreeMap<u8, Values>;

/// Encodes `json` as a record, with its header line and checksum.
fn record(json: &Value) -> String {
    let body = format!("{json}\n");
    let hash = Sha1::digest(&body);
    let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("OVSDB JSON {} {hash}\n{body}", body.len())
}

fn schema() -> String {
    let columns = json!({
        "optional": {"type": {"key": "integer", "min": 0, "max": 1}},
        "set": {"type": {"key": "integer", "min": 0, "max": "unlimited"}},
        "map": {"type": {"key": "integer", "value": "integer", "min": 0, "max": "unlimited"}},
    });
    record(&json!({"name": "db", "tables": {"T": {"columns": columns}}}))
}

fn uuid(number: u8) -> Uuid {
    Uuid(uuid::Uuid::from_u128(number.into()))
}

fn datums(Values { optional, set, map }: Values) -> [Datum; 3] {
    [Datum::set(optional), Datum::set(set), Datum::map(map)]
}

/// Builds the record that ovsdb-server would write to turn `old` into `new`.
fn transaction(old: &TableState, new: &TableState, is_diff: bool) -> String {
    let mut rows: BTreeMap<_, _> = old
        .keys()
        .filter(|key| !new.contains_key(key))
        .map(|key| (uuid(*key).to_string(), Value::Null))
        .collect();
    for (key, values) in new {
        let before = old.get(key).cloned().unwrap_or_default();
        let mut written = values.clone();
        if is_diff {
            // Replace the set and the map with their diffs.
            written.set = before
                .set
                .symmetric_difference(&values.set)
                .copied()
                .collect();
            // A map's diff has the new value of each added or changed key, and the old value of
            // each removed key.
            written.map = before.map.clone();
            written.map.extend(&values.map);
            written
                .map
                .retain(|key, _| before.map.get(key) != values.map.get(key));
        }

        // Only changed columns are written.
        let old_datums = datums(before);
        let new_datums = datums(values.clone());
        let written_datums = datums(written);
        let mut changed = BTreeMap::new();
        for (index, column) in ["optional", "set", "map"].into_iter().enumerate() {
            if old_datums[index] != new_datums[index] {
                changed.insert(column, &written_datums[index]);
            }
        }
        rows.insert(uuid(*key).to_string(), json!(changed));
    }
    // Table `U` is not requested, so the reader must skip it.
    record(&json!({"T": rows, "U": {"x": [1, "}"]}, "_is_diff": is_diff, "_date": DATE_MS}))
}

fn read(file: &[u8]) -> Result<Contents, FileError> {
    let request = MonitorRequest::new().table(TableRequest::new("T", ["optional", "set", "map"]));
    DatabaseFile::open(file)?.read(&request)
}

fn has_rows(contents: &Contents, state: &TableState) -> bool {
    let rows = contents
        .snapshot
        .rows("T")
        .map(|(uuid, row)| (uuid, row.values().to_vec()));
    let expected = state
        .iter()
        .map(|(key, values)| (uuid(*key), datums(values.clone()).to_vec()));
    rows.eq(expected)
}

/// Generates a database file, along with the end offset and resulting state of each transaction.
fn history() -> impl Strategy<Value = (String, Vec<(usize, TableState)>)> {
    let set = collection::btree_set(0..5_i64, 0..4);
    let values = (
        option::of(0..3_i64),
        set,
        collection::btree_map(0..4_i64, 0..2_i64, 0..4),
    )
        .prop_map(|(optional, set, map)| Values { optional, set, map });
    let state = collection::btree_map(0..4_u8, values, 0..4);
    collection::vec((state, any::<bool>()), 1..6).prop_map(|steps| {
        let mut file = schema();
        let mut checkpoints = Vec::new();
        let mut old = TableState::new();
        for (new, is_diff) in steps {
            file += &transaction(&old, &new, is_diff);
            checkpoints.push((file.len(), new.clone()));
            old = new;
        }
        (file, checkpoints)
    })
}

proptest! {
    #[test]
    fn truncated_file_is_read_up_to_last_complete_record(
        (file, checkpoints) in history(),
        cut in any::<prop::sample::Index>(),
    ) {
        for length in [file.len(), cut.index(file.len())] {
            let result = read(&file.as_bytes()[..length]);
            // A record that is only missing its trailing newline is still complete.
            let last_complete = checkpoints.iter().rfind(|(end, _)| *end <= length + 1);
            match (last_complete, result) {
                (Some((end, state)), Ok(contents)) => {
                    prop_assert!(has_rows(&contents, state), "{contents:?}");
                    prop_assert_eq!(contents.is_cut_off, *end < length);
                    prop_assert_eq!(contents.at_ms, Some(DATE_MS));
                }
                // A file that ends right after its schema is a valid, empty database.
                (None, Ok(_)) => prop_assert!([length, length + 1].contains(&schema().len())),
                (None, Err(FileError::CutOff | FileError::Empty)) => {}
                (_, Err(error)) => prop_assert!(false, "{length}: {error}"),
            }
        }
    }

    #[test]
    fn corruption_before_last_record_is_an_error(
        (file, _) in history(),
        position in any::<prop::sample::Index>(),
        // Only the low bits. Bit 5, for example, would just change the case of a letter.
        bit in 0..5_u8,
    ) {
        let mut bytes = file.clone().into_bytes();
        bytes[position.index(file.len())] ^= 1 << bit;
        // Append an intact record, so that the damage cannot pass for truncation.
        bytes.extend(record(&json!({})).bytes());
        prop_assert!(read(&bytes).is_err());
    }

    #[test]
    fn terminal_and_powershell_mangling_is_tolerated((file, checkpoints) in history()) {
        let crlf = file.replace('\n', "\r\n");
        let with_bom = format!("\u{feff}{crlf}\r\n");
        let utf16 = with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        let with_messages = format!("Starting pod ...\n{file}\nRemoving debug pod ...\n\x1a");
        let copies = [
            crlf.as_bytes(),
            with_bom.as_bytes(),
            &utf16,
            with_messages.as_bytes(),
            file.trim_end().as_bytes(),
        ];
        for copy in copies {
            let text = io::read_to_string(decoder(copy)).unwrap();
            let bytes = text.as_bytes();
            prop_assert!(is_database(&bytes[..32]));
            let contents = read(bytes).unwrap();
            let (_, final_state) = checkpoints.last().unwrap();
            prop_assert!(has_rows(&contents, final_state));
            prop_assert!(!contents.is_cut_off);
        }
    }
}

#[test]
fn flipped_bit_before_short_last_record_is_not_taken_for_truncation() {
    let row = json!({"T": {uuid(1).to_string(): {"set": ["set", [1, 2, 3]]}}});
    let intact = schema() + &record(&row);
    let last_record = record(&json!({}));
    for position in 0..intact.len() {
        for bit in 0..8 {
            let mut bytes = [intact.as_bytes(), last_record.as_bytes()].concat();
            bytes[position] ^= 1 << bit;
            assert!(read(&bytes).is_err(), "byte {position}, bit {bit}");
        }
    }
}

#[test]
fn zeros_are_padding_only_at_the_end() {
    let intact = schema() + &record(&json!({"_date": DATE_MS}));
    let last = record(&json!({"_date": DATE_MS + 1}));
    let zeros = "\0".repeat(100_000);
    for length in [0, 5, last.len() - 5] {
        let contents = read(format!("{intact}{}{zeros}", &last[..length]).as_bytes()).unwrap();
        assert!(contents.is_cut_off && contents.at_ms == Some(DATE_MS));
    }
    let with_hole = read(format!("{intact}{zeros}{last}").as_bytes());
    assert!(matches!(with_hole, Err(FileError::Damaged(3))));
}

#[test]
fn unreadable_files_report_specific_errors() {
    let file_with_row = |row: Value| schema() + &record(&json!({"T": {uuid(1).to_string(): row}}));
    for (file, message) in [
        (String::new(), "it is empty"),
        ("OVSDB CLUSTER 2 0\n{}".to_owned(), "it is a clustered"),
        (
            "error: no such pod\n".to_owned(),
            "it does not begin with a schema",
        ),
        (
            format!("1}}\n{}", record(&json!({}))),
            "it does not begin with a schema",
        ),
        (file_with_row(Value::Null), "record 2 is damaged"),
        (
            file_with_row(json!({"optional": "secret"})),
            "record 2 is damaged",
        ),
        (
            schema() + "OVSDB JSON 99999999999 0\n",
            "record 2 is larger than 8192 MiB",
        ),
    ] {
        let error = read(file.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn truncation_with_trailing_message_drops_only_last_record() {
    let intact_records = schema() + &record(&json!({"_date": DATE_MS}));
    let last = record(&json!({"_date": DATE_MS + 1, "_comment": "text"}));
    for message in [
        "\r\n",
        "\nRemoving debug pod ...\n",
        "error: EOF\nexit code 137\n",
    ] {
        // A leading line break would complete a record that is only missing its newline.
        let end = if message.starts_with(['\r', '\n']) {
            last.len() - 1
        } else {
            last.len()
        };
        for length in 0..end {
            let file = format!("{intact_records}{}{message}", &last[..length]);
            assert_eq!(
                read(file.as_bytes()).expect(&file).at_ms,
                Some(DATE_MS),
                "{file}"
            );
        }
    }
}

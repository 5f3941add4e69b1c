//! Makes random changes to columns of every OVSDB type, and checks that the client's cache stays in
//! sync with the database.

use std::{collections::BTreeMap, fs};

use neighsteer_ovsdb::{
    options::Options,
    snapshot::Snapshot,
    value::{Datum, Row, Uuid},
    wire::{
        monitor::{MonitorRequest, TableRequest},
        operation::Operation,
    },
};
use neighsteer_tests::database::DatabaseServer;

use crate::peer::{DEADLINE, Peer};

const ATOMIC_TYPES: [&str; 5] = ["integer", "real", "boolean", "string", "uuid"];

/// Column shapes as `(name, min, max)`: a scalar, an optional value, a set and a non-empty set.
const SHAPES: [(&str, u64, Option<u64>); 4] = [
    ("one", 1, Some(1)),
    ("optional", 0, Some(1)),
    ("set", 0, None),
    ("nonempty", 1, Some(8)),
];

/// Builds a schema with a column for every atomic type and shape, plus an optional pair and a map
/// for every key/value type combination. Also returns the column names.
fn schema() -> (serde_json::Value, Vec<String>) {
    let mut columns = serde_json::Map::new();
    // `max` is `None` for an unlimited number of elements. Only maps have a `value` type.
    let mut add_column = |name: String, key: &str, value: Option<&str>, min, max: Option<u64>| {
        let max = max.map_or(serde_json::json!("unlimited"), |max| max.into());
        let mut column_type = serde_json::json!({"key": key, "min": min, "max": max});
        if let Some(value) = value {
            column_type["value"] = value.into();
        }
        columns.insert(name, serde_json::json!({"type": column_type}));
    };

    for key in ATOMIC_TYPES {
        for (shape, min, max) in SHAPES {
            add_column(format!("{key}_{shape}"), key, None, min, max);
        }
        for value in ATOMIC_TYPES {
            add_column(format!("{key}_{value}_pair"), key, Some(value), 0, Some(1));
            add_column(format!("{key}_{value}_map"), key, Some(value), 0, None);
        }
    }

    let names = columns.keys().cloned().collect();
    let schema = serde_json::json!({
        "name": "Types",
        "version": "1.0.0",
        "tables": {"Thing": {"columns": columns}},
    });
    (schema, names)
}

/// Picks a random value from a small pool that includes the type's default.
fn random_atom(kind: &str, random: &mut fastrand::Rng) -> neighsteer_ovsdb::value::Atom {
    let number = random.i64(-2..3);
    match kind {
        "integer" => number.into(),
        "real" => [0.0, 1.0, -2.5, 1e300, 0.1][random.usize(..5)].into(),
        "boolean" => random.bool().into(),
        "string" => ["", "a", "ä\"\\\n\u{1}", "z", "}]"][random.usize(..5)].into(),
        _ => Uuid(uuid::Uuid::from_u128(random.u128(..4))).into(),
    }
}

/// Picks a value for a column. Its name gives its type: `<key>_<shape>` or `<key>_<value>_<shape>`.
fn random_datum(column: &str, random: &mut fastrand::Rng) -> Datum {
    let parts: Vec<_> = column.split('_').collect();
    match parts[..] {
        [key, "one"] => Datum::Scalar(random_atom(key, random)),
        [key, shape] => {
            let size = match shape {
                "optional" => random.usize(..2),
                "set" => random.usize(..4),
                "nonempty" => random.usize(1..4),
                _ => panic!("unknown shape: {shape}"),
            };
            Datum::set((0..size).map(|_| random_atom(key, random)))
        }
        [key, value, shape] => {
            let max_size = if shape == "pair" { 1 } else { 3 };
            let size = random.usize(..=max_size);
            Datum::map((0..size).map(|_| (random_atom(key, random), random_atom(value, random))))
        }
        _ => panic!("malformed column name: {column}"),
    }
}

/// Generates the operations of one transaction, and updates `row_uuids` to the rows that will exist
/// after it.
fn random_operations(
    columns: &[String],
    row_uuids: &mut Vec<Uuid>,
    random: &mut fastrand::Rng,
) -> Vec<Operation> {
    let mut operations: Vec<Operation> = Vec::new();
    for _ in 0..random.usize(1..8) {
        let row: Vec<(String, Datum)> = (0..random.usize(..12))
            .map(|_| {
                let column = columns[random.usize(..columns.len())].clone();
                let value = random_datum(&column, random);
                (column, value)
            })
            .collect();

        // 40 % inserts, 50 % updates and 10 % deletions.
        match random.usize(..10) {
            0..4 => {
                let uuid = Uuid::random();
                row_uuids.push(uuid);
                let mut insert = Operation::insert("Thing").uuid(uuid);
                for (column, value) in row {
                    insert = insert.set(column, value);
                }
                operations.push(insert.into());
            }
            4..9 if !row_uuids.is_empty() => {
                let uuid = row_uuids[random.usize(..row_uuids.len())];
                let mut update = Operation::update("Thing").by_uuid(uuid);
                for (column, value) in row {
                    update = update.set(column, value);
                }
                operations.push(update.into());
            }
            _ if !row_uuids.is_empty() => {
                let uuid = row_uuids.swap_remove(random.usize(..row_uuids.len()));
                operations.push(Operation::delete("Thing").by_uuid(uuid).into());
            }
            _ => {}
        }
    }
    operations
}

#[tokio::test]
async fn cache_matches_database_after_random_changes() {
    let (schema, columns) = schema();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("types.ovsschema");
    fs::write(&path, schema.to_string()).unwrap();
    let mut server = DatabaseServer::start(&path).unwrap();

    // The schema does not declare any root tables, so unreferenced rows are not garbage collected.
    let table = TableRequest::new("Thing", columns.iter().map(String::as_str));
    let request = MonitorRequest::new().table(table);
    let options = Options::new(vec![server.remote()], "Types", request.clone());
    let mut peer = Peer::connect_and_sync(options).await;
    let seed = neighsteer_tests::seed::seed();
    let mut random = fastrand::Rng::with_seed(seed);
    let mut row_uuids: Vec<Uuid> = Vec::new();
    for round in 0..60 {
        // Restart the server once, so that the cache also has to survive a resync.
        if round == 40 {
            server.kill().unwrap();
            server.start_again().unwrap();
            peer.wait_until(|peer| peer.sync_count == 2).await;
        }

        let operations = random_operations(&columns, &mut row_uuids, &mut random);
        peer.client.transact(&operations).await.unwrap();

        let snapshot = Snapshot::fetch(&[server.remote()], "Types", request.clone(), DEADLINE)
            .await
            .unwrap();
        let expected: BTreeMap<Uuid, Row> = snapshot
            .rows("Thing")
            .map(|(uuid, row)| (uuid, row.clone()))
            .collect();
        assert_eq!(expected.len(), row_uuids.len());
        // The transaction's updates were queued before its reply, so apply them without waiting.
        while let Ok(changes) =
            tokio::time::timeout(std::time::Duration::ZERO, peer.next_event()).await
        {
            assert!(!changes.is_empty());
        }
        assert_eq!(peer.rows, expected, "round {round}");
    }
}

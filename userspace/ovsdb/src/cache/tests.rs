//! Tests for applying snapshots and monitor updates to the row cache.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::wire::{
    monitor::{MonitorRequest, TableRequest},
    schema,
};

/// Builds an empty cache for a table `T` with a scalar, an optional, a set and a map column.
fn cache() -> Cache {
    let schema = serde_json::json!({"tables": {"T": {"columns": {
        "name": {"type": "string"},
        "peer": {"type": {"key": "integer", "min": 0}},
        "tags": {"type": {"key": "integer", "min": 0, "max": "unlimited"}},
        "ids": {"type": {"key": "integer", "value": "integer", "min": 0, "max": "unlimited"}},
    }}}});
    let request =
        MonitorRequest::new().table(TableRequest::new("T", ["name", "peer", "tags", "ids"]));
    let mut cache = Cache::default();
    let layouts = schema::layouts(schema.to_string().as_bytes(), "D", &request).unwrap();
    // Only the first call reports a change.
    assert!(cache.set_layouts(layouts.clone()));
    assert!(!cache.set_layouts(layouts));
    cache
}

fn uuid(number: u128) -> Uuid {
    Uuid(uuid::Uuid::from_u128(number))
}

/// A reference model of one row.
#[derive(Clone, Debug, PartialEq)]
struct RowModel {
    name: String,
    peer: Option<i64>,
    tags: BTreeSet<i64>,
    ids: BTreeMap<i64, i64>,
}

impl RowModel {
    fn values(&self) -> Vec<Datum> {
        vec![
            Datum::from(self.name.as_str()),
            Datum::set(self.peer),
            Datum::set(self.tags.iter().copied()),
            Datum::map(self.ids.clone()),
        ]
    }

    /// Serialises the row as it would appear in a snapshot.
    fn initial_update(&self) -> serde_json::Value {
        let [name, peer, tags, ids] = &self.values()[..] else {
            unreachable!()
        };
        json!({"initial": {"name": name, "peer": peer, "tags": tags, "ids": ids}})
    }

    /// Builds the `modify` update that a server would send to turn `self` into `new`.
    fn modify_update(&self, new: &Self) -> serde_json::Value {
        let mut columns = serde_json::Map::new();
        if self.name != new.name {
            columns.insert("name".to_owned(), json!(new.name));
        }
        if self.peer != new.peer {
            columns.insert("peer".to_owned(), json!(Datum::set(new.peer)));
        }
        if self.tags != new.tags {
            let difference = self.tags.symmetric_difference(&new.tags).copied();
            columns.insert("tags".to_owned(), json!(Datum::set(difference)));
        }

        // A map diff holds the removed pairs, plus the added and changed ones.
        let mut ids: BTreeMap<i64, i64> = BTreeMap::new();
        ids.extend(
            self.ids
                .iter()
                .filter(|(key, _)| !new.ids.contains_key(*key)),
        );
        ids.extend(
            new.ids
                .iter()
                .filter(|(key, value)| self.ids.get(*key) != Some(*value)),
        );
        if !ids.is_empty() {
            columns.insert("ids".to_owned(), json!(Datum::map(ids)));
        }
        json!({"modify": columns})
    }
}

fn model() -> impl Strategy<Value = RowModel> {
    (
        "[a-c]?",
        proptest::option::of(0i64..3),
        proptest::collection::btree_set(0i64..6, 0..4),
        proptest::collection::btree_map(0i64..4, 0i64..2, 0..4),
    )
        .prop_map(|(name, peer, tags, ids)| RowModel {
            name,
            peer,
            tags,
            ids,
        })
}

fn contents(cache: &Cache) -> BTreeMap<Uuid, Vec<Datum>> {
    let table_index = 0;
    cache
        .rows(table_index)
        .map(|(uuid, row)| (uuid, row.values().to_vec()))
        .collect()
}

/// The transaction ID that `apply_snapshot` sends.
const SNAPSHOT_TRANSACTION: u128 = 7;
const NIL: &str = "00000000-0000-0000-0000-000000000000";

fn apply_snapshot(
    cache: &mut Cache,
    models: &BTreeMap<u128, RowModel>,
    changes: &mut Vec<Change>,
) -> Result<Uuid, Error> {
    let rows: BTreeMap<_, _> = models
        .iter()
        .map(|(number, model)| (uuid(*number), model.initial_update()))
        .collect();
    // The leading `false` marks a snapshot, and `true` an incremental reply.
    let reply = json!([false, uuid(SNAPSHOT_TRANSACTION), {"T": rows}]).to_string();
    cache.monitor_reply(reply.as_bytes(), changes)
}

/// Applies an update to row `number`. Returns whether it was accepted for our monitor, `m`.
fn apply_update(
    cache: &mut Cache,
    number: u128,
    update: &str,
    changes: &mut Vec<Change>,
) -> Result<bool, Error> {
    let row = uuid(number);
    let params = format!(r#"["m","{NIL}",{{"T":{{"{row}":{update}}}}}]"#);
    let transaction = cache.update3(params.as_bytes(), "m", changes)?;
    Ok(transaction == Some(Uuid::NIL))
}

/// Applies `changes` to `replayed`, and asserts that each change starts from the known row.
fn apply_changes(replayed: &mut BTreeMap<Uuid, Row>, changes: Vec<Change>) {
    for change in changes {
        assert_ne!(change.old, change.new);
        assert_eq!(replayed.get(&change.uuid), change.old.as_ref());
        match change.new {
            Some(row) => replayed.insert(change.uuid, row),
            None => replayed.remove(&change.uuid),
        };
    }
}

proptest! {
    /// The cache equals the server's rows after each update, and after a snapshot that follows
    /// missed updates.
    #[test]
    fn cache_matches_server_after_updates_and_snapshots(
        // Each step is a row number, its new value, and whether the client misses the update.
        steps in proptest::collection::vec(
            (0u128..6, proptest::option::of(model()), proptest::bool::weighted(0.2)),
            0..40,
        ),
    ) {
        let mut cache = cache();
        let mut server: BTreeMap<u128, RowModel> = BTreeMap::new();
        let mut replayed = BTreeMap::new();
        let mut needs_snapshot = false;
        for (number, model, is_missed) in steps {
            let old = server.get(&number).cloned();
            let update = match (&old, &model) {
                (None, None) => continue,
                (None, Some(new)) => new.initial_update(),
                (Some(old), Some(new)) => old.modify_update(new),
                (Some(_), None) => json!({"delete": null}),
            };
            match model {
                Some(model) => server.insert(number, model),
                None => server.remove(&number),
            };

            if is_missed {
                needs_snapshot = true;
                continue;
            }
            let mut changes = Vec::new();
            if needs_snapshot {
                needs_snapshot = false;
                apply_snapshot(&mut cache, &server, &mut changes).unwrap();
            } else {
                let accepted = apply_update(&mut cache, number, &update.to_string(), &mut changes);
                prop_assert!(accepted.unwrap());
            }
            apply_changes(&mut replayed, changes);
            let expected: BTreeMap<Uuid, Vec<Datum>> = server
                .iter()
                .map(|(number, model)| (uuid(*number), model.values()))
                .collect();
            prop_assert_eq!(contents(&cache), expected.clone());
            let replayed: BTreeMap<Uuid, Vec<Datum>> = replayed
                .iter()
                .map(|(uuid, row)| (*uuid, row.values().to_vec()))
                .collect();
            prop_assert_eq!(replayed, expected);
        }
    }
}

fn ten_rows() -> BTreeMap<u128, RowModel> {
    (0..10)
        .map(|number| {
            let model = RowModel {
                name: number.to_string(),
                peer: None,
                tags: BTreeSet::new(),
                ids: BTreeMap::new(),
            };
            (number, model)
        })
        .collect()
}

#[test]
fn identical_snapshot_produces_no_changes() {
    let mut cache = cache();
    apply_snapshot(&mut cache, &ten_rows(), &mut Vec::new()).unwrap();
    let before = contents(&cache);
    let mut changes = Vec::new();
    let transaction = apply_snapshot(&mut cache, &ten_rows(), &mut changes);
    assert_eq!(transaction.unwrap(), uuid(SNAPSHOT_TRANSACTION));
    assert_eq!(changes, []);
    assert_eq!(contents(&cache), before);
}

#[test]
fn incremental_reply_preserves_other_rows() {
    let mut cache = cache();
    apply_snapshot(&mut cache, &ten_rows(), &mut Vec::new()).unwrap();
    let reply = format!(
        r#"[true,"{NIL}",{{"T":{{"{}":{{"delete":null}}}}}}]"#,
        uuid(3)
    );
    let mut changes = Vec::new();
    let transaction = cache.monitor_reply(reply.as_bytes(), &mut changes);
    assert_eq!(transaction.unwrap(), Uuid::NIL);
    assert_eq!(changes.len(), 1);
    assert_eq!(contents(&cache).len(), 9);
}

#[test]
fn change_to_unknown_row_is_an_error() {
    let mut changes = Vec::new();
    let error =
        apply_update(&mut cache(), 1, r#"{"modify":{"name":"x"}}"#, &mut changes).unwrap_err();
    assert!(error.to_string().contains("not known"), "{error}");
    for change in [r#"{"modify":{"name":"x"}}"#, r#"{"delete":null}"#] {
        let reply = format!(r#"[false,"{NIL}",{{"T":{{"{}":{change}}}}}]"#, uuid(1));
        let error = cache()
            .monitor_reply(reply.as_bytes(), &mut changes)
            .unwrap_err();
        assert!(error.to_string().contains("not known"), "{error}");
    }
    assert_eq!(changes, []);
}

#[test]
fn new_layout_reports_rows_as_changed() {
    let mut cache = cache();
    apply_snapshot(&mut cache, &ten_rows(), &mut Vec::new()).unwrap();
    let mut layouts: Vec<_> = cache.layouts().cloned().collect();
    layouts[0].columns = ["name"].map(Arc::from).into();
    layouts[0].types.truncate(1);
    assert!(cache.set_layouts(layouts));
    let mut rows = ten_rows();
    rows.retain(|number, _| *number == 1);
    let mut changes = Vec::new();
    apply_snapshot(&mut cache, &rows, &mut changes).unwrap();
    // Nine rows were deleted, and the remaining one lost three columns.
    assert_eq!(changes.len(), 10);
    assert_eq!(contents(&cache).len(), 1);
}

#[test]
fn insert_fills_omitted_columns_with_defaults() {
    for kind in ["insert", "initial"] {
        let mut cache = cache();
        let row = format!(r#"{{"{kind}":{{"tags":5}}}}"#);
        assert!(apply_update(&mut cache, 1, &row, &mut Vec::new()).unwrap());
        let expected = [
            Datum::from(""),
            Datum::Set(vec![]),
            Datum::set([5]),
            Datum::Map(vec![]),
        ];
        assert_eq!(contents(&cache)[&uuid(1)], expected);
    }
}

#[test]
fn unrequested_tables_and_columns_are_skipped() {
    let mut cache = cache();
    let params = format!(r#"["m","{NIL}",{{"U":{{"x":[1]}}}}]"#);
    let mut changes = Vec::new();
    cache.update3(params.as_bytes(), "m", &mut changes).unwrap();
    assert_eq!(changes, []);
    let row = r#"{"insert":{"_version":["uuid","x"],"name":"n"}}"#;
    apply_update(&mut cache, 1, row, &mut changes).unwrap();
    assert_eq!(contents(&cache)[&uuid(1)][0], Datum::from("n"));
}

#[test]
fn updates_for_other_monitors_are_ignored() {
    for monitor_id in ["\"other\"", "null", "[\"m\"]"] {
        let params = format!(r#"[{monitor_id},"{NIL}",{{}}]"#);
        let transaction = cache().update3(params.as_bytes(), "m", &mut Vec::new());
        assert_eq!(transaction.unwrap(), None);
    }
}

#[test]
fn type_error_reports_table_and_column() {
    let row = r#"{"insert":{"name":["set",["a","b"]]}}"#;
    let error = apply_update(&mut cache(), 1, row, &mut Vec::new()).unwrap_err();
    let message = error.to_string();
    assert!(
        message.contains("column name of table T: expected exactly one value"),
        "{message}"
    );
}

#[test]
fn malformed_updates_are_rejected() {
    for row in [
        "null",
        "{}",
        r#"{"rename":{}}"#,
        r#"{"insert":null}"#,
        r#"{"insert":[]}"#,
        r#"{"insert":{},"delete":null}"#,
    ] {
        let result = apply_update(&mut cache(), 1, row, &mut Vec::new());
        assert!(result.is_err(), "{row}");
    }
    for params in ["", "[]", "[\"m\"]", "{}", r#"["m","x",{}]"#] {
        let result = cache().update3(params.as_bytes(), "m", &mut Vec::new());
        assert!(result.is_err(), "{params}");
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(params in any::<Vec<u8>>()) {
        let _ = cache().update3(&params, "m", &mut Vec::new());
        let _ = cache().monitor_reply(&params, &mut Vec::new());
    }

    #[test]
    fn arbitrary_rows_never_panic(rows in r#"[\[\]{}:,"a-z0-9.]{0,60}"#) {
        let mut cache = cache();
        let insert = format!(r#"{{"insert":{{"name":{rows}}}}}"#);
        let _ = apply_update(&mut cache, 1, &insert, &mut Vec::new());
        let params = format!(r#"["m","{NIL}",{{"T":{rows}}}]"#);
        let _ = cache.update3(params.as_bytes(), "m", &mut Vec::new());
    }
}

//! Applies a `monitor_cond_since` reply and a series of `update3` notifications to the cache.
//!
//! The first input line is the reply. Every other line holds the params of an `update3`
//! notification for monitor "m".

use std::{collections::HashMap, sync::Arc};

use neighsteer_ovsdb::{
    cache::{Cache, Change},
    value::{Row, Uuid},
    wire::{
        monitor::{MonitorRequest, TableRequest},
        schema::{Layout, layouts},
    },
};

use super::input::lines;

/// A table with a column of every type, and a second table that shares a column name.
const SCHEMA: &str = r#"{"tables": {
    "T": {"columns": {
        "name": {"type": "string"},
        "count": {"type": "integer"},
        "ratio": {"type": "real"},
        "flag": {"type": "boolean"},
        "owner": {"type": {"key": "uuid"}},
        "nick": {"type": {"key": "string", "min": 0}},
        "ports": {"type": {"key": "uuid", "min": 0, "max": "unlimited"}},
        "tags": {"type": {"key": "integer", "min": 0, "max": "unlimited"}},
        "pair": {"type": {"key": "string", "min": 2, "max": 2}},
        "ids": {"type": {"key": "string", "value": "string", "min": 0, "max": "unlimited"}},
        "weights": {"type": {"key": "integer", "value": "real", "min": 0, "max": 4}}}},
    "U": {"columns": {"name": {"type": "string"}}}}}"#;

/// A copy of the cache built only from the reported changes, keyed by table and row UUID.
type Shadow = HashMap<(Arc<str>, Uuid), Row>;

fn tables() -> Vec<Layout> {
    let columns = [
        "name", "count", "ratio", "flag", "owner", "nick", "ports", "tags", "pair", "ids",
        "weights",
    ];
    let request = MonitorRequest::new()
        .table(TableRequest::new("T", columns))
        .table(TableRequest::new("U", ["name"]));
    layouts(SCHEMA.as_bytes(), "fuzzed", &request).expect("SCHEMA should be valid")
}

pub(super) fn run(data: &[u8]) {
    let mut lines = lines(data);
    let mut cache = Cache::default();
    cache.set_layouts(tables());
    let mut shadow = Shadow::new();
    let reply = lines.next().unwrap_or_default();
    let mut changes = Vec::new();
    let reply_result = cache.monitor_reply(reply, &mut changes);
    apply_and_compare(&cache, changes, &mut shadow);
    // A reply that starts with `false` is a full snapshot rather than a delta.
    if reply_result.is_ok() && reply.trim_ascii_start().starts_with(b"[false") {
        let mut changes = Vec::new();
        assert!(cache.monitor_reply(reply, &mut changes).is_ok());
        assert_eq!(changes, [], "reapplying a snapshot should be a no-op");
    }
    for line in lines {
        let mut changes = Vec::new();
        let update_result = cache.update3(line, "m", &mut changes);
        apply_and_compare(&cache, changes, &mut shadow);
        if let Err(error) = update_result {
            let _ = error.to_string();
            // After an error, the real client requests a new snapshot.
            return;
        }
    }
}

/// Applies the changes to `shadow`, and checks that it equals the cache. Also checks each value
/// against the type of its column.
fn apply_and_compare(cache: &Cache, changes: Vec<Change>, shadow: &mut Shadow) {
    for change in changes {
        let key = (change.table, change.uuid);
        assert_ne!(change.old, change.new, "a change must alter the row");
        assert_eq!(
            shadow.remove(&key),
            change.old,
            "the change has the wrong old row"
        );
        if let Some(row) = change.new {
            shadow.insert(key, row);
        }
    }
    let mut count = 0;
    for (index, layout) in cache.layouts().enumerate() {
        for (uuid, row) in cache.rows(index) {
            count += 1;
            let key = (Arc::clone(&layout.table), uuid);
            assert_eq!(shadow.get(&key), Some(row));
            assert_eq!(row.iter().count(), layout.types.len());
            for (kind, (column, value)) in layout.types.iter().zip(row.iter()) {
                let conforming = kind.conform(value.clone());
                assert_eq!(conforming.as_ref(), Ok(value), "{column}");
            }
        }
    }
    assert_eq!(count, shadow.len());
}

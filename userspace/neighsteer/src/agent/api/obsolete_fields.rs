//! Serialisers that keep obsolete status fields from the first release in the JSON. Scripts may
//! still read these fields, so they are emitted as null or 0.

use std::collections::BTreeMap;

use neighsteer_ovn::mirroring::mirror::{Histogram, Status};
use serde::{Serialize, Serializer, ser::Error as _};
use serde_json::{Value, json};

pub(super) fn groups<S: Serializer>(
    items: &[impl Serialize],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let fields = json!({ "steering_mark": null, "no_mark": null });
    serializer.collect_seq(items.iter().map(|group| WithDefaults(group, &fields)))
}

pub(super) fn datapath<S: Serializer>(
    items: &[impl Serialize],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let fields = json!({ "steering_mark": null });
    serializer.collect_seq(items.iter().map(|datapath| WithDefaults(datapath, &fields)))
}

pub(super) fn mirror<S: Serializer>(
    items: &BTreeMap<String, Status>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let writes = json!({
        "new_binding": 0, "mac_change": 0, "refresh": 0, "fill": 0, "put_back": 0, "backfill": 0,
        "correction": 0, "drift": 0,
    });
    let fields = json!({
        "pinned": 0,
        "pinned_missing": 0,
        "counters": {
            "writes": writes,
            "node_writes": writes,
            "skips": {
                "fresh": 0, "cooldown": 0, "newer": 0, "source_expiring": 0, "source_gone": 0,
                "follower_gone": 0, "node_ip": 0, "other_datapath": 0, "in_flight": 0, "held_back": 0,
            },
            "bad_rows": { "no_port": 0, "bad_ip": 0, "other_port": 0 },
            "transaction_rows": Histogram::default(),
        },
    });
    serializer.collect_map(
        items
            .iter()
            .map(|(bridge, status)| (bridge, WithDefaults(status, &fields))),
    )
}

/// Serialises the first value, filling in any missing fields from the second.
struct WithDefaults<'a, T>(&'a T, &'a Value);

impl<T: Serialize> Serialize for WithDefaults<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(value, defaults) = self;
        let mut json = serde_json::to_value(value).map_err(S::Error::custom)?;
        add_missing(&mut json, defaults);
        json.serialize(serializer)
    }
}

fn add_missing(json: &mut Value, fields: &Value) {
    if let (Value::Object(object), Value::Object(fields)) = (json, fields) {
        for (name, field) in fields {
            add_missing(object.entry(name).or_insert_with(|| field.clone()), field);
        }
    }
}

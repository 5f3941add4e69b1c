//! Fields that the first release had in its status. Scripts may still read them, so they are sent as null or 0.

use serde_json::{Value, json};

use crate::mirror::Histogram;

/// Adds the first release's obsolete fields to the status JSON, as null or 0, for scripts that still read them.
pub(super) fn add_to_status(status: &mut Value) {
    for (list, fields) in [
        ("groups", json!({ "steering_mark": null, "no_mark": null })),
        ("datapath", json!({ "steering_mark": null })),
    ] {
        let items = status.get_mut(list).and_then(Value::as_array_mut);
        for item in items.into_iter().flatten() {
            add_missing(item, &fields);
        }
    }
    if let Some(Value::Object(mirrors)) = status.get_mut("mirror") {
        mirrors.values_mut().for_each(add_to_mirror);
    }
}

/// Adds the first release's obsolete counters to one mirror's status JSON, as 0. Existing values stay.
pub(crate) fn add_to_mirror(mirror: &mut Value) {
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
    add_missing(mirror, &fields);
}

fn add_missing(json: &mut Value, fields: &Value) {
    if let (Value::Object(object), Value::Object(fields)) = (json, fields) {
        for (name, field) in fields {
            add_missing(object.entry(name).or_insert_with(|| field.clone()), field);
        }
    }
}

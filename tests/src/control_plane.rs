//! The control-plane policy that OVN-Kubernetes gives its routers.

use serde_json::{Value, json};

use crate::lab::{Daemon, Lab, Network};

/// What OVN-Kubernetes allows: packets a second for which OVN resolves a neighbour, or learns one, of all
/// routers of a node.
pub const RATE: u32 = 25;
/// What is limited, each by a meter of its own.
const PROTOCOLS: [&str; 2] = ["arp", "arp-resolve"];

/// Gives all routers the policy, with this many packets a second.
///
/// # Errors
/// When OVN does not follow.
pub fn set(lab: &Lab, rate: u32) -> anyhow::Result<()> {
    let meters = PROTOCOLS.map(|name| json!([name, name]));
    let mut operations = vec![
        insert(
            "Meter_Band",
            "band",
            &json!({"action": "drop", "rate": rate}),
        ),
        insert(
            "Copp",
            "policy",
            &json!({"name": "default", "meters": ["map", meters]}),
        ),
        json!({"op": "update", "table": "Logical_Router", "where": [],
            "row": {"copp": ["named-uuid", "policy"]}}),
    ];
    operations.extend(PROTOCOLS.map(|name| {
        let bands = ["named-uuid", "band"];
        let row = json!({"name": name, "unit": "pktps", "fair": true, "bands": bands});
        json!({"op": "insert", "table": "Meter", "row": row})
    }));
    write(lab, operations)
}

/// After [`set`], lets one network's gateway router resolve one neighbour a second by a meter of its own.
///
/// # Errors
/// When OVN does not follow.
pub fn limit(lab: &Lab, network: Network) -> anyhow::Result<()> {
    let meter = json!({"name": "scan", "unit": "pktps", "bands": ["named-uuid", "band"]});
    let policy =
        json!({"name": "scan", "meters": ["map", [["arp", "arp"], ["arp-resolve", "scan"]]]});
    let operations = vec![
        insert("Meter_Band", "band", &json!({"action": "drop", "rate": 1})),
        insert("Meter", "meter", &meter),
        insert("Copp", "policy", &policy),
        json!({"op": "update", "table": "Logical_Router", "where": [["name", "==", network.gateway_router()]],
            "row": {"copp": ["named-uuid", "policy"]}}),
    ];
    write(lab, operations)
}

/// Takes all policies away.
///
/// # Errors
/// When OVN does not follow.
pub fn unset(lab: &Lab) -> anyhow::Result<()> {
    let gone = ["Copp", "Meter"].map(|table| json!({"op": "delete", "table": table, "where": []}));
    let update = json!({"op": "update", "table": "Logical_Router", "where": [],
        "row": {"copp": ["set", []]}});
    write(lab, [update].into_iter().chain(gone).collect())
}

fn insert(table: &str, name: &str, row: &Value) -> Value {
    json!({"op": "insert", "table": table, "uuid-name": name, "row": row})
}

fn write(lab: &Lab, operations: Vec<Value>) -> anyhow::Result<()> {
    lab.with_database(Daemon::Northbound, |northbound| {
        northbound.transact(operations)
    })?;
    Ok(lab.sync()?)
}

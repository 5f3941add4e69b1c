//! Checks how much memory the row cache uses. The test runs in its own process so that other tests
//! do not affect the measurement.

use std::{fmt::Write as _, fs};

use neighsteer_ovsdb::{
    cache::Cache,
    value::Uuid,
    wire::{
        monitor::{MonitorRequest, TableRequest},
        schema,
    },
};
use neighsteer_tests::{database::DatabaseServer, lab::memory_bytes, own_process};

const FOLLOWERS: usize = 500;
const BINDINGS_PER_FOLLOWER: usize = 100;

/// Returns the process's resident anonymous memory, in bytes.
fn resident_bytes() -> u64 {
    memory_bytes(std::process::id(), "RssAnon").unwrap()
}

/// Builds a monitor reply with all rows.
fn snapshot() -> String {
    let mut json =
        String::from("[false,\"00000000-0000-0000-0000-000000000000\",{\"MAC_Binding\":{");
    for row in 0..FOLLOWERS * BINDINGS_PER_FOLLOWER {
        let router = row / BINDINGS_PER_FOLLOWER;
        let neighbor = row % BINDINGS_PER_FOLLOWER;
        let uuid = Uuid::random();
        let datapath = uuid::Uuid::from_u128(router as u128);
        let separator = if row == 0 { "" } else { "," };
        let timestamp = 1_700_000_000_000_u64 + row as u64;
        write!(
            json,
            r#"{separator}"{uuid}":{{"initial":{{"logical_port":"rtoe-GR_net{router}_node","ip":"10.0.0.{neighbor}","mac":"02:00:00:00:00:{neighbor:02x}","datapath":["uuid","{datapath}"],"timestamp":{timestamp}}}}}"#,
        )
        .unwrap();
    }
    json.push_str("}}]");
    json
}

#[test]
fn caching_50k_bindings_uses_under_20_mb() {
    if own_process::passed_in_child("memory::caching_50k_bindings_uses_under_20_mb") {
        return;
    }
    let request = MonitorRequest::new().table(TableRequest::new(
        "MAC_Binding",
        ["logical_port", "ip", "mac", "datapath", "timestamp"],
    ));
    let schema = fs::read(DatabaseServer::SOUTHBOUND).unwrap();
    let mut cache = Cache::default();
    cache.set_layouts(schema::layouts(&schema, "OVN_Southbound", &request).unwrap());
    let json = snapshot();
    let before = resident_bytes();
    let mut changes = Vec::new();
    cache.monitor_reply(json.as_bytes(), &mut changes).unwrap();
    assert_eq!(changes.len(), FOLLOWERS * BINDINGS_PER_FOLLOWER);
    // Hold on to the rows as a consumer would. They are shared with the cache rather than copied.
    let rows: Vec<_> = changes.into_iter().map(|change| change.new).collect();
    let growth = resident_bytes() - before;
    println!("{} bytes per row", growth / rows.len() as u64);
    assert!(growth < 20_000_000, "{growth} bytes");
}

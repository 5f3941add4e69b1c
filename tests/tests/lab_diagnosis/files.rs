//! Tests the OVSDB file parser and `kubectl neighsteer check --from` against database files from a
//! running lab, using `ovsdb-tool` as the reference.

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use neighsteer_ovsdb::{
    file::DatabaseFile,
    value::{Datum, Uuid},
    wire::{
        monitor::{MonitorRequest, TableRequest},
        schema::layouts,
    },
};
use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    lab::{Daemon, Lab, Network},
    plugin::{PluginOutput, binary},
    southbound::now,
    tools::run_checked,
};
use serde_json::{Value, json};

/// Asserts that our parser and `ovsdb-tool query` agree on every value in `file`. Returns the
/// number of rows.
fn compare_with_ovsdb_tool(lab: &Lab, file: &Path) -> usize {
    let text = fs::read_to_string(file).unwrap();
    // The schema is the first record, after a one-line header.
    let schema_text = text.lines().nth(1).unwrap();
    let schema: Value = serde_json::from_str(schema_text).unwrap();
    let mut request = MonitorRequest::new();
    let mut query = vec![schema["name"].clone()];
    for (name, table) in schema["tables"].as_object().unwrap() {
        let columns = table["columns"].as_object().unwrap().keys();
        request = request.table(TableRequest::new(&**name, columns.map(String::as_str)));
        query.push(json!({"op": "select", "table": name, "where": []}));
    }
    let snapshot = DatabaseFile::open(text.as_bytes())
        .unwrap()
        .read(&request)
        .unwrap()
        .snapshot;
    let mut tool = lab.tool("ovsdb-tool");
    let results = run_checked(tool.arg("query").arg(file).arg(json!(query).to_string()));
    let results: Vec<Value> = serde_json::from_str(&results).unwrap();
    let database_name = schema["name"].as_str().unwrap();
    let layouts = layouts(schema_text.as_bytes(), database_name, &request).unwrap();
    assert_eq!(results.len(), layouts.len());

    for (layout, result) in layouts.iter().zip(&results) {
        let reference_rows = result["rows"].as_array().unwrap().iter().map(|row| {
            let uuid: Uuid = row["_uuid"][1].as_str().unwrap().parse().unwrap();
            let values = layout
                .columns
                .iter()
                .zip(&layout.types)
                .map(|(column, column_type)| {
                    let datum: Datum = serde_json::from_value(row[&**column].clone()).unwrap();
                    column_type.conform(datum).unwrap()
                });
            (uuid, values.collect::<Vec<_>>())
        });
        let rows = snapshot.rows(&layout.table).map(|(uuid, row)| {
            let values: Vec<_> = row.iter().map(|(_, value)| value.clone()).collect();
            (uuid, values)
        });
        assert_eq!(
            rows.collect::<BTreeMap<_, _>>(),
            reference_rows.collect::<BTreeMap<_, _>>(),
            "{}",
            layout.table
        );
    }
    snapshot.tables.values().map(Vec::len).sum()
}

/// Copies the databases while they are in use, compares their rows, and runs the plugin on the
/// copies.
fn check_database_copies(lab: &Lab) -> PluginOutput {
    lab.sync().unwrap();
    let dir = tempfile::tempdir().unwrap();
    for name in ["nb.db", "sb.db", "ovs.db"] {
        let copy = dir.path().join(name);
        fs::copy(lab.directory().join(name), &copy).unwrap();
        assert!(compare_with_ovsdb_tool(lab, &copy) > 10);
    }
    let mut plugin = Command::new(binary());
    plugin.args(["check", "--from"]).arg(dir.path());
    plugin.output().unwrap().into()
}

#[test]
fn parser_matches_ovsdb_tool_after_deletions_and_compaction() {
    let mut lab = Lab::builder().udns(3).start().unwrap();
    for (network, mac) in [
        (Network::DEFAULT, "02:00:00:00:00:01"),
        (Network(1), "02:00:00:00:00:01"),
        (Network(3), "02:00:00:00:00:02"),
    ] {
        lab.insert_mac_binding(network, "172.18.9.9", mac, now().unsigned_abs())
            .unwrap();
    }
    lab.remove_udn(2).unwrap();

    // The plugin's table shows the bridge, its number of networks, the recommended step, how many
    // addresses can change their MAC at once within OVN's rate limit, and the resubmits,
    // where `~` marks an estimate.
    check_database_copies(&lab).expect(
        EXIT_FAULT,
        &["br-ex 3 heal 8 ~", "disagree on the neighbour 172.18.9.9"],
    );

    // Compact the files, then append more changes. Removing UDN 3 ends the disagreement.
    for daemon in [Daemon::Northbound, Daemon::Southbound] {
        lab.appctl(daemon, &["ovsdb-server/compact"]).unwrap();
    }
    lab.remove_udn(3).unwrap();
    lab.recreate_udn(1).unwrap();
    check_database_copies(&lab).expect(EXIT_OK, &["br-ex 2 nothing 12 ~"]);

    // A crowded localnet exceeds the resubmit limit, which steering cannot fix.
    let port_count = 300;
    let vlan = Some(200);
    lab.add_localnet_with_ports(port_count, vlan).unwrap();
    check_database_copies(&lab).expect(EXIT_FAULT, &["br-ex 2 no-cure 12 >4096"]);
}

//! Tests that a connected client recovers when the database is converted to a different schema.

use std::{fs, path::PathBuf, process::Command};

use neighsteer_ovsdb::{
    error::SessionError,
    options::Options,
    wire::monitor::{MonitorRequest, TableRequest},
};
use neighsteer_tests::{cluster::Cluster, database::DatabaseServer};
use tempfile::TempDir;

use crate::{
    peer::{Peer, mac_binding_request, southbound_options},
    writer::{self, Writer},
};

/// Whether `MAC_Binding` has the extra column `neighsteer_added`.
#[derive(Clone, Copy, PartialEq)]
enum AddedColumn {
    Present,
    Absent,
}

/// Writes a copy of the southbound schema with a new version, and returns its path.
fn write_schema(directory: &TempDir, version: &str, column: AddedColumn) -> PathBuf {
    let text = fs::read_to_string(DatabaseServer::SOUTHBOUND).unwrap();
    let mut schema: serde_json::Value = serde_json::from_str(&text).unwrap();
    schema["version"] = version.into();
    schema.as_object_mut().unwrap().remove("cksum");
    if column == AddedColumn::Present {
        schema["tables"]["MAC_Binding"]["columns"]["neighsteer_added"] =
            serde_json::json!({ "type": "integer" });
    }
    let path = directory.path().join(version);
    fs::write(&path, schema.to_string()).unwrap();
    path
}

fn convert(server: &DatabaseServer, schema: &std::path::Path) {
    let output = Command::new("ovsdb-client")
        .args(["--timeout=30", "convert"])
        .arg(server.remote().to_string())
        .arg(schema)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Returns options that also monitor the added column, if the schema has it.
fn monitor_added_column(options: Options) -> Options {
    Options {
        monitor: MonitorRequest::new()
            .table(mac_binding_request().optional_column("neighsteer_added")),
        dedicated_writer: true,
        ..options
    }
}

async fn assert_survives_conversions(server: &DatabaseServer, base_options: Options) {
    let directory = tempfile::tempdir().unwrap();
    let mut peer = Peer::connect_and_sync(monitor_added_column(base_options.clone())).await;
    let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
    for (version, column) in [
        ("90.1.0", AddedColumn::Present),
        ("90.2.0", AddedColumn::Absent),
        ("90.3.0", AddedColumn::Present),
    ] {
        writer.wait_for_commits().await;
        peer.errors.clear();
        let syncs_before = peer.sync_count;
        convert(server, &write_schema(&directory, version, column));
        peer.wait_until(|peer| peer.sync_count > syncs_before).await;
        assert!(
            peer.errors
                .iter()
                .any(|error| matches!(**error, SessionError::MonitorCanceled)),
            "{:?}",
            peer.errors
        );
        let has_column = |peer: &Peer| {
            let row = peer.rows.values().next().unwrap();
            row.integer("neighsteer_added").is_ok()
        };
        assert_eq!(has_column(&peer), column == AddedColumn::Present);
    }
    writer.wait_for_commits().await;
    let outcomes = writer.stop().await;
    writer::assert_consistent(&mut peer, &outcomes, monitor_added_column(base_options)).await;
}

#[tokio::test]
async fn client_resyncs_after_schema_conversion() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    assert_survives_conversions(&server, southbound_options(&server)).await;
}

#[tokio::test]
async fn client_resyncs_after_cluster_schema_conversion() {
    let cluster = Cluster::start(DatabaseServer::SOUTHBOUND, "OVN_Southbound", 3).unwrap();
    let leader = &cluster.members[cluster.leader().unwrap()];
    let base_options = Options {
        remotes: cluster.remotes(),
        ..southbound_options(leader)
    };
    assert_survives_conversions(leader, base_options).await;
}

#[tokio::test]
async fn missing_column_is_reported_until_restored() {
    let directory = tempfile::tempdir().unwrap();
    let server =
        DatabaseServer::start(write_schema(&directory, "90.1.0", AddedColumn::Present)).unwrap();
    let table = TableRequest::new("MAC_Binding", ["neighsteer_added", "ip"]);
    let mut peer = Peer::connect_and_sync(Options {
        monitor: MonitorRequest::new().table(table),
        ..southbound_options(&server)
    })
    .await;
    convert(
        &server,
        &write_schema(&directory, "90.2.0", AddedColumn::Absent),
    );
    peer.wait_until(|peer| {
        peer.errors
            .iter()
            .any(|error| matches!(**error, SessionError::Schema(_)))
    })
    .await;
    let text = neighsteer::agent::errors::format_error_chain(&**peer.errors.last().unwrap());
    assert!(text.contains("neighsteer_added"), "{text}");
    convert(
        &server,
        &write_schema(&directory, "90.3.0", AddedColumn::Present),
    );
    peer.wait_until(|peer| peer.sync_count == 2).await;
}

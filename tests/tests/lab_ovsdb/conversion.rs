//! Tests that a connected client recovers when the database is converted to a different schema.

use std::{fs, path::PathBuf, process::Command};

use neighsteer::ovsdb::{MonitorRequest, Options, SessionError, TableRequest};
use neighsteer_tests::{cluster::Cluster, database::DatabaseServer};
use tempfile::TempDir;

use crate::{
    peer::{Peer, bindings, southbound},
    writer::{self, Writer},
};

/// Writes the southbound schema with a new version. `with_column` adds a column to `MAC_Binding`.
fn schema(directory: &TempDir, version: &str, with_column: bool) -> PathBuf {
    let text = fs::read_to_string(DatabaseServer::SOUTHBOUND).unwrap();
    let mut schema: serde_json::Value = serde_json::from_str(&text).unwrap();
    schema["version"] = version.into();
    schema.as_object_mut().unwrap().remove("cksum");
    if with_column {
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
fn options(options: Options) -> Options {
    Options {
        monitor: MonitorRequest::new().table(bindings().optional_column("neighsteer_added")),
        dedicated_writer: true,
        ..options
    }
}

async fn assert_survives_conversions(server: &DatabaseServer, base_options: Options) {
    let directory = tempfile::tempdir().unwrap();
    let mut peer = Peer::synced(options(base_options.clone())).await;
    let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
    for (version, with_column) in [("90.1.0", true), ("90.2.0", false), ("90.3.0", true)] {
        writer.wait_for_commits().await;
        peer.errors.clear();
        let syncs_before = peer.sync_count;
        convert(server, &schema(&directory, version, with_column));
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
        assert_eq!(has_column(&peer), with_column);
    }
    writer.wait_for_commits().await;
    let written = writer.stop().await;
    writer::assert_consistent(&mut peer, &written, options(base_options)).await;
}

#[tokio::test]
async fn client_resyncs_after_schema_conversion() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    assert_survives_conversions(&server, southbound(&server)).await;
}

#[tokio::test]
async fn client_resyncs_after_cluster_schema_conversion() {
    let cluster = Cluster::start(DatabaseServer::SOUTHBOUND, "OVN_Southbound", 3).unwrap();
    let leader = &cluster.members[cluster.leader().unwrap()];
    let base_options = Options {
        remotes: cluster.remotes(),
        ..southbound(leader)
    };
    assert_survives_conversions(leader, base_options).await;
}

#[tokio::test]
async fn missing_column_is_reported_until_restored() {
    let directory = tempfile::tempdir().unwrap();
    let server = DatabaseServer::start(schema(&directory, "90.1.0", true)).unwrap();
    let table = TableRequest::new("MAC_Binding", ["neighsteer_added", "ip"]);
    let mut peer = Peer::synced(Options {
        monitor: MonitorRequest::new().table(table),
        ..southbound(&server)
    })
    .await;
    convert(&server, &schema(&directory, "90.2.0", false));
    peer.wait_until(|peer| {
        peer.errors
            .iter()
            .any(|error| matches!(**error, SessionError::Schema(_)))
    })
    .await;
    let text = neighsteer::agent::chain(&**peer.errors.last().unwrap());
    assert!(text.contains("neighsteer_added"), "{text}");
    convert(&server, &schema(&directory, "90.3.0", true));
    peer.wait_until(|peer| peer.sync_count == 2).await;
}

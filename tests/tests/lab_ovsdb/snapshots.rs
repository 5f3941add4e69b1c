//! Tests `Snapshot::fetch`, which the CLI subcommands use to read a database once.

use std::{error::Error, time::Duration};

use neighsteer_ovsdb::{
    error::SessionError,
    remote::Remote,
    snapshot::{Snapshot, SnapshotError},
    wire::monitor::{MonitorRequest, TableRequest},
};
use neighsteer_tests::database::DatabaseServer;

use crate::peer::{DEADLINE, Peer, mac_binding_request, southbound_options};

async fn fetch(remote: Remote, table: TableRequest) -> Result<Snapshot, SnapshotError> {
    let request = MonitorRequest::new().table(table);
    Snapshot::fetch(&[remote], "OVN_Southbound", request, DEADLINE).await
}

/// Returns the session error that caused `error`.
fn cause(error: &SnapshotError) -> &SessionError {
    error
        .source()
        .unwrap()
        .downcast_ref::<Box<SessionError>>()
        .unwrap()
}

#[tokio::test]
async fn snapshot_reads_every_requested_table() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let uuids = peer.insert_bindings(datapath, &["a"]).await;
    let request = MonitorRequest::new()
        .table(mac_binding_request())
        .table(TableRequest::new("Chassis", ["name"]).optional_column("no_such_column"));
    let remotes = [
        "unix:/nonexistent/db.sock".parse().unwrap(),
        server.tcp_remote(),
    ];
    let snapshot = Snapshot::fetch(&remotes, "OVN_Southbound", request, DEADLINE)
        .await
        .unwrap();
    let found: Vec<_> = snapshot.rows("MAC_Binding").map(|(uuid, _)| uuid).collect();
    assert_eq!(found, uuids);
    assert_eq!(snapshot.tables["Chassis"], []);
}

#[tokio::test]
async fn connection_errors_are_actionable() {
    let missing: Remote = "unix:/nonexistent/db.sock".parse().unwrap();
    let error = fetch(missing, mac_binding_request()).await.unwrap_err();
    assert_eq!(
        cause(&error).to_string(),
        "socket /nonexistent/db.sock does not exist: is ovsdb-server running?"
    );
    let mut server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    server.kill().unwrap();
    let error = fetch(server.remote(), mac_binding_request())
        .await
        .unwrap_err();
    let message = cause(&error).to_string();
    assert!(
        message.starts_with("socket /")
            && message.contains(" refuses connections: is ovsdb-server"),
        "{message}"
    );
    let error = fetch(server.tcp_remote(), mac_binding_request())
        .await
        .unwrap_err();
    let message = cause(&error).to_string();
    assert!(
        message.starts_with("cannot connect to tcp:127.0.0.1:"),
        "{message}"
    );
}

#[tokio::test]
async fn missing_table_or_column_is_reported() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let table = TableRequest::new("Old_Table", ["name"]);
    let error = fetch(server.remote(), table).await.unwrap_err();
    let message = cause(&error).to_string();
    assert!(message.contains("has no table Old_Table"), "{message}");
    let table = TableRequest::new("Chassis", ["name", "old_column"]);
    let error = fetch(server.remote(), table).await.unwrap_err();
    let message = cause(&error).to_string();
    assert!(message.contains("has no column old_column"), "{message}");
}

#[tokio::test]
async fn snapshot_times_out_on_silent_server() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    server.pause().unwrap();
    let request = MonitorRequest::new().table(mac_binding_request());
    let error = Snapshot::fetch(
        &[server.remote()],
        "OVN_Southbound",
        request,
        Duration::from_millis(100),
    )
    .await
    .unwrap_err();
    let message = cause(&error).to_string();
    assert!(message.contains("did not answer within 0.1 s"), "{message}");
}

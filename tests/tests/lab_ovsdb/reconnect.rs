//! Tests the connection lifecycle: reconnecting after a server restarts, hangs or moves, and
//! shutting down the driver.

use std::time::Duration;

use futures_util::FutureExt as _;
use neighsteer_ovsdb::{
    error::{SessionError, TransactError},
    options::Options,
    wire::operation::Operation,
};
use neighsteer_tests::database::DatabaseServer;
use tokio::time::timeout;

use crate::peer::{DEADLINE, Peer, southbound_options};

#[tokio::test]
async fn server_restart_does_not_replay_cached_rows() {
    let mut server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let uuids = peer.insert_bindings(datapath, &["a", "b"]).await;
    peer.wait_until(|peer| peer.rows.len() == 2).await;
    server.kill().unwrap();
    peer.wait_until(|peer| !peer.errors.is_empty()).await;
    let error = peer
        .client
        .transact(&[Operation::comment("never sent")])
        .await
        .unwrap_err();
    assert!(
        matches!(error, TransactError::NotConnected { .. }),
        "{error:?}"
    );
    assert!(error.changed_nothing());
    assert_eq!(peer.rows.len(), 2);

    server.start_again().unwrap();
    // `next_event` checks that no cached row is reported as new.
    peer.wait_until(|peer| peer.sync_count == 2).await;
    assert_eq!(peer.rows.len(), 2);
    let delete = Operation::delete("MAC_Binding").by_uuid(uuids[0]);
    peer.client.transact(&[delete.into()]).await.unwrap();
    peer.wait_until(|peer| peer.rows.len() == 1).await;
}

#[tokio::test]
async fn reconnect_reports_only_changed_rows() {
    let mut server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut reader = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = reader.insert_datapath().await;
    let uuids = reader.insert_bindings(datapath, &["a", "b", "c"]).await;
    reader.wait_until(|peer| peer.rows.len() == 3).await;
    server.kill().unwrap();
    reader.wait_until(|peer| !peer.errors.is_empty()).await;
    server.start_again().unwrap();
    // Delete binding "a", change "b" and leave "c" alone.
    let writer = Peer::connect_and_sync(southbound_options(&server)).await;
    writer
        .client
        .transact(&[
            Operation::delete("MAC_Binding").by_uuid(uuids[0]).into(),
            Operation::update("MAC_Binding")
                .by_uuid(uuids[1])
                .set("mac", "02:00:00:00:00:02")
                .into(),
        ])
        .await
        .unwrap();
    reader
        .wait_until(|peer| {
            peer.sync_count == 2
                && peer.rows.len() == 2
                && &*peer.rows[&uuids[1]].string("mac").unwrap() == "02:00:00:00:00:02"
        })
        .await;
}

#[tokio::test]
async fn silent_server_times_out_after_two_probe_intervals() {
    for use_unix_socket in [true, false] {
        let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
        let remote = if use_unix_socket {
            server.remote()
        } else {
            server.tcp_remote()
        };
        let mut peer = Peer::connect_and_sync(Options {
            remotes: vec![remote],
            probe_interval: Some(Duration::from_millis(200)),
            ..southbound_options(&server)
        })
        .await;
        server.pause().unwrap();
        let client = peer.client.clone();
        let transaction =
            tokio::spawn(async move { client.transact(&[Operation::comment("no-op")]).await });
        peer.wait_until(|peer| !peer.errors.is_empty()).await;
        assert!(
            matches!(*peer.errors[0], SessionError::Silent { .. }),
            "{:?}",
            peer.errors
        );
        let error = timeout(DEADLINE, transaction)
            .await
            .unwrap()
            .unwrap()
            .unwrap_err();
        assert!(
            matches!(error, TransactError::ConnectionLost { .. }),
            "{error:?}"
        );
        assert!(!error.changed_nothing());
        server.resume().unwrap();
        peer.wait_until(|peer| peer.sync_count == 2).await;
    }
}

#[tokio::test]
async fn idle_connection_stays_open_while_echoes_are_answered() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(Options {
        probe_interval: Some(Duration::from_millis(200)),
        ..southbound_options(&server)
    })
    .await;
    // Fifty probe intervals pass without an event.
    let event = timeout(Duration::from_secs(10), peer.monitor.next()).await;
    assert!(event.is_err(), "{event:?}");
}

#[tokio::test]
async fn unknown_database_is_reported() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect(Options {
        database: "OVN_Northbound".into(),
        ..southbound_options(&server)
    });
    peer.wait_until(|peer| peer.errors.len() >= 2).await;
    let SessionError::Refused { database, .. } = &*peer.errors[0] else {
        panic!("{:?}", peer.errors);
    };
    assert_eq!(database, "OVN_Northbound");
    assert_eq!(peer.sync_count, 0);
}

#[tokio::test]
async fn unanswered_transaction_times_out() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(Options {
        transact_timeout: Duration::from_millis(100),
        ..southbound_options(&server)
    })
    .await;
    server.pause().unwrap();
    let error = peer
        .client
        .transact(&[Operation::comment("no-op")])
        .await
        .unwrap_err();
    assert!(matches!(error, TransactError::TimedOut { .. }), "{error:?}");
    server.resume().unwrap();
}

#[tokio::test]
async fn driver_exits_when_last_handle_is_dropped() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let clone = peer.client.clone();
    drop((peer.client, peer.monitor));
    clone
        .transact(&[Operation::comment("still served")])
        .await
        .unwrap();
    drop(clone);
    timeout(DEADLINE, peer.driver).await.unwrap().unwrap();
}

#[tokio::test]
async fn aborting_driver_closes_monitor_and_fails_transactions() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    peer.driver.abort();
    assert!(
        timeout(DEADLINE, peer.monitor.next())
            .await
            .unwrap()
            .is_none()
    );
    let error = peer
        .client
        .transact(&[Operation::comment("no-op")])
        .await
        .unwrap_err();
    assert!(matches!(error, TransactError::ShutDown), "{error:?}");
}

#[tokio::test]
async fn aborting_driver_leaves_outcome_of_pending_transaction_unknown() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    server.pause().unwrap();
    let operations = [Operation::comment("no-op")];
    let mut transaction = Box::pin(peer.client.transact(&operations));
    // The first poll hands the transaction to the driver.
    assert!(transaction.as_mut().now_or_never().is_none());

    peer.driver.abort();
    let error = timeout(DEADLINE, transaction).await.unwrap().unwrap_err();
    assert!(!error.changed_nothing(), "{error:?}");
}

#[tokio::test]
async fn set_remotes_switches_to_new_server() {
    let old_server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let new_server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&old_server)).await;
    let new_peer = Peer::connect_and_sync(southbound_options(&new_server)).await;
    peer.insert_bindings(peer.insert_datapath().await, &["a", "b"])
        .await;
    new_peer
        .insert_bindings(new_peer.insert_datapath().await, &["c"])
        .await;
    peer.wait_until(|peer| peer.rows.len() == 2).await;
    peer.client.set_remotes(vec![new_server.remote()]);
    peer.wait_until(|peer| peer.rows.len() == 1).await;
    assert_eq!(peer.joined_values("logical_port"), "c");
    assert!(matches!(*peer.errors[0], SessionError::RemotesChanged));
    // Setting the same remotes again does not trigger a reconnect.
    peer.client.set_remotes(vec![new_server.remote()]);
    peer.insert_bindings(peer.insert_datapath().await, &["d"])
        .await;
    peer.wait_until(|peer| peer.rows.len() == 2).await;
    assert_eq!(peer.sync_count, 2);
    assert_eq!(peer.errors.len(), 1);
}

#[tokio::test]
async fn set_remotes_interrupts_stalled_connection_attempt() {
    let new_server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    // This server accepts connections but never replies.
    let silent = tokio::net::TcpListener::bind(("127.0.0.1", 0))
        .await
        .unwrap();
    let port = silent.local_addr().unwrap().port();
    let mut peer = Peer::connect(Options {
        remotes: vec![format!("tcp:127.0.0.1:{port}").parse().unwrap()],
        // Disable the inactivity probe.
        probe_interval: Some(Duration::ZERO),
        ..southbound_options(&new_server)
    });
    let _connection = timeout(DEADLINE, silent.accept()).await.unwrap().unwrap();
    peer.client.set_remotes(vec![new_server.remote()]);
    peer.wait_until(|peer| peer.sync_count == 1).await;
    assert!(peer.errors.is_empty(), "{:?}", peer.errors);
}

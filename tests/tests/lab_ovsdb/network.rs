//! Tests that the client recovers when the network drops packets or resets connections. Requires
//! root.

use std::{io::ErrorKind, time::Duration};

use neighsteer_ovsdb::{error::SessionError, options::Options};
use neighsteer_tests::{cable::Cable, database::DatabaseServer};

use crate::{
    peer::{Peer, southbound_options},
    writer::{self, Writer},
};

/// Runs `client` in the network namespace on the client side of `cable`.
fn in_client_namespace(cable: &Cable, client: impl AsyncFnOnce() + Send) {
    cable
        .client
        .enter(|| {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
                .block_on(client());
        })
        .unwrap();
}

fn is_connection_reset(error: &SessionError) -> bool {
    matches!(error, SessionError::Io(cause) if cause.kind() == ErrorKind::ConnectionReset)
}

fn start_server(cable: &Cable) -> DatabaseServer {
    DatabaseServer::builder(DatabaseServer::SOUTHBOUND)
        .inside(&cable.server, cable.address())
        .start()
        .unwrap()
}

fn options(server: &DatabaseServer) -> Options {
    Options {
        remotes: vec![server.tcp_remote()],
        probe_interval: Some(Duration::from_millis(300)),
        dedicated_writer: true,
        connect_timeout: Duration::from_millis(500),
        ..southbound_options(server)
    }
}

#[test]
fn probe_detects_silent_network_outage() {
    let cable = Cable::new().unwrap();
    let server = start_server(&cable);
    in_client_namespace(&cable, async || {
        let mut peer = Peer::connect_and_sync(options(&server)).await;
        let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
        writer.wait_for_commits().await;
        cable.cut().unwrap();
        peer.wait_until(|peer| !peer.errors.is_empty()).await;
        assert!(
            matches!(*peer.errors[0], SessionError::Silent { .. }),
            "{:?}",
            peer.errors
        );
        cable.reconnect().unwrap();
        writer.wait_for_commits().await;
        let outcomes = writer.stop().await;
        writer::assert_consistent(&mut peer, &outcomes, options(&server)).await;
        assert!(peer.sync_count >= 2);
    });
}

#[test]
fn client_reconnects_after_reset_without_losing_rows() {
    let cable = Cable::new().unwrap();
    let server = start_server(&cable);
    in_client_namespace(&cable, async || {
        let mut peer = Peer::connect_and_sync(options(&server)).await;
        let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
        for round in 1..=3 {
            writer.wait_for_commits().await;
            cable.reset().unwrap();
            peer.wait_until(|peer| peer.sync_count > round).await;
        }
        assert!(
            peer.errors.iter().any(|error| is_connection_reset(error)),
            "{:?}",
            peer.errors
        );
        writer.wait_for_commits().await;
        let outcomes = writer.stop().await;
        writer::assert_consistent(&mut peer, &outcomes, options(&server)).await;
    });
}

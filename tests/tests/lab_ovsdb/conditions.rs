//! Tests changing the monitor condition, which filters the rows that the server sends to a client.

use neighsteer_ovsdb::{
    options::Options,
    wire::{
        condition::Clause,
        monitor::{MonitorCondition, MonitorRequest},
    },
};
use neighsteer_tests::database::DatabaseServer;

use crate::peer::{Peer, mac_binding_request, southbound_options};

fn port_condition<'a>(ports: impl IntoIterator<Item = &'a str>) -> MonitorCondition {
    MonitorCondition::AnyOf(
        ports
            .into_iter()
            .map(|port| Clause::equal("logical_port", port))
            .collect(),
    )
}

#[tokio::test]
async fn changed_condition_adds_and_removes_rows() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(Options {
        monitor: MonitorRequest::new().table(mac_binding_request().filter(port_condition([]))),
        ..southbound_options(&server)
    })
    .await;
    let datapath = peer.insert_datapath().await;
    peer.insert_bindings(datapath, &["a", "b", "c"]).await;
    // The last condition does not affect any rows, but must still be acknowledged.
    for (ports, expected) in [
        (&["a", "b"][..], "ab"),
        (&["b", "c"], "bc"),
        (&[], ""),
        (&["nobody"], ""),
    ] {
        let condition = port_condition(ports.iter().copied());
        let sequence = peer.client.set_condition("MAC_Binding", condition).unwrap();
        peer.wait_until(|peer| peer.acked_condition >= sequence)
            .await;
        assert_eq!(peer.joined_values("logical_port"), expected);
    }

    // A table that is not monitored cannot have a condition.
    assert!(
        peer.client
            .set_condition("Chassis", port_condition([]))
            .is_err()
    );
}

#[tokio::test]
async fn condition_set_while_disconnected_applies_on_reconnect() {
    let mut server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    peer.insert_bindings(datapath, &["a", "b"]).await;
    peer.wait_until(|peer| peer.rows.len() == 2).await;
    server.kill().unwrap();
    peer.wait_until(|peer| !peer.errors.is_empty()).await;
    let sequence = peer
        .client
        .set_condition("MAC_Binding", port_condition(["b"]))
        .unwrap();
    server.start_again().unwrap();
    peer.wait_until(|peer| peer.sync_count == 2).await;
    assert_eq!(peer.acked_condition, sequence);
    assert_eq!(peer.joined_values("logical_port"), "b");
}

#[tokio::test]
async fn last_condition_wins_after_rapid_changes() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    peer.insert_bindings(datapath, &["a", "b", "c"]).await;
    let mut last_sequence = 0;
    for round in 0..100 {
        let port = ["a", "b", "c"][round % 3];
        last_sequence = peer
            .client
            .set_condition("MAC_Binding", port_condition([port]))
            .unwrap();
        // Let the client run occasionally, so that it sends some of the intermediate conditions.
        if round % 7 == 0 {
            tokio::task::yield_now().await;
        }
    }
    peer.wait_until(|peer| peer.acked_condition >= last_sequence)
        .await;
    assert_eq!(peer.joined_values("logical_port"), "a");
}

#[tokio::test]
async fn condition_supports_hundreds_of_clauses() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let names: Vec<String> = (0..1000).map(|number| format!("port-{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    peer.insert_bindings(datapath, &names).await;
    let sequence = peer
        .client
        .set_condition("MAC_Binding", port_condition(names[..501].iter().copied()))
        .unwrap();
    peer.wait_until(|peer| peer.acked_condition >= sequence)
        .await;
    assert_eq!(peer.rows.len(), 501);
}

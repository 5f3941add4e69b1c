//! Tests that the client handles large snapshots, and that it coalesces updates for slow consumers.

use neighsteer_ovsdb::wire::operation::Operation;
use neighsteer_tests::database::DatabaseServer;

use crate::peer::{Peer, new_binding_insert, southbound_options};

const ROWS: usize = 20_000;

#[tokio::test]
async fn large_snapshot_delivers_each_row_once() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let writer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = writer.insert_datapath().await;
    let inserts: Vec<Operation> = (0..ROWS)
        .map(|number| {
            let ip = format!("10.0.{}.{}", number / 200 % 100, number % 200);
            let (_, insert) =
                new_binding_insert(datapath, &format!("rtoe-GR_{}", number / 100), &ip);
            insert
        })
        .collect();
    for chunk in inserts.chunks(1000) {
        writer.client.transact(chunk).await.unwrap();
    }
    drop(writer);
    let reader = Peer::connect_and_sync(southbound_options(&server)).await;
    assert_eq!(reader.rows.len(), ROWS);
}

#[tokio::test]
async fn slow_consumer_sees_only_latest_state() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let uuids = peer.insert_bindings(datapath, &["a", "b"]).await;
    peer.wait_until(|peer| peer.rows.len() == 2).await;
    for round in 0..500_i64 {
        let update = Operation::update("MAC_Binding").set("timestamp", round);
        peer.client.transact(&[update.into()]).await.unwrap();
    }
    let changes = peer.next_event().await;
    assert_eq!(changes.len(), 2);
    for uuid in uuids {
        assert_eq!(peer.rows[&uuid].integer("timestamp"), Ok(499));
    }
}

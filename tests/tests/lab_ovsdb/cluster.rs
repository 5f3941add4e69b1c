//! Tests reconnecting to a clustered database, where the server keeps a history of recent
//! transactions.

use neighsteer_ovsdb::wire::operation::Operation;
use neighsteer_tests::database::DatabaseServer;

use crate::peer::{Peer, southbound_options};

#[tokio::test]
async fn member_restart_does_not_lose_or_repeat_updates() {
    let mut server = DatabaseServer::start_clustered(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let uuids = peer.insert_bindings(datapath, &["a", "b", "c"]).await;
    peer.wait_until(|peer| peer.rows.len() == 3).await;

    for round in 0..3_i64 {
        server.kill().unwrap();
        let errors = peer.errors.len();
        peer.wait_until(|peer| peer.errors.len() > errors).await;
        server.start_again().unwrap();
        let syncs_before = peer.sync_count;
        // `next_event` checks every change against the cached rows.
        peer.wait_until(|peer| peer.sync_count > syncs_before).await;
        assert_eq!(peer.rows.len(), 3);
        let update = Operation::update("MAC_Binding")
            .by_uuid(uuids[1])
            .set("timestamp", round);
        // A newly elected leader may respond before it is ready to accept writes, so retry.
        while peer
            .client
            .transact(&[update.clone().into()])
            .await
            .is_err()
        {
            peer.next_event().await;
        }
        peer.wait_until(|peer| peer.rows[&uuids[1]].integer("timestamp") == Ok(round))
            .await;
    }
}

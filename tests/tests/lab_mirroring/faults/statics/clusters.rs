//! Tests that the static binding writer survives leader changes in a three-server northbound
//! cluster.

use neighsteer_ovsdb::lock_state::LockState;
use neighsteer_tests::{cluster::Cluster, database::DatabaseServer};

use super::{MacVersion, Statics, StaticsHarness, node_ip, node_mac, settings};
use crate::faults::on_server::{run_in_background, start_cluster};

const FOLLOWERS: usize = 20;
const NODES: u16 = 50;

async fn start() -> StaticsHarness<Cluster> {
    let (cluster, remotes) = start_cluster::<Statics>(DatabaseServer::NORTHBOUND);
    StaticsHarness::with_server(cluster, remotes, FOLLOWERS, NODES, settings()).await
}

#[tokio::test]
async fn lock_holder_finishes_writes_after_leader_is_killed() {
    let mut harness = start().await;
    harness.submit_desired_state();
    harness.run_until_transactions_committed(2).await;
    let state = tempfile::tempdir().unwrap();
    let (stop, other_writer) = run_in_background(harness.start_second_writer(&state).await);
    let leader = harness.server.leader().unwrap();
    harness.server.members[leader].kill().unwrap();
    harness
        .run_until("the connection to drop", |harness| harness.disconnects > 0)
        .await;

    // Whichever agent reaches the new leader first acquires the lock.
    harness
        .run_until("the lock reply", |harness| {
            harness.status().synced && harness.lock_state() != LockState::Unknown
        })
        .await;
    stop.send(()).unwrap();
    let mut other_writer = other_writer.await.unwrap();
    // Let the harness drive the writer that won.
    if harness.lock_state() == LockState::Waiting {
        std::mem::swap(&mut harness.writer, &mut other_writer);
    }

    harness
        .run_until("the lock to be acquired", |harness| {
            harness.lock_state() == LockState::Held
        })
        .await;
    harness.reconnect_to_leader().await;
    harness.set_node_mac(1, MacVersion(1));
    harness.converge().await;
    assert_ne!(other_writer.rows.lock_state(), LockState::Held);

    // The lock holder exits. The other agent only has to write later changes.
    harness.writer = other_writer;
    harness.nodes.insert(node_ip(2), node_mac(2, MacVersion(2)));
    harness.submit_desired_state();
    harness
        .run_until("the lock to be acquired", |harness| {
            harness.lock_state() == LockState::Held
        })
        .await;
    let before = harness.status().counters.writes;
    harness.converge().await;
    let after = harness.status().counters.writes;
    assert_eq!(after.inserted, before.inserted);
    assert_eq!(after.updated - before.updated, FOLLOWERS as u64);
}

#[tokio::test]
async fn leadership_transfer_does_not_lose_or_duplicate_rows() {
    let mut harness = start().await;
    harness.submit_desired_state();
    for round in 1..=3 {
        let committed = harness.status().counters.transactions;
        harness
            .run_until_transactions_committed(committed + 1)
            .await;
        let disconnects_before = harness.disconnects;
        harness.server.transfer_leadership().unwrap();
        harness
            .run_until("the connection to drop", |harness| {
                harness.disconnects > disconnects_before
            })
            .await;
        harness.reconnect_to_leader().await;
        harness
            .run_until("a connection to the new leader", |harness| {
                harness.status().synced
            })
            .await;
        harness.set_node_mac(1, MacVersion(round));
    }
    harness.converge().await;
}

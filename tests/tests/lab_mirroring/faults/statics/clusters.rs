//! Tests that the static binding writer survives leader changes in a three-server northbound
//! cluster.

use neighsteer::ovsdb::LockState;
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
    let mut agent = start().await;
    agent.plan();
    agent.run_until_committed(2).await;
    let state = tempfile::tempdir().unwrap();
    let (stop, second) = run_in_background(agent.start_second_writer(&state).await);
    let leader = agent.server.leader().unwrap();
    agent.server.members[leader].kill().unwrap();
    agent
        .run_until("lost connection", |agent| agent.disconnects > 0)
        .await;

    // Whichever agent reaches the new leader first acquires the lock.
    agent
        .run_until("the lock reply", |agent| {
            agent.status().synced && agent.lock_state() != LockState::Unknown
        })
        .await;
    stop.send(()).unwrap();
    let mut second = second.await.unwrap();
    if agent.lock_state() == LockState::Waiting {
        std::mem::swap(&mut agent.writer, &mut second);
    }

    agent
        .run_until("lock", |agent| agent.lock_state() == LockState::Held)
        .await;
    agent.reconnect_to_leader().await;
    agent.set_node_mac(1, MacVersion(1));
    agent.converge().await;
    assert_ne!(second.rows.lock_state(), LockState::Held);

    // The lock holder exits. The other agent only has to write later changes.
    agent.writer = second;
    agent.nodes.insert(node_ip(2), node_mac(2, MacVersion(2)));
    agent.plan();
    agent
        .run_until("lock", |agent| agent.lock_state() == LockState::Held)
        .await;
    let before = agent.status().counters.writes;
    agent.converge().await;
    let after = agent.status().counters.writes;
    assert_eq!(after.inserted, before.inserted);
    assert_eq!(after.updated - before.updated, FOLLOWERS as u64);
}

#[tokio::test]
async fn leadership_transfer_does_not_lose_or_duplicate_rows() {
    let mut agent = start().await;
    agent.plan();
    for round in 1..=3 {
        let committed = agent.status().counters.transactions;
        agent.run_until_committed(committed + 1).await;
        let disconnects_before = agent.disconnects;
        agent.server.transfer_leadership().unwrap();
        agent
            .run_until("lost connection", |agent| {
                agent.disconnects > disconnects_before
            })
            .await;
        agent.reconnect_to_leader().await;
        agent
            .run_until("connection to the next leader", |agent| {
                agent.status().synced
            })
            .await;
        agent.set_node_mac(1, MacVersion(round));
    }
    agent.converge().await;
}

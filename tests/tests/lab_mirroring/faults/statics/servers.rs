//! Tests that the static binding writer recovers when the northbound server crashes or hangs.

use std::time::Duration;

use super::{MacVersion, StaticsHarness, node_ip};

const FOLLOWERS: usize = 20;
const NODES: u16 = 100;
/// Transactions needed to write all rows, at 100 rows per transaction.
const CHUNKS: u64 = 20;

#[tokio::test]
async fn only_missing_rows_are_written_after_server_crash() {
    let mut agent = StaticsHarness::start(FOLLOWERS, NODES).await;
    agent.plan();
    let mut committed = 0;
    // Kill the server at a different point of the plan in each round.
    for chunks in [1, 4, 8] {
        agent.run_until_committed(committed + chunks).await;
        // Also vary how far the next transaction has progressed.
        agent.run_for(Duration::from_millis(chunks)).await;
        agent.server.kill().unwrap();
        let disconnects_before = agent.disconnects;
        agent
            .run_until("lost connection", |agent| {
                agent.disconnects > disconnects_before
            })
            .await;
        committed = agent.status().counters.transactions;
        agent.restart_server().await;
    }

    agent.converge().await;
    let committed = agent.history().static_row_transactions().len();
    agent.server.kill().unwrap();
    agent
        .run_until("lost connection", |agent| !agent.status().synced)
        .await;
    agent.restart_server().await;
    agent
        .run_until("connection", |agent| agent.status().synced)
        .await;
    agent.converge_and_check_history().await;
    assert_eq!(
        agent.history().static_row_transactions().len(),
        committed,
        "correct rows must not be rewritten"
    );
}

#[tokio::test]
async fn latest_state_is_written_after_server_hang() {
    let mut agent = StaticsHarness::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.run_until_committed(CHUNKS / 4).await;
    agent.server.pause().unwrap();
    agent
        .run_until("the probe to time out", |agent| agent.disconnects > 0)
        .await;
    // Change a node whose rows are written and a node whose rows are pending. Remove a third.
    agent.set_node_mac(2, MacVersion(1));
    agent.set_node_mac(NODES - 1, MacVersion(1));
    agent.nodes.remove(&node_ip(4));
    agent.plan();
    agent.server.resume().unwrap();
    agent.converge_and_check_history().await;
}

#[tokio::test]
async fn only_net_changes_are_written_after_outage() {
    let mut agent = StaticsHarness::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.converge().await;
    let before = agent.status().counters.writes;
    let committed = agent.history().static_row_transactions().len();
    agent.server.kill().unwrap();
    agent
        .run_until("lost connection", |agent| agent.disconnects > 0)
        .await;

    for node in 1..=10 {
        agent.set_node_mac(node, MacVersion(1));
        agent.run_for(Duration::from_millis(5)).await;
    }
    for node in 3..=10 {
        // Restore the original MAC.
        agent.set_node_mac(node, MacVersion(0));
    }

    agent.nodes.remove(&node_ip(50));
    agent.set_node_mac(NODES + 1, MacVersion(0));
    agent.restart_server().await;
    agent
        .run_until("connection", |agent| agent.status().synced)
        .await;
    agent.converge_and_check_history().await;
    let after = agent.status().counters.writes;
    let followers = FOLLOWERS as u64;
    assert_eq!(after.updated - before.updated, 2 * followers);
    assert_eq!(after.inserted - before.inserted, followers);
    assert_eq!(after.deleted - before.deleted, followers);
    assert_eq!(
        agent.history().static_row_transactions().len(),
        committed + 1
    );
}

#[tokio::test]
async fn follower_rejoining_during_server_hang_is_not_rewritten() {
    let mut agent = StaticsHarness::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.converge().await;
    let before = agent.status().counters;
    let target = agent.targets.pop().unwrap();
    agent.plan();
    // This round trip gives the monitor time to drop the port. The writer does not see that update
    // yet.
    agent.rows().await;
    agent.server.pause().unwrap();
    agent.targets.push(target);
    agent.plan();
    agent
        .run_for(Duration::from_millis(3 * agent.settings.gather_ms))
        .await;
    agent.server.resume().unwrap();
    agent.converge_and_check_history().await;
    let after = agent.status().counters;
    assert_eq!(after.errors.duplicate_index, before.errors.duplicate_index);
    assert_eq!(after.writes, before.writes);
}

//! Tests that the static binding writer recovers when the northbound server crashes or hangs.

use std::time::Duration;

use super::{MacVersion, StaticsHarness, node_ip};

const FOLLOWERS: usize = 20;
const NODES: u16 = 100;
/// Transactions needed to write all rows, at 100 rows per transaction.
const TOTAL_TRANSACTIONS: u64 = 20;

#[tokio::test]
async fn only_missing_rows_are_written_after_server_crash() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    let mut committed = 0;
    // Kill the server at a different point of the plan in each round.
    for (transactions, delay_ms) in [(1, 1), (4, 4), (8, 8)] {
        harness
            .run_until_transactions_committed(committed + transactions)
            .await;
        // Also vary how far the next transaction has progressed.
        harness.run_for(Duration::from_millis(delay_ms)).await;
        harness.server.kill().unwrap();
        let disconnects_before = harness.disconnects;
        harness
            .run_until("the connection to drop", |harness| {
                harness.disconnects > disconnects_before
            })
            .await;
        committed = harness.status().counters.transactions;
        harness.restart_server().await;
    }

    harness.converge().await;
    let committed = harness.history().static_row_transactions().len();
    harness.server.kill().unwrap();
    harness
        .run_until("the connection to drop", |harness| !harness.status().synced)
        .await;
    harness.restart_server().await;
    harness
        .run_until("the writer to reconnect", |harness| harness.status().synced)
        .await;
    harness.converge_and_check_history().await;
    assert_eq!(
        harness.history().static_row_transactions().len(),
        committed,
        "correct rows must not be rewritten"
    );
}

#[tokio::test]
async fn latest_state_is_written_after_server_hang() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness
        .run_until_transactions_committed(TOTAL_TRANSACTIONS / 4)
        .await;
    harness.server.pause().unwrap();
    harness
        .run_until("the probe to time out", |harness| harness.disconnects > 0)
        .await;
    // Change a node whose rows are written and a node whose rows are pending. Remove a third.
    harness.set_node_mac(2, MacVersion(1));
    harness.set_node_mac(NODES - 1, MacVersion(1));
    harness.nodes.remove(&node_ip(4));
    harness.submit_desired_state();
    harness.server.resume().unwrap();
    harness.converge_and_check_history().await;
}

#[tokio::test]
async fn only_net_changes_are_written_after_outage() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness.converge().await;
    let before = harness.status().counters.writes;
    let committed = harness.history().static_row_transactions().len();
    harness.server.kill().unwrap();
    harness
        .run_until("the connection to drop", |harness| harness.disconnects > 0)
        .await;

    for node in 1..=10 {
        harness.set_node_mac(node, MacVersion(1));
        harness.run_for(Duration::from_millis(5)).await;
    }
    for node in 3..=10 {
        // Restore the original MAC.
        harness.set_node_mac(node, MacVersion(0));
    }

    harness.nodes.remove(&node_ip(50));
    harness.set_node_mac(NODES + 1, MacVersion(0));
    harness.restart_server().await;
    harness
        .run_until("the writer to reconnect", |harness| harness.status().synced)
        .await;
    harness.converge_and_check_history().await;
    let after = harness.status().counters.writes;
    let followers = FOLLOWERS as u64;
    assert_eq!(after.updated - before.updated, 2 * followers);
    assert_eq!(after.inserted - before.inserted, followers);
    assert_eq!(after.deleted - before.deleted, followers);
    assert_eq!(
        harness.history().static_row_transactions().len(),
        committed + 1
    );
}

#[tokio::test]
async fn follower_rejoining_during_server_hang_is_not_rewritten() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness.converge().await;
    let before = harness.status().counters;
    let target = harness.targets.pop().unwrap();
    harness.submit_desired_state();
    // Read the rows only to wait for the server, which meanwhile stops monitoring the follower's
    // port. The writer does not see that update yet.
    harness.rows().await;
    harness.server.pause().unwrap();
    harness.targets.push(target);
    harness.submit_desired_state();
    harness
        .run_for(Duration::from_millis(3 * harness.settings.debounce_ms))
        .await;
    harness.server.resume().unwrap();
    harness.converge_and_check_history().await;
    let after = harness.status().counters;
    assert_eq!(after.errors.duplicate_index, before.errors.duplicate_index);
    assert_eq!(after.writes, before.writes);
}

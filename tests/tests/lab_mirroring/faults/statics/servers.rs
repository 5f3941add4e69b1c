//! The server crashes or hangs while static bindings are written.

use std::time::Duration;

use super::{StaticsOnServer, node_ip};

const FOLLOWERS: usize = 20;
const NODES: u16 = 100;
/// The number of transactions that all rows need, at 100 rows each.
const CHUNKS: u64 = 20;

#[tokio::test]
async fn a_server_that_is_killed_amid_writes_and_comes_back_gets_the_rest_and_no_row_twice() {
    let mut agent = StaticsOnServer::start(FOLLOWERS, NODES).await;
    agent.plan();
    let mut committed = 0;
    // Kill the server at a different point of the plan in each round.
    for chunks in [1, 4, 8] {
        agent.run_until_committed(committed + chunks).await;
        // Also vary how far the next transaction has got.
        agent.run_for(Duration::from_millis(chunks)).await;
        agent.server.kill().unwrap();
        let lost = agent.lost;
        agent
            .run_until("lost connection", |agent| agent.lost > lost)
            .await;
        committed = agent.status().counters.transactions;
        agent.start_again().await;
    }

    agent.converge().await;
    let committed = agent.history().static_row_transactions().len();
    agent.server.kill().unwrap();
    agent
        .run_until("lost connection", |agent| !agent.status().synced)
        .await;
    agent.start_again().await;
    agent
        .run_until("connection", |agent| agent.status().synced)
        .await;
    agent.finish().await;
    assert_eq!(
        agent.history().static_row_transactions().len(),
        committed,
        "correct rows must not be rewritten"
    );
}

#[tokio::test]
async fn a_server_that_hangs_past_the_probe_amid_writes_gets_the_newest_state_when_it_goes_on() {
    let mut agent = StaticsOnServer::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.run_until_committed(CHUNKS / 4).await;
    agent.server.pause().unwrap();
    agent
        .run_until("probe without an answer", |agent| agent.lost > 0)
        .await;
    // Change a node whose rows are written and a node whose rows are pending. Remove a third.
    agent.set_mac(2, 1);
    agent.set_mac(NODES - 1, 1);
    agent.nodes.remove(&node_ip(4));
    agent.plan();
    agent.server.resume().unwrap();
    agent.finish().await;
}

#[tokio::test]
async fn after_a_server_outage_only_the_net_changes_of_nodes_are_written() {
    let mut agent = StaticsOnServer::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.converge().await;
    let before = agent.status().counters.writes;
    let committed = agent.history().static_row_transactions().len();
    agent.server.kill().unwrap();
    agent
        .run_until("lost connection", |agent| agent.lost > 0)
        .await;

    for node in 1..=10 {
        agent.set_mac(node, 1);
        agent.run_for(Duration::from_millis(5)).await;
    }
    for node in 3..=10 {
        // Restore the original MAC.
        agent.set_mac(node, 0);
    }

    agent.nodes.remove(&node_ip(50));
    agent.set_mac(NODES + 1, 0);
    agent.start_again().await;
    agent
        .run_until("connection", |agent| agent.status().synced)
        .await;
    agent.finish().await;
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
async fn a_follower_that_leaves_and_comes_back_while_the_server_hangs_is_not_filled_again() {
    let mut agent = StaticsOnServer::start(FOLLOWERS, NODES).await;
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
    agent.finish().await;
    let after = agent.status().counters;
    assert_eq!(after.errors.duplicate_index, before.errors.duplicate_index);
    assert_eq!(after.writes, before.writes);
}

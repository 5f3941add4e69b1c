//! Servers that end and hang under static bindings.

use std::time::Duration;

use super::{StaticsOnServer, node_ip};

const FOLLOWERS: usize = 20;
const NODES: u16 = 100;
/// Transactions for all of them.
const CHUNKS: u64 = 20;

#[tokio::test]
async fn a_server_that_is_killed_amid_writes_and_comes_back_gets_the_rest_and_no_row_twice() {
    let mut agent = StaticsOnServer::start(FOLLOWERS, NODES).await;
    agent.plan();
    let mut committed = 0;
    // At other points of the plan each time.
    for chunks in [1, 4, 8] {
        agent.run_until_committed(committed + chunks).await;
        // And of the next transaction, which is under way.
        agent.run_for(Duration::from_millis(chunks)).await;
        agent.server.kill().unwrap();
        let lost = agent.lost;
        agent
            .run_until("lost connection", |agent| agent.lost > lost)
            .await;
        committed = agent.status().counters.transactions;
        agent.resurrect().await;
    }
    agent.converge().await;
    let committed = agent.history().of_static_rows().len();
    agent.server.kill().unwrap();
    agent
        .run_until("lost connection", |agent| !agent.status().synced)
        .await;
    agent.resurrect().await;
    agent
        .run_until("connection", |agent| agent.status().synced)
        .await;
    agent.finish().await;
    assert_eq!(
        agent.history().of_static_rows().len(),
        committed,
        "all was right"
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
    // One that was written, one that was not, and one that leaves.
    agent.set_mac(2, 1);
    agent.set_mac(NODES - 1, 1);
    agent.nodes.remove(&node_ip(4));
    agent.plan();
    agent.server.resume().unwrap();
    agent.finish().await;
}

#[tokio::test]
async fn what_nodes_do_while_the_server_is_away_is_written_as_differences_alone() {
    let mut agent = StaticsOnServer::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.converge().await;
    let before = agent.status().counters.writes;
    let committed = agent.history().of_static_rows().len();
    agent.server.kill().unwrap();
    agent
        .run_until("lost connection", |agent| agent.lost > 0)
        .await;
    for node in 1..=10 {
        agent.set_mac(node, 1);
        agent.run_for(Duration::from_millis(5)).await;
    }
    for node in 3..=10 {
        // As it was.
        agent.set_mac(node, 0);
    }
    agent.nodes.remove(&node_ip(50));
    agent.set_mac(NODES + 1, 0);
    agent.resurrect().await;
    agent
        .run_until("connection", |agent| agent.status().synced)
        .await;
    agent.finish().await;
    let after = agent.status().counters.writes;
    let followers = FOLLOWERS as u64;
    assert_eq!(after.updated - before.updated, 2 * followers);
    assert_eq!(after.inserted - before.inserted, followers);
    assert_eq!(after.deleted - before.deleted, followers);
    assert_eq!(agent.history().of_static_rows().len(), committed + 1);
}

#[tokio::test]
async fn a_follower_that_leaves_and_comes_back_while_the_server_hangs_is_not_filled_again() {
    let mut agent = StaticsOnServer::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.converge().await;
    let before = agent.status().counters;
    let target = agent.targets.pop().unwrap();
    agent.plan();
    // Long enough for the monitor to cease to cover it, which is not reported to the rows yet.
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

//! Tests that the OVSDB lock allows only one agent at a time to write static bindings for a
//! chassis.

use neighsteer_ovsdb::lock_state::LockState;

use super::{LOCK, MacVersion, StaticsHarness};
use crate::faults::on_server::run_in_background;

const FOLLOWERS: usize = 10;
const NODES: u16 = 60;

#[tokio::test]
async fn standby_agent_takes_over_without_rewriting_rows() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness
        .run_until("the lock to be held", |harness| {
            harness.lock_state() == LockState::Held
        })
        .await;
    let state_dir = tempfile::tempdir().unwrap();
    let (stop_task, task) = run_in_background(harness.start_second_writer(&state_dir).await);
    harness.converge().await;
    harness.set_node_mac(1, MacVersion(1));
    harness.converge().await;
    stop_task.send(()).unwrap();
    let second = task.await.unwrap();
    assert_eq!(second.rows.lock_state(), LockState::Waiting);
    assert_eq!(second.rows.status().counters.writes.total(), 0);

    // Replacing the first agent's writer drops it, which releases the lock.
    harness.writer = second;
    harness.submit_desired_state();
    harness
        .run_until("the lock to be held", |harness| {
            harness.lock_state() == LockState::Held
        })
        .await;
    let commits_before = harness.history().static_row_transactions().len();
    harness.converge_and_check_history().await;
    assert_eq!(harness.status().counters.writes.total(), 0);
    assert_eq!(
        harness.history().static_row_transactions().len(),
        commits_before
    );

    // The second agent writes later changes.
    harness.set_node_mac(2, MacVersion(1));
    harness.converge_and_check_history().await;
    assert_eq!(harness.status().counters.writes.total(), FOLLOWERS as u64);
}

#[tokio::test]
async fn agent_stops_writing_while_lock_is_stolen() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness.run_until_transactions_committed(1).await;
    let mut thief = std::process::Command::new("ovsdb-client")
        .arg("steal")
        .arg(harness.server.remote().to_string())
        .arg(LOCK)
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    harness
        .run_until("the lock to be stolen", |harness| {
            harness.lock_state() == LockState::Stolen
        })
        .await;
    harness.set_node_mac(1, MacVersion(1));
    let commits_before = harness.history().static_row_transactions().len();
    harness
        .run_for(std::time::Duration::from_millis(
            harness.settings.retry.longest_ms,
        ))
        .await;
    assert_eq!(
        harness.history().static_row_transactions().len(),
        commits_before
    );

    thief.kill().unwrap();
    thief.wait().unwrap();
    harness.converge_and_check_history().await;
    assert_eq!(harness.lock_state(), LockState::Held);
}

//! Tests that the writer works without a state directory. It can do so because ownership is marked
//! in the rows themselves.

use super::StaticsHarness;

#[tokio::test]
async fn writer_works_without_state_directory() {
    const FOLLOWERS: usize = 5;
    const NODES: u16 = 20;
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    std::fs::remove_dir_all(harness.state.path()).unwrap();
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
    harness.delete_router(0).await;
    harness.notify_router_deleted(0);
    harness.converge_and_check_history().await;
    assert_eq!(
        harness.status().counters.writes.deleted_urgently,
        u64::from(NODES)
    );
}

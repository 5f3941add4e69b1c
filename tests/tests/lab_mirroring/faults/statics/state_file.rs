//! Tests that the writer works without a state directory. It can do so because ownership is marked
//! in the rows themselves.

use super::StaticsOnServer;

#[tokio::test]
async fn writer_works_without_state_directory() {
    let mut agent = StaticsOnServer::start(5, 20).await;
    std::fs::remove_dir_all(agent.state.path()).unwrap();
    agent.plan();
    agent.converge_and_check_history().await;
    agent.delete_router(0).await;
    agent.report_router_loss(0);
    agent.converge_and_check_history().await;
    assert_eq!(agent.status().counters.writes.deleted_urgently, 20);
}

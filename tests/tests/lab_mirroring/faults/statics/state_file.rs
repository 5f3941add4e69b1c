//! The writer needs no state directory, because the rows themselves show that they are ours.

use super::StaticsOnServer;

#[tokio::test]
async fn rows_are_inserted_and_deleted_without_a_state_directory() {
    let mut agent = StaticsOnServer::start(5, 20).await;
    std::fs::remove_dir_all(agent.state.path()).unwrap();
    agent.plan();
    agent.finish().await;
    agent.delete_router(0).await;
    agent.report_router_loss(0);
    agent.finish().await;
    assert_eq!(agent.status().counters.writes.deleted_urgently, 20);
}

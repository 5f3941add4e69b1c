//! A state directory that cannot be written: the rows themselves show that they are ours.

use super::Rig;

#[tokio::test]
async fn rows_come_and_go_without_a_state_directory() {
    let mut rig = Rig::start(5, 20).await;
    std::fs::remove_dir_all(rig.state.path()).unwrap();
    rig.plan();
    rig.finish().await;
    rig.lose(0).await;
    rig.report_router_loss(0);
    rig.finish().await;
    assert_eq!(rig.status().counters.writes.deleted_urgently, 20);
}

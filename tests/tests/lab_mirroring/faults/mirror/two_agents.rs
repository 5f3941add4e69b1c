//! Tests two agents mirroring for the same chassis, with and without an OVSDB lock to coordinate
//! them.

use neighsteer_ovsdb::lock_state::LockState;
use neighsteer_tests::mirroring::{BRIDGE, Mirroring};

use super::{MirrorHarness, follower_rows, update_source_mac};
use crate::faults::on_server::run_in_background;

const FOLLOWERS: usize = 30;
const LOCK: &str = "neighsteer_mirror_test";

fn rows_written(mirroring: &Mirroring) -> u64 {
    mirroring.mirrors.status()[BRIDGE].counters.writes.total()
}

#[tokio::test]
async fn standby_agent_takes_over_when_lock_holder_exits() {
    let mut harness = MirrorHarness::start(FOLLOWERS).await;
    // Replace the harness's mirror with one that takes the lock. This is the first agent.
    harness.mirroring = harness.start_extra_mirror(Some(LOCK)).await;
    harness
        .run_until("the lock to be acquired", |harness| {
            harness.mirroring.mirrors.lock_state() == Some(LockState::Held)
        })
        .await;
    let (stop, second_task) = run_in_background(harness.start_extra_mirror(Some(LOCK)).await);
    harness
        .insert_source_bindings(&["10.0.0.1", "10.0.0.2"])
        .await;
    harness.converge().await;
    stop.send(()).unwrap();
    let second = second_task.await.unwrap();
    assert_eq!(second.mirrors.lock_state(), Some(LockState::Waiting));
    assert_eq!(rows_written(&second), 0);
    assert_eq!(rows_written(&harness.mirroring), 2 * FOLLOWERS as u64);

    // The first agent is killed while it has writes pending: replacing its mirror drops it.
    harness
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:11")])
        .await;
    harness.mirroring = second;
    harness.insert_source_bindings(&["10.0.0.3"]).await;
    harness
        .run_until("the lock to be acquired", |harness| {
            harness.mirroring.mirrors.lock_state() == Some(LockState::Held)
        })
        .await;
    let rows = harness.converge().await;

    for row in follower_rows(&rows, FOLLOWERS, "10.0.0.1") {
        assert_eq!(row.mac.unwrap().to_string(), "02:00:00:00:00:11");
    }
    assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.0.3").len(), FOLLOWERS);
}

#[tokio::test]
async fn uncoordinated_agents_converge_on_same_rows() {
    let mut harness = MirrorHarness::start(FOLLOWERS).await;
    let (stop, second_task) = run_in_background(harness.start_extra_mirror(None).await);
    for round in 0..10 {
        let ips = [format!("10.0.1.{round}"), format!("10.0.2.{round}")];
        harness.insert_source_bindings(&[&ips[0], &ips[1]]).await;
        let mac = format!("02:00:00:00:02:{round:02x}");
        harness.write(&[update_source_mac(&ips[0], &mac)]).await;
    }
    let rows = harness.converge().await;
    stop.send(()).unwrap();
    second_task.await.unwrap();
    assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.1.9").len(), FOLLOWERS);

    // Once the rows are correct, neither agent writes again.
    let written = harness.status().counters.writes.total();
    let (stop, second_task) = run_in_background(harness.start_extra_mirror(None).await);
    let two_comparison_intervals =
        std::time::Duration::from_millis(2 * harness.settings.compare_ms + 100);
    harness.run_for(two_comparison_intervals).await;
    stop.send(()).unwrap();
    let second = second_task.await.unwrap();
    assert_eq!(harness.status().counters.writes.total(), written);
    assert_eq!(rows_written(&second), 0);
}

//! Tests two agents mirroring for the same chassis, with and without an OVSDB lock to coordinate
//! them.

use neighsteer::ovsdb::LockState;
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
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    // Replace the harness's mirror with one that takes the lock. This is the first agent.
    mirror.mirroring = mirror.start_second_mirror(Some(LOCK)).await;
    mirror
        .run_until("the lock to be acquired", |mirror| {
            mirror.mirroring.mirrors.lock_state() == Some(LockState::Held)
        })
        .await;
    let (stop, second_task) = run_in_background(mirror.start_second_mirror(Some(LOCK)).await);
    mirror.source_learns(&["10.0.0.1", "10.0.0.2"]).await;
    mirror.converge().await;
    stop.send(()).unwrap();
    let second = second_task.await.unwrap();
    assert_eq!(second.mirrors.lock_state(), Some(LockState::Waiting));
    assert_eq!(rows_written(&second), 0);
    assert_eq!(rows_written(&mirror.mirroring), 2 * FOLLOWERS as u64);

    // The first agent is killed while it has writes pending: replacing its mirror drops it.
    mirror
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:11")])
        .await;
    mirror.mirroring = second;
    mirror.source_learns(&["10.0.0.3"]).await;
    mirror
        .run_until("the lock to be acquired", |mirror| {
            mirror.mirroring.mirrors.lock_state() == Some(LockState::Held)
        })
        .await;
    let rows = mirror.converge().await;

    for row in follower_rows(&rows, FOLLOWERS, "10.0.0.1") {
        assert_eq!(row.mac.unwrap().to_string(), "02:00:00:00:00:11");
    }
    assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.0.3").len(), FOLLOWERS);
}

#[tokio::test]
async fn uncoordinated_agents_converge_on_same_rows() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    let (stop, second_task) = run_in_background(mirror.start_second_mirror(None).await);
    for round in 0..10 {
        let ips = [format!("10.0.1.{round}"), format!("10.0.2.{round}")];
        mirror.source_learns(&[&ips[0], &ips[1]]).await;
        let mac = format!("02:00:00:00:02:{round:02x}");
        mirror.write(&[update_source_mac(&ips[0], &mac)]).await;
    }
    let rows = mirror.converge().await;
    stop.send(()).unwrap();
    second_task.await.unwrap();
    assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.1.9").len(), FOLLOWERS);

    // Once the rows are correct, neither agent writes again.
    let written = mirror.status().counters.writes.total();
    let (stop, second_task) = run_in_background(mirror.start_second_mirror(None).await);
    let two_comparison_intervals =
        std::time::Duration::from_millis(2 * mirror.settings.compare_ms + 100);
    mirror.run_for(two_comparison_intervals).await;
    stop.send(()).unwrap();
    let second = second_task.await.unwrap();
    assert_eq!(mirror.status().counters.writes.total(), written);
    assert_eq!(rows_written(&second), 0);
}

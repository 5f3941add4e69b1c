//! Mirroring with a wrong node clock, and after a long downtime of the agent.

use neighsteer::mirror::ClockState;
use neighsteer_tests::{mirroring::follower_port, southbound::now};

use super::{HOUR, MirrorOnServer, delete, follower_rows, relearn};

const FOLLOWERS: usize = 5;
const MINUTE: i64 = 60_000;

#[tokio::test]
async fn a_node_an_hour_ahead_writes_no_future_timestamp_and_reports_the_skew() {
    let mut mirror = MirrorOnServer::start(FOLLOWERS).await;
    mirror.learn(&["10.0.0.1"]).await;
    mirror.converge().await;
    mirror.step_clock(HOUR);
    mirror.learn(&["10.0.0.2"]).await;
    let is_ahead = |mirror: &MirrorOnServer| match mirror.status().clock {
        ClockState::Ahead(ms) => (ms - HOUR).abs() < MINUTE,
        _ => false,
    };
    mirror.run_until("a clock that is ahead", is_ahead).await;
    // Until the clock is right again, the source's row counts as expired.
    mirror.step_clock(-HOUR);
    let rows = mirror.converge().await;
    for row in follower_rows(&rows, FOLLOWERS, "10.0.0.2") {
        assert!(row.timestamp <= now(), "{row:?}");
    }
}

#[tokio::test]
async fn a_node_an_hour_behind_writes_rows_that_live_as_long_as_the_sources() {
    let mut mirror = MirrorOnServer::start(FOLLOWERS).await;
    mirror.learn(&["10.0.0.1"]).await;
    mirror.converge().await;
    mirror.step_clock(-HOUR);
    mirror.learn(&["10.0.0.2"]).await;
    mirror
        .write(&[relearn("10.0.0.1", "02:00:00:00:00:77")])
        .await;
    let rows = mirror.converge().await;

    for ip in ["10.0.0.1", "10.0.0.2"] {
        let written = follower_rows(&rows, FOLLOWERS, ip);
        let source = rows
            .iter()
            .find(|row| row.ip == written[0].ip && !written.contains(row))
            .unwrap();
        for row in written {
            assert!(row.timestamp >= source.timestamp, "{row:?} {source:?}");
        }
    }
    let behind =
        matches!(mirror.status().clock, ClockState::Behind(ms) if (ms - HOUR).abs() < MINUTE);
    assert!(behind, "{:?}", mirror.status().clock);
}

#[tokio::test]
async fn a_clock_that_steps_there_and_back_rewrites_only_the_rows_that_change() {
    let mut mirror = MirrorOnServer::start(FOLLOWERS).await;
    mirror.learn(&["10.0.0.1", "10.0.0.2"]).await;
    mirror.converge().await;
    let written = mirror.status().counters.writes.total();

    for (step, ms) in [MINUTE, -MINUTE - HOUR, HOUR].into_iter().enumerate() {
        mirror.step_clock(ms);
        let mac = format!("02:00:00:00:00:7{step}");
        let began = now();
        mirror.write(&[relearn("10.0.0.1", &mac)]).await;
        let rows = mirror.converge().await;
        let changed = follower_rows(&rows, FOLLOWERS, "10.0.0.1");
        assert_eq!(changed.len(), FOLLOWERS);
        for row in changed {
            assert!((began..=now()).contains(&row.timestamp), "{row:?}");
        }
        // Wait for more than one periodic comparison.
        let comparisons = std::time::Duration::from_millis(2 * mirror.settings.compare_ms + 100);
        mirror.run_for(comparisons).await;
    }

    let rows = mirror.converge().await;
    assert_eq!(
        mirror.status().counters.writes.total(),
        written + 3 * FOLLOWERS as u64,
        "{rows:?}"
    );
}

#[tokio::test]
async fn an_agent_catches_up_after_a_downtime_longer_than_the_rows_lifetime() {
    let mut mirror = MirrorOnServer::start(FOLLOWERS).await;
    mirror.learn(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]).await;
    mirror.converge().await;
    // While the agent is down, the followers' rows expire. One neighbour is removed, one changes
    // its MAC, and one is added.
    let mut meanwhile: Vec<_> = ["10.0.0.1", "10.0.0.2"]
        .into_iter()
        .flat_map(|ip| (1..=FOLLOWERS).map(move |number| delete(&follower_port(number), ip)))
        .collect();
    meanwhile.push(delete("rtoe-GR_node", "10.0.0.1"));
    meanwhile.push(relearn("10.0.0.3", "02:00:00:00:00:33"));
    mirror.write(&meanwhile).await;
    mirror.learn(&["10.0.0.4"]).await;
    mirror.restart_mirror().await;
    let rows = mirror.converge().await;

    for (ip, wanted) in [
        ("10.0.0.1", 0),
        ("10.0.0.2", 5),
        ("10.0.0.3", 5),
        ("10.0.0.4", 5),
    ] {
        assert_eq!(follower_rows(&rows, FOLLOWERS, ip).len(), wanted, "{ip}");
    }
    let writes = mirror.status().counters.writes.total();
    assert_eq!(writes, 15, "only rows that differ are written");
}

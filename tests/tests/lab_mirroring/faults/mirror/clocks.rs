//! Tests that mirroring copes with a skewed or stepped node clock, and that it catches up after the
//! agent has been down for a long time.

use neighsteer_ovn::mirroring::mirror::ClockState;
use neighsteer_tests::{mirroring::follower_port, southbound::now};

use super::{HOUR_MS, MirrorHarness, delete_binding, follower_rows, update_source_mac};

const FOLLOWERS: usize = 5;
const MINUTE_MS: i64 = 60_000;

#[tokio::test]
async fn fast_clock_is_reported_and_writes_no_future_timestamps() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror.insert_source_bindings(&["10.0.0.1"]).await;
    mirror.converge().await;
    mirror.step_clock(HOUR_MS);
    mirror.insert_source_bindings(&["10.0.0.2"]).await;
    let is_ahead = |mirror: &MirrorHarness| match mirror.status().clock {
        ClockState::Ahead(ms) => (ms - HOUR_MS).abs() < MINUTE_MS,
        _ => false,
    };
    mirror
        .run_until("clock skew to be reported", is_ahead)
        .await;
    // The source's row looks expired until the clock is corrected.
    mirror.step_clock(-HOUR_MS);
    let rows = mirror.converge().await;
    for row in follower_rows(&rows, FOLLOWERS, "10.0.0.2") {
        assert!(row.timestamp <= now(), "{row:?}");
    }
}

#[tokio::test]
async fn slow_clock_does_not_shorten_row_lifetime() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror.insert_source_bindings(&["10.0.0.1"]).await;
    mirror.converge().await;
    mirror.step_clock(-HOUR_MS);
    mirror.insert_source_bindings(&["10.0.0.2"]).await;
    mirror
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:77")])
        .await;
    let rows = mirror.converge().await;

    for ip in ["10.0.0.1", "10.0.0.2"] {
        let mirrored_rows = follower_rows(&rows, FOLLOWERS, ip);
        let source = rows
            .iter()
            .find(|row| row.ip == mirrored_rows[0].ip && !mirrored_rows.contains(row))
            .unwrap();
        for row in mirrored_rows {
            assert!(
                row.timestamp >= source.timestamp,
                "{row:?} is older than {source:?}"
            );
        }
    }
    let is_behind =
        matches!(mirror.status().clock, ClockState::Behind(ms) if (ms - HOUR_MS).abs() < MINUTE_MS);
    assert!(is_behind, "{:?}", mirror.status().clock);
}

#[tokio::test]
async fn clock_steps_do_not_rewrite_unchanged_rows() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror
        .insert_source_bindings(&["10.0.0.1", "10.0.0.2"])
        .await;
    mirror.converge().await;
    let writes_before = mirror.status().counters.writes.total();

    // The clock is a minute fast, then an hour slow, then correct. Only the rows whose MAC changes
    // after each step may be written.
    let steps_ms = [MINUTE_MS, -MINUTE_MS - HOUR_MS, HOUR_MS];
    for (step, step_ms) in steps_ms.into_iter().enumerate() {
        mirror.step_clock(step_ms);
        let mac = format!("02:00:00:00:00:7{step}");
        let start_ms = now();
        mirror.write(&[update_source_mac("10.0.0.1", &mac)]).await;
        let rows = mirror.converge().await;
        let changed = follower_rows(&rows, FOLLOWERS, "10.0.0.1");
        assert_eq!(changed.len(), FOLLOWERS);
        for row in changed {
            assert!((start_ms..=now()).contains(&row.timestamp), "{row:?}");
        }
        // Wait for more than one periodic comparison.
        let two_intervals = std::time::Duration::from_millis(2 * mirror.settings.compare_ms + 100);
        mirror.run_for(two_intervals).await;
    }

    let rows = mirror.converge().await;
    assert_eq!(
        mirror.status().counters.writes.total(),
        writes_before + steps_ms.len() as u64 * FOLLOWERS as u64,
        "{rows:?}"
    );
}

#[tokio::test]
async fn agent_catches_up_after_rows_expire_during_downtime() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror
        .insert_source_bindings(&["10.0.0.1", "10.0.0.2", "10.0.0.3"])
        .await;
    mirror.converge().await;
    // While the agent is down, the followers' rows expire. One neighbour is removed, one changes
    // its MAC, and one is added.
    let mut offline_changes: Vec<_> = ["10.0.0.1", "10.0.0.2"]
        .into_iter()
        .flat_map(|ip| {
            (1..=FOLLOWERS).map(move |number| delete_binding(&follower_port(number), ip))
        })
        .collect();
    offline_changes.push(delete_binding("rtoe-GR_node", "10.0.0.1"));
    offline_changes.push(update_source_mac("10.0.0.3", "02:00:00:00:00:33"));
    mirror.write(&offline_changes).await;
    mirror.insert_source_bindings(&["10.0.0.4"]).await;
    mirror.restart_mirror().await;
    mirror
        .confirm_source_mac("10.0.0.3", "02:00:00:00:00:33")
        .await;
    let rows = mirror.converge().await;

    for (ip, expected) in [
        ("10.0.0.1", 0),
        ("10.0.0.2", FOLLOWERS),
        ("10.0.0.3", FOLLOWERS),
        ("10.0.0.4", FOLLOWERS),
    ] {
        assert_eq!(follower_rows(&rows, FOLLOWERS, ip).len(), expected, "{ip}");
    }
    let writes = mirror.status().counters.writes.total();
    assert_eq!(
        writes,
        3 * FOLLOWERS as u64,
        "only rows that differ should be written"
    );
}

//! Tests for the server clock estimate under clock skew, stale snapshots and bad timestamps.
//!
//! The estimate is a range from `earliest` to `latest`. It determines the timestamp of a copied row.

use super::*;

// Values for the `is_fresh` parameter of `observe`.
const FRESH_ROW: bool = true;
const OLD_ROW: bool = false;

const HOUR_MS: i64 = 3_600_000;

/// Builds an instant from the node's monotonic and wall clocks, both in milliseconds.
fn now(monotonic_ms: u64, wall_ms: i64) -> Now {
    Now {
        at: Millis(monotonic_ms),
        wall_ms,
    }
}

/// Reads a wall clock that showed 1,000,000 ms when the monotonic clock was at zero.
fn local_wall_ms(monotonic_ms: u64) -> i64 {
    1_000_000 + i64::try_from(monotonic_ms).unwrap()
}

#[test]
fn falls_back_to_local_clock_without_rows() {
    let clock = ServerClock::default();
    let source_timestamp = 0;
    let copy_timestamp = clock.stamp(source_timestamp, now(5, 70_000));
    assert_eq!(copy_timestamp, 70_000);
    assert_eq!(clock.state(now(5, 70_000)), ClockState::Unknown);
}

#[test]
fn fast_clock_is_capped_at_newest_row_plus_elapsed_time() {
    let mut clock = ServerClock::default();
    clock.observe(1_000_000, FRESH_ROW, now(50, 1_000_000 + HOUR_MS));
    let after_100_ms = now(150, 1_000_100 + HOUR_MS);
    assert_eq!(clock.stamp(1_000_000, after_100_ms), 1_000_100);
    assert_eq!(clock.state(after_100_ms), ClockState::Ahead(HOUR_MS));
    assert_eq!(clock.latest(after_100_ms), 1_000_100 + HOUR_MS);
}

#[test]
fn slow_clock_never_stamps_earlier_than_source() {
    let mut clock = ServerClock::default();
    clock.observe(1_000_000 + HOUR_MS, FRESH_ROW, now(50, 1_000_000));
    assert_eq!(
        clock.stamp(1_000_000 + HOUR_MS, now(60, 1_000_010)),
        1_000_000 + HOUR_MS
    );

    // A single row could be an outlier, so it takes a second one to confirm the skew.
    assert_eq!(clock.state(now(60, 1_000_010)), ClockState::Unknown);
    clock.observe(1_005_000 + HOUR_MS, FRESH_ROW, now(5_050, 1_005_000));
    assert_eq!(
        clock.state(now(5_060, 1_005_010)),
        ClockState::Behind(HOUR_MS)
    );
}

#[test]
fn old_snapshot_does_not_imply_fast_clock() {
    let mut clock = ServerClock::default();
    clock.observe(1_000_000, OLD_ROW, now(0, 1_200_000));
    assert_eq!(clock.state(now(0, 1_200_000)), ClockState::Unknown);
    assert_eq!(clock.earliest(now(0, 1_200_000)), 1_000_000);
    assert_eq!(clock.latest(now(0, 1_200_000)), 1_200_000);
}

#[test]
fn implausible_timestamps_are_ignored() {
    let mut clock = ServerClock::default();
    clock.observe(i64::MAX, FRESH_ROW, now(0, 1_000_000));
    clock.observe(-1, FRESH_ROW, now(0, 1_000_000));
    assert_eq!(clock.stamp(i64::MAX, now(0, 1_000_000)), 1_000_000);
    assert_eq!(clock.state(now(0, 1_000_000)), ClockState::Unknown);
}

/// Builds an in-sync clock that has observed a source row every 56 s for `seconds`.
fn synced_clock(seconds: u64) -> ServerClock {
    let mut clock = ServerClock::default();
    for monotonic_ms in (0..=seconds * 1_000).step_by(56_000) {
        let wall = 1_000_000_000 + i64::try_from(monotonic_ms).unwrap();
        // Each row reaches the node 3 ms after it was written.
        clock.observe(wall - 3, FRESH_ROW, now(monotonic_ms, wall));
    }
    clock
}

#[test]
fn repeated_outlier_does_not_change_estimate() {
    for (seconds, skew) in [
        (0, HOUR_MS),
        (700, HOUR_MS),
        (700, -HOUR_MS),
        (1_500, HOUR_MS),
    ] {
        let mut clock = synced_clock(seconds);
        let monotonic_ms = seconds * 1_000 + 20;
        let instant = now(
            monotonic_ms,
            1_000_000_000 + i64::try_from(monotonic_ms).unwrap(),
        );
        let before = [clock.earliest(instant), clock.latest(instant)];
        let timestamp = instant.wall_ms + skew;
        // The bad row is learnt, copied to followers, reported again, and then loaded from a
        // snapshot.
        for is_fresh in [FRESH_ROW, OLD_ROW, FRESH_ROW, OLD_ROW] {
            clock.observe(timestamp, is_fresh, instant);
        }
        let after = [clock.earliest(instant), clock.latest(instant)];
        assert_eq!(
            after, before,
            "a skew of {skew} ms after {seconds} s changed the estimate"
        );
        assert_eq!(clock.state(instant), ClockState::Agrees);
    }
}

#[test]
fn outlier_is_ignored_when_local_clock_is_slow() {
    let mut clock = ServerClock::default();
    for monotonic_ms in [0, 56_000] {
        let wall = local_wall_ms(monotonic_ms);
        clock.observe(wall + HOUR_MS, FRESH_ROW, now(monotonic_ms, wall));
    }
    let instant = now(56_100, 1_056_100);
    let outlier = instant.wall_ms + 6_000_000;
    clock.observe(outlier, FRESH_ROW, instant);
    assert_eq!(clock.state(instant), ClockState::Behind(HOUR_MS));
    assert_eq!(clock.latest(instant), 1_056_100 + HOUR_MS);
}

#[test]
fn setting_clock_back_does_not_produce_future_timestamps() {
    let clock = synced_clock(700);
    let set_back = now(700_100, 1_000_700_100 - HOUR_MS);
    assert_eq!(clock.earliest(set_back), set_back.wall_ms);
}

#[test]
fn skewed_readings_expire_after_two_windows() {
    let mut clock = ServerClock::default();
    for monotonic_ms in [0, 56_000] {
        let wall = local_wall_ms(monotonic_ms);
        clock.observe(wall + HOUR_MS, FRESH_ROW, now(monotonic_ms, wall));
    }
    for window in 1..=3_u64 {
        let monotonic_ms = window * WINDOW_MS;
        let wall = local_wall_ms(monotonic_ms);
        clock.observe(wall, FRESH_ROW, now(monotonic_ms, wall));
    }
    let monotonic_ms = 3 * WINDOW_MS;
    let wall = local_wall_ms(monotonic_ms);
    assert_eq!(clock.state(now(monotonic_ms, wall)), ClockState::Agrees);
}

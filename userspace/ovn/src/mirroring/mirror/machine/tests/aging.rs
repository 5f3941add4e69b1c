//! Timestamps: refreshes, cooldowns, rows that vanish, clocks that differ.

use super::*;
use crate::mirroring::mirror::ClockState;

#[test]
fn a_refresh_of_the_source_is_coalesced_and_skipped_within_the_cooldown() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.pass(56_000);
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.pass(1_000);
    assert_eq!(bench.settle(), []);
    // The source's row lives longer than the followers' now: they get their refresh after the
    // cooldown, though nothing more happens.
    let due = bench.mirror.wakes.next().unwrap();
    assert_eq!(due, Millis(1_000 + 150_000));
    bench.pass(due.since(bench.now.at));
    assert_eq!(bench.settle(), [(Reason::Refresh, 2)]);
    bench.assert_mirrored("192.0.2.1", "src", &["a", "b"]);
    bench.pass(200_000);
    assert_eq!(bench.settle(), []);
}

#[test]
fn a_refresh_after_the_cooldown_is_written_within_the_coalescing_window() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.pass(160_000);
    assert_eq!(bench.settle(), []);
    bench.learn("src", "192.0.2.1", MAC_A);
    assert_eq!(bench.settle(), []);
    bench.pass(100);
    assert_eq!(bench.settle(), [(Reason::Refresh, 2)]);
}

#[test]
fn a_refresh_of_the_source_fills_the_followers_that_lack_the_row() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    // The row is reinserted after its first deletion. After the second, that takes a refresh of the source's row.
    for expected in [Reason::PutBack, Reason::Fill] {
        bench.pass(1_000);
        bench.delete("b", "192.0.2.1");
        if expected == Reason::Fill {
            bench.pass(10_000);
            assert_eq!(bench.settle(), []);
            bench.learn("src", "192.0.2.1", MAC_A);
        }
        bench.pass(200);
        assert_eq!(bench.settle(), [(expected, 1)]);
    }
}

#[test]
fn a_vanished_follower_row_is_put_back_once_per_cooldown() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.delete("a", "192.0.2.1");
    assert_eq!(
        bench.settle(),
        [],
        "reinsertion must wait for further deletions"
    );
    bench.pass(200);
    assert_eq!(bench.settle(), [(Reason::PutBack, 1)]);
    bench.delete("a", "192.0.2.1");
    bench.pass(149_000);
    assert_eq!(bench.settle(), []);
    bench.pass(1_000);
    assert_eq!(bench.settle(), [(Reason::PutBack, 1)]);
}

#[test]
fn a_follower_row_is_not_put_back_when_the_source_or_the_follower_goes_away_too() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.delete("a", "192.0.2.1");
    bench.mirror.set_group(members("src", &["b"]), bench.now);
    bench.pass(1_000);
    assert_eq!(bench.settle(), []);
    bench.delete("b", "192.0.2.1");
    bench.delete("src", "192.0.2.1");
    bench.pass(1_000);
    assert_eq!(bench.settle(), []);
}

#[test]
fn nothing_is_kept_of_a_neighbour_whose_rows_have_all_gone() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.delete("a", "192.0.2.1");
    bench.delete("b", "192.0.2.1");
    assert_eq!(bench.mirror.holds.len(), 2);
    bench.delete("src", "192.0.2.1");
    assert_eq!(bench.mirror.holds.len(), 0);
    assert_eq!(bench.mirror.table.ips().count(), 0);
}

#[test]
fn a_follower_row_that_aged_with_its_source_is_not_revived() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.pass(301_000);
    bench.delete("a", "192.0.2.1");
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.pass(200);
    assert_eq!(bench.settle(), [(Reason::Fill, 1)]);
}

#[test]
fn followers_that_age_sooner_than_the_source_are_refreshed_as_long_as_it_lives() {
    let mut group = members("src", &["a", "b"]);
    group.source = Some(member("src", None));
    group.followers[1].age = age(None);
    let mut bench = Bench::synced(group);
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    for _ in 0..5 {
        bench.pass(149_999);
        assert_eq!(bench.settle(), []);
        bench.pass(1);
        assert_eq!(bench.settle(), [(Reason::Refresh, 1)]);
    }
}

#[test]
fn yesterdays_rows_are_neither_copied_nor_prolonged() {
    let mut bench = Bench::new(members("src", &["a", "b", "c"]));
    let yesterday = WALL - 86_400_000;
    bench.put("src", "192.0.2.1", Some(MAC_A), yesterday);
    bench.put("a", "192.0.2.1", Some(MAC_A), yesterday - 200_000);
    bench.put("b", "192.0.2.1", Some(MAC_B), yesterday);
    bench.mirror.synced(bench.now);
    assert_eq!(bench.settle(), []);
}

#[test]
fn a_clock_that_is_an_hour_ahead_never_writes_the_future() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.now.wall_ms += 3_600_000;
    bench.put("src", "192.0.2.1", Some(MAC_A), WALL);
    bench.pass(20);
    assert_eq!(bench.settle(), []);
    assert_eq!(
        bench.mirror.status(bench.now).clock,
        ClockState::Ahead(3_600_000)
    );
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
}

#[test]
fn a_clock_that_is_an_hour_behind_does_not_write_rows_that_expire_at_once() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.now.wall_ms -= 3_600_000;
    bench.put("src", "192.0.2.1", Some(MAC_A), WALL);
    bench.settle();
    assert_eq!(bench.row("a", "192.0.2.1").unwrap().timestamp, WALL);
    bench.pass(160_000);
    bench.put("src", "192.0.2.1", Some(MAC_A), WALL + 160_000);
    bench.pass(100);
    assert_eq!(bench.settle(), [(Reason::Refresh, 1)]);
    let clock = bench.mirror.status(bench.now).clock;
    assert!(matches!(clock, ClockState::Behind(_)));
}

#[test]
fn a_source_row_without_a_timestamp_is_mirrored_all_the_same() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.put("src", "192.0.2.1", Some(MAC_A), 0);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 1)]);
    assert_eq!(
        bench.row("a", "192.0.2.1").unwrap().timestamp,
        bench.now.wall_ms
    );
    bench.pass(400_000);
    assert_eq!(bench.settle(), []);
}

/// OVN 25.03 refreshes a router's row when it gets a packet from the neighbour.
#[test]
fn a_neighbour_that_only_a_follower_uses_stays_known_to_the_source() {
    let mut bench = Bench::synced(GroupMembers {
        recipients: Recipients::Askers,
        ..members("src", &["a", "b"])
    });
    for port in ["src", "a", "b"] {
        bench.learn(port, "192.0.2.1", MAC_A);
    }
    for _ in 0..20 {
        bench.pass(56_000);
        bench.learn("a", "192.0.2.1", MAC_A);
        bench.settle();
        let age = bench.now.wall_ms - bench.row("src", "192.0.2.1").unwrap().timestamp;
        assert!(age < 56_000, "{age}");
    }
    // The neighbour announces a new MAC, and only the source receives that.
    bench.learn("src", "192.0.2.1", MAC_B);
    assert_eq!(bench.settle(), [(Reason::MacChange, 2)]);
}

#[test]
fn rows_that_nobody_uses_do_not_keep_each_other_alive() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.pass(100_000);
    bench.learn("src", "192.0.2.1", MAC_A);
    let learnt = bench.now.wall_ms;
    for _ in 0..20 {
        bench.pass(10_000);
        bench.settle();
    }
    assert_eq!(bench.row("src", "192.0.2.1").unwrap().timestamp, learnt);
}

#[test]
fn a_row_of_the_source_that_is_being_refreshed_is_not_written_again() {
    let mut bench = Bench::synced(GroupMembers {
        recipients: Recipients::Askers,
        ..members("src", &["a", "b"])
    });
    for port in ["src", "a", "b"] {
        bench.learn(port, "192.0.2.1", MAC_A);
    }
    bench.pass(56_000);
    bench.learn("a", "192.0.2.1", MAC_A);
    let batch = bench.take().unwrap();
    bench.learn("b", "192.0.2.1", MAC_A);
    assert_eq!(bench.take(), None);
    bench.commit(&batch);
    assert!(bench.mirror.is_idle());
    let counters = bench.mirror.counters;
    assert_eq!(counters.skips.of(&Skip::FollowerGone), 0);
}

#[test]
fn many_rows_of_the_source_are_refreshed_in_transactions_of_the_usual_size() {
    let mut bench = Bench::synced(GroupMembers {
        recipients: Recipients::Askers,
        ..members("src", &["a"])
    });
    let ips: Vec<String> = (0..1_200)
        .map(|number| format!("10.0.{}.{}", number / 200, 1 + number % 200))
        .collect();
    for ip in &ips {
        bench.learn("src", ip, MAC_A);
    }
    bench.pass(56_000);
    for ip in &ips {
        bench.learn("a", ip, MAC_A);
    }
    let mut sizes = Vec::new();
    while let Some(batch) = bench.take() {
        sizes.push(batch.operations.len());
        bench.commit(&batch);
    }
    assert_eq!(sizes, [40; 30]);
}

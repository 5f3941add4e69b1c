//! Tests how changes are batched into transactions.

use super::{Harness, MAC_A, MAC_B, binding, target, wanted_bindings};
use crate::{
    base::time::Millis,
    mirroring::statics::{Mode, Settings, StaticBindings, Treatment},
};

const NODE_IP: &str = "172.18.0.4";
const OTHER_IP: &str = "172.18.0.5";

#[test]
fn new_node_is_written_in_one_transaction_after_one_second() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.set_wanted(Some(wanted_bindings([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_B),
        binding("fd00::5", MAC_B),
    ])));
    assert!(harness.take_batch().is_none());
    assert_eq!(
        harness.machine.next_deadline(),
        Some(harness.now.after(1_000))
    );
    harness.advance_ms(999);
    assert_eq!(harness.server.transactions, 0);
    harness.advance_ms(1);
    assert_eq!(harness.server.transactions, 1);
    assert_eq!(harness.server.rows_written, 4);
    for port in ["rtoe-GR_blue", "rtoe-GR_green"] {
        assert_eq!(harness.mac(port, OTHER_IP), Some(MAC_B));
        assert_eq!(harness.mac(port, "fd00::5"), Some(MAC_B));
    }
    harness.advance_ms(100_000);
    assert_eq!(harness.server.transactions, 1);
    assert!(harness.machine.is_idle() && harness.writes_still_needed().is_empty());
}

#[test]
fn flapping_within_window_causes_no_writes() {
    let with_node = wanted_bindings([binding(NODE_IP, MAC_A), binding(OTHER_IP, MAC_B)]);
    let without_node = wanted_bindings([binding(NODE_IP, MAC_A)]);
    for (settled, other) in [(&without_node, &with_node), (&with_node, &without_node)] {
        let mut harness = Harness::settled(settled.clone());
        for wanted in [other, settled, other, settled] {
            harness.set_wanted(Some(wanted.clone()));
            harness.advance_ms(300);
        }
        harness.advance_ms(10_000);
        assert_eq!(harness.server.transactions, 0);
        assert!(harness.machine.is_idle());
    }
}

#[test]
fn constant_flapping_is_written_every_five_seconds() {
    let with_node = wanted_bindings([binding(OTHER_IP, MAC_B)]);
    let mut harness = Harness::settled(wanted_bindings([]));
    for _ in 0..20 {
        for wanted in [&with_node, &wanted_bindings([]), &with_node] {
            harness.set_wanted(Some(wanted.clone()));
            harness.advance_ms(500);
        }
    }
    // Thirty seconds have passed, which allows at most six five-second windows.
    assert!(
        (1..=6).contains(&harness.server.transactions),
        "{}",
        harness.server.transactions
    );
}

#[test]
fn change_during_transaction_waits_for_next_window() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_B)])));
    harness.advance_clock_only(1_000);
    let batch = harness.take_batch().unwrap();
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_A)])));
    harness.advance_clock_only(500);
    assert!(harness.take_batch().is_none());
    harness.server.transact(&batch);
    harness.run_until_quiet();
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), Some(MAC_B));
    harness.advance_ms(1_000);
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), Some(MAC_A));
    assert_eq!(harness.server.transactions, 2);
}

#[test]
fn correct_rows_are_not_rewritten_on_startup() {
    let wanted: Vec<_> = (1..=200_u8)
        .map(|host| binding(&format!("172.18.7.{host}"), MAC_A))
        .collect();
    let mut harness = Harness::settled(wanted_bindings(wanted));
    let rows: Vec<_> = harness
        .server
        .rows
        .values()
        .map(|(row, _)| row.clone())
        .collect();
    assert_eq!(rows.len(), 400);
    let mut machine = StaticBindings::new(Settings::default());
    for row in &rows {
        machine.upsert(row, harness.now);
    }
    machine.set_targets(&harness.targets, harness.now);
    machine.set_wanted(harness.wanted.as_ref(), harness.now);
    machine.on_synced(harness.now);
    harness.advance_clock_only(60_000);
    assert!(machine.take_batch(harness.now).is_none());
    assert!(machine.is_idle());
    let status = machine.status(harness.now);
    assert_eq!((status.rows, status.ours), (400, 400));
    assert_eq!(status.targets[&Treatment::Follower], 2);
}

#[test]
fn nothing_is_written_until_targets_and_rows_are_loaded() {
    let mut machine = StaticBindings::new(Settings::default());
    machine.set_wanted(Some(&wanted_bindings([binding(NODE_IP, MAC_A)])), Millis(0));
    assert_eq!(machine.next_deadline(), None);
    assert!(machine.take_batch(Millis(60_000)).is_none());
    machine.on_synced(Millis(60_000));
    assert!(machine.take_batch(Millis(120_000)).is_none());
    let targets = [target("rtoe-GR_blue", Treatment::Follower)];
    machine.set_targets(&targets, Millis(120_000));
    let batch = machine.take_batch(Millis(121_000)).unwrap();
    assert_eq!(batch.operations.len(), 1);
}

#[test]
fn large_change_is_sent_in_sequential_chunks() {
    let mut harness = Harness::new(Settings {
        chunk_rows: 7,
        ..Settings::default()
    });
    harness.set_targets(vec![
        target("rtoe-GR_blue", Treatment::Follower),
        target("rtoe-GR_green", Treatment::Follower),
    ]);
    let ips = (1..=10_u8).map(|host| binding(&format!("172.18.7.{host}"), MAC_A));
    harness.set_wanted(Some(wanted_bindings(ips)));
    harness.machine.on_synced(harness.now);
    harness.advance_clock_only(1_000);
    let first = harness.take_batch().unwrap();
    assert_eq!(first.operations.len(), 7);
    assert_eq!(first.guards.len(), 2);
    assert!(
        harness.take_batch().is_none(),
        "nothing should be sent while the first chunk is in flight"
    );
    harness.server.transact(&first);
    harness.run_until_quiet();
    assert_eq!(harness.server.transactions, 3);
    assert_eq!(harness.server.rows_written, 20);
    assert!(harness.machine.is_idle() && harness.writes_still_needed().is_empty());
}

#[test]
fn new_follower_is_filled_without_touching_others() {
    let mut harness = Harness::settled(wanted_bindings([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_B),
    ]));
    harness.set_treatment("rtoe-GR_red", Treatment::Follower);
    harness.advance_ms(1_000);
    assert_eq!(harness.server.transactions, 1);
    assert_eq!(harness.server.rows_written, 2);
    assert_eq!(harness.mac("rtoe-GR_red", OTHER_IP), Some(MAC_B));
}

#[test]
fn withdraw_deletes_immediately_and_retain_only_corrects() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    // A row for a masquerade address, which no mode may delete.
    harness
        .server
        .put_with_our_mark("rtoe-GR_blue", "169.254.0.4", MAC_A);
    harness.set_mode(Mode::Retain);
    harness.set_wanted(Some(wanted_bindings([
        binding(NODE_IP, MAC_B),
        binding(OTHER_IP, MAC_B),
    ])));
    harness.advance_ms(1_000);
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), Some(MAC_B));
    assert_eq!(harness.mac("rtoe-GR_blue", OTHER_IP), None);
    harness.set_mode(Mode::Withdraw);
    harness.run_due_work();
    let remaining: Vec<_> = harness
        .server
        .rows
        .values()
        .map(|(_, address)| address.as_str())
        .collect();
    assert_eq!(remaining, ["169.254.0.4"]);
    assert_eq!(harness.machine.counters.writes.withdrawn, 2);
    harness.set_mode(Mode::Write);
    harness.advance_ms(1_000);
    assert_eq!(harness.mac("rtoe-GR_green", OTHER_IP), Some(MAC_B));
}

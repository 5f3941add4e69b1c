//! Tests that rows are deleted immediately when their port is removed. Also tests paused ports,
//! whose rows stay unchanged, and held ports, whose rows are maintained but not added to.

use super::{Harness, MAC_A, MAC_B, binding, wanted_bindings};
use crate::mirroring::statics::{Mode, Reason, RowWrite, Treatment};

const NODE_IP: &str = "172.18.0.4";

#[test]
fn urgent_deletion_bypasses_batching_window() {
    for (treatment, reason) in [
        (Treatment::Leaving, Reason::Leaving),
        (Treatment::Recreated, Reason::Gone),
        (Treatment::Gone, Reason::Gone),
    ] {
        let mut harness = Harness::settled(wanted_bindings([
            binding(NODE_IP, MAC_A),
            binding("fd00::4", MAC_A),
        ]));
        // A row for a masquerade address, which must survive the deletion.
        harness
            .server
            .put_with_our_mark("rtoe-GR_blue", "169.254.0.4", MAC_A);
        harness.run_until_quiet();
        harness.set_treatment("rtoe-GR_blue", treatment);
        let batch = harness.take_batch().unwrap();
        assert_eq!(batch.guards, []);
        assert_eq!(batch.operations.len(), 2);
        for operation in &batch.operations {
            assert_eq!(&*operation.port, "rtoe-GR_blue");
            assert_eq!(operation.reason, reason);
            assert!(matches!(operation.write, RowWrite::Delete { .. }));
        }
        harness.server.transact(&batch);
        harness.run_until_quiet();
        assert!(harness.server.find("rtoe-GR_blue", "169.254.0.4").is_some());
        assert_eq!(harness.machine.counters.writes.deleted_urgently, 2);
        assert_eq!(harness.machine.counters.urgent_transactions, 1);
    }
}

#[test]
fn urgent_deletion_bypasses_contention_backoff() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    // Another client keeps overwriting the row, which puts it into backoff.
    for _ in 0..2 {
        harness
            .server
            .put_with_our_mark("rtoe-GR_blue", NODE_IP, MAC_B);
        harness.advance_ms(1_500);
    }
    harness.set_treatment("rtoe-GR_blue", Treatment::Gone);
    harness.run_due_work();
    assert!(harness.server.find("rtoe-GR_blue", NODE_IP).is_none());
}

#[test]
fn urgent_deletion_does_not_wait_for_in_flight_transaction() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.set_wanted(Some(wanted_bindings([
        binding(NODE_IP, MAC_A),
        binding("172.18.0.5", MAC_B),
    ])));
    // Skip past the batching window without sending anything.
    harness.advance_clock_only(1_000);
    let in_flight = harness.take_batch().unwrap();
    harness.set_treatment("rtoe-GR_blue", Treatment::Gone);
    let urgent = harness.take_batch().unwrap();
    assert_eq!(urgent.operations.len(), 1);
    assert!(harness.take_batch().is_none());
    harness.server.transact(&urgent);

    // The guard for the deleted port fails, so only the other follower ends up with the row.
    harness.server.transact(&in_flight);
    harness.run_due_work();
    assert_eq!(harness.mac("rtoe-GR_blue", "172.18.0.5"), None);
    assert_eq!(harness.mac("rtoe-GR_green", "172.18.0.5"), Some(MAC_B));
    assert_eq!(harness.writes_still_needed(), []);
}

#[test]
fn row_racing_with_port_removal_is_deleted_once_seen() {
    let mut harness = Harness::settled(wanted_bindings([]));
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_A)])));
    // Skip past the batching window without sending anything.
    harness.advance_clock_only(1_000);
    let batch = harness.take_batch().unwrap();
    harness.server.transact(&batch);
    harness.set_treatment("rtoe-GR_blue", Treatment::Gone);
    assert!(harness.machine.remembered_ports().contains("rtoe-GR_blue"));
    harness.run_due_work();
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), None);
    assert_eq!(harness.mac("rtoe-GR_green", NODE_IP), Some(MAC_A));
}

#[test]
fn leaving_port_is_cleaned_up_while_nodes_are_unknown() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.set_wanted(None);
    harness.set_treatment("rtoe-GR_blue", Treatment::Leaving);
    harness.advance_ms(60_000);
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), None);
    assert_eq!(harness.mac("rtoe-GR_green", NODE_IP), Some(MAC_A));
}

#[test]
fn deleted_port_is_unmanaged_after_cleanup() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    assert_eq!(harness.machine.remembered_ports().len(), 2);
    harness.set_treatment("rtoe-GR_blue", Treatment::Gone);
    assert_eq!(harness.machine.remembered_ports().len(), 2);
    harness.run_due_work();
    let remembered = harness.machine.remembered_ports();
    assert_eq!(
        remembered.iter().map(|port| &**port).collect::<Vec<_>>(),
        ["rtoe-GR_green"]
    );

    // The port reappears on another chassis, where a different agent writes to it.
    harness
        .server
        .put_with_our_mark("rtoe-GR_blue", NODE_IP, MAC_B);
    harness.advance_ms(60_000);
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), Some(MAC_B));
}

#[test]
fn paused_port_keeps_rows_until_deleted() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.set_treatment("rtoe-GR_blue", Treatment::Paused);
    harness.set_wanted(Some(wanted_bindings([])));
    harness.advance_ms(5_000);
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), Some(MAC_A));
    assert_eq!(harness.mac("rtoe-GR_green", NODE_IP), None);
    harness.set_mode(Mode::Withdraw);
    harness.advance_ms(5_000);
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), Some(MAC_A));
    assert!(harness.machine.remembered_ports().contains("rtoe-GR_blue"));
    harness.set_treatment("rtoe-GR_blue", Treatment::Gone);
    harness.run_due_work();
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), None);
}

#[test]
fn held_port_allows_updates_and_deletes_but_not_inserts() {
    let mut harness = Harness::settled(wanted_bindings([
        binding(NODE_IP, MAC_A),
        binding("172.18.0.5", MAC_A),
    ]));
    harness.set_treatment("rtoe-GR_blue", Treatment::Held);
    harness.advance_ms(5_000);
    assert_eq!(harness.server.transactions, 0);
    harness.set_wanted(Some(wanted_bindings([
        binding(NODE_IP, MAC_B),
        binding("172.18.0.6", MAC_B),
    ])));
    harness.advance_ms(5_000);
    assert_eq!(harness.mac("rtoe-GR_blue", NODE_IP), Some(MAC_B));
    assert_eq!(harness.mac("rtoe-GR_blue", "172.18.0.5"), None);
    assert_eq!(harness.mac("rtoe-GR_blue", "172.18.0.6"), None);
    harness.set_treatment("rtoe-GR_blue", Treatment::Follower);
    harness.advance_ms(5_000);
    assert_eq!(harness.mac("rtoe-GR_blue", "172.18.0.6"), Some(MAC_B));
}

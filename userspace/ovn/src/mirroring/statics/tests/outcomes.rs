//! Tests refused transactions, lost connections and changes by other clients.

use neighsteer_ovsdb::value::{Atom, Datum, Row};

use super::{Harness, MAC_A, MAC_B, binding, target, uuid, wanted_bindings};
use crate::mirroring::{
    mirror::RowSkip,
    statics::{COLUMNS, Mode, Owner, RowWrite, Settings, StaticRow, Treatment},
    writer::FailureKind,
};

const NODE_IP: &str = "172.18.0.4";
const OTHER_IP: &str = "172.18.0.5";
const BLUE: &str = "rtoe-GR_blue";
const GREEN: &str = "rtoe-GR_green";

#[test]
fn unseen_duplicate_does_not_block_other_rows() {
    for errors_identify_rows in [true, false] {
        let mut harness = Harness::settled(wanted_bindings([]));
        harness.server.errors_identify_rows = errors_identify_rows;
        let row = harness.server.put_with_our_mark(BLUE, NODE_IP, MAC_B);
        // Withhold the notification, so that the state machine does not know about the row.
        let notification = harness.server.outbox.pop_back().unwrap();
        harness.set_wanted(Some(wanted_bindings([
            binding(NODE_IP, MAC_A),
            binding(OTHER_IP, MAC_A),
        ])));
        harness.advance_ms(1_000);
        assert_eq!(harness.mac(GREEN, NODE_IP), Some(MAC_A));
        assert_eq!(harness.mac(BLUE, OTHER_IP), Some(MAC_A));
        assert_eq!(harness.mac(BLUE, NODE_IP), Some(MAC_B));
        assert_eq!(harness.machine.status(harness.now).rows_in_backoff, 1);
        // Once the monitor reports the row, it is corrected as usual.
        harness.server.outbox.push_back(notification);
        harness.advance_ms(1_000);
        assert!(!harness.server.rows.contains_key(&row));
        assert_eq!(harness.mac(BLUE, NODE_IP), Some(MAC_A));
    }
}

#[test]
fn repeatedly_rejected_row_backs_off() {
    let mut harness = Harness::settled(wanted_bindings([]));
    harness.server.put_with_our_mark(BLUE, NODE_IP, MAC_B);
    // The row is never reported, so every insert collides with it.
    harness.server.outbox.clear();
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_A)])));
    harness.advance_ms(600_000);
    let refused = harness.machine.counters.errors.duplicate_index;
    assert!((8..=12).contains(&refused), "{refused}");
    assert_eq!(harness.mac(GREEN, NODE_IP), Some(MAC_A));
}

#[test]
fn deleted_port_is_skipped_until_it_reappears() {
    for errors_identify_rows in [true, false] {
        let mut harness = Harness::settled(wanted_bindings([]));
        harness.server.errors_identify_rows = errors_identify_rows;
        harness.server.ports.remove(BLUE);
        harness.set_wanted(Some(wanted_bindings([
            binding(NODE_IP, MAC_A),
            binding(OTHER_IP, MAC_A),
        ])));
        harness.advance_ms(1_500);
        assert_eq!(harness.mac(GREEN, NODE_IP), Some(MAC_A));
        assert_eq!(harness.mac(GREEN, OTHER_IP), Some(MAC_A));
        assert_eq!(harness.mac(BLUE, NODE_IP), None);
        assert_eq!(harness.machine.status(harness.now).ports_in_backoff, 1);
        // Recreate the port with the same name and a new UUID.
        let mut targets = harness.targets.clone();
        let new_uuid = uuid(77);
        targets[0].port_row = Some(new_uuid);
        harness.set_targets(targets);
        harness.advance_ms(1_000);
        assert_eq!(harness.mac(BLUE, NODE_IP), Some(MAC_A));
        assert_eq!(harness.machine.status(harness.now).ports_in_backoff, 0);
    }
}

#[test]
fn whole_batch_is_retried_if_server_is_unavailable() {
    let mut harness = Harness::settled(wanted_bindings([]));
    harness.server.next_failure = Some(FailureKind::Unavailable);
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_A)])));
    harness.advance_ms(1_999);
    assert_eq!(harness.server.transactions, 1);
    assert_eq!(harness.server.rows_written, 0);
    harness.advance_ms(1);
    assert_eq!(harness.server.transactions, 2);
    assert_eq!(harness.server.rows_written, 2);
    assert_eq!(harness.machine.counters.errors.unavailable, 1);
}

#[test]
fn row_deleted_before_update_is_reinserted() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_B)])));
    let row = harness.server.find(BLUE, NODE_IP).unwrap();
    // Delete the row without a notification.
    harness.server.rows.remove(&row);
    harness.advance_ms(3_000);
    assert_eq!(harness.mac(BLUE, NODE_IP), Some(MAC_B));
    assert_eq!(harness.mac(GREEN, NODE_IP), Some(MAC_B));
    assert_eq!(harness.machine.counters.errors.rows_missed, 1);
}

#[test]
fn early_commit_reply_does_not_duplicate_writes() {
    let mut harness = Harness::settled(wanted_bindings([]));
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_A)])));
    harness.advance_clock_only(1_000);
    let batch = harness.take_batch().unwrap();
    harness.server.transact(&batch);
    // Deliver the outcome ahead of the row changes.
    let outcome = harness.server.outbox.pop_back().unwrap();
    harness.server.outbox.push_front(outcome);
    assert!(harness.deliver_next());
    harness.set_wanted(Some(wanted_bindings([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_A),
    ])));
    harness.advance_clock_only(2_000);
    assert!(
        harness.take_batch().is_none(),
        "the next transaction must wait until the monitor has reported the previous one"
    );
    harness.run_due_work();
    assert_eq!(harness.server.transactions, 2);
    assert_eq!(harness.server.rows_written, 4);
}

#[test]
fn late_notification_of_own_write_is_not_contention() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    for mac in [MAC_B, MAC_A, MAC_B, MAC_A] {
        harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, mac)])));
        harness.advance_clock_only(1_000);
        let batch = harness.take_batch().unwrap();
        harness.server.transact(&batch);
        // Deliver the outcome ahead of the row changes.
        let outcome = harness.server.outbox.pop_back().unwrap();
        harness.server.outbox.push_front(outcome);
        // The node's MAC changes again before the monitor reports the rows.
        let other = if mac == MAC_A { MAC_B } else { MAC_A };
        harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, other)])));
        while harness.deliver_next() {}
        assert_eq!(harness.machine.counters.contested, 0);
        assert_eq!(harness.machine.status(harness.now).rows_in_backoff, 0);
    }
    harness.advance_ms(1_000);
    assert_eq!(
        harness.server.transactions, 5,
        "each batching window should produce one transaction"
    );
}

#[test]
fn unreported_commit_is_retried_after_timeout() {
    let mut harness = Harness::settled(wanted_bindings([]));
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_A)])));
    harness.advance_clock_only(1_000);
    let batch = harness.take_batch().unwrap();
    harness.server.transact(&batch);
    let outcome = harness.server.outbox.pop_back().unwrap();

    // The rows are deleted before the monitor can report them.
    harness.server.outbox.clear();
    harness.server.rows.clear();
    harness.server.outbox.push_back(outcome);
    // The timeout is 10 s, plus 10 ms for each of the two rows.
    harness.advance_ms(10_019);
    assert_eq!(harness.server.transactions, 1);
    harness.advance_ms(1);
    assert_eq!(harness.mac(BLUE, NODE_IP), Some(MAC_A));
    let unreported_rows = harness.machine.counters.errors.unseen;
    assert_eq!(unreported_rows, 2);
}

#[test]
fn reconnect_writes_only_missing_rows() {
    let mut harness = Harness::settled(wanted_bindings([]));
    harness.set_wanted(Some(wanted_bindings([binding(NODE_IP, MAC_A)])));
    harness.advance_clock_only(1_000);
    let batch = harness.take_batch().unwrap();
    harness.server.transact(&batch);
    // The transaction's outcome is lost with the connection.
    harness.server.outbox.pop_back();
    harness.machine.on_disconnect();
    assert!(harness.take_batch().is_none());
    assert_eq!(harness.machine.next_deadline(), None);
    harness.set_wanted(Some(wanted_bindings([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_A),
    ])));
    while harness.deliver_next() {}
    harness.machine.on_synced(harness.now);
    harness.advance_ms(1_000);
    assert_eq!(harness.server.transactions, 2);
    assert_eq!(harness.server.rows_written, 4);
    assert_eq!(harness.machine.counters.errors.unknown_outcome, 1);
}

#[test]
fn deduplication_keeps_row_with_correct_mac() {
    let mut harness = Harness::settled(wanted_bindings([binding("fd00::4", MAC_A)]));
    harness.server.put_with_our_mark(BLUE, "FD00:0::4", MAC_B);
    let correct_row = harness.server.find(BLUE, "fd00::4").unwrap();
    harness.advance_ms(2_000);
    assert_eq!(harness.server.find(BLUE, "FD00:0::4"), None);
    assert_eq!(harness.server.find(BLUE, "fd00::4"), Some(correct_row));

    // If only the non-canonical row has the correct MAC, it is kept and nothing is inserted.
    let mut harness = Harness::new(Settings::default());
    harness.set_targets(vec![target(BLUE, Treatment::Follower)]);
    harness.server.put_with_our_mark(BLUE, "fd00::4", MAC_B);
    let correct_row = harness.server.put_with_our_mark(BLUE, "FD00:0::4", MAC_A);
    harness.set_wanted(Some(wanted_bindings([binding("fd00::4", MAC_A)])));
    while harness.deliver_next() {}
    harness.machine.on_synced(harness.now);
    harness.advance_ms(2_000);
    assert_eq!(
        harness.server.rows.keys().copied().collect::<Vec<_>>(),
        [correct_row]
    );
}

#[test]
fn foreign_row_is_kept_and_reported_if_mac_differs() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    let server = &mut harness.server;
    server.put_as(Owner::Foreign, BLUE, NODE_IP, MAC_A);
    let wrong = server.put_as(Owner::Foreign, GREEN, NODE_IP, MAC_B);
    harness.advance_ms(2_000);
    let conflicting_rows = harness
        .machine
        .conflicting_rows()
        .map(|foreign| foreign.row);
    assert_eq!(conflicting_rows.collect::<Vec<_>>(), [wrong]);
    assert_eq!(harness.machine.status(harness.now).ours, 0);
    harness.set_mode(Mode::Withdraw);
    harness.advance_ms(2_000);
    assert_eq!(harness.server.rows.len(), 2);
    assert_eq!(harness.server.transactions, 0);
    assert!(!harness.machine.may_transact());
}

#[test]
fn row_taken_over_during_deletion_stays_tracked() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.set_mode(Mode::Withdraw);
    let batch = harness.take_batch().unwrap();
    let row = harness.server.put_as(Owner::Foreign, BLUE, NODE_IP, MAC_A);
    harness.server.transact(&batch);
    harness.set_mode(Mode::Write);
    harness.advance_ms(60_000);
    assert_eq!(harness.machine.owner(row), Some(Owner::Foreign));
    assert_eq!(harness.machine.counters.errors.duplicate_index, 0);
}

#[test]
fn row_from_earlier_release_is_replaced_in_one_transaction() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    harness.server.put_as(Owner::Earlier, BLUE, NODE_IP, MAC_A);
    harness.advance_ms(2_000);
    let ours = harness
        .server
        .rows
        .values()
        .filter(|(row, _)| row.owner == Owner::Ours);
    assert_eq!(ours.count(), 2);
    assert_eq!(harness.server.transactions, 1);
    assert_eq!(harness.machine.counters.writes.updated, 1);
}

#[test]
fn row_with_invalid_address_is_kept_and_counted() {
    let mut harness = Harness::settled(wanted_bindings([]));
    let row = harness.server.put_with_our_mark(BLUE, "no address", MAC_A);
    harness.advance_ms(10_000);
    assert!(harness.server.rows.contains_key(&row));
    assert_eq!(harness.machine.status(harness.now).unreadable, 1);
    assert_eq!(harness.server.transactions, 0);
    harness.server.delete(row);
    harness.run_due_work();
    assert_eq!(harness.machine.status(harness.now).unreadable, 0);
}

#[test]
fn corrections_to_contested_row_back_off() {
    let mut harness = Harness::settled(wanted_bindings([binding(NODE_IP, MAC_A)]));
    for _ in 0..300 {
        harness.server.put_with_our_mark(BLUE, NODE_IP, MAC_B);
        harness.advance_ms(1_000);
    }
    assert!(
        harness.server.transactions < 20,
        "{}",
        harness.server.transactions
    );
    harness.advance_ms(300_000);
    assert_eq!(harness.mac(BLUE, NODE_IP), Some(MAC_A));
}

#[test]
fn mac_parsing_is_case_insensitive() {
    let parse_row = |port: &str, ip: &str, mac: &str| {
        let columns: Vec<std::sync::Arc<str>> = COLUMNS.iter().map(|name| (*name).into()).collect();
        let text = |value: &str| Datum::Scalar(Atom::String(value.into()));
        let overrides = Datum::Scalar(Atom::Boolean(true));
        let row = Row::new(
            columns.into(),
            vec![text(port), text(ip), text(mac), overrides],
        );
        StaticRow::parse(uuid(1), &row.unwrap())
    };
    let parsed = parse_row(BLUE, "FD00::4", "02:00:00:00:00:0A").unwrap();
    assert_eq!(
        parsed,
        parse_row(BLUE, "fd00:0::4", "02:00:00:00:00:0a").unwrap()
    );
    assert_eq!(parsed.mac, Some(MAC_A));
    assert!(parsed.override_dynamic_mac);

    let invalid = parse_row(BLUE, "fd00::4/64", "router").unwrap();
    assert_eq!(invalid.ip, None);
    assert_eq!(invalid.mac, None);
    assert_eq!(
        parse_row("", "fd00::4", "02:00:00:00:00:0a"),
        Err(RowSkip::NoPort)
    );
}

#[test]
fn duplicate_index_error_identifies_offending_row() {
    let mut harness = Harness::settled(wanted_bindings([]));
    harness.set_wanted(Some(wanted_bindings([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_A),
    ])));
    harness.advance_clock_only(1_000);
    let batch = harness.take_batch().unwrap();
    let details = "Transaction causes multiple rows in \"Static_MAC_Binding\" table to have \
        identical values (rtoe-GR_green and \"172.18.0.5\") for index on columns";
    let [offending_index] = batch.blame(details).try_into().unwrap();
    let operation = &batch.operations[offending_index];
    assert_eq!(&*operation.port, GREEN);
    assert_eq!(operation.ip.to_string(), OTHER_IP);
    assert_eq!(operation.write, RowWrite::Insert { mac: MAC_A });
}

#[test]
fn address_is_reported_written_once_all_followers_have_it() {
    let mut harness = Harness::with_two_followers(wanted_bindings([binding(NODE_IP, MAC_A)]));
    let fully_bound_count =
        |harness: &Harness| harness.machine.fully_bound_addresses("breth0").len();
    harness.server.put_with_our_mark(BLUE, NODE_IP, MAC_A);
    while harness.deliver_next() {}
    assert_eq!(fully_bound_count(&harness), 0);
    harness.advance_ms(10_000);
    assert_eq!(fully_bound_count(&harness), 1);
    harness.machine.on_disconnect();
    assert_eq!(fully_bound_count(&harness), 1);
    harness.set_treatment("rtoe-GR_red", Treatment::Follower);
    assert_eq!(fully_bound_count(&harness), 0);
}

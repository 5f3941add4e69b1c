//! Tests for how the event queue orders and coalesces changes across reconnects.

use super::*;
use crate::value::{Datum, Row};

const ROW_A: u128 = 1;
const ROW_B: u128 = 2;
/// The generation of the monitor conditions before any change.
const INITIAL_GENERATION: u64 = 0;

fn row(value: i64) -> Row {
    Row::new(["value"].map(Arc::from).into(), vec![Datum::from(value)]).unwrap()
}

fn change(number: u128, old: Option<i64>, new: Option<i64>) -> Change {
    Change {
        table: "T".into(),
        uuid: Uuid(uuid::Uuid::from_u128(number)),
        old: old.map(row),
        new: new.map(row),
    }
}

fn inserted(number: u128, value: i64) -> Change {
    change(number, None, Some(value))
}

fn modified(number: u128, old: i64, new: i64) -> Change {
    change(number, Some(old), Some(new))
}

fn deleted(number: u128, value: i64) -> Change {
    change(number, Some(value), None)
}

fn connection_error() -> Arc<SessionError> {
    Arc::new(SessionError::MonitorCanceled)
}

fn next_event(shared: &SharedState) -> Option<Event> {
    shared.state().queue.pop_event()
}

fn synced_state() -> SharedState {
    let shared = SharedState::new(Vec::new());
    shared.on_synced(Vec::new(), INITIAL_GENERATION);
    assert!(matches!(next_event(&shared), Some(Event::Synced(_))));
    shared
}

#[track_caller]
fn expect_changes(event: Option<Event>) -> Vec<Change> {
    match event {
        Some(Event::Changes(batch)) => batch.changes,
        other => panic!("{other:?}"),
    }
}

#[test]
fn changes_to_same_row_are_coalesced() {
    let shared = synced_state();
    shared.on_changes(vec![inserted(ROW_A, 1), modified(ROW_B, 1, 2)]);
    shared.on_changes(vec![modified(ROW_A, 1, 2)]);
    shared.on_changes(vec![deleted(ROW_B, 2)]);
    assert_eq!(
        expect_changes(next_event(&shared)),
        [inserted(ROW_A, 2), deleted(ROW_B, 1)]
    );
    assert!(next_event(&shared).is_none());
}

#[test]
fn reverted_change_is_not_reported() {
    let shared = synced_state();
    shared.on_changes(vec![inserted(ROW_A, 1)]);
    shared.on_changes(vec![deleted(ROW_A, 1)]);
    assert!(next_event(&shared).is_none());
}

#[test]
fn changes_are_withheld_until_first_sync() {
    let shared = SharedState::new(Vec::new());
    shared.on_partial_snapshot(vec![inserted(ROW_A, 1)]);
    assert!(next_event(&shared).is_none());
    shared.on_disconnected(connection_error());
    assert!(matches!(
        next_event(&shared),
        Some(Event::Disconnected { .. })
    ));
    let generation = 3;
    shared.on_synced(vec![inserted(ROW_B, 2)], generation);
    let Some(Event::Synced(batch)) = next_event(&shared) else {
        panic!("expected a Synced event");
    };
    assert_eq!(batch.conditions, generation);
    assert_eq!(batch.changes, [inserted(ROW_A, 1), inserted(ROW_B, 2)]);
}

#[test]
fn unread_first_snapshot_is_merged_into_next() {
    let shared = SharedState::new(Vec::new());
    shared.on_synced(vec![inserted(ROW_A, 1)], INITIAL_GENERATION);
    shared.on_disconnected(connection_error());
    assert!(matches!(
        next_event(&shared),
        Some(Event::Disconnected { .. })
    ));
    assert!(next_event(&shared).is_none());
    shared.on_synced(vec![modified(ROW_A, 1, 2)], INITIAL_GENERATION);
    let Some(Event::Synced(batch)) = next_event(&shared) else {
        panic!("expected a Synced event");
    };
    assert_eq!(batch.changes, [inserted(ROW_A, 2)]);
}

#[test]
fn queued_changes_are_delivered_before_disconnect() {
    let shared = synced_state();
    shared.on_changes(vec![inserted(ROW_A, 1)]);
    shared.on_disconnected(connection_error());
    assert_eq!(expect_changes(next_event(&shared)).len(), 1);
    assert!(matches!(
        next_event(&shared),
        Some(Event::Disconnected { .. })
    ));
}

#[test]
fn unread_disconnect_is_dropped_on_reconnect() {
    let shared = synced_state();
    shared.on_disconnected(connection_error());
    shared.on_synced(Vec::new(), INITIAL_GENERATION);
    assert!(matches!(next_event(&shared), Some(Event::Synced(_))));
    assert!(next_event(&shared).is_none());
}

#[test]
fn partial_snapshot_is_withheld_until_sync() {
    let shared = synced_state();
    shared.on_disconnected(connection_error());
    shared.on_partial_snapshot(vec![inserted(ROW_A, 1)]);
    assert!(matches!(
        next_event(&shared),
        Some(Event::Disconnected { .. })
    ));
    assert!(next_event(&shared).is_none());
    shared.on_synced(Vec::new(), INITIAL_GENERATION);
    let Some(Event::Synced(batch)) = next_event(&shared) else {
        panic!("expected a Synced event");
    };
    assert_eq!(batch.changes.len(), 1);
}

#[test]
fn condition_change_emits_batch_even_if_empty() {
    let shared = synced_state();
    let generation = 4;
    shared.on_conditions_applied(generation);
    let Some(Event::Changes(batch)) = next_event(&shared) else {
        panic!("expected a Changes event");
    };
    assert_eq!(batch.conditions, generation);
    assert_eq!(batch.changes, []);
    assert!(next_event(&shared).is_none());
}

#[test]
fn nothing_is_queued_after_the_monitor_is_dropped() {
    let shared = synced_state();
    shared.detach_monitor();
    for number in 0..1000 {
        shared.on_changes(vec![inserted(number, 1)]);
    }
    assert!(shared.state().queue.changes.is_empty());
}

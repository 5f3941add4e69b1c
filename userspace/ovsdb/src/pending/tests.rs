//! Tests for how the event queue orders and coalesces changes across reconnects.

use super::*;
use crate::value::{Datum, Row};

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

fn connection_error() -> Arc<SessionError> {
    Arc::new(SessionError::MonitorCanceled)
}

fn next(shared: &Shared) -> Option<Event> {
    shared.lock().queue.take()
}

fn synced() -> Shared {
    let shared = Shared::new(Vec::new());
    shared.on_synced(Vec::new(), 0);
    assert!(matches!(next(&shared), Some(Event::Synced(_))));
    shared
}

#[track_caller]
fn changes(event: Option<Event>) -> Vec<Change> {
    match event {
        Some(Event::Changes(batch)) => batch.changes,
        other => panic!("{other:?}"),
    }
}

#[test]
fn changes_to_same_row_are_coalesced() {
    let shared = synced();
    shared.on_changes(vec![change(1, None, Some(1)), change(2, Some(1), Some(2))]);
    shared.on_changes(vec![change(1, Some(1), Some(2))]);
    shared.on_changes(vec![change(2, Some(2), None)]);
    assert_eq!(
        changes(next(&shared)),
        [change(1, None, Some(2)), change(2, Some(1), None)]
    );
    assert!(next(&shared).is_none());
}

#[test]
fn reverted_change_is_not_reported() {
    let shared = synced();
    shared.on_changes(vec![change(1, None, Some(1))]);
    shared.on_changes(vec![change(1, Some(1), None)]);
    assert!(next(&shared).is_none());
}

#[test]
fn changes_are_withheld_until_first_sync() {
    let shared = Shared::new(Vec::new());
    shared.on_unsynced_changes(vec![change(1, None, Some(1))]);
    assert!(next(&shared).is_none());
    shared.on_disconnected(connection_error());
    assert!(matches!(next(&shared), Some(Event::Disconnected { .. })));
    shared.on_synced(vec![change(2, None, Some(2))], 3);
    let Some(Event::Synced(batch)) = next(&shared) else {
        panic!("unexpected event");
    };
    assert_eq!(batch.conditions, 3);
    assert_eq!(
        batch.changes,
        [change(1, None, Some(1)), change(2, None, Some(2))]
    );
}

#[test]
fn unread_first_snapshot_is_merged_into_next() {
    let shared = Shared::new(Vec::new());
    shared.on_synced(vec![change(1, None, Some(1))], 0);
    shared.on_disconnected(connection_error());
    assert!(matches!(next(&shared), Some(Event::Disconnected { .. })));
    assert!(next(&shared).is_none());
    shared.on_synced(vec![change(1, Some(1), Some(2))], 0);
    let Some(Event::Synced(batch)) = next(&shared) else {
        panic!("unexpected event");
    };
    assert_eq!(batch.changes, [change(1, None, Some(2))]);
}

#[test]
fn queued_changes_are_delivered_before_disconnect() {
    let shared = synced();
    shared.on_changes(vec![change(1, None, Some(1))]);
    shared.on_disconnected(connection_error());
    assert_eq!(changes(next(&shared)).len(), 1);
    assert!(matches!(next(&shared), Some(Event::Disconnected { .. })));
}

#[test]
fn unread_disconnect_is_dropped_on_reconnect() {
    let shared = synced();
    shared.on_disconnected(connection_error());
    shared.on_synced(Vec::new(), 0);
    assert!(matches!(next(&shared), Some(Event::Synced(_))));
    assert!(next(&shared).is_none());
}

#[test]
fn partial_snapshot_is_withheld_until_sync() {
    let shared = synced();
    shared.on_disconnected(connection_error());
    shared.on_unsynced_changes(vec![change(1, None, Some(1))]);
    assert!(matches!(next(&shared), Some(Event::Disconnected { .. })));
    assert!(next(&shared).is_none());
    shared.on_synced(Vec::new(), 0);
    let Some(Event::Synced(batch)) = next(&shared) else {
        panic!("unexpected event");
    };
    assert_eq!(batch.changes.len(), 1);
}

#[test]
fn condition_change_emits_batch_even_if_empty() {
    let shared = synced();
    shared.on_conditions_applied(4);
    let Some(Event::Changes(batch)) = next(&shared) else {
        panic!("unexpected event");
    };
    assert_eq!((batch.conditions, batch.changes.len()), (4, 0));
    assert!(next(&shared).is_none());
}

#[test]
fn nothing_is_queued_after_the_monitor_is_dropped() {
    let shared = synced();
    shared.detach_monitor();
    for number in 0..1000 {
        shared.on_changes(vec![change(number, None, Some(1))]);
    }
    assert!(shared.lock().queue.changes.is_empty());
}

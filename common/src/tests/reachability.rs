//! Tests for how `PathSet` allocates slots and when it reports a path as unanswered. All times are
//! in 67 ms ticks.

use crate::reachability::PathSet;

const ID: u32 = 7;

#[test]
fn unanswered_stream_is_reported_about_once_per_second() {
    let mut set = PathSet::default();
    let reports = (100..140).filter(|now| set.note_sent(ID, false, *now));
    assert!(reports.eq([108, 122, 136]));
}

#[test]
fn final_ack_is_not_treated_as_unanswered() {
    let mut set = PathSet::default();
    for start in [100, 200, 300] {
        assert!(!set.note_sent(ID, false, start));
        set.note_received(ID, start);
        assert!(!set.note_sent(ID, false, start + 3));
    }
}

#[test]
fn slot_is_written_once_per_tick_and_direction() {
    let mut set = PathSet::default();
    set.note_sent(ID, false, 100);
    set.note_received(ID, 100);
    let before = set;
    set.note_sent(ID, false, 100);
    assert_eq!(set, before);
    set.note_received(ID, 100);
    set.note_received(ID + 2, 100);
    assert_eq!(set, before);
}

#[test]
fn scan_does_not_evict_active_path() {
    let mut set = PathSet::default();
    for now in 100..1_000 {
        if now % 20 == 0 {
            set.note_sent(ID, false, now);
        }
        set.note_sent(now, false, now);
    }
    assert_eq!(set.find(ID).unwrap().silent_since, 100);
}

#[test]
fn syn_after_reply_is_reported_on_first_retransmit() {
    let mut set = PathSet::default();
    set.note_sent(ID, true, 100);
    set.note_received(ID, 100);
    assert!(!set.note_sent(ID, true, 101));
    assert!(set.note_sent(ID, true, 116));
}

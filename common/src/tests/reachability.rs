//! The slots of paths.

use crate::reachability::PathSet;

const ID: u32 = 7;

#[test]
fn an_unanswered_stream_is_reported_about_once_a_second() {
    let mut set = PathSet::default();
    let reports = (100..140).filter(|now| set.note_sent(ID, false, *now));
    assert!(reports.eq([108, 122, 136]));
}

#[test]
fn the_last_ack_of_a_connection_starts_no_silence() {
    let mut set = PathSet::default();
    for start in [100, 200, 300] {
        assert!(!set.note_sent(ID, false, start));
        set.note_received(ID, start);
        assert!(!set.note_sent(ID, false, start + 3));
    }
}

#[test]
fn only_the_first_packet_of_a_tick_in_each_direction_changes_the_slot() {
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
fn a_scan_takes_no_slot_from_a_path_in_use() {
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
fn a_syn_right_after_an_answer_is_reported_at_its_first_retransmission() {
    let mut set = PathSet::default();
    set.note_sent(ID, true, 100);
    set.note_received(ID, 100);
    assert!(!set.note_sent(ID, true, 101));
    assert!(set.note_sent(ID, true, 116));
}

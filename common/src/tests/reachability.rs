//! Tests for how `PathSet` allocates slots and when it reports a path as unanswered. All times are
//! in 67 ms ticks.

use crate::reachability::PathSet;

const PATH: u32 = 7;
const UNTRACKED_PATH: u32 = 9;

/// Records an outgoing data packet. Returns `true` if the path is reported as unanswered.
fn send_data(set: &mut PathSet, path: u32, now: u32) -> bool {
    let is_attempt = false;
    set.note_sent(path, is_attempt, now)
}

/// Like [`send_data`], for a TCP SYN.
fn send_syn(set: &mut PathSet, path: u32, now: u32) -> bool {
    let is_attempt = true;
    set.note_sent(path, is_attempt, now)
}

#[test]
fn unanswered_stream_is_reported_about_once_per_second() {
    let mut set = PathSet::default();
    let reports = (100..140).filter(|now| send_data(&mut set, PATH, *now));
    // The first report comes after 8 ticks, and the others every 14 ticks.
    assert!(reports.eq([108, 122, 136]));
}

/// Sends in the tick `now`, and returns whether that packet has ended a pause.
fn send_after_pause(set: &mut PathSet, now: u32) -> bool {
    let ends_pause = set.find(PATH).is_some_and(|slot| slot.ends_pause(now));
    send_data(set, PATH, now);
    ends_pause
}

#[test]
fn only_the_first_packet_after_an_answered_exchange_and_a_pause_ends_it() {
    let mut set = PathSet::default();
    for now in [100, 110, 120] {
        assert!(!send_after_pause(&mut set, now));
        set.note_received(PATH, now);
    }
    assert!(send_after_pause(&mut set, 195));
    for now in [195, 196, 270, 1_200] {
        assert!(!send_after_pause(&mut set, now));
    }
}

#[test]
fn one_way_traffic_never_ends_a_pause() {
    let mut set = PathSet::default();
    for now in [100, 175, 1_100] {
        assert!(!send_after_pause(&mut set, now));
    }
}

#[test]
fn final_ack_is_not_treated_as_unanswered() {
    let mut set = PathSet::default();
    for start in [100, 200, 300] {
        assert!(!send_data(&mut set, PATH, start));
        set.note_received(PATH, start);
        assert!(!send_data(&mut set, PATH, start + 3));
    }
}

#[test]
fn slot_is_written_once_per_tick_and_direction() {
    let mut set = PathSet::default();
    send_data(&mut set, PATH, 100);
    set.note_received(PATH, 100);
    let before = set;
    send_data(&mut set, PATH, 100);
    assert_eq!(set, before);
    set.note_received(PATH, 100);
    set.note_received(UNTRACKED_PATH, 100);
    assert_eq!(set, before);
}

#[test]
fn scan_does_not_evict_active_path() {
    let mut set = PathSet::default();
    for now in 100..1_000 {
        if now % 20 == 0 {
            send_data(&mut set, PATH, now);
        }
        // The scan uses a new path on every tick.
        let scanned_path = now;
        send_data(&mut set, scanned_path, now);
    }
    assert_eq!(set.find(PATH).unwrap().silent_since, 100);
}

#[test]
fn syn_after_reply_is_reported_on_first_retransmit() {
    let mut set = PathSet::default();
    send_syn(&mut set, PATH, 100);
    set.note_received(PATH, 100);
    assert!(!send_syn(&mut set, PATH, 101));
    // TCP retransmits after one second, which is 15 ticks.
    assert!(send_syn(&mut set, PATH, 116));
}

#[test]
fn jiffies_left_end_with_the_tick_at_any_timer_rate() {
    use crate::reachability::{TICK_SHIFT, jiffies_left_in_tick};

    for hz in [24, 100, 250, 300, 1_000, 1_200] {
        let jiffy_ns = 1_000_000_000 / hz;
        let tick = |jiffy: u64| (jiffy * jiffy_ns) >> TICK_SHIFT;
        for jiffy in 0..10 * hz {
            let last = jiffy + jiffies_left_in_tick(jiffy * jiffy_ns, jiffy_ns);
            assert_eq!(tick(last), tick(jiffy), "{hz} Hz");
            assert_eq!(tick(last + 1), tick(jiffy) + 1, "{hz} Hz");
        }
    }
}

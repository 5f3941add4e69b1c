//! Tracks which peers of an EgressIP answer. A peer is a remote address and port.
//!
//! An EgressIP's [path](crate::reachability) falls silent in the same way for a stale MAC, a dead
//! server and one-way traffic. Only its peers tell these apart. They have a table of their own, so
//! that they cannot displace paths, and the agent reads only a [`Summary`] for each EgressIP.

use crate::reachability::{ACK_TICKS, FIRST_REPORT_TICKS, PathSet, PathSlot};

/// Number of sets in the table of peers.
pub const PEER_SETS: usize = 1_024;
/// An EgressIP's [`Summary`] is in the slot of its path to this MAC, which no unicast packet has.
pub const SUMMARY_MAC: [u8; 6] = [0xff; 6];
/// A packet after a pause of 6 s is not a retransmission, so the peer's silence timer restarts.
const PAUSE_TICKS: u32 = 90;

/// What a sent packet says about its peer. It has no fields of type `bool`, because an eBPF
/// function can return only one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent(u8);

impl Sent {
    const BEGINS_SILENCE: u8 = 1;
    const AWAITS_ANSWER: u8 = 2;

    #[inline(always)]
    const fn new(begins_silence: bool, awaits_answer: bool) -> Self {
        Self(
            (begins_silence as u8 * Self::BEGINS_SILENCE)
                | (awaits_answer as u8 * Self::AWAITS_ANSWER),
        )
    }
}

/// Records a packet to a peer. `needs_answer` is set for TCP and echo requests.
#[inline(always)]
pub fn note_sent(peers: &mut PathSet, id: u32, needs_answer: bool, now: u32) -> Sent {
    let Some(peer) = peers.find(id) else {
        peers.insert(id, now);
        return Sent::new(true, needs_answer);
    };
    let has_paused = now > peer.sent.wrapping_add(PAUSE_TICKS);
    peer.sent = now;
    let was_silent = peer.silent_since > peer.answered;
    if !was_silent && now <= peer.answered.wrapping_add(ACK_TICKS) {
        return Sent::new(false, false);
    }
    if !was_silent || has_paused {
        peer.silent_since = now;
    }
    Sent::new(
        !was_silent && peer.answers != 0,
        needs_answer || peer.answered != 0,
    )
}

/// Records a packet from a peer. Returns when the peer's silence began if the answer is late, and
/// otherwise 0.
#[inline(always)]
pub fn note_received(peers: &mut PathSet, id: u32, now: u32) -> u32 {
    let Some(peer) = peers.find(id).filter(|peer| peer.answered != now) else {
        return 0;
    };
    let is_late = peer.silent_since > peer.answered
        && now >= peer.silent_since.wrapping_add(FIRST_REPORT_TICKS);
    peer.answered = now;
    // For a peer, `answers` only says whether the last answer was prompt.
    peer.answers = u32::from(!is_late);
    if is_late { peer.silent_since } else { 0 }
}

/// The latest events among the peers of one EgressIP, in ticks; 0 for never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The first unanswered packet to a peer that is new, or whose last answer was prompt.
    pub fell_silent: u32,
    /// A packet that needs an answer, or that went to a peer that has answered before.
    pub awaited: u32,
    /// A late answer.
    pub resumed: u32,
    /// The first packet that the peer of `resumed` had left unanswered.
    pub outage_began: u32,
}

/// A summary borrows the fields of a path's slot, so that it is allocated and read like one.
impl Summary {
    /// Reads the summary in `slot`.
    #[must_use]
    pub const fn load(slot: PathSlot) -> Self {
        Self {
            fell_silent: slot.next_report,
            awaited: slot.answers,
            resumed: slot.answered,
            outage_began: slot.silent_since,
        }
    }

    /// Adds the result of [`note_sent`] to the summary `id`.
    #[inline(always)]
    pub fn add_sent(paths: &mut PathSet, id: u32, Sent(flags): Sent, now: u32) {
        let is_new = paths.find(id).is_none();
        if is_new {
            paths.insert(id, now);
        }
        let Some(slot) = paths.find(id) else { return };
        slot.sent = now;
        if is_new || flags & Sent::BEGINS_SILENCE != 0 {
            slot.next_report = now;
        }
        if flags & Sent::AWAITS_ANSWER != 0 {
            slot.answers = now;
        }
    }

    /// Adds the result of [`note_received`] to the summary `id`.
    #[inline(always)]
    pub fn add_received(paths: &mut PathSet, id: u32, silent_since: u32, now: u32) {
        if silent_since != 0
            && let Some(slot) = paths.find(id)
        {
            slot.answered = now;
            slot.silent_since = silent_since;
        }
    }
}

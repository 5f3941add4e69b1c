//! Records which peers of an EgressIP answer: see [`neighsteer_common::peers`].
//!
//! Each table is searched in a function of its own, because the verifier merges its paths where a
//! function returns.

use neighsteer_common::{
    Frame, data,
    peers::{self, PEER_SETS, SUMMARY_MAC, Sent, Summary},
    reachability::{Addresses, PathKey, PathSet, TICK_SHIFT},
};

use crate::{
    clock, mac_number,
    reachability::{PATH_SCOPE, PATHS, PacketRole},
};

/// The agent does not read this table, so it needs no map.
#[unsafe(no_mangle)]
// SAFETY: a `PathSet` has only integers.
static mut PEERS: [PathSet; PEER_SETS] = unsafe { core::mem::zeroed() };

/// Records a packet from or to an EgressIP.
#[inline(always)]
pub fn note_packet<F: Frame>(frame: &F, role: PacketRole, is_sent: bool) -> Option<()> {
    let seed = PATH_SCOPE.get(0)?.seed;
    let packet = Addresses::from_frame(frame)?;
    let local = if is_sent {
        packet.source
    } else {
        packet.destination
    };
    let summary = PathKey::new(seed, local, mac_number(SUMMARY_MAC));
    let (hash, is_tcp) = data::peer(frame, is_sent)?;
    let peer = PathKey::new(seed, [hash, 0], 0);
    let now = (clock::now_ns() >> TICK_SHIFT) as u32;
    if is_sent {
        let sent = note_sent(peer, is_tcp || role == PacketRole::Attempt, now);
        summarise_sent(summary, sent, now);
    } else {
        summarise_received(summary, note_received(peer, now), now);
    }
    Some(())
}

#[inline(always)]
fn set_of(peer: PathKey) -> *mut PathSet {
    (&raw mut PEERS)
        .cast::<PathSet>()
        .wrapping_add(peer.set as usize % PEER_SETS)
}

#[inline(never)]
fn note_sent(peer: PathKey, needs_answer: bool, now: u32) -> Sent {
    // SAFETY: the set is in `PEERS`. If two CPUs race, the peer's next packet corrects the slot.
    peers::note_sent(unsafe { &mut *set_of(peer) }, peer.id, needs_answer, now)
}

#[inline(never)]
fn note_received(peer: PathKey, now: u32) -> u32 {
    // SAFETY: as in `note_sent`.
    peers::note_received(unsafe { &mut *set_of(peer) }, peer.id, now)
}

#[inline(never)]
fn summarise_sent(summary: PathKey, sent: Sent, now: u32) {
    if let Some(set) = PATHS.get_ptr_mut(summary.set) {
        // SAFETY: array values are never freed.
        Summary::add_sent(unsafe { &mut *set }, summary.id, sent, now);
    }
}

#[inline(never)]
fn summarise_received(summary: PathKey, silent_since: u32, now: u32) {
    if let Some(set) = PATHS.get_ptr_mut(summary.set) {
        // SAFETY: array values are never freed.
        Summary::add_received(unsafe { &mut *set }, summary.id, silent_since, now);
    }
}

//! Records which peers of an EgressIP answer: see [`neighsteer_common::peers`].
//!
//! Each step is a function, because the verifier merges its paths where a function returns. A
//! function can return only one number.

use core::num::NonZeroU64;

use aya_ebpf::programs::TcContext;
use neighsteer_common::{
    data,
    peers::{self, PEER_SETS, SUMMARY_MAC, Sent, Summary},
    reachability::{Addresses, PathKey, PathSet, TICK_SHIFT},
};

use crate::{
    clock, mac_number,
    packet::Packet,
    reachability::{PATH_SCOPE, PATHS, PacketRole},
};

/// The agent does not read this table, so it needs no map.
#[unsafe(no_mangle)]
// SAFETY: a `PathSet` has only integers.
static mut PEERS: [PathSet; PEER_SETS] = unsafe { core::mem::zeroed() };

/// Records a packet from or to an EgressIP.
#[inline(always)]
pub fn note_packet(context: TcContext, role: PacketRole, is_sent: bool) -> Option<()> {
    let seed = PATH_SCOPE.get(0)?.seed;
    let summary = summary_key(TcContext::new(context.skb.skb), seed, is_sent)?.get();
    let summary = PathKey {
        set: (summary >> 32) as u32,
        id: summary as u32,
    };
    let hash = peer_hash(context, is_sent)?.get();
    let is_tcp = hash & 1 != 0;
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

/// The key of the EgressIP's summary, with the set in the upper half.
#[inline(never)]
fn summary_key(context: TcContext, seed: u64, is_sent: bool) -> Option<NonZeroU64> {
    let packet = Addresses::from_frame(&Packet(&context))?;
    let local = if is_sent {
        packet.source
    } else {
        packet.destination
    };
    let key = PathKey::new(seed, local, mac_number(SUMMARY_MAC));
    NonZeroU64::new(u64::from(key.set) << 32 | u64::from(key.id))
}

/// The peer's hash, whose lowest bit is set for TCP.
#[inline(never)]
fn peer_hash(context: TcContext, is_sent: bool) -> Option<NonZeroU64> {
    let (hash, is_tcp) = data::peer(&Packet(&context), is_sent)?;
    NonZeroU64::new(hash << 1 | u64::from(is_tcp))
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

//! Records each ARP and NDP frame in an array that new frames overwrite. Unlike a ring buffer, an array
//! can be dumped by bpftool, and read by any number of processes.

use core::sync::atomic::{Ordering, compiler_fence};

use aya_ebpf::{
    bindings::bpf_spin_lock as SpinLock,
    btf_maps::Array,
    helpers::{bpf_spin_lock, bpf_spin_unlock},
    macros::btf_map,
};
use neighsteer_common::abi::{
    Direction,
    frames::{FRAME_SLOTS, FailedChecks, FrameRecord, frame_slot},
};

use crate::{
    events,
    packet::{Context, ParsedPacket},
    recognise::Scratch,
};

/// The latest frames, indexed by [`frame_slot`].
#[btf_map]
static FRAMES: Array<FrameRecord, FRAME_SLOTS> = Array::new();

/// Linux 5.10 has no atomic addition that returns its result, so the count has a lock.
#[repr(C)]
struct FrameCount {
    frames: u64,
    lock: SpinLock,
    reserved: u32,
}

/// The number of the latest record in [`FRAMES`].
#[btf_map]
static FRAME_COUNT: Array<FrameCount, 1> = Array::new();

#[inline(always)]
fn next_number() -> Option<u64> {
    let count = FRAME_COUNT.get_ptr_mut(0)?;
    // SAFETY: array values are never freed, and the lock guards `frames`.
    unsafe {
        bpf_spin_lock(&raw mut (*count).lock);
        let number = (*count).frames + 1;
        (*count).frames = number;
        bpf_spin_unlock(&raw mut (*count).lock);
        Some(number)
    }
}

/// Records the frame whose verdict, sender and VLAN are in `scratch`.
#[inline(always)]
pub fn record<C: Context>(
    context: &C,
    scratch: Scratch,
    direction: Direction,
    now: u64,
) -> Option<()> {
    let number = next_number()?;
    // SAFETY: array values are never freed. Another CPU gets the slot only `FRAME_SLOTS` frames later.
    let record = unsafe { &mut *FRAMES.get_ptr_mut(frame_slot(number))? };
    set_number(record, 0);
    record.at_ns = now;
    record.direction = direction;
    record.vlan = scratch.vlan();
    let sender = scratch.sender();
    record.sender_mac = sender.mac;
    record.sender_address = sender.address;
    record.target = scratch
        .headers()?
        .target_field(&ParsedPacket(context))
        .unwrap_or_default();

    let verdict = scratch.verdict()?;
    record.kind = verdict.kind;
    record.decision = verdict.decision;
    record.failed = FailedChecks::from_notes(verdict.notes);
    let lost_events = 0; // Readers find losses by the records' numbers.
    // SAFETY: the pointer comes from a reference.
    unsafe {
        events::capture(
            &raw mut record.raw,
            context,
            direction,
            verdict,
            now,
            lost_events,
        )
    };
    set_number(record, number);
    #[cfg(feature = "log")]
    crate::log::frame(record);
    Some(())
}

/// Readers skip a record while its number is 0, so the compiler must move no write across this one.
#[inline(always)]
fn set_number(record: &mut FrameRecord, number: u64) {
    compiler_fence(Ordering::SeqCst);
    // SAFETY: the pointer comes from a reference.
    unsafe { (&raw mut record.number).write_volatile(number) };
    compiler_fence(Ordering::SeqCst);
}

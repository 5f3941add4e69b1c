//! Sends ARP/NDP events to the agent through a ring buffer, rate-limited per CPU.

use core::mem::offset_of;

use aya_ebpf::{
    btf_maps::{PerCpuArray, RingBuf},
    macros::btf_map,
};
use neighsteer_common::{
    abi::{Direction, EVENT_BYTES, EVENTS_BYTES, EVENTS_PER_SECOND, EventBudget, FrameEvent},
    verdict::Verdict,
    wire::VLAN_TAG,
};

use crate::packet::Context;

/// A rate-limit window lasts `1 << WINDOW_SHIFT` ns, which is about a second.
const WINDOW_SHIFT: u32 = 30;

/// The [`FrameEvent`] queue that the agent reads.
// libbpf rejects ring buffers with a non-zero value size, so `report` supplies the entry type
// instead.
#[btf_map]
static EVENTS: RingBuf<[u8; 0], EVENTS_BYTES> = RingBuf::new();

/// How many more events each CPU may report in the current window, and how many it has lost. New
/// senders have their own budget, so that a flood of invalid frames hides none of them.
#[btf_map]
static BUDGET: PerCpuArray<EventBudget, 2> = PerCpuArray::new();

/// Writes one frame to the ring buffer. Counts it as lost if this CPU's budget for the second is
/// spent, or the buffer is full.
#[inline(always)]
pub fn report<C: Context>(
    context: &C,
    direction: Direction,
    verdict: Verdict,
    is_new_sender: bool,
    now: u64,
) {
    let Some(budget) = BUDGET.get_ptr_mut(is_new_sender.into()) else {
        return;
    };
    // SAFETY: the value is per-CPU, and no other program runs on this CPU while we use it.
    let budget = unsafe { &mut *budget };
    // Refill the budget when a new window starts.
    if budget.second != now >> WINDOW_SHIFT {
        budget.second = now >> WINDOW_SHIFT;
        budget.left = EVENTS_PER_SECOND;
    }
    if budget.left == 0 {
        budget.lost += 1;
        return;
    }
    let Some(mut entry) = EVENTS.reserve_untyped::<FrameEvent>(0) else {
        budget.lost += 1;
        return;
    };
    budget.left -= 1;
    // SAFETY: the entry is reserved for a `FrameEvent`.
    unsafe {
        capture(
            entry.as_mut_ptr(),
            context,
            direction,
            verdict,
            now,
            budget.lost,
        )
    };
    budget.lost = 0;
    entry.submit(0);
}

/// Copies the frame and its metadata into `event`.
///
/// # Safety
/// `event` must be valid for writes.
#[inline(always)]
pub(crate) unsafe fn capture<C: Context>(
    event: *mut FrameEvent,
    context: &C,
    direction: Direction,
    verdict: Verdict,
    now: u64,
    lost: u32,
) {
    // `length` counts a stripped VLAN tag, which is no longer among the bytes that can be copied.
    let length = context.length() as u32;
    let (outer_tag, available_bytes) = match context.outer_tag() {
        Some(tag) => ([tag.tpid, tag.tci], length.wrapping_sub(VLAN_TAG as u32)),
        None => ([0, 0], length),
    };
    let captured = if available_bytes > EVENT_BYTES as u32 {
        EVENT_BYTES as u32
    } else {
        available_bytes
    };
    // This does not change the value, but proves to the verifier that it is in `1..=EVENT_BYTES`.
    let captured = (captured.wrapping_sub(1) & (EVENT_BYTES as u32 - 1)) + 1;
    // SAFETY: `event` is valid for writes, and this initialises each of its fields. `bytes` is
    // aligned like `u64`, and has room for `captured`.
    unsafe {
        (*event).at_ns = now;
        (*event).verdict = verdict.pack();
        (*event).length = length;
        (*event).interface_index = context.interface_index();
        (*event).lost = lost;
        (*event).outer_tag = outer_tag;
        (*event).captured = captured as u16;
        (*event).direction = direction as u16;
        // Plain writes would become a call of `memset`, whose loop the verifier walks byte by byte
        // for each path that leads here.
        let words = (&raw mut (*event).bytes).cast::<u64>();
        for index in 0..EVENT_BYTES / 8 {
            words.add(index).write_volatile(0);
        }
        if context.load_bytes(0, words.cast(), captured) != 0 {
            (*event).captured = 0;
        }
    }
}

// `capture` must learn of any new field.
const _: () =
    assert!(offset_of!(FrameEvent, bytes) == 32 && size_of::<FrameEvent>() == 32 + EVENT_BYTES);

//! Maintains the maps that count frames by verdict, failed check, sender and requested address.

use aya_ebpf::{
    bindings::BPF_NOEXIST,
    btf_maps::{LruHashMap, PerCpuArray, PerCpuHashMap},
    macros::btf_map,
};
use neighsteer_common::{
    abi::{
        CHECKS_MAX_ENTRIES, COUNTERS_MAX_ENTRIES, CheckCounts, CheckKey, CounterKey, CounterValue,
        Direction, NEIGHBOURS_MAX_ENTRIES, NeighbourCounts, NeighbourKey, REQUESTS_MAX_ENTRIES,
        RequestCounts, RequestKey,
    },
    neighbour::{MessageRole, Sender},
    verdict::{Notes, Verdict},
};

/// Frame and byte counts by interface, direction, kind and decision.
#[btf_map]
static COUNTERS: PerCpuHashMap<CounterKey, CounterValue, COUNTERS_MAX_ENTRIES> =
    PerCpuHashMap::new();

/// Counts of failed checks by interface and direction.
#[btf_map]
static CHECKS: PerCpuHashMap<CheckKey, CheckCounts, CHECKS_MAX_ENTRIES> = PerCpuHashMap::new();

/// Counts of requests, replies and announcements from each sender.
#[btf_map]
static NEIGHBOURS: LruHashMap<NeighbourKey, NeighbourCounts, NEIGHBOURS_MAX_ENTRIES> =
    LruHashMap::new();

/// Counts of the ARP requests and NS that this node sent, by target address.
#[btf_map]
static REQUESTS: LruHashMap<RequestKey, RequestCounts, REQUESTS_MAX_ENTRIES> = LruHashMap::new();

/// See [`neighsteer_common::abi::SLOW_PACKETS`].
#[btf_map]
static SLOW_PACKETS: PerCpuArray<[u64; 4], 1> = PerCpuArray::new();

/// Counts a packet in [`SLOW_PACKETS`]. A packet that looks incoming and has the bridge's MAC counts in
/// both directions: it can be hairpinned, or come back from a switch.
#[inline(always)]
pub fn count_slow_packet(is_neighbour: bool, is_outgoing: bool, has_own_source: bool) {
    if let Some(counts) = SLOW_PACKETS.get_ptr_mut(0) {
        // SAFETY: the indices are below 4. The value is per-CPU, and no other program runs on this CPU
        // while we use it.
        unsafe {
            let arriving = counts.cast::<u64>().add(2 * usize::from(is_neighbour));
            *arriving += u64::from(!is_outgoing);
            *arriving.add(1) += u64::from(is_outgoing | has_own_source);
        }
    }
}

/// Counts one frame of `length` bytes.
#[inline(always)]
pub fn count_frame(
    interface_index: u32,
    direction: Direction,
    verdict: Verdict,
    length: u64,
    now: u64,
) {
    let key = CounterKey {
        interface_index,
        direction,
        kind: verdict.kind,
        decision: verdict.decision,
        reserved: 0,
    };
    if let Some(value) = COUNTERS.get_ptr_mut(key) {
        // SAFETY: the value is per-CPU, and no other program runs on this CPU while we use it.
        unsafe {
            (*value).packets += 1;
            (*value).bytes += length;
            (*value).last_seen_ns = now;
        }
        return;
    }
    let new_entry = CounterValue {
        packets: 1,
        bytes: length,
        last_seen_ns: now,
    };
    if COUNTERS
        .insert(key, new_entry, u64::from(BPF_NOEXIST))
        .is_err()
        && let Some(value) = COUNTERS.get_ptr_mut(key)
    {
        // Another CPU inserted the entry after our lookup.
        // SAFETY: as above.
        unsafe {
            (*value).packets += 1;
            (*value).bytes += length;
            (*value).last_seen_ns = now;
        }
    }
}

/// Counts the checks that one frame failed.
#[inline(always)]
pub fn count_failed_checks(
    interface_index: u32,
    direction: Direction,
    notes: Notes,
    dropped: bool,
) {
    let key = CheckKey {
        interface_index,
        direction,
        reserved: [0; 3],
    };
    if let Some(counts) = CHECKS.get_ptr_mut(key) {
        // SAFETY: the value is per-CPU, and no other program runs on this CPU while we use it.
        unsafe { (*counts).count(notes, dropped) };
        return;
    }
    let mut new_entry = CheckCounts::default();
    new_entry.count(notes, dropped);
    if CHECKS
        .insert(key, new_entry, u64::from(BPF_NOEXIST))
        .is_err()
        && let Some(counts) = CHECKS.get_ptr_mut(key)
    {
        // Another CPU inserted the entry after our lookup.
        // SAFETY: as above.
        unsafe { (*counts).count(notes, dropped) };
    }
}

/// Updates the sender's counters. Returns `true` if an entry was inserted, meaning the sender is
/// new or had been evicted.
#[inline(always)]
pub fn count_sender(
    interface_index: u32,
    direction: Direction,
    vlan: u16,
    sender: &Sender,
    is_proxied: bool,
    now: u64,
) -> bool {
    let key = NeighbourKey {
        interface_index,
        vlan,
        mac: sender.mac,
        address: sender.address,
        direction,
        proxied: u8::from(is_proxied),
        reserved: [0; 2],
    };
    // `sender.role` is the role of the frame: request, reply or announcement.
    if let Some(counts) = NEIGHBOURS.get_ptr_mut(key) {
        // SAFETY: map values remain valid while the program runs. Atomic add is unavailable on this
        // target, so an increment may be lost if two CPUs race on the same sender.
        unsafe {
            (*counts).asked += u64::from(matches!(sender.role, MessageRole::Request));
            (*counts).answered += u64::from(matches!(sender.role, MessageRole::Reply));
            (*counts).announced += u64::from(matches!(sender.role, MessageRole::Announcement));
            (*counts).last_seen_ns = now;
            if matches!(sender.role, MessageRole::Reply) {
                (*counts).last_answer_ns = now;
            }
        }
        return false;
    }
    let new_entry = NeighbourCounts {
        asked: u64::from(matches!(sender.role, MessageRole::Request)),
        answered: u64::from(matches!(sender.role, MessageRole::Reply)),
        announced: u64::from(matches!(sender.role, MessageRole::Announcement)),
        first_seen_ns: now,
        last_seen_ns: now,
        // `now` for a reply, otherwise 0.
        last_answer_ns: u64::from(matches!(sender.role, MessageRole::Reply)) * now,
    };
    // This fails if another CPU inserted the entry after our lookup.
    NEIGHBOURS
        .insert(key, new_entry, u64::from(BPF_NOEXIST))
        .is_ok()
}

/// Counts an ARP request or NS that this node sent for `target`.
#[inline(always)]
pub fn count_request(interface_index: u32, vlan: u16, target: [u8; 16], now: u64) {
    let key = RequestKey {
        interface_index,
        vlan,
        reserved: [0; 2],
        target,
    };
    if let Some(counts) = REQUESTS.get_ptr_mut(key) {
        // SAFETY: as in `count_sender`.
        unsafe {
            (*counts).requests += 1;
            (*counts).last_seen_ns = now;
        }
        return;
    }
    let new_entry = RequestCounts {
        requests: 1,
        last_seen_ns: now,
    };
    // If another CPU inserted the entry after our lookup, this request is not counted.
    let _already_inserted = REQUESTS.insert(key, new_entry, u64::from(BPF_NOEXIST));
}

//! Notes this node's TCP SYNs and echo requests until a packet comes back from their destination.
//!
//! Every IP packet passes here. So the maps are arrays, whose lookups the kernel inlines, and a packet writes only if
//! an answer is awaited. A collision can hide a silent host, and cannot make one up.

use aya_ebpf::{btf_maps::Array, helpers::bpf_ktime_get_coarse_ns, macros::btf_map};
use neighsteer_common::{
    Frame,
    abi::{ATTEMPT_PAUSE_NS, ATTEMPTS_SLOTS, Attempts, SILENT_SLOTS, attempts_slot, silent_slot},
    data,
};

#[btf_map]
static ATTEMPTS: Array<Attempts, ATTEMPTS_SLOTS> = Array::new();

#[btf_map]
static SILENT: Array<u64, SILENT_SLOTS> = Array::new();

/// Takes a frame that leaves by the uplink with the bridge's MAC.
#[inline(always)]
pub fn sent<F: Frame>(frame: &F) -> Option<()> {
    let address = data::attempt(frame)?;
    let mac: [u8; 6] = frame.load(0)?;
    // SAFETY: an array's values stay in memory. If two CPUs write at once, the next answer or attempt corrects it.
    let slot = unsafe { &mut *ATTEMPTS.get_ptr_mut(attempts_slot(address))? };
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_coarse_ns() };
    let is_waiting = slot.count > 0 && now.saturating_sub(slot.last_ns) < ATTEMPT_PAUSE_NS;
    if !is_same(slot.address, address) {
        if is_waiting {
            return None;
        }
        slot.address = address;
        slot.answered_by = [0; 6];
    }
    if !is_waiting || crate::mac_number(slot.mac) != crate::mac_number(mac) {
        (slot.mac, slot.count, slot.first_ns) = (mac, 0, now);
    }
    slot.count = slot.count.saturating_add(1);
    slot.last_ns = now;
    // SAFETY: as above.
    let silent = unsafe { &mut *SILENT.get_ptr_mut(silent_slot(slot.answered_by))? };
    if *silent == 0 {
        *silent = now;
    }
    Some(())
}

/// Takes a frame that comes in by the uplink.
#[inline(always)]
pub fn received<F: Frame>(frame: &F) -> Option<()> {
    let mac: [u8; 6] = frame.load(6)?;
    // SAFETY: as in `sent`.
    let silent = unsafe { &mut *SILENT.get_ptr_mut(silent_slot(mac))? };
    if *silent != 0 {
        *silent = 0;
    }
    let address = data::source(frame)?;
    // SAFETY: as in `sent`.
    let slot = unsafe { &mut *ATTEMPTS.get_ptr_mut(attempts_slot(address))? };
    if slot.count > 0 && is_same(slot.address, address) {
        (slot.count, slot.answered_by) = (0, mac);
    }
    Some(())
}

#[inline(always)]
const fn is_same(one: [u8; 16], other: [u8; 16]) -> bool {
    u128::from_ne_bytes(one) == u128::from_ne_bytes(other)
}

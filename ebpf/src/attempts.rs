//! Tracks outgoing TCP SYNs and echo requests ("attempts") until a packet arrives from their
//! destination.
//!
//! Other IP packets are inspected only while their source MAC [is awaited](is_awaited): one packet
//! after a first attempt, and [`SAMPLES`] packets after a repeated attempt. The maps are arrays, so
//! a hash collision can hide a silent host.

use aya_ebpf::{btf_maps::Array, helpers::bpf_ktime_get_coarse_ns, macros::btf_map};
use neighsteer_common::{
    Frame,
    abi::{
        ANSWERED_SLOTS, ATTEMPT_PAUSE_NS, ATTEMPTS_SLOTS, Answered, Attempts, Expected,
        SILENT_SLOTS, answered_slot, attempts_slot, silent_slot,
    },
    data,
};

use crate::mac_number;

/// How many packets from a MAC are inspected after a second or later unanswered SYN or echo
/// request. One is not enough: other addresses may send from that MAC too.
const SAMPLES: u16 = u16::MAX;
/// The upper limit of `Expected::awaited`. Further attempts are still counted.
const MAX_AWAITED: u64 = 16;
/// A service is considered filtered if its host is still sending other traffic this many
/// nanoseconds after the second unanswered attempt.
const FILTERED_NS: u64 = 900_000_000;

/// `Answered::unanswered_ns` if there has been no attempt since the last answer.
const NONE_UNANSWERED: u64 = 0;
/// `Answered::unanswered_ns` after one unanswered attempt. The second attempt stores its time.
const ONE_UNANSWERED: u64 = 1;
/// The [`SILENT`] value if there has been no attempt since the MAC's last packet.
const NOT_SILENT: u64 = 0;

/// Attempts since the last packet from each destination, indexed by [`attempts_slot`].
#[btf_map]
static ATTEMPTS: Array<Attempts, ATTEMPTS_SLOTS> = Array::new();

/// Attempts to reach services that have answered before, indexed like [`ATTEMPTS`].
#[btf_map]
static EXPECTED: Array<Expected, ATTEMPTS_SLOTS> = Array::new();

/// The services that have answered, indexed by [`answered_slot`].
#[btf_map]
static ANSWERED: Array<Answered, ANSWERED_SLOTS> = Array::new();

/// The time of the first attempt since each MAC's last packet, indexed by [`silent_slot`].
#[btf_map]
static SILENT: Array<u64, SILENT_SLOTS> = Array::new();

/// The number of packets left to inspect, indexed by the last two bytes of the source MAC. Using a
/// global avoids a map lookup.
#[unsafe(no_mangle)]
static mut AWAITED: [u16; 1 << 16] = [0; 1 << 16];

#[inline(always)]
fn samples_left_ptr([.., low, high]: [u8; 6]) -> *mut u16 {
    let index = usize::from(u16::from_le_bytes([low, high]));
    (&raw mut AWAITED).cast::<u16>().wrapping_add(index)
}

/// Returns `true` if packets from `mac` must take the slow path through [`note_received_packet`],
/// because they may prove that the target of an attempt is alive.
#[inline(always)]
#[must_use]
pub fn is_awaited(mac: [u8; 6]) -> bool {
    // SAFETY: every `u16` index is in bounds.
    unsafe { samples_left_ptr(mac).read_volatile() != 0 }
}

/// Records an outgoing SYN or echo request. The caller must check the interface, source MAC and
/// VLAN.
///
/// Returns `None` for other frames, or if the slot is occupied by another address with an
/// unanswered attempt in the last `ATTEMPT_PAUSE_NS`.
#[inline(always)]
pub fn note_sent_packet<F: Frame>(frame: &F) -> Option<()> {
    let (address, service) = data::attempted(frame)?;
    let mac: [u8; 6] = frame.load(0)?;
    // SAFETY: array values are never freed. If two CPUs race, the next reply or attempt corrects
    // the entry.
    let (slot, expected, answered) = unsafe {
        (
            &mut *ATTEMPTS.get_ptr_mut(attempts_slot(address))?,
            &mut *EXPECTED.get_ptr_mut(attempts_slot(address))?,
            &mut *ANSWERED.get_ptr_mut(answered_slot(service.id))?,
        )
    };
    // SAFETY: this helper takes no arguments.
    let now = unsafe { bpf_ktime_get_coarse_ns() };

    // Claim the slot, and restart the count after a pause or a change of MAC.
    let is_waiting = slot.count > 0 && now.saturating_sub(slot.last_ns) < ATTEMPT_PAUSE_NS;
    if !is_same_address(slot.address, address) {
        if is_waiting {
            return None;
        }
        slot.address = address;
        slot.answered_by = [0; 6];
        expected.packet_ns = 0;
    }
    if !is_waiting || mac_number(slot.mac) != mac_number(mac) {
        slot.mac = mac;
        slot.count = 0;
        slot.first_ns = now;
        expected.count = 0;
        expected.echoes = 0;
    }

    slot.count = slot.count.saturating_add(1);
    slot.last_ns = now;
    expected.echoes = expected.echoes.saturating_add(service.is_echo.into());
    expected.awaited = MAX_AWAITED.min(expected.awaited.wrapping_add(1));
    if answered.id == service.id {
        expect_answer(answered, expected, now);
    }

    // Inspect the next packets from the MAC that is expected to reply.
    let sender = if mac_number(slot.answered_by) == 0 {
        mac
    } else {
        slot.answered_by
    };
    // SAFETY: as in `is_awaited`.
    unsafe {
        if slot.count > 1 {
            samples_left_ptr(sender).write_volatile(SAMPLES);
        } else if !is_awaited(sender) {
            samples_left_ptr(sender).write_volatile(1);
        }
    }
    // SAFETY: as for the other maps.
    let silent = unsafe { &mut *SILENT.get_ptr_mut(silent_slot(slot.answered_by))? };
    if *silent == NOT_SILENT {
        *silent = now;
    }
    Some(())
}

/// Counts an attempt for a service that has answered before, unless its host has begun to filter
/// that service.
#[inline(always)]
fn expect_answer(answered: &mut Answered, expected: &mut Expected, now: u64) {
    match answered.unanswered_ns {
        // Tolerate one attempt being lost in transit.
        NONE_UNANSWERED => answered.unanswered_ns = ONE_UNANSWERED,
        ONE_UNANSWERED => answered.unanswered_ns = now,
        since if expected.packet_ns > since.wrapping_add(FILTERED_NS) => return,
        _ => {}
    }
    if expected.count == 0 || now.saturating_sub(expected.last_ns) >= ATTEMPT_PAUSE_NS {
        expected.count = 0;
        expected.first_ns = now;
    }
    expected.count = expected.count.saturating_add(1);
    expected.last_ns = now;
}

/// Records that a unicast IP packet's source is alive, and which service has answered. For uplink
/// ingress only.
///
/// Returns `Some` if the packet was recorded as the answer to an attempt.
#[inline(always)]
pub fn note_received_packet<F: Frame>(frame: &F) -> Option<()> {
    let [destination, _, _, _, _, _, mac @ ..]: [u8; 12] = frame.load(0)?;
    // A switch that forwards nothing may still send LLDP, and multicast for VRRP or OSPF.
    if destination & 1 != 0 {
        return None;
    }
    let address = data::source(frame)?;
    // SAFETY: as in `is_awaited`.
    unsafe {
        let left = samples_left_ptr(mac).read_volatile();
        if left > 0 {
            samples_left_ptr(mac).write_volatile(left - 1);
        }
    }
    // SAFETY: as in `note_sent_packet`.
    let silent = unsafe { &mut *SILENT.get_ptr_mut(silent_slot(mac))? };
    if *silent != NOT_SILENT {
        *silent = NOT_SILENT;
    }
    // SAFETY: as in `note_sent_packet`.
    let slot = unsafe { &mut *ATTEMPTS.get_ptr_mut(attempts_slot(address))? };
    if !is_same_address(slot.address, address) {
        return None;
    }
    // SAFETY: as in `note_sent_packet`.
    let expected = unsafe { &mut *EXPECTED.get_ptr_mut(attempts_slot(address))? };
    if slot.count > 0 {
        slot.count = 0;
        slot.answered_by = mac;
        // SAFETY: this helper takes no arguments.
        expected.packet_ns = unsafe { bpf_ktime_get_coarse_ns() };
    }

    let id = data::answer(frame)?.id;
    // SAFETY: as in `note_sent_packet`.
    let answered = unsafe { &mut *ANSWERED.get_ptr_mut(answered_slot(id))? };
    // Don't let unsolicited replies from one host evict entries for other hosts.
    if expected.awaited == 0 && answered.id != id {
        return None;
    }
    expected.awaited = expected.awaited.saturating_sub(1);
    answered.id = id;
    answered.unanswered_ns = NONE_UNANSWERED;
    Some(())
}

#[inline(always)]
const fn is_same_address(one: [u8; 16], other: [u8; 16]) -> bool {
    u128::from_ne_bytes(one) == u128::from_ne_bytes(other)
}

//! Tracks outgoing TCP SYNs and echo requests ("attempts") until a packet arrives from their
//! destination.
//!
//! Other IP packets are inspected only while their source MAC [is sampled](is_sampled): one packet
//! after a first attempt, and [`MAX_SAMPLES`] packets after a repeated attempt. Only a flow's
//! [first packet in a tick](crate::recent) counts. The maps are arrays, so a hash collision can hide
//! a silent host.
//!
//! A "service" is one TCP port, or ICMP echo, on a remote host. Silence from a service that has
//! answered before is counted separately, because a firewall is unlikely to explain it.

use aya_ebpf::{btf_maps::Array, macros::btf_map};
use neighsteer_common::{
    abi::{
        ANSWERED_SLOTS, ATTEMPT_PAUSE_NS, ATTEMPTS_SLOTS, AnsweredService, Attempts,
        ExpectedAnswers, SILENT_SLOTS, answered_slot, attempts_slot, silent_slot,
    },
    data,
    frame::Frame,
};

use crate::{clock, mac_number};

/// How many packets from a MAC are inspected after a second or later unanswered SYN or echo
/// request. One is not enough: other addresses may send from that MAC too.
const MAX_SAMPLES: u16 = u16::MAX;
/// How many outstanding replies from one host may each add a service to `ANSWERED`.
const MAX_AWAITED: u64 = 16;
/// A service is considered filtered if its host is still sending other traffic this many
/// nanoseconds after the second unanswered attempt.
const FILTERED_NS: u64 = 900_000_000;

/// The attempts to reach a service since its last answer.
#[derive(Clone, Copy)]
enum Unanswered {
    None,
    One,
    Several { second_ns: u64 },
}

/// The pinned map [`ANSWERED`] has one number for all three cases.
impl Unanswered {
    #[inline(always)]
    const fn load(service: &AnsweredService) -> Self {
        match service.unanswered_ns {
            0 => Self::None,
            1 => Self::One,
            second_ns => Self::Several { second_ns },
        }
    }

    #[inline(always)]
    const fn store(self, service: &mut AnsweredService) {
        service.unanswered_ns = match self {
            Self::None => 0,
            Self::One => 1,
            Self::Several { second_ns } => second_ns,
        };
    }
}

/// The [`SILENT`] value if there has been no attempt since the MAC's last packet.
const NOT_SILENT: u64 = 0;

/// Attempts since the last packet from each destination, indexed by [`attempts_slot`].
#[btf_map]
static ATTEMPTS: Array<Attempts, ATTEMPTS_SLOTS> = Array::new();

/// Attempts to reach services that have answered before, indexed like [`ATTEMPTS`].
#[btf_map]
static EXPECTED: Array<ExpectedAnswers, ATTEMPTS_SLOTS> = Array::new();

/// The services that have answered, indexed by [`answered_slot`].
#[btf_map]
static ANSWERED: Array<AnsweredService, ANSWERED_SLOTS> = Array::new();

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

/// Returns `true` if packets from `mac` must go through [`note_received_packet`],
/// because they may prove that the target of an attempt is alive.
#[inline(always)]
#[must_use]
pub fn is_sampled(mac: [u8; 6]) -> bool {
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
    let (address, service) = data::attempt_target(frame)?;
    // The destination MAC.
    let mac: [u8; 6] = frame.load(0)?;
    // SAFETY: array values are never freed. If two CPUs race, the next reply or attempt corrects
    // the entry.
    let (attempts, expected, known_service) = unsafe {
        (
            &mut *ATTEMPTS.get_ptr_mut(attempts_slot(address))?,
            &mut *EXPECTED.get_ptr_mut(attempts_slot(address))?,
            &mut *ANSWERED.get_ptr_mut(answered_slot(service.id))?,
        )
    };
    let now = clock::now_ns();

    // Claim the slot, and restart the count after a pause or a change of MAC.
    let has_recent_attempt =
        attempts.count > 0 && now.saturating_sub(attempts.last_ns) < ATTEMPT_PAUSE_NS;
    if !is_same_address(attempts.address, address) {
        if has_recent_attempt {
            return None;
        }
        attempts.address = address;
        attempts.answered_by = [0; 6];
        expected.packet_ns = 0;
    }
    if !has_recent_attempt || mac_number(attempts.mac) != mac_number(mac) {
        attempts.mac = mac;
        attempts.count = 0;
        attempts.first_ns = now;
        expected.count = 0;
        expected.echoes = 0;
    }

    attempts.count = attempts.count.saturating_add(1);
    attempts.last_ns = now;
    expected.echoes = expected.echoes.saturating_add(service.is_echo.into());
    // Each attempt allows one more reply to add its service to `ANSWERED`.
    expected.awaited = MAX_AWAITED.min(expected.awaited.wrapping_add(1));
    if known_service.id == service.id {
        expect_answer(known_service, expected, now);
    }

    // Inspect the next packets from the MAC that is expected to reply.
    let replying_mac = if mac_number(attempts.answered_by) == 0 {
        mac
    } else {
        attempts.answered_by
    };
    // SAFETY: as in `is_sampled`.
    unsafe {
        if attempts.count > 1 {
            samples_left_ptr(replying_mac).write_volatile(MAX_SAMPLES);
        } else if !is_sampled(replying_mac) {
            samples_left_ptr(replying_mac).write_volatile(1);
        }
    }

    // Start timing the silence of the MAC that last answered for this address.
    // SAFETY: as for the other maps.
    let silent_since = unsafe { &mut *SILENT.get_ptr_mut(silent_slot(attempts.answered_by))? };
    if *silent_since == NOT_SILENT {
        *silent_since = now;
    }
    Some(())
}

/// Counts an attempt for a service that has answered before, unless its host has begun to filter
/// that service.
#[inline(always)]
fn expect_answer(known_service: &mut AnsweredService, expected: &mut ExpectedAnswers, now: u64) {
    match Unanswered::load(known_service) {
        // Tolerate one attempt being lost in transit.
        Unanswered::None => Unanswered::One.store(known_service),
        Unanswered::One => Unanswered::Several { second_ns: now }.store(known_service),
        // The host's last packet came well after the second attempt, so the service is filtered.
        Unanswered::Several { second_ns }
            if expected.packet_ns > second_ns.wrapping_add(FILTERED_NS) =>
        {
            return;
        }
        Unanswered::Several { .. } => {}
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
    let [first_destination_byte, _, _, _, _, _, mac @ ..]: [u8; 12] = frame.load(0)?;
    // A switch that forwards nothing may still send LLDP, and multicast for VRRP or OSPF.
    if first_destination_byte & 1 != 0 {
        return None;
    }
    let address = data::source(frame)?;

    // The source MAC is alive: use up one sample, and end its silence.
    // SAFETY: as in `is_sampled`.
    unsafe {
        let samples_left = samples_left_ptr(mac).read_volatile();
        if samples_left > 0 {
            samples_left_ptr(mac).write_volatile(samples_left - 1);
        }
    }
    // SAFETY: as in `note_sent_packet`.
    let silent_since = unsafe { &mut *SILENT.get_ptr_mut(silent_slot(mac))? };
    if *silent_since != NOT_SILENT {
        *silent_since = NOT_SILENT;
    }

    // The source address is alive too, so reset its count of attempts.
    // SAFETY: as in `note_sent_packet`.
    let attempts = unsafe { &mut *ATTEMPTS.get_ptr_mut(attempts_slot(address))? };
    if !is_same_address(attempts.address, address) {
        return None;
    }
    // SAFETY: as in `note_sent_packet`.
    let expected = unsafe { &mut *EXPECTED.get_ptr_mut(attempts_slot(address))? };
    if attempts.count > 0 {
        attempts.count = 0;
        attempts.answered_by = mac;
        expected.packet_ns = clock::now_ns();
    }

    // If the packet answers an attempt, remember that its service responds.
    let id = data::answering_service(frame)?.id;
    // SAFETY: as in `note_sent_packet`.
    let known_service = unsafe { &mut *ANSWERED.get_ptr_mut(answered_slot(id))? };
    // Don't let unsolicited replies from one host evict entries for other hosts.
    if expected.awaited == 0 && known_service.id != id {
        return None;
    }
    expected.awaited = expected.awaited.saturating_sub(1);
    known_service.id = id;
    Unanswered::None.store(known_service);
    Some(())
}

#[inline(always)]
const fn is_same_address(one: [u8; 16], other: [u8; 16]) -> bool {
    u128::from_ne_bytes(one) == u128::from_ne_bytes(other)
}

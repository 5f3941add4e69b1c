//! Reports frames whose sender is new or has changed its MAC, which saves the agent from handling a
//! packet-in (a copy that Open vSwitch sends over OpenFlow) for every frame.
//!
//! The ring buffer is separate from [`crate::events`] and is not rate-limited, so that a flood of
//! anomalous frames cannot crowd out a failover.

use core::{mem, ptr};

use aya_ebpf::{
    bindings::{BPF_ANY, BPF_RB_PROD_POS, BPF_RINGBUF_HDR_SZ},
    btf_maps::{Array, LruHashMap, RingBuf},
    helpers::{bpf_ktime_get_ns, bpf_ringbuf_query},
    macros::btf_map,
};
use neighsteer_common::{
    abi::{
        AddressKey, Direction, FrameEvent, MAC_CHANGES_BYTES, MAC_LOSSES_ALL,
        NEIGHBOURS_MAX_ENTRIES,
    },
    neighbour::{MessageRole, Sender},
    verdict::{Kind, Verdict},
};

use crate::{events, mac_number, packet::Context};

/// A [`LAST_MACS`] value. The fields exist for `bpftool map dump`. The program treats it as one
/// integer that combines a [`mac_number`] and the [`ANNOUNCED`] flag.
#[repr(C, align(8))]
struct LastMac {
    mac: [u8; 6],
    announced: u8,
    reserved: u8,
}

const _: () = assert!(ANNOUNCED == 1 << (8 * mem::offset_of!(LastMac, announced)));

/// The last reported MAC of each address.
#[btf_map]
static LAST_MACS: LruHashMap<AddressKey, LastMac, NEIGHBOURS_MAX_ENTRIES> = LruHashMap::new();

/// The queue of reported frames, one [`FrameEvent`] each.
// The value type is empty because libbpf rejects ring buffers with a non-zero value size.
#[btf_map]
static MAC_CHANGES: RingBuf<[u8; 0], MAC_CHANGES_BYTES> = RingBuf::new();

/// Counts the reports lost because [`MAC_CHANGES`] was full. The program writes entry
/// [`MAC_LOSSES_ALL`], and userspace records in the other entry how many losses it has read.
#[btf_map]
static MAC_LOSSES: Array<u64, 2> = Array::new();

/// Set if the MAC was seen in an announcement. A plain request might not update any of OVN's
/// `MAC_Binding` rows, so it must not suppress a later announcement.
const ANNOUNCED: u64 = 1 << 48;

/// How far one report advances the ring buffer.
const REPORT_BYTES: u64 = size_of::<FrameEvent>() as u64 + BPF_RINGBUF_HDR_SZ as u64;

/// `::`, the sender of an NS for duplicate address detection.
const NO_IPV6: u128 = 0;
/// `::ffff:0.0.0.0`, the sender of an ARP probe.
const NO_IPV4: u128 = u128::from_ne_bytes([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0, 0, 0, 0]);

/// Reports a frame if its sender is new, has changed its MAC or is announcing that MAC for the
/// first time. RS, RA and address probes are ignored. Returns `None` if nothing was reported.
///
/// The frame must be valid, received on the uplink and not addressed to another host.
#[inline(always)]
pub fn note_sender<C: Context>(
    context: &C,
    verdict: Verdict,
    vlan: u16,
    sender: &Sender,
) -> Option<()> {
    let address = sender.address;
    // OVN does not learn MACs from an RS or RA, and recording one would suppress the NS or NA that
    // follows.
    let is_router_discovery = matches!(
        verdict.kind,
        Kind::RouterSolicitation | Kind::RouterAdvertisement
    );
    if is_router_discovery || matches!(u128::from_ne_bytes(address), NO_IPV6 | NO_IPV4) {
        return None;
    }

    // Skip a MAC that has already been reported.
    let key = AddressKey { address, vlan };
    let mac = mac_number(sender.mac);
    let flagged_mac = match sender.role {
        MessageRole::Announcement => mac | ANNOUNCED,
        MessageRole::Request | MessageRole::Reply => mac,
    };
    let last = LAST_MACS.get_ptr_mut(key);
    // SAFETY: the map's values stay in memory while the program runs, and have the size and
    // alignment of `u64`.
    let last = last.map(|last| unsafe { *last.cast::<u64>() });
    if last.is_some_and(|last| last == flagged_mac || last == flagged_mac | ANNOUNCED) {
        return None;
    }

    // Reserve room for the report before remembering the MAC.
    let position_before = producer_position();
    let Some(mut entry) = MAC_CHANGES.reserve_untyped::<FrameEvent>(0) else {
        // Leave the stored MAC unchanged so that the sender's next frame is reported.
        // SAFETY: array values are never freed. An increment may be lost if two CPUs race.
        unsafe { *MAC_LOSSES.get_ptr_mut(MAC_LOSSES_ALL)? += 1 };
        return None;
    };
    // SAFETY: every bit pattern is a valid `LastMac`.
    let value = unsafe { mem::transmute::<u64, LastMac>(flagged_mac) };
    let is_stored = LAST_MACS.insert(key, value, BPF_ANY.into()).is_ok();
    // The ring advances by more than our own report if another CPU also wrote to it.
    // That CPU may have concurrently reported a different MAC for this address and stored it
    // first, leaving the map inconsistent with the latest report. Remove the entry so that the next
    // frame is always reported.
    if !is_stored || producer_position().wrapping_sub(position_before) != REPORT_BYTES {
        // It is fine if the entry is already gone.
        let _is_absent = LAST_MACS.remove(key);
    }

    // Use the high-resolution clock, since the agent orders reports and packet-ins by this
    // timestamp. Few frames reach this point.
    // SAFETY: this helper takes no arguments.
    let now = unsafe { bpf_ktime_get_ns() };
    let lost_events = 0; // Losses are counted in `MAC_LOSSES` instead.
    // SAFETY: the entry is reserved for a `FrameEvent`.
    unsafe {
        events::capture(
            entry.as_mut_ptr(),
            context,
            Direction::Ingress,
            verdict,
            now,
            lost_events,
        )
    };
    entry.submit(0);
    Some(())
}

/// How many bytes have ever been reserved in the ring buffer.
#[inline(always)]
fn producer_position() -> u64 {
    let ring = ptr::from_ref(&MAC_CHANGES).cast_mut().cast();
    // SAFETY: `ring` points to a ring buffer, and the helper only reads from it.
    unsafe { bpf_ringbuf_query(ring, BPF_RB_PROD_POS.into()) }
}

//! Reports the frames whose sender is new or has another MAC, so that the agent needs no packet-in for all the others.
//!
//! The ring buffer is not that of [`crate::events`], and has no budget: a flood of odd frames must not displace a
//! failover.

use core::{mem, ptr};

use aya_ebpf::{
    bindings::{BPF_ANY, BPF_RB_PROD_POS, BPF_RINGBUF_HDR_SZ},
    btf_maps::{Array, LruHashMap, RingBuf},
    helpers::{bpf_ktime_get_ns, bpf_ringbuf_query},
    macros::btf_map,
};
use neighsteer_common::{
    Act, Kind, Sender, Verdict,
    abi::{
        AddressKey, Direction, FrameEvent, MAC_CHANGES_BYTES, MAC_LOSSES_ALL,
        NEIGHBOURS_MAX_ENTRIES,
    },
};

use crate::{events, mac_number, packet::Context};

/// The value of [`LAST_MACS`], with fields for `bpftool map dump`. The program reads and writes it as one number: a
/// [`mac_number`] with [`ANNOUNCED`].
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

// The value type is empty, because libbpf refuses a ring buffer whose values have a size.
#[btf_map]
static MAC_CHANGES: RingBuf<[u8; 0], MAC_CHANGES_BYTES> = RingBuf::new();

#[btf_map]
static MAC_LOSSES: Array<u64, 2> = Array::new();

/// Marks a MAC that was announced. A request alone may not update rows, so it must not hide the
/// announcement that follows.
const ANNOUNCED: u64 = 1 << 48;

/// How far one report advances the ring buffer.
const REPORT_BYTES: u64 = size_of::<FrameEvent>() as u64 + BPF_RINGBUF_HDR_SZ as u64;

/// `::ffff:0.0.0.0`, the sender of an ARP probe.
const NO_IPV4: u128 = u128::from_ne_bytes([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0, 0, 0, 0]);

/// Reports a frame if its sender is new, has another MAC or announces it for the first time, except an RS, RA or address
/// probe; `None` if not reported.
/// The frame must be valid, come in by the uplink, and not be for another host.
#[inline(always)]
pub fn note<C: Context>(context: &C, verdict: Verdict, vlan: u16, sender: &Sender) -> Option<()> {
    let address = sender.address;
    // OVN learns no MAC from an RS or RA. Noting theirs would hide the NS or NA that follows.
    let is_router_discovery = matches!(
        verdict.kind,
        Kind::RouterSolicitation | Kind::RouterAdvertisement
    );
    if is_router_discovery || matches!(u128::from_ne_bytes(address), 0 | NO_IPV4) {
        return None;
    }
    let (key, mac) = (AddressKey { address, vlan }, mac_number(sender.mac));
    let mac = match sender.act {
        Act::Announces => mac | ANNOUNCED,
        Act::Asks | Act::Answers => mac,
    };
    let last = LAST_MACS.get_ptr_mut(key);
    // SAFETY: the map's values stay in memory while the program runs, and have the size and alignment of `u64`.
    let last = last.map(|last| unsafe { *last.cast::<u64>() });
    if last.is_some_and(|last| last == mac || last == mac | ANNOUNCED) {
        return None;
    }
    let position = producer_position();
    let Some(mut entry) = MAC_CHANGES.reserve_untyped::<FrameEvent>(0) else {
        // The last MAC stays, so the sender's next frame is reported.
        // SAFETY: an array's values stay in memory. If two CPUs count at the same moment, one frame may be missed.
        unsafe { *MAC_LOSSES.get_ptr_mut(MAC_LOSSES_ALL)? += 1 };
        return None;
    };
    // SAFETY: any eight bytes are a `LastMac`.
    let value = unsafe { mem::transmute::<u64, LastMac>(mac) };
    let is_stored = LAST_MACS.insert(key, value, BPF_ANY.into()).is_ok();
    // Another CPU may have reported another MAC for this address meanwhile, and stored it first. The map would then
    // contradict the last report. Without an entry, the next frame is reported whatever its MAC.
    if !is_stored || producer_position().wrapping_sub(position) != REPORT_BYTES {
        let _is_absent = LAST_MACS.remove(key);
    }
    // The fine clock: the agent orders reports and packet-ins by it, and few frames come this far.
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_ns() };
    events::capture(&mut entry, context, Direction::Ingress, verdict, now, 0);
    entry.submit(0);
    Some(())
}

/// How many bytes have ever been reserved in the ring buffer.
#[inline(always)]
fn producer_position() -> u64 {
    let ring = ptr::from_ref(&MAC_CHANGES).cast_mut().cast();
    // SAFETY: the pointer is that of a ring buffer, and the helper only reads.
    unsafe { bpf_ringbuf_query(ring, BPF_RB_PROD_POS.into()) }
}

//! Remembers which flows have had a packet in this tick, so that their other packets need no work.
//!
//! A flow here is the [bulk](data::is_bulk) traffic with the same MACs, VLAN and IP addresses, in
//! one direction. Ports do not count. Its second packet in a tick tells [`crate::reachability`]
//! and [`crate::attempts`] nothing new, unless they have begun to wait for an answer meanwhile:
//! see [`forget_replies`].
//!
//! Ticks come from a clock that costs a helper call. The verifier turns `bpf_jiffies64` into a
//! load, so an entry holds the last jiffy of its tick.

use aya_ebpf::helpers::bpf_jiffies64;
use neighsteer_common::{
    data,
    frame::Frame,
    reachability::{Addresses, LONGEST_JIFFY_NS, jiffies_left_in_tick},
    wire,
};

use crate::{clock, packet::LinearData};

const SETS: usize = 16_384;
/// The number of flows in a set. All packets of a further flow take the slow path.
const WAYS: usize = 4;
/// More than the jiffies in a tick, which are 67 at `CONFIG_HZ=1000`.
const MAX_JIFFIES: u64 = 1 << 10;

const IPV4_ADDRESSES: usize = wire::ETHERNET_HEADER + 12;
const IPV6_ADDRESSES: usize = wire::ETHERNET_HEADER + wire::IPV6_SOURCE;

/// Each entry is the sum of a flow's hash, in the upper half, and the entry's last jiffy. A global
/// needs no map lookup.
#[unsafe(no_mangle)]
static mut RECENT: [[u64; WAYS]; SETS] = [[0; WAYS]; SETS];

/// The loader sets this to the kernel's value. With too long a jiffy, entries only expire early.
#[unsafe(no_mangle)]
static JIFFY_NS: u64 = LONGEST_JIFFY_NS;

/// The odd multiplier of the hashes. The loader picks a random one, so that a tenant cannot aim at
/// the entry of another tenant.
#[unsafe(no_mangle)]
static FLOW_SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// Reads the kernel's count of timer interrupts.
#[inline(always)]
#[must_use]
pub fn jiffies() -> u64 {
    // SAFETY: this helper takes no arguments.
    unsafe { bpf_jiffies64() }
}

/// A flow at the time of one packet.
#[derive(Clone, Copy)]
pub struct Flow {
    /// The first entry of the flow's set.
    set: *mut u64,
    /// The entry that the flow would have if the tick ended with the packet's jiffy.
    entry: u64,
}

impl Flow {
    /// Returns the flow of a bulk packet without a VLAN tag in `frame`. `stripped_tci`
    /// returns the tag that the kernel has taken out.
    #[inline(always)]
    pub fn of_bulk_packet(
        frame: &LinearData,
        stripped_tci: impl FnOnce() -> u32,
        jiffies: u64,
    ) -> Option<Self> {
        if !data::is_bulk(frame) {
            return None;
        }
        let addresses = Hash::of_addresses(frame)?;
        Self::new(frame, addresses, addresses, stripped_tci(), jiffies)
    }

    /// Like [`Self::of_bulk_packet`], for a packet with one VLAN tag in `frame`.
    #[inline(always)]
    pub fn of_tagged_bulk_packet(
        frame: &LinearData,
        stripped_tci: impl FnOnce() -> u32,
        jiffies: u64,
    ) -> Option<Self> {
        let addresses = Hash::of_addresses(&frame.after_tag().filter(data::is_bulk)?)?;
        let [up_to_tci] = frame.words::<8, 1>()?;
        Self::new(
            frame,
            addresses,
            addresses.add(up_to_tci),
            stripped_tci(),
            jiffies,
        )
    }

    /// `addresses` selects the set, and `hash` covers all but the MACs and the stripped tag.
    #[inline(always)]
    fn new(
        frame: &LinearData,
        addresses: Hash,
        hash: Hash,
        stripped_tci: u32,
        jiffies: u64,
    ) -> Option<Self> {
        let [from_source_mac] = frame.words::<6, 1>()?;
        let [from_destination_mac] = frame.words::<0, 1>()?;
        // The stripped tag goes where the EtherType is, which the addresses imply.
        let hash = hash
            .add(from_destination_mac)
            .add(from_source_mac ^ u64::from(stripped_tci));
        Some(Self {
            set: addresses.set(),
            entry: (hash.value >> 32 << 32).wrapping_add(jiffies),
        })
    }

    /// Whether the flow has had a packet in this tick.
    #[inline(always)]
    #[must_use]
    pub fn is_recent(self) -> bool {
        // Among thousands of flows, the processor cannot predict which way has the entry. Few flows
        // need the last two ways, so one branch for each pair is nearly always predicted.
        let negative_if_current = |way| (self.distance(way) / MAX_JIFFIES).cast_signed() - 1;
        (0..WAYS / 2)
            .any(|pair| (negative_if_current(2 * pair) | negative_if_current(2 * pair + 1)) < 0)
    }

    /// Makes the flow recent until the tick ends. A full set stays as it is: flows that evicted
    /// each other would write to shared memory for every packet.
    ///
    /// Call this before noting the packet, so that it cannot undo a later [`forget_replies`].
    #[inline(always)]
    pub fn remember(self) {
        // The lower half of a distance does not depend on the hashes.
        let has_expired = |way: &usize| u64::from(self.distance(*way) as u32) >= MAX_JIFFIES;
        if let Some(way) = (0..WAYS).find(has_expired) {
            // SAFETY: `JIFFY_NS` is a static, and `way` is in the set. If two CPUs race, one flow
            // takes the slow path once more.
            unsafe {
                let jiffy_ns = (&raw const JIFFY_NS).read_volatile();
                let left = jiffies_left_in_tick(clock::now_ns(), jiffy_ns);
                self.set
                    .add(way)
                    .write_volatile(self.entry.wrapping_add(left));
            }
        }
    }

    /// The jiffies that an entry has left if it is this flow's and current, or else a huge number.
    #[inline(always)]
    fn distance(self, way: usize) -> u64 {
        // SAFETY: all callers pass a `way` below `WAYS`.
        unsafe { self.set.add(way).read_volatile() }.wrapping_sub(self.entry)
    }
}

/// Sends the next packet in the opposite direction of `frame` to the slow path. That packet may be
/// the only answer to an attempt, or to the first packet of a path.
#[inline(always)]
pub fn forget_replies<F: Frame>(frame: &F) -> Option<()> {
    let packet = Addresses::from_frame(frame)?;
    let [a, b] = packet.destination.map(u64::swap_bytes);
    let [c, d] = packet.source.map(u64::swap_bytes);
    let hash = if packet.is_ipv4 {
        Hash::of([b << 32 | u64::from(d as u32)])
    } else {
        Hash::of([a, b, c, d])
    };
    for way in 0..WAYS {
        // SAFETY: `way` is in the set.
        unsafe { hash.set().add(way).write_volatile(0) };
    }
    Some(())
}

/// A polynomial hash. It takes big-endian words, because addresses differ mostly in their last
/// bytes, and a product only carries differences upwards.
#[derive(Clone, Copy)]
struct Hash {
    value: u64,
    seed: u64,
}

impl Hash {
    #[inline(always)]
    fn of<const N: usize>(words: [u64; N]) -> Self {
        // SAFETY: this points to a static. The read is volatile because the loader replaces the
        // compile-time value.
        let seed = unsafe { (&raw const FLOW_SEED).read_volatile() };
        words.into_iter().fold(Self { value: 0, seed }, Self::add)
    }

    /// Hashes the source and the destination of an untagged IP packet.
    #[inline(always)]
    fn of_addresses(frame: &LinearData) -> Option<Self> {
        if frame.has_ethertype(wire::ETHERTYPE_IPV4) {
            frame.words::<IPV4_ADDRESSES, 1>().map(Self::of)
        } else {
            frame.words::<IPV6_ADDRESSES, 4>().map(Self::of)
        }
    }

    #[inline(always)]
    const fn add(self, word: u64) -> Self {
        Self {
            value: self.value.wrapping_add(word).wrapping_mul(self.seed),
            ..self
        }
    }

    /// The first entry of the set for this hash.
    #[inline(always)]
    fn set(self) -> *mut u64 {
        // Without a second round, some seeds would crowd consecutive addresses into a few sets.
        let mixed = (self.value ^ self.value >> 32).wrapping_mul(self.seed);
        let index = (mixed >> (64 - SETS.ilog2())) as usize;
        (&raw mut RECENT).cast::<u64>().wrapping_add(index * WAYS)
    }
}

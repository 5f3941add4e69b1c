//! Tracks, for each path, whether this node's packets get any response. A path is the traffic to
//! one address via one MAC, or from one local EgressIP. Healing (the repair of stale MAC bindings)
//! relies on this to detect broken paths.
//!
//! A refusal (a TCP RST or an ICMP error) is no answer on a neighbour's path, because the former
//! holder of an address sends those too. On an EgressIP's path it proves that return traffic arrives.
//!
//! Each tracked path has a slot in a hash table, whose buckets of four slots are called sets.
//!
//! Time is measured in 67 ms ticks. A slot is written at most once per tick in each direction, so
//! most packets need not reach it. The maps are recreated on every attach, so their layout may
//! change between releases.
#![cfg_attr(
    feature = "user",
    expect(unsafe_code, reason = "`aya::Pod` is an unsafe trait")
)]

use crate::{data, frame::Frame, wire};

/// Name of the array of [`PathSet`].
pub const PATHS: &str = "PATHS";
/// Number of sets in [`PATHS`].
pub const PATH_SETS: usize = 4_096;
/// Name of the array whose only entry is the [`Scope`].
pub const PATH_SCOPE: &str = "PATH_SCOPE";
/// Name of the ring buffer of [`Report`].
pub const PATH_REPORTS: &str = "PATH_REPORTS";
/// Size of [`PATH_REPORTS`] in bytes, enough for about 4,600 reports.
pub const PATH_REPORTS_BYTES: usize = 256 << 10;
/// Name of the map that holds the IP address and MAC of each neighbour being probed.
pub const PROBED: &str = "PROBED";
/// Set in a value of [`PROBED`] if another MAC has replaced the probed one, so that no reply is
/// expected.
pub const REPLACED: u64 = 1 << 48;
/// Capacity of [`PROBED`]. The agent's rate limit allows far fewer probes at a time.
pub const PROBED_MAX_ENTRIES: usize = 512;
/// Name of the array of [`SentFrames`]: ARP at [`SENT_ARP`], and NDP at [`SENT_NDP`].
pub const SENT_FRAMES: &str = "SENT_FRAMES";
/// The index of the ARP frames in [`SENT_FRAMES`].
pub const SENT_ARP: u32 = 0;
/// The index of the NDP frames in [`SENT_FRAMES`].
pub const SENT_NDP: u32 = 1;
/// Number of ticks in [`SentFrames`], which make 17 s.
const SENT_TICKS: usize = 256;

/// One tick is `1 << TICK_SHIFT` nanoseconds.
pub const TICK_SHIFT: u32 = 26;
/// Packets sent this soon after a reply are not expected to be answered, since they may be the
/// final ACK of a connection.
pub(crate) const ACK_TICKS: u32 = 3;
/// How long a path must stay unanswered before an outgoing packet triggers a report.
pub(crate) const FIRST_REPORT_TICKS: u32 = 8;
/// The minimum interval between reports for the same path.
const REPORT_INTERVAL_TICKS: u32 = 14;
/// A packet this long after the last answer begins a new exchange, and may not be repeated soon.
const PAUSE_TICKS: u32 = 30;
/// How long a slot must be idle before it can be reused for another path.
const IDLE_TICKS: u32 = 60;

/// Name of the global that holds the length of the kernel's jiffy in nanoseconds, as a `u64`.
pub const JIFFY_NS: &str = "JIFFY_NS";
/// The jiffy at `CONFIG_HZ=100`, the lowest rate on x86-64 and arm64.
pub const LONGEST_JIFFY_NS: u64 = 10_000_000;
/// Name of the global that seeds the table of recent flows, an odd `u64`.
pub const FLOW_SEED: &str = "FLOW_SEED";

/// How many more jiffies begin in the tick of `now_ns`, the start of the current jiffy.
#[inline(always)]
#[must_use]
pub fn jiffies_left_in_tick(now_ns: u64, jiffy_ns: u64) -> u64 {
    let last_ns = now_ns | ((1 << TICK_SHIFT) - 1);
    (last_ns - now_ns).checked_div(jiffy_ns).unwrap_or(0)
}

/// An IP address as two numbers in the frame's byte order; IPv4 as `::ffff:a.b.c.d`.
pub type Address = [u64; 2];
/// The second half of `::ffff:0.0.0.0`.
const IPV4_MAPPED_PREFIX: u64 = 0xffff_0000;

/// Converts raw bytes to an [`Address`].
#[inline(always)]
#[must_use]
pub const fn address(bytes: [u8; 16]) -> Address {
    let number = u128::from_le_bytes(bytes);
    [number as u64, (number >> 64) as u64]
}

/// The node address and subnet mask for one IP family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Subnet {
    /// The node's address.
    pub node: Address,
    /// The subnet's mask.
    pub mask: Address,
}

impl Subnet {
    /// Whether an address is on-link.
    #[inline(always)]
    #[must_use]
    pub const fn contains(&self, [high, low]: Address) -> bool {
        let high_difference = (high ^ self.node[0]) & self.mask[0];
        let low_difference = (low ^ self.node[1]) & self.mask[1];
        (high_difference | low_difference) == 0
    }

    /// Whether a packet's local address may be an EgressIP: it is on-link, and not the node's
    /// address.
    #[inline(always)]
    #[must_use]
    pub const fn may_be_egress_ip(&self, [high, low]: Address) -> bool {
        let difference_from_node = (high ^ self.node[0]) | (low ^ self.node[1]);
        difference_from_node != 0 && self.contains([high, low])
    }
}

/// Which paths the program tracks. The agent writes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Scope {
    /// A random hash seed that stops one tenant from targeting another tenant's slot. Zero disables
    /// tracking.
    pub seed: u64,
    /// 1 to track neighbours. With 0, only EgressIPs are tracked.
    pub has_neighbours: u64,
    /// The IPv4 subnet.
    pub ipv4: Subnet,
    /// The IPv6 subnet.
    pub ipv6: Subnet,
}

/// Identifies the slot for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathKey {
    /// The index in [`PATHS`].
    pub set: u32,
    /// [`PathSlot::id`]; never 0.
    pub id: u32,
}

impl PathKey {
    /// Computes the key for traffic to an address via `mac`. The unspecified address represents all
    /// off-link destinations in its family. Pass the bridge MAC to key on a local source address
    /// instead.
    #[inline(always)]
    #[must_use]
    pub const fn new(seed: u64, [high, low]: Address, mac: u64) -> Self {
        let hash = data::mix(data::mix(data::mix(seed ^ high) ^ low) ^ mac);
        Self {
            set: (hash >> (64 - PATH_SETS.ilog2())) as u32,
            id: hash as u32 | 1,
        }
    }
}

/// Traffic state for one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct PathSlot {
    /// A hash of the path; 0 for a free slot.
    pub id: u32,
    /// The tick of the last outgoing packet.
    pub sent: u32,
    /// The tick of the last incoming packet; 0 for never.
    pub answered: u32,
    /// The number of ticks with an incoming packet.
    pub answers: u32,
    /// The tick of the first unanswered packet. Only valid while it is later than `answered`.
    pub silent_since: u32,
    /// The earliest tick for the next report.
    pub next_report: u32,
}

impl PathSlot {
    /// Whether a packet in the tick `now` is the first after a pause, on a path whose last exchange
    /// was answered. Call this before [`Self::note_sent`].
    #[inline(always)]
    #[must_use]
    pub const fn ends_pause(&self, now: u32) -> bool {
        self.silent_since <= self.answered && now >= self.answered.wrapping_add(PAUSE_TICKS)
    }

    /// [`PathSet::note_sent`] for a path that has this slot.
    #[inline(always)]
    pub const fn note_sent(&mut self, is_attempt: bool, now: u32) -> bool {
        if self.sent == now {
            return false;
        }
        self.sent = now;
        if self.silent_since <= self.answered {
            // Everything so far was answered, so this packet may start a new period of silence.
            if is_attempt || now > self.answered.wrapping_add(ACK_TICKS) {
                self.silent_since = now;
                self.next_report = now.wrapping_add(FIRST_REPORT_TICKS);
            }
            return false;
        }
        if now < self.next_report {
            return false;
        }
        self.next_report = now.wrapping_add(REPORT_INTERVAL_TICKS);
        true
    }
}

/// The slots of the paths that share an index in [`PATHS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct PathSet {
    /// The slots, in no particular order.
    pub slots: [PathSlot; 4],
}

impl PathSet {
    /// The slot of a path, if it has one.
    #[inline(always)]
    pub fn find(&mut self, id: u32) -> Option<&mut PathSlot> {
        self.slots.iter_mut().find(|slot| slot.id == id)
    }

    /// Records an outgoing packet and returns `true` if the path should be reported as unanswered.
    /// `is_attempt` is set for TCP SYNs and echo requests.
    #[inline(always)]
    pub fn note_sent(&mut self, id: u32, is_attempt: bool, now: u32) -> bool {
        let Some(slot) = self.find(id) else {
            self.insert(id, now);
            return false;
        };
        slot.note_sent(is_attempt, now)
    }

    /// Records an incoming packet. This never allocates a slot, so remote hosts cannot fill the
    /// map.
    #[inline(always)]
    pub fn note_received(&mut self, id: u32, now: u32) {
        if let Some(slot) = self.find(id)
            && slot.answered != now
        {
            slot.answered = now;
            slot.answers = slot.answers.wrapping_add(1);
        }
    }

    /// Assigns the least recently used slot to a new path. Active paths are never evicted, even if
    /// a tenant runs a scan. Returns whether the path has got a slot.
    #[inline(always)]
    pub fn insert(&mut self, id: u32, now: u32) -> bool {
        if let Some(oldest) = self.slots.iter_mut().min_by_key(|slot| slot.sent)
            && now >= oldest.sent.wrapping_add(IDLE_TICKS)
        {
            *oldest = PathSlot {
                id,
                sent: now,
                answered: 0,
                answers: 0,
                silent_since: now,
                next_report: now.wrapping_add(FIRST_REPORT_TICKS),
            };
            return true;
        }
        false
    }
}

/// The number of frames that left in one tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct TickCount {
    /// The tick.
    pub tick: u32,
    /// The number of frames; 0 for a slot that was never used.
    pub count: u32,
}

/// The ARP or NDP frames that have recently left by the uplink. A switch's rate limit counts them
/// all, so healing may only send what the rest of the node leaves of that limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct SentFrames {
    /// A ring, indexed by the tick. A slot keeps its count until a later tick needs it.
    pub slots: [TickCount; SENT_TICKS],
}

impl SentFrames {
    /// Counts a frame that leaves in the tick `now`.
    #[inline(always)]
    #[expect(
        clippy::indexing_slicing,
        reason = "the index is a remainder of the length"
    )]
    pub const fn count(&mut self, now: u32) {
        let slot = &mut self.slots[now as usize % SENT_TICKS];
        let earlier_frames = if slot.tick == now { slot.count } else { 0 };
        slot.count = earlier_frames.wrapping_add(1);
        slot.tick = now;
    }
}

/// An entry of [`PATH_REPORTS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Report {
    /// The neighbour's address, which is unspecified for routed packets.
    pub remote: Address,
    /// The packet's source, for [`Report::UNANSWERED_SOURCE`].
    pub local: Address,
    /// The neighbour's MAC, in the first six bytes.
    pub mac: u64,
    /// What is being reported: one of the associated constants, such as [`Report::UNANSWERED`].
    pub kind: u64,
}

impl Report {
    /// Traffic sent to `remote` via `mac` is unanswered, or has just begun or resumed.
    pub const UNANSWERED: u64 = 0;
    /// Traffic sent from `local` is unanswered.
    pub const UNANSWERED_SOURCE: u64 = 1;
    /// An ARP reply or unicast NA mapped an address in [`PROBED`] to `mac`.
    pub const REPLY: u64 = 2;
    /// A gratuitous ARP or multicast NA mapped an address in [`PROBED`] to `mac`.
    pub const ANNOUNCEMENT: u64 = 3;
    /// Takes the place of [`Self::REPLY`] for an NA without the Override flag.
    pub const REPLY_WITHOUT_OVERRIDE: u64 = 4;
    /// An ARP request or NS for the node's address mapped an address in [`PROBED`] to `mac`.
    pub const REQUEST_FOR_NODE: u64 = 5;
}

/// The addresses of an IP packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The source address.
    pub source: Address,
    /// The destination address.
    pub destination: Address,
    /// Whether the packet is IPv4.
    pub is_ipv4: bool,
}

impl Addresses {
    /// Extracts the addresses from an IP packet, skipping at most one VLAN tag.
    #[inline(always)]
    pub fn from_frame<F: Frame>(frame: &F) -> Option<Self> {
        match data::ethertype_and_offset(frame)? {
            (wire::ETHERTYPE_IPV4, ip_offset) => {
                // An `Address` holds an IPv4 address in the top 32 bits of its second number.
                // One load fetches the source (low half) and the destination (high half).
                let both = u64::from_le_bytes(frame.load(ip_offset + data::IPV4_SOURCE)?);
                Some(Self {
                    source: [0, both << 32 | IPV4_MAPPED_PREFIX],
                    destination: [0, both >> 32 << 32 | IPV4_MAPPED_PREFIX],
                    is_ipv4: true,
                })
            }
            (wire::ETHERTYPE_IPV6, ip_offset) => Some(Self {
                source: address(frame.load(ip_offset + wire::IPV6_SOURCE)?),
                destination: address(frame.load(ip_offset + data::IPV6_DESTINATION)?),
                is_ipv4: false,
            }),
            _ => None,
        }
    }

    /// The unspecified address of the packet's family.
    #[inline(always)]
    #[must_use]
    pub const fn unspecified(&self) -> Address {
        [0, if self.is_ipv4 { IPV4_MAPPED_PREFIX } else { 0 }]
    }
}

const _: () = assert!(size_of::<Scope>() == 80 && size_of::<PathSet>() == 96);
const _: () = assert!(size_of::<SentFrames>() == 8 * SENT_TICKS);

#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for Scope {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for PathSet {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for SentFrames {}

//! The ABI between the eBPF programs and the agent: map keys, map values and load-time settings.
//! All types are `repr(C)` with no padding. Bump [`VERSION`] when changing a layout, name or
//! number. Adding a map needs no bump, since readers open maps by name.
//!
//! An "attempt" is a TCP SYN or echo request that this node sends, and a "service" is the TCP port
//! or ICMP echo responder that it targets. Unanswered attempts suggest that a neighbour is
//! unreachable.

pub mod frames;
mod layout;

use crate::{
    check::{Check, Validate},
    node_addresses::NodeAddresses,
    policy::Policy,
    verdict::{Decision, Kind, Notes},
};

/// The ABI version, which is also part of the bpffs pin path.
pub const VERSION: u32 = 5;

/// Name of the frame counter map.
pub const COUNTERS: &str = "COUNTERS";
/// Name of the map of failed checks.
pub const CHECKS: &str = "CHECKS";
/// Name of the map from [`NeighbourKey`] to [`NeighbourCounts`].
pub const NEIGHBOURS: &str = "NEIGHBOURS";
/// Name of the map that tracks the targets of this node's ARP requests and NS.
pub const REQUESTS: &str = "REQUESTS";
/// Capacity of [`REQUESTS`], in addresses. A new address evicts the least recently requested one.
pub const REQUESTS_MAX_ENTRIES: usize = 4_096;
/// Name of the [`Attempts`] array, indexed by [`attempts_slot`].
pub const ATTEMPTS: &str = "ATTEMPTS";
/// Number of slots in [`ATTEMPTS`].
pub const ATTEMPTS_SLOTS: usize = 1_024;
/// An address's [`Attempts`] are reset after this many nanoseconds without a SYN or echo request.
pub const ATTEMPT_PAUSE_NS: u64 = 15_000_000_000;
/// Name of the array that records when each MAC went silent, indexed by [`silent_slot`]. An entry
/// is the time (ns since boot, or 0) of the first TCP SYN or echo request sent since the MAC's last
/// packet. Only addresses that the MAC has answered for are considered.
pub const SILENT: &str = "SILENT";
/// Number of slots in [`SILENT`].
pub const SILENT_SLOTS: usize = 8_192;
/// Name of the [`ExpectedAnswers`] array, indexed by [`attempts_slot`].
pub const EXPECTED: &str = "EXPECTED";
/// Name of the [`AnsweredService`] array, indexed by [`answered_slot`].
pub const ANSWERED: &str = "ANSWERED";
/// Number of slots in [`ANSWERED`].
pub const ANSWERED_SLOTS: usize = 8_192;
/// Name of the per-CPU array that counts an uplink's packets on the slow path. Its only value has data
/// packets that arrive, those that leave, and then the same for ARP and NDP.
pub const SLOW_PACKETS: &str = "SLOW_PACKETS";
/// Name of the [`Settings`] global. It includes [`VERSION`], so the lookup fails on an object built
/// for a different ABI.
pub const SETTINGS: &str = "SETTINGS_V5";
const _: () = assert!(VERSION == 5, "update SETTINGS to match VERSION");
/// Name of the program for tc ingress and egress.
pub const TC_INGRESS: &str = "tc_ingress";
/// Name of the program for XDP.
pub const XDP_INGRESS: &str = "xdp_ingress";

/// Capacity of the counter map. One interface needs at most twice [`KEYS_PER_INTERFACE`], but an
/// object loaded directly with bpftool or tc may serve several interfaces.
pub const COUNTERS_MAX_ENTRIES: usize = 512;
/// The maximum number of keys in `COUNTERS` that one interface can have in each direction.
/// `Kind::NotNeighbour` is never counted.
pub(crate) const KEYS_PER_INTERFACE: usize = (Kind::ALL.len() - 1) * Decision::ALL.len();
/// Capacity of `CHECKS`, in pairs of interface and direction.
pub const CHECKS_MAX_ENTRIES: usize = 64;
/// Name of the ring buffer of [`FrameEvent`]s.
pub const EVENTS: &str = "EVENTS";
/// Size of [`EVENTS`] in bytes, enough for about 1,500 frames.
pub const EVENTS_BYTES: usize = 256 << 10;
/// How many first frames of senders each CPU may write to [`EVENTS`] in a second, and how many other
/// frames. Further frames are counted as lost.
pub const EVENTS_PER_SECOND: u32 = 250;
/// Capture length of a [`FrameEvent`] in bytes, enough for any ARP frame and typical NDP.
pub const EVENT_BYTES: usize = 128;
/// Capacity of [`NEIGHBOURS`], in entries. A new neighbour evicts the least recently seen one.
pub const NEIGHBOURS_MAX_ENTRIES: usize = 16_384;
/// Name of the map of each [`AddressKey`]'s last reported MAC. It has [`NEIGHBOURS_MAX_ENTRIES`]
/// entries.
pub const LAST_MACS: &str = "LAST_MACS";
/// Name of the ring buffer for [`FrameEvent`]s whose sender is new or has changed its MAC.
pub const MAC_CHANGES: &str = "MAC_CHANGES";
/// Size of [`MAC_CHANGES`] in bytes, enough for about 6,200 frames.
pub const MAC_CHANGES_BYTES: usize = 1 << 20;
/// Name of the array that counts frames lost because [`MAC_CHANGES`] was full.
pub const MAC_LOSSES: &str = "MAC_LOSSES";
/// The [`MAC_LOSSES`] entry that counts all lost frames. Written only by the eBPF program.
pub const MAC_LOSSES_ALL: u32 = 0;
/// The [`MAC_LOSSES`] entry that counts losses already read. Written only by userspace.
pub const MAC_LOSSES_READ: u32 = 1;

/// Field types for map keys. The eBPF side uses enums so that `bpftool map dump` prints variant
/// names. Userspace uses integers, since a different version may have written an unknown value.
#[cfg(target_arch = "bpf")]
mod number {
    pub(super) use super::Direction;
    pub(super) use crate::verdict::{Decision, Kind};
}
#[cfg(not(target_arch = "bpf"))]
mod number {
    pub(super) type Direction = u8;
    pub(super) type Kind = u8;
    pub(super) type Decision = u8;
}

/// The direction of the counted traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Direction {
    /// From the interface into the node.
    Ingress = 0,
    /// Out of the node. On a DPU's representor of the host, these are the frames that the host
    /// sends and the representor receives.
    Egress = 1,
}

impl Direction {
    /// The name in text and JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }

    /// Decodes the direction in a map key; `None` for an unknown number.
    #[inline(always)]
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Ingress),
            1 => Some(Self::Egress),
            _ => None,
        }
    }
}

impl core::fmt::Display for Direction {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.pad(self.name())
    }
}

/// Key of [`COUNTERS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct CounterKey {
    /// Index of the interface, in the network namespace that the program runs in.
    pub interface_index: u32,
    /// A [`Direction`].
    pub direction: number::Direction,
    /// A [`Kind`], never [`Kind::NotNeighbour`].
    pub kind: number::Kind,
    /// A [`Decision`].
    pub decision: number::Decision,
    /// Padding, always zero.
    pub reserved: u8,
}

/// A per-CPU counter value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct CounterValue {
    /// Number of frames.
    pub packets: u64,
    /// Total bytes, including the Ethernet header and any stripped VLAN tag, but not the FCS.
    pub bytes: u64,
    /// Time of the last frame, in ns since boot without suspended time. The clock is
    /// `CLOCK_MONOTONIC_COARSE`, because a finer clock costs more than the rest of the program.
    pub last_seen_ns: u64,
}

/// Key of [`CHECKS`]: the interface and direction of the frames that failed checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct CheckKey {
    /// Index of the interface, in the network namespace that the program runs in.
    pub interface_index: u32,
    /// A [`Direction`].
    pub direction: number::Direction,
    /// Padding, always zero.
    pub reserved: [u8; 3],
}

/// Per-CPU failure counts for each [`Check`]. One frame can increment several of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct CheckCounts {
    /// Frames with [`Notes::HOP_LIMIT_NOT_255`].
    pub hop_limit_not_255: u64,
    /// Frames with [`Notes::CODE_NOT_ZERO`].
    pub code_not_zero: u64,
    /// Frames with [`Notes::TOO_SHORT`].
    pub too_short: u64,
    /// Frames with [`Notes::MULTICAST_TARGET`].
    pub multicast_target: u64,
    /// Frames with [`Notes::FRAGMENTED_NDP`].
    pub fragmented_ndp: u64,
    /// Frames with [`Notes::SENDER_MAC_DIFFERS`].
    pub sender_mac_differs: u64,
    /// Frames with [`Notes::ODD_SENDER`].
    pub odd_sender: u64,
    /// Frames with [`Notes::NODE_ADDRESS_ANNOUNCED`].
    pub node_address_announced: u64,
    /// Frames dropped by `--validate drop`, each counted once however many checks it failed.
    pub dropped: u64,
}

impl CheckCounts {
    /// The number of frames that failed `check`.
    #[must_use]
    pub const fn failed(&self, check: Check) -> u64 {
        match check {
            Check::HopLimit => self.hop_limit_not_255,
            Check::Code => self.code_not_zero,
            Check::Length => self.too_short,
            Check::Target => self.multicast_target,
            Check::Fragment => self.fragmented_ndp,
            Check::SenderMac => self.sender_mac_differs,
            Check::Sender => self.odd_sender,
            Check::NodeAddress => self.node_address_announced,
        }
    }

    /// Counts one frame with these notes.
    ///
    /// The function has no branches: each branch would double the paths that the kernel's verifier
    /// walks.
    #[inline(always)]
    pub fn count(&mut self, notes: Notes, dropped: bool) {
        self.hop_limit_not_255 += notes.bit(Notes::HOP_LIMIT_NOT_255);
        self.code_not_zero += notes.bit(Notes::CODE_NOT_ZERO);
        self.too_short += notes.bit(Notes::TOO_SHORT);
        self.multicast_target += notes.bit(Notes::MULTICAST_TARGET);
        self.fragmented_ndp += notes.bit(Notes::FRAGMENTED_NDP);
        self.sender_mac_differs += notes.bit(Notes::SENDER_MAC_DIFFERS);
        self.odd_sender += notes.bit(Notes::ODD_SENDER);
        self.node_address_announced += notes.bit(Notes::NODE_ADDRESS_ANNOUNCED);
        self.dropped += u64::from(dropped);
    }

    /// Adds the counts from another CPU.
    pub const fn add(&mut self, other: &Self) {
        self.hop_limit_not_255 += other.hop_limit_not_255;
        self.code_not_zero += other.code_not_zero;
        self.too_short += other.too_short;
        self.multicast_target += other.multicast_target;
        self.fragmented_ndp += other.fragmented_ndp;
        self.sender_mac_differs += other.sender_mac_differs;
        self.odd_sender += other.odd_sender;
        self.node_address_announced += other.node_address_announced;
        self.dropped += other.dropped;
    }
}

/// Key of [`NEIGHBOURS`]: an IP address and the MAC address that ARP or NDP frames claim for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct NeighbourKey {
    /// Index of the interface, in the network namespace that the program runs in.
    pub interface_index: u32,
    /// The outermost VLAN ID in host byte order, or 0 if untagged.
    pub vlan: u16,
    /// [`Sender::mac`](crate::neighbour::Sender::mac).
    pub mac: [u8; 6],
    /// [`Sender::address`](crate::neighbour::Sender::address).
    pub address: [u8; 16],
    /// A [`Direction`].
    pub direction: number::Direction,
    /// 1 if the Ethernet source differs from the claimed MAC, as with VRRP or proxy ARP. A switch
    /// learns the Ethernet source.
    pub proxied: u8,
    /// Padding, always zero.
    pub reserved: [u8; 2],
}

/// Counts and times of the ARP and NDP frames that one neighbour has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct NeighbourCounts {
    /// Number of ARP requests (including probes), NS and RS.
    pub asked: u64,
    /// Number of unicast ARP replies, NAs and RAs.
    pub answered: u64,
    /// Number of gratuitous ARP frames, and of broadcast or multicast ARP replies, NAs and RAs.
    pub announced: u64,
    /// Time of the neighbour's first frame, in ns since boot.
    pub first_seen_ns: u64,
    /// Time of the neighbour's last frame, in ns since boot.
    pub last_seen_ns: u64,
    /// Time of the neighbour's last unicast ARP reply, NA or RA, in ns since boot; 0 for never.
    pub last_answer_ns: u64,
}

/// Key of [`LAST_MACS`]: a sender's address and VLAN. It has no interface, because the members of a
/// bond share the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct AddressKey {
    /// [`Sender::address`](crate::neighbour::Sender::address).
    pub address: [u8; 16],
    /// The outermost VLAN ID in host byte order, or 0 if untagged.
    pub vlan: u16,
}

/// Key of [`REQUESTS`]: the target of an ARP request or NS sent from the bridge MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct RequestKey {
    /// Index of the interface, in the network namespace that the program runs in.
    pub interface_index: u32,
    /// The outermost VLAN ID in host byte order, or 0 if untagged.
    pub vlan: u16,
    /// Padding, always zero.
    pub reserved: [u8; 2],
    /// The requested address; IPv4 as `::ffff:a.b.c.d`.
    pub target: [u8; 16],
}

/// The ARP requests or NS that this node has sent for one address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct RequestCounts {
    /// Number of requests sent.
    pub requests: u64,
    /// Time of the last request, in ns since boot.
    pub last_seen_ns: u64,
}

/// This node's attempts to reach one address: the TCP SYNs and echo requests since the last packet
/// from that address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Attempts {
    /// The destination of the attempts; IPv4 as `::ffff:a.b.c.d`.
    pub address: [u8; 16],
    /// The destination MAC of the attempts.
    pub mac: [u8; 6],
    /// The source MAC of the last packet from `address` that reset `count`; zero if there was none.
    pub answered_by: [u8; 6],
    /// Number of attempts. A packet from `address` resets it, as do a new `mac` and a pause of
    /// `ATTEMPT_PAUSE_NS`.
    pub count: u32,
    /// Time of the first attempt in `count`, in ns since boot.
    pub first_ns: u64,
    /// Time of the last attempt, in ns since boot.
    pub last_ns: u64,
}

/// The subset of [`Attempts`] for which a reply is expected. These target a service that has
/// answered before, so a firewall does not explain the silence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct ExpectedAnswers {
    /// Number of unanswered TCP SYNs and echo requests to services (a port, or ICMP echo) that have
    /// answered before.
    pub count: u32,
    /// Number of echo requests among all unanswered attempts to the address.
    pub echoes: u32,
    /// Time of the first attempt in `count`, in ns since boot.
    pub first_ns: u64,
    /// Time of the last attempt in `count`, in ns since boot.
    pub last_ns: u64,
    /// When a packet from the address last reset its count of attempts, in ns since boot; 0 for
    /// never.
    pub packet_ns: u64,
    /// How many more answers from the address may add a service to [`ANSWERED`]. Each SYN or ping
    /// adds one, up to 16.
    pub awaited: u64,
}

/// A remote TCP port or ICMP echo [`Service`](crate::data::Service) that has answered this node,
/// even with an RST.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct AnsweredService {
    /// [`Service::id`](crate::data::Service::id).
    pub id: u64,
    /// Tracks the attempts since the service's last answer: 0 if there were none, 1 if there was
    /// one, and otherwise the time of the second, in ns since boot.
    pub unanswered_ns: u64,
}

/// Maps a service ID to its index in [`ANSWERED`].
#[inline(always)]
#[must_use]
pub const fn answered_slot(id: u64) -> u32 {
    (id >> (64 - ANSWERED_SLOTS.ilog2())) as u32
}

/// The index of an address in [`ATTEMPTS`] and `EXPECTED`: a hash of its prefix and its last four
/// bytes, so addresses can collide.
#[inline(always)]
#[must_use]
pub const fn attempts_slot(address: [u8; 16]) -> u32 {
    let [.., a, b, c, d] = address;
    // Many IPv6 server addresses end in `::1`, so hash the prefix too. It is 0 for IPv4-mapped
    // addresses.
    let prefix = u128::from_le_bytes(address) as u64;
    let prefix = (prefix.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32;
    slot(u32::from_be_bytes([a, b, c, d]) ^ prefix, ATTEMPTS_SLOTS)
}

/// The index of a MAC in [`SILENT`]: a hash of its last four bytes, so MACs can collide.
#[inline(always)]
#[must_use]
pub const fn silent_slot([_, _, a, b, c, d]: [u8; 6]) -> u32 {
    slot(u32::from_be_bytes([a, b, c, d]), SILENT_SLOTS)
}

/// Fibonacci hashing, which spreads the consecutive addresses of a subnet evenly.
#[inline(always)]
const fn slot(number: u32, slots: usize) -> u32 {
    number.wrapping_mul(0x9e37_79b1) >> (32 - slots.ilog2())
}

/// An ARP or NDP frame that is reported to userspace: a neighbour's first frame, a frame that
/// failed a check, or a frame with a changed MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct FrameEvent {
    /// Time of the frame, in ns since boot.
    pub at_ns: u64,
    /// The frame's verdict, packed by [`Verdict::pack`](crate::verdict::Verdict::pack).
    pub verdict: u32,
    /// Frame length in bytes, including any stripped VLAN tag but not the FCS.
    pub length: u32,
    /// Index of the interface.
    pub interface_index: u32,
    /// Number of events that this CPU has dropped since its previous event. Always 0 in
    /// `MAC_CHANGES`.
    pub lost: u32,
    /// TPID and TCI of the VLAN tag that the kernel stripped; both 0 for none.
    pub outer_tag: [u16; 2],
    /// Number of valid bytes in `bytes`.
    pub captured: u16,
    /// The frame's [`Direction`], as a number.
    pub direction: u16,
    /// The frame's first bytes, without a stripped VLAN tag.
    pub bytes: [u8; EVENT_BYTES],
}

/// One CPU's rate limit for [`EVENTS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct EventBudget {
    /// The current rate-limit window, in units of 2^30 ns (about a second).
    pub second: u64,
    /// Number of events that the CPU may still report in this second.
    pub left: u32,
    /// Number of events dropped since the last reported event.
    pub lost: u32,
}

/// The read-only settings of a loaded eBPF program. If all fields are zero, the program has no
/// policy, leaves `skb->mark` alone, records frames as ingress and counts failed checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Settings {
    /// [`Policy::bridge_mac`].
    pub bridge_mac: [u8; 6],
    /// [`Policy::gateway_vlan`], host order; 0 for none.
    pub gateway_vlan: u16,
    /// 1 on an uplink: `bridge_mac`, `gateway_vlan` and `node_addresses` are valid. With 0, every
    /// frame is `Undecided`.
    pub policy_set: u8,
    /// 1 when `skb->mark` is to be set to `tag` + decision.
    pub tag_set: u8,
    /// The [`Direction`] to record for frames that the interface receives.
    pub direction: u8,
    /// A [`Validate`].
    pub validate: u8,
    /// The base of `skb->mark`: the number of the frame's [`Decision`] is added to it.
    pub tag: u32,
    /// [`Policy::node_addresses`].
    pub node_addresses: NodeAddresses,
}

impl Settings {
    /// Encodes the settings for the eBPF program. `tag` is the base of `skb->mark`; `None` leaves
    /// the mark alone.
    #[must_use]
    pub fn new(
        direction: Direction,
        policy: Option<&Policy>,
        tag: Option<u32>,
        validate: Validate,
    ) -> Self {
        let node_addresses = policy.map_or(NodeAddresses::NONE, |policy| policy.node_addresses);
        Self {
            bridge_mac: policy.map_or([0; 6], |policy| policy.bridge_mac),
            gateway_vlan: policy.and_then(|policy| policy.gateway_vlan).unwrap_or(0),
            policy_set: u8::from(policy.is_some()),
            tag_set: u8::from(tag.is_some()),
            direction: direction as u8,
            validate: validate as u8,
            tag: tag.unwrap_or(0),
            node_addresses,
        }
    }

    /// The policy that these settings hold, if any.
    #[inline(always)]
    #[must_use]
    pub const fn policy(&self) -> Option<Policy> {
        if self.policy_set == 0 {
            return None;
        }
        Some(Policy {
            bridge_mac: self.bridge_mac,
            gateway_vlan: if self.gateway_vlan == 0 {
                None
            } else {
                Some(self.gateway_vlan)
            },
            node_addresses: self.node_addresses,
        })
    }
}

/// The last frame that a test program has classified on an interface.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct ObservedVerdict {
    /// Number of frames classified so far.
    pub frames: u64,
    /// The last frame's verdict, packed by [`Verdict::pack`](crate::verdict::Verdict::pack).
    pub verdict: u32,
    /// Length of the last frame in bytes, including any stripped VLAN tag but not the FCS.
    pub length: u32,
}

//! Notifies the agent when a path sees no return traffic, and when one of its probes is answered.
//!
//! See [`neighsteer_common::reachability`] for what a path is. A probe is an ARP request or NS that
//! the agent sends to check a neighbour.

use core::{arch::asm, mem, ptr};

use aya_ebpf::{
    bindings::BPF_RB_AVAIL_DATA,
    btf_maps::{Array, HashMap, RingBuf},
    helpers::bpf_ringbuf_query,
    macros::btf_map,
};
use neighsteer_common::{
    data,
    frame::Frame,
    neighbour::MessageRole,
    reachability::{
        Addresses, PATH_REPORTS_BYTES, PATH_SETS, PROBED_MAX_ENTRIES, PathKey, PathSet, REPLACED,
        Report, SENT_ARP, SENT_NDP, Scope, SentFrames, TICK_SHIFT, address,
    },
    verdict::Kind,
};

use crate::{clock, mac_number, recognise::Scratch, settings::mac_and_vlan};

/// Selects the paths to track. Nothing is tracked until the agent writes a non-zero seed.
#[btf_map]
pub(crate) static PATH_SCOPE: Array<Scope, 1> = Array::new();

/// The state of each tracked path, indexed by `PathKey::set`.
#[btf_map]
pub(crate) static PATHS: Array<PathSet, PATH_SETS> = Array::new();

/// Maps each address that the agent is probing to the probed MAC, as a [`mac_number`] that may
/// have the flag [`REPLACED`].
#[btf_map]
static PROBED: HashMap<[u8; 16], u64, PROBED_MAX_ENTRIES> = HashMap::new();

/// The ARP frames and the NDP frames that have left by the uplink.
#[btf_map]
static SENT_FRAMES: Array<SentFrames, 2> = Array::new();

/// The [`Report`] queue that the agent reads.
// The value type is empty because libbpf rejects ring buffers with a non-zero value size.
#[btf_map]
static PATH_REPORTS: RingBuf<[u8; 0], PATH_REPORTS_BYTES> = RingBuf::new();

/// What a packet means for its path.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum PacketRole {
    /// A TCP SYN or an echo request, which calls for a reply, or that reply.
    Attempt,
    /// See [`data::is_refusal`].
    Refusal,
    /// Any other packet.
    Data,
}

impl PacketRole {
    /// Returns the same role. The verifier does not follow a division, so it checks the code that
    /// uses the result once, and not once for each role.
    #[inline(always)]
    #[must_use]
    pub fn hide_from_verifier(self) -> Self {
        let mut number = self as u64;
        // SAFETY: a division by 1 changes nothing, so the number is still that of a role.
        unsafe {
            asm!("{} /= 1", inout(reg) number, options(pure, nomem, nostack));
            mem::transmute::<u8, Self>(number as u8)
        }
    }
}

/// Which end of a packet may be an EgressIP of this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EgressEnd {
    /// Neither end.
    None,
    /// The source.
    Source,
    /// The destination.
    Destination,
}

/// The part of [`PATH_REPORTS`] that a report may use. Half of the ring is reserved for replies
/// from probed MACs, so that a flood cannot make a live MAC appear silent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room {
    Half,
    Whole,
}

/// Records a unicast IP packet to or from the bridge MAC on the gateway VLAN. The frame must not be
/// NDP.
///
/// The direction is derived from the MACs, because a hairpinned packet looks like an incoming one
/// at egress.
///
/// Returns whether the packet was sent on a path without a slot, and where its EgressIP is. Returns
/// `None` if the packet is not tracked.
#[inline(always)]
pub fn note_packet<F: Frame>(frame: &F, role: PacketRole) -> Option<(bool, EgressEnd)> {
    let scope = PATH_SCOPE.get(0).filter(|scope| scope.seed != 0)?;
    let (bridge_mac, vlan) = mac_and_vlan();
    // Load each MAC as an 8-byte word, and shift out the two bytes that belong to the other MAC.
    let destination_mac = u64::from_le_bytes(frame.load(0)?) << 16 >> 16;
    let source_mac = u64::from_le_bytes(frame.load(4)?) >> 16;
    if !data::is_on_vlan(frame, vlan) {
        return None;
    }

    let packet = Addresses::from_frame(frame)?;
    // Accept packets to the bridge MAC, and unicast (bit 0 clear) from it. `mac` is the peer's.
    let is_sent = destination_mac != bridge_mac;
    let (local, mut remote, mac) = if !is_sent {
        (packet.destination, packet.source, source_mac)
    } else if source_mac == bridge_mac && destination_mac & 1 == 0 {
        (packet.source, packet.destination, destination_mac)
    } else {
        return None;
    };
    let subnet = if packet.is_ipv4 {
        &scope.ipv4
    } else {
        &scope.ipv6
    };
    // All off-link destinations behind one MAC share a path.
    if !subnet.contains(remote) {
        remote = packet.unspecified();
    }

    let unanswered = |kind| Report {
        remote,
        local,
        mac,
        kind,
    };
    // Track the path to the neighbour, if enabled, and then the path from the packet's EgressIP.
    // A refusal does not show that the neighbour's MAC is right, but it has reached the EgressIP.
    let mut is_new = false;
    if scope.has_neighbours != 0 && (is_sent || role != PacketRole::Refusal) {
        let key = PathKey::new(scope.seed, remote, mac);
        // A rare sender must not lose a second packet, so its first is reported. TCP repeats its
        // packets soon enough.
        let reports_first = || !data::is_tcp(frame);
        let report = unanswered(Report::UNANSWERED);
        is_new |= note_path(key, is_sent, role, report, reports_first);
    }
    if !subnet.may_be_egress_ip(local) {
        return Some((is_new, EgressEnd::None));
    }
    let key = PathKey::new(scope.seed, local, bridge_mac);
    let report = unanswered(Report::UNANSWERED_SOURCE);
    is_new |= note_path(key, is_sent, role, report, || false);
    let end = if is_sent {
        EgressEnd::Source
    } else {
        EgressEnd::Destination
    };
    Some((is_new, end))
}

/// Records a packet on a path, and queues `report` if the path is unanswered. If `reports_first`
/// agrees, the path's first packet and the first after a pause are reported too. Returns whether the
/// packet was sent on a path without a slot.
#[inline(always)]
fn note_path(
    key: PathKey,
    is_sent: bool,
    role: PacketRole,
    report: Report,
    reports_first: impl FnOnce() -> bool,
) -> bool {
    let Some(set) = PATHS.get_ptr_mut(key.set) else {
        return false;
    };
    // SAFETY: array values are never freed. If two CPUs race, the slot is corrected on the next
    // tick.
    let set = unsafe { &mut *set };
    let now = (clock::now_ns() >> TICK_SHIFT) as u32;
    if !is_sent {
        set.note_received(key.id, now);
        return false;
    }
    // Search the set only once: the verifier follows each combination of slots.
    let (is_new, is_first, is_unanswered) = match set.find(key.id) {
        Some(slot) => {
            let ends_pause = slot.ends_pause(now);
            let is_unanswered = slot.note_sent(role == PacketRole::Attempt, now);
            (false, ends_pause, is_unanswered)
        }
        // A path that finds no free slot is new with each packet, and is not reported.
        None => (true, set.insert(key.id, now), false),
    };
    if is_unanswered || (is_first && reports_first()) {
        queue_report(report, Room::Half);
    }
    is_new
}

/// Counts an ARP or NDP frame that leaves by the uplink, on any VLAN.
#[inline(always)]
pub fn count_sent_frame(kind: Kind, now_ns: u64) {
    let index = match kind {
        Kind::ArpRequest
        | Kind::ArpReply
        | Kind::ArpProbe
        | Kind::ArpAnnouncement
        | Kind::ArpOther => SENT_ARP,
        _ => SENT_NDP,
    };
    if let Some(frames) = SENT_FRAMES.get_ptr_mut(index) {
        // SAFETY: array values are never freed. A frame may go uncounted if two CPUs race.
        unsafe { (*frames).count((now_ns >> TICK_SHIFT) as u32) };
    }
}

/// Whether the agent is probing `mac` only because it used to have `address`.
#[inline(always)]
pub fn is_replaced(address: [u8; 16], mac: [u8; 6]) -> bool {
    // SAFETY: map values remain valid while the program runs.
    let probed_mac = PROBED.get_ptr_mut(address).map(|mac| unsafe { *mac });
    probed_mac == Some(mac_number(mac) | REPLACED)
}

/// Whether `target` is the node's address.
#[inline(always)]
fn is_node_address(target: [u8; 16]) -> bool {
    let [high, low] = address(target);
    let is_node = |node: &[u64; 2]| (high ^ node[0]) | (low ^ node[1]) == 0;
    PATH_SCOPE
        .get(0)
        .is_some_and(|scope| is_node(&scope.ipv4.node) || is_node(&scope.ipv6.node))
}

/// Reports a reply, an announcement or a request for the node from an address that the agent is
/// probing. The frame must be valid and received on the uplink, on the gateway VLAN.
///
/// Returns `None` if nothing was reported.
#[inline(always)]
pub fn note_reply<F: Frame>(scratch: Scratch, frame: &F) -> Option<()> {
    let sender = scratch.sender();
    // SAFETY: map values remain valid while the program runs.
    let probed_mac = unsafe { *PROBED.get_ptr_mut(sender.address)? };
    let headers = scratch.headers()?;
    let kind = match (scratch.verdict()?.kind, sender.role) {
        (_, MessageRole::Reply) if headers.lacks_override(frame) => Report::REPLY_WITHOUT_OVERRIDE,
        (Kind::ArpReply, _) | (Kind::NeighborAdvertisement, MessageRole::Reply) => Report::REPLY,
        (Kind::ArpAnnouncement | Kind::NeighborAdvertisement, _) => Report::ANNOUNCEMENT,
        _ if is_node_address(headers.target_bytes(frame)?) => Report::REQUEST_FOR_NODE,
        _ => return None,
    };
    let mac = mac_number(sender.mac);
    let reply = Report {
        remote: address(sender.address),
        local: [0; 2],
        mac,
        kind,
    };
    let room = if mac == probed_mac & !REPLACED {
        Room::Whole
    } else {
        Room::Half
    };
    queue_report(reply, room)
}

/// Queues a report. Returns `None` if the report was dropped.
#[inline(always)]
fn queue_report(report: Report, room: Room) -> Option<()> {
    let ring = ptr::from_ref(&PATH_REPORTS).cast_mut().cast();
    // SAFETY: `ring` points to a ring buffer, and the helper only reads from it.
    let unread_bytes = unsafe { bpf_ringbuf_query(ring, BPF_RB_AVAIL_DATA.into()) };
    if room == Room::Half && unread_bytes > PATH_REPORTS_BYTES as u64 / 2 {
        return None;
    }
    let mut entry = PATH_REPORTS.reserve_untyped::<Report>(0)?;
    entry.write(report);
    entry.submit(0);
    Some(())
}

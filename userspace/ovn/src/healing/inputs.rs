//! What healing reads of the node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::reachability::{PathSlot, TICK_SHIFT};

use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
    model::topology::BridgeGroup,
};

/// The time from the first unanswered packet to the first probe, ms.
const DELAY_FIRST_PROBE_MS: u64 = 1_000;
/// The time that the latest packet has for its answer, ms.
const ANSWER_MS: u64 = 200;
/// A packet that comes this long after the first unanswered one is no retransmission, ms.
const RETRANSMISSION_MS: u64 = 2_500;
/// A path without a packet for this long is no longer in use, ms.
const IDLE_MS: u64 = 10_000;

/// The packets to an address at a MAC. The unspecified address stands for all off-link addresses of its family, and the
/// bridge's MAC for the packets from an address of this node.
pub type Path = (IpAddr, Mac);

/// The IP packets of a [`Path`], as the eBPF program has seen them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub(super) sent: Millis,
    pub(super) answered: Option<Millis>,
    /// The number of incoming packets. A burst counts as one.
    pub(super) answers: u32,
    /// The time of the first unanswered packet, unless a packet has come back since.
    pub(super) silent_since: Option<Millis>,
}

impl From<PathSlot> for Traffic {
    fn from(slot: PathSlot) -> Self {
        let at = |tick: u32| Millis((u64::from(tick) << TICK_SHIFT) / 1_000_000);
        Self {
            sent: at(slot.sent),
            answered: (slot.answered > 0).then(|| at(slot.answered)),
            answers: slot.answers,
            silent_since: (slot.silent_since > slot.answered).then(|| at(slot.silent_since)),
        }
    }
}

impl Traffic {
    /// Whether the path is still in use, and nothing has come back after `since`.
    pub(super) fn is_still_silent(&self, since: Millis, now: Millis) -> bool {
        self.silent_since == Some(since) && now.since(self.sent) < IDLE_MS
    }
}

/// When to send the first probe for a path that is silent `since`, and has had a further packet `now`.
pub(super) fn end_of_delay(since: Millis, now: Millis) -> Millis {
    if now.since(since) > RETRANSMISSION_MS {
        now.after(DELAY_FIRST_PROBE_MS)
    } else {
        since.after(DELAY_FIRST_PROBE_MS).max(now.after(ANSWER_MS))
    }
}

/// An ARP or NDP frame that has named an unexpected MAC for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherClaim {
    /// The MAC in the frame.
    pub mac: Mac,
    /// The time of the last such frame.
    pub at: Millis,
    /// Whether the sender is behind another port of the bridge than the uplink, so that its replies are not reported.
    pub is_local: bool,
}

/// The part of the agent that needs to know whether a MAC still answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// The mirror, after a stray frame.
    Mirror,
    /// The static bindings, after another MAC has claimed a node's address.
    StaticBindings,
}

/// The current state of one bridge and its routers.
pub trait Node {
    /// The bridge and its routers.
    fn group(&self) -> &BridgeGroup;
    /// Whether this agent's mirror corrects the routers' rows.
    fn is_mirrored(&self) -> bool;
    /// Whether each reply is copied to all routers.
    fn fans_out(&self) -> bool;
    /// The packets of a path; the default for an unknown path.
    fn traffic(&self, path: Path) -> Traffic;
    /// The next hops of the routers' routes and policies.
    fn next_hops(&self) -> BTreeSet<IpAddr>;
    /// The MACs to which any router may send its packets for a neighbour.
    fn macs_in_use(&self, ip: IpAddr) -> BTreeSet<Mac>;
    /// The MAC in each router's `MAC_Binding` row for a neighbour, by the router's port on the bridge.
    fn rows(&self, ip: IpAddr) -> BTreeMap<OfPort, Mac>;
    /// Whether this node answers ARP requests or NS for an address other than its node address.
    fn is_egress_ip(&self, ip: IpAddr) -> bool;
    /// The latest frame that has named another MAC than `mac` for an address.
    fn other_claim(&self, ip: IpAddr, mac: Mac) -> Option<OtherClaim>;
    /// Whether a [`Requester`] still waits for the result of a probe.
    fn awaits(&self, ip: IpAddr, mac: Mac) -> bool;
}

//! Inputs to the healer, beyond those of its neighbour table.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::{
    ids::{Mac, OfPort},
    peers::Summary,
    reachability::PathSlot,
};

use super::Assignment;
use crate::{
    base::time::Millis,
    model::topology::BridgeGroup,
    neighbours::{Traffic, View},
};

/// Whether a batch of frames was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendResult {
    /// ovs-vswitchd processed the packet-outs.
    Sent,
    /// The frames may not have been sent, so their probes start again.
    Failed,
}

/// The times in the [`Summary`] of an EgressIP's peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peers {
    pub(super) fell_silent_at: Millis,
    pub(super) awaited_at: Millis,
    pub(super) resumed_at: Millis,
    pub(super) outage_began_at: Millis,
}

impl From<PathSlot> for Peers {
    fn from(slot: PathSlot) -> Self {
        let summary = Summary::load(slot);
        Self {
            fell_silent_at: Traffic::time_of_tick(summary.fell_silent),
            awaited_at: Traffic::time_of_tick(summary.awaited),
            resumed_at: Traffic::time_of_tick(summary.resumed),
            outage_began_at: Traffic::time_of_tick(summary.outage_began),
        }
    }
}

/// The current state of one bridge and its routers.
pub trait Node: View {
    /// The bridge and its routers.
    fn group(&self) -> &BridgeGroup;
    /// Whether this agent steers the bridge, so that its mirror corrects the routers' rows.
    fn is_steering(&self) -> bool;
    /// Returns how many routers receive each reply.
    fn copies_per_reply(&self) -> usize;
    /// Returns the MAC in each router's `MAC_Binding` row for `ip`, keyed by bridge port.
    fn row_macs(&self, ip: IpAddr) -> BTreeMap<OfPort, Mac>;
    /// Whether this node answers ARP requests or NS for an address other than its node address.
    fn is_egress_ip(&self, ip: IpAddr) -> bool;
    /// Whether a node has `mac`, according to its Node or `UplinkState` object.
    fn is_node_mac(&self, mac: Mac) -> bool;
    /// Returns what the eBPF program knows of the peers of the EgressIP `ip`.
    fn peers(&self, ip: IpAddr) -> Option<Peers>;
    /// Returns what the cluster says about `ip`, or `None` until EgressIPs that were requested at
    /// `since` or later have arrived.
    fn assignment(&self, ip: IpAddr, since: Millis) -> Option<Assignment>;
    /// Returns whether ovnkube drops its own announcements, or `None` until flows that were requested
    /// at `since` or later have arrived.
    fn drops_announcements(&self, since: Millis) -> Option<bool>;
    /// Returns how many ARP frames, or for an IPv6 address NDP frames, have recently left by the
    /// uplink in each tick of the eBPF program. These include the healer's own frames.
    fn sent_frames(&self, family_of: IpAddr) -> Vec<(Millis, u32)>;
}

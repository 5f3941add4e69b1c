//! Short-lived flows that rewrite the Ethernet destination.
//!
//! A [`Rewrite::Once`] flow sends a packet on a detour through a second table, where a
//! [`Rewrite::Destination`] flow may change its MAC. The packet then returns to the first table and
//! is forwarded as usual.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use crate::matching::Match;

/// The action of a [`RewriteFlow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rewrite {
    /// Resubmits a packet to the given table, and then to the flow's own table. The flow matches
    /// `reg15=0` and sets that register, so no packet matches such a flow twice. Without `dl_vlan`,
    /// it matches only untagged packets.
    ///
    /// If the given table is the flow's own, there is only one resubmit, and the packet bypasses
    /// the other `Once` flows.
    Once(u8),
    /// Sets the Ethernet destination.
    Destination(Mac),
    /// Does nothing, which exempts matching packets from lower-priority rewrite flows.
    Keep,
}

/// One of a set of flows that rewrite destination MACs, for example after a failover. Expires after
/// a hard timeout.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RewriteFlow {
    /// The flow's table.
    pub table: u8,
    /// The flow's priority.
    pub priority: u16,
    /// The packets that the flow applies to.
    pub matches: Match,
    /// An additional match on the IP destination: a network address and its prefix length.
    pub destination: Option<(IpAddr, u8)>,
    /// What the flow does with a packet.
    pub action: Rewrite,
    /// The flow expires this many seconds after it was last written.
    pub hard_timeout: u16,
}

//! Short-lived flows that rewrite the Ethernet destination.

use std::net::IpAddr;

use crate::{Mac, Match};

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
    /// No action. The flow exempts its packets from the rewrite flows of lower priority.
    Keep,
}

/// One of the flows that together replace the destination MAC of packets, as after a failover. It has a hard timeout.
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
    /// Seconds from the last write until the switch deletes the flow.
    pub hard_timeout: u16,
}

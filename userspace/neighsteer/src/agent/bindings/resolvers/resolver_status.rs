//! Resolver state and drop counters, as exposed through `status` and the metrics.

use neighsteer_ovn::resolving::resolver::Counters;
use serde::Serialize;

/// The state of one bridge's resolver.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Status {
    /// Whether the agent holds the lease for follower requests.
    pub(crate) lease: bool,
    /// Whether the agent holds the lease for broadcast request packet-ins.
    pub(crate) broadcast_packet_ins: bool,
    #[serde(flatten)]
    pub(crate) counters: Counters,
    /// Packet-ins dropped by the agent's own OpenFlow meters.
    pub(crate) metered_packet_ins: u64,
    /// MAC changes lost because the eBPF ring buffer was full or they were read too late.
    pub(crate) lost_mac_changes: u64,
    /// Packet-outs dropped because ovs-vswitchd was not keeping up.
    pub(crate) dropped_packet_outs: u64,
    /// `MAC_Binding` events that were dropped because the resolver's queue was full.
    pub(crate) dropped_row_events: u64,
    /// Whether the bridge has been unreachable over OpenFlow for at least `OUTAGE_THRESHOLD`.
    #[serde(skip)]
    pub(super) is_down: bool,
}

//! A resolver's state, for `status` and the metrics.

use neighsteer_ovn::resolver::Counters;
use serde::Serialize;

/// The state of one bridge's resolver.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Status {
    /// Whether the agent renews the lease for the followers' requests.
    pub(crate) lease: bool,
    /// Whether the agent renews the lease for packet-ins of broadcast requests.
    pub(crate) broadcast_packet_ins: bool,
    #[serde(flatten)]
    pub(crate) counters: Counters,
    /// Packet-ins that the agent's own OpenFlow meters on the bridge have dropped.
    pub(crate) metered_packet_ins: u64,
    /// Changed MACs that found the eBPF program's ring buffer full, or were read too late.
    pub(crate) lost_mac_changes: u64,
    /// Packet-outs that were dropped because ovs-vswitchd had not read the earlier ones.
    pub(crate) dropped_packet_outs: u64,
    /// `MAC_Binding` events that were dropped because the resolver's queue was full.
    pub(crate) dropped_row_events: u64,
    /// Whether the bridge has accepted no OpenFlow connection for at least `OUTAGE`.
    #[serde(skip)]
    pub(super) is_down: bool,
}

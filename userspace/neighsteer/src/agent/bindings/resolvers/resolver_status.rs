//! A resolver's state, for `status` and the metrics.

use neighsteer_ovn::resolver::Counters;
use serde::Serialize;

use crate::agent::api::metrics::{
    BROADCAST_PACKET_INS, RESOLVER_DROPS, RESOLVER_LEASE, RESOLVER_REQUESTS, Samples,
};

/// The state of one bridge's resolver.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Status {
    /// Whether the agent renews the lease for the followers' requests.
    pub(super) lease: bool,
    /// Whether the agent renews the lease for packet-ins of broadcast requests.
    pub(super) broadcast_packet_ins: bool,
    #[serde(flatten)]
    pub(super) counters: Counters,
    /// Packet-ins that the bridge's meters have dropped.
    pub(super) metered_packet_ins: u64,
    /// Changed MACs that found the eBPF program's ring buffer full.
    pub(super) lost_mac_changes: u64,
    /// Packet-outs that were dropped because ovs-vswitchd had not read the earlier ones.
    pub(super) dropped_packet_outs: u64,
    /// Row events that found the resolver's queue full.
    pub(super) dropped_row_events: u64,
    /// Whether the bridge has accepted no connection for long.
    #[serde(skip)]
    pub(super) is_down: bool,
}

impl Status {
    /// Adds the metrics of a bridge.
    #[expect(clippy::cast_precision_loss, reason = "metrics are floating-point")]
    pub(crate) fn sample(&self, bridge: &str, samples: &mut Samples) {
        let counters = self.counters;
        samples.add(RESOLVER_LEASE, [bridge], self.lease.into());
        samples.add(
            BROADCAST_PACKET_INS,
            [bridge],
            self.broadcast_packet_ins.into(),
        );
        for (outcome, count) in [
            ("sent", counters.sent),
            ("merged", counters.merged),
            ("answered", counters.answered),
            ("repeated", counters.repeated),
            ("bypassed", counters.bypassed),
        ] {
            samples.add(RESOLVER_REQUESTS, [bridge, outcome], count as f64);
        }
        for (kind, count) in [
            ("waiting-request", counters.displaced),
            ("request-report", counters.unreported_requests),
            ("mac-report", counters.unreported_claims),
            ("packet-in", self.metered_packet_ins),
            ("mac-change", self.lost_mac_changes),
            ("packet-out", self.dropped_packet_outs),
            ("row-event", self.dropped_row_events),
        ] {
            samples.add(RESOLVER_DROPS, [bridge, kind], count as f64);
        }
    }
}

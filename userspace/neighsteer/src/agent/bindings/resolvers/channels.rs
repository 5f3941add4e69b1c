//! Messages and channels connecting the driver to the per-bridge resolver tasks.

use std::sync::Arc;

use neighsteer_ovn::{
    model::topology::BridgeGroup,
    resolving::resolver::{Report, RowEvent},
};
use tokio::sync::{mpsc, watch};

use super::resolver_status::Status;
use crate::agent::ebpf::attach::MacChangeRing;

/// An event sent from a resolver to the driver.
#[derive(Debug)]
pub(crate) enum ResolverEvent {
    /// Follower requests and neighbour MAC claims seen on the given bridge since the last report.
    Report(Arc<str>, Report),
    /// A bridge's OpenFlow connections have been down for `OUTAGE_THRESHOLD`, or have since
    /// recovered.
    ConnectionChanged,
}

/// Agent state that a resolver depends on. Any change triggers a lease renewal.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Setup {
    pub(super) group: Arc<BridgeGroup>,
    /// Whether the mirror is connected and holds its lock, and steering is not suspended.
    pub(super) can_write: bool,
    /// Whether requests for the node would reach only the source without steering.
    pub(super) manager_filters_requests: bool,
    /// The ring buffer through which the uplink's eBPF program reports MAC changes, if any.
    pub(super) mac_change_ring: Option<MacChangeRing>,
    /// Total number of flows the agent has added to the bridge. Leases disappear along with our
    /// flows, so a change here triggers an immediate renewal.
    pub(super) flows_added: u64,
}

/// The driver's end of the channels to one bridge's task.
#[derive(Debug)]
pub(super) struct BridgeHandle {
    /// Dropping this sender stops the bridge's task.
    pub(super) setup: watch::Sender<Setup>,
    pub(super) row_events: mpsc::Sender<RowEvent>,
    pub(super) status: watch::Sender<Status>,
}

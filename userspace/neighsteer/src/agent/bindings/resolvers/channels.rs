//! What the driver and a bridge's resolver send each other.

use std::sync::Arc;

use neighsteer_ovn::resolver::{Report, RowEvent};
use tokio::sync::{mpsc, watch};

use super::resolver_status::Status;
use crate::{agent::ebpf::attach::Reporting, topology::BridgeGroup};

/// What the resolvers report.
#[derive(Debug)]
pub(crate) enum ResolverEvent {
    /// The followers' requests and the neighbours' MAC claims on the named bridge since its last report.
    Report(Arc<str>, Report),
    /// A bridge's OpenFlow connections have been down for `OUTAGE`, or are up again after that.
    Connection,
}

/// What a bridge's resolver needs of the rest of the agent. The leases are renewed after each change.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Setup {
    pub(super) group: Arc<BridgeGroup>,
    /// Whether the mirror has its connection and its lock, and steering is not suspended.
    pub(super) can_write: bool,
    /// Whether requests for the node would reach only the source without steering.
    pub(super) filters_requests: bool,
    pub(super) reporting: Option<Reporting>,
    /// How many flows the agent has added to the bridge so far. A change renews the leases at once, because they vanish
    /// together with our flows.
    pub(super) flows_added: u64,
}

#[derive(Debug)]
pub(super) struct Bridge {
    /// Dropping this sender ends the bridge's task.
    pub(super) setup: watch::Sender<Setup>,
    pub(super) from_mirror: mpsc::Sender<RowEvent>,
    pub(super) status: watch::Sender<Status>,
}

//! Describes the writes needed to make a bridge match its plan, as computed by a reconciliation
//! pass.
//!
//! The *manager* is ovnkube-node. The *steering lease* is a flow with a short timeout that the
//! agent keeps renewing. If it expires, Open vSwitch deletes our steering flows. The *fallback*
//! flows then keep ARP and NDP reaching every router.

use std::{collections::BTreeMap, fmt};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{changes::FlowChanges, flow::Flow};
use neighsteer_ovn::steering::plan::{LEASE_COOKIE, ManagerBehaviours, ServiceFlows};

use crate::agent::state::{BridgeState, FdbEntry};

/// One change to a bridge's static FDB entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FdbWrite {
    /// Adds an entry, replacing any with the same MAC and VLAN.
    Add(FdbEntry),
    /// Removes an entry.
    Delete(FdbEntry),
}

impl fmt::Display for FdbWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, FdbEntry { mac, vlan, port }) = match self {
            Self::Add(entry) => ("add", entry),
            Self::Delete(entry) => ("delete", entry),
        };
        write!(f, "{verb} the static entry {mac} in VLAN {vlan} to {port}")
    }
}

/// The changes needed to make a bridge match its plan.
#[derive(Debug, Default)]
pub(crate) struct Difference {
    /// The flows to add and delete. If a foreign flow has the same table, priority and match as one
    /// of ours, it is kept and all our flows are deleted.
    pub(crate) flows: FlowChanges,
    /// The no-flood flags to set (`true`) or clear, by port.
    pub(crate) no_flood: BTreeMap<OfPort, bool>,
    /// The IDs of our meters to delete; empty while any steering flow is wanted. Meters remain when
    /// a manager removes our flows.
    pub(crate) meters: Vec<u32>,
    /// All wanted flows for service addresses, installed or not.
    pub(crate) services: ServiceFlows,
    /// Changes to the fallback flows, to the flows that mask them while the agent runs, and to the
    /// steering lease.
    pub(crate) fallback: FlowChanges,
    /// Every flow that steering needs on this bridge, even if it is not installed or is being
    /// withdrawn.
    pub(crate) wanted: Vec<Flow>,
    /// The ovnkube-node behaviour inferred from the bridge's flows.
    pub(crate) manager: ManagerBehaviours,
    /// Number of flows read during the comparison.
    pub(crate) flows_read: usize,
    /// How many ports should have no-flood.
    pub(crate) no_flood_ports: usize,
    /// The write that adds the wanted static FDB entry, if it is missing.
    pub(super) fdb_addition: Option<FdbWrite>,
    /// Writes that undo our static FDB entries. Each is an `Add` if there is a previous entry to
    /// restore, or a `Delete` otherwise.
    pub(super) fdb_reverts: Vec<FdbWrite>,
    /// Whether another program steers the bridge.
    pub(super) taken_over: bool,
    /// With `--flows complete`, a description of OVN-Kubernetes' flows if the bridge has any.
    pub(super) ovnkube_flows: Option<String>,
    /// Whether the bridge still lacks ovnkube-node's flows.
    pub(super) awaits_manager: bool,
    /// The bridge's record in the state file once this difference is applied.
    pub(super) record: BridgeState,
}

impl Difference {
    /// Returns `true` if there is nothing to write. This may also be the case while standing down
    /// or waiting for ovnkube-node.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.flows.is_empty()
            && self.fallback.is_empty()
            && self.meters.is_empty()
            && self.no_flood.is_empty()
            && self.fdb_addition.is_none()
            && self.fdb_reverts.is_empty()
    }

    /// Whether the steering lease is to be deleted.
    pub(super) fn deletes_lease(&self) -> bool {
        self.fallback
            .delete
            .iter()
            .any(|flow| flow.cookie == LEASE_COOKIE)
    }

    /// Merges the regular and fallback flow changes. Any addition also re-adds the steering lease,
    /// because it may have expired since the comparison and flows added without it would never be
    /// deleted.
    pub(crate) fn all_flows(&self) -> FlowChanges {
        let mut all = self.flows.clone();
        all.delete.extend_from_slice(&self.fallback.delete);
        all.add.extend_from_slice(&self.fallback.add);
        if !all.add.is_empty() {
            let is_lease = |flow: &&Flow| flow.cookie == LEASE_COOKIE;
            all.add.retain(|flow| !is_lease(&flow));
            all.add.extend(self.wanted.iter().filter(is_lease).cloned());
        }
        all
    }

    /// Whether our flows must be removed regardless of the plan.
    pub(crate) fn must_withdraw_flows(&self) -> bool {
        self.awaits_manager || self.ovnkube_flows.is_some() || self.stands_down()
    }

    /// Changes to static FDB entries.
    pub(crate) fn fdb(&self) -> impl Iterator<Item = &FdbWrite> {
        self.fdb_addition.iter().chain(&self.fdb_reverts)
    }

    /// Whether installation is on hold until ovnkube-node has installed its flows.
    #[must_use]
    pub(crate) const fn awaits_manager(&self) -> bool {
        self.awaits_manager
    }

    /// Whether the agent should stand down because another program steers the bridge or has a flow
    /// with the same table, priority and match as ours.
    #[must_use]
    pub(crate) fn stands_down(&self) -> bool {
        self.taken_over || !self.flows.foreign.is_empty()
    }
}

//! Tracks each bridge's steering status and counters, and logs every status transition once.
//!
//! A *pass* is one attempt to reconcile a bridge with its plan. The agent *stands down*, removing
//! its own flows, when another program steers the bridge.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_ovn::steering::plan::{MANAGER_COOKIE, MAX_SERVICE_ADDRESSES};
use serde::{Deserialize, Serialize};

use crate::agent::{
    errors::format_error_chain,
    model::DesiredBridge,
    steering::reconcile::{AwaitsManager, Difference, Managed as ManagedByOvnkube},
};

/// The steering status of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BridgeSteering {
    /// The bridge's name.
    pub(crate) bridge: String,
    /// Whether the last pass succeeded. This is also `true` when the agent is standing down and has
    /// not installed its plan.
    pub(crate) converged: bool,
    /// Whether the agent is standing down because another program steers the bridge.
    pub(crate) standing_down: bool,
    /// Whether installation is on hold until ovnkube-node has installed its flows.
    pub(crate) waits_for_manager: bool,
    /// Whether another program is undoing our changes faster than the rate limit lets us repair
    /// them.
    pub(crate) contended: bool,
    /// Whether the flow and port monitors are connected, so that changes are noticed at once.
    pub(crate) watched: bool,
    /// How many flows the agent wants on the bridge.
    pub(crate) flows: usize,
    /// Number of service addresses for which our flows keep ARP requests and NS away from the
    /// followers.
    pub(crate) service_addresses: usize,
    /// How many service addresses exceed `MAX_SERVICE_ADDRESSES`. ARP requests and NS for them
    /// reach every gateway router.
    pub(crate) service_addresses_over_max: usize,
    /// Service addresses whose requests bypass all gateway routers, including the source.
    /// Gratuitous ARP is exempt.
    #[serde(skip)]
    pub(crate) bypassed: Arc<BTreeSet<IpAddr>>,
    /// How many ports should have no-flood set.
    pub(crate) no_flood_ports: usize,
    /// Comparisons with the plan since startup.
    pub(crate) checks: u64,
    /// Flows added since startup.
    pub(crate) flows_added: u64,
    /// Flows we have deleted since startup.
    pub(crate) flows_deleted: u64,
    /// Our flows deleted or modified by other programs since startup.
    pub(crate) flows_lost: u64,
    /// No-flood flags changed since startup.
    pub(crate) flags_changed: u64,
    /// Static FDB entries added or removed since startup.
    pub(crate) fdb_changed: u64,
    /// Other programs' flows that have the same table, priority and match as ours. The agent never
    /// modifies them.
    pub(crate) foreign_flows: Vec<String>,
    /// Failed passes since startup, excluding passes spent waiting for ovnkube-node's flows.
    pub(crate) failures: u64,
    /// The error from the last pass, which may just be that we are waiting for ovnkube-node. `None`
    /// on success.
    pub(crate) last_error: Option<String>,
    /// The desired state applied by the last successful pass.
    #[serde(skip)]
    pub(crate) done: Option<DesiredBridge>,
}

impl BridgeSteering {
    /// Whether the agent has stepped aside for OVN-Kubernetes' own steering, and not for a stray flow.
    pub(crate) fn is_left_to_ovnkube(&self) -> bool {
        let cookie = format!("cookie={MANAGER_COOKIE},");
        !self.foreign_flows.is_empty()
            && self
                .foreign_flows
                .iter()
                .all(|flow| flow.starts_with(&cookie))
    }

    /// Returns `true` if there is nothing to report, as is usual for br-int. An idle bridge has
    /// converged, is not steered by anyone, and has had no flow, flag or FDB changes from the agent
    /// since startup.
    #[must_use]
    pub(crate) const fn is_idle(&self) -> bool {
        let change_count =
            self.flows_added + self.flows_deleted + self.flags_changed + self.fdb_changed;
        self.converged && !self.standing_down && self.flows == 0 && change_count == 0
    }

    /// Updates this status and its counters from the result of reconciling the bridge, and logs
    /// what changed.
    pub(crate) fn record_pass(
        &mut self,
        desired: &DesiredBridge,
        result: anyhow::Result<Difference>,
    ) {
        self.checks += 1;
        self.converged = result.is_ok();
        self.waits_for_manager = result
            .as_ref()
            .is_err_and(|error| error.is::<AwaitsManager>());
        match result {
            Ok(changes) => self.record_success(desired, &changes),
            Err(error) => self.record_failure(&error),
        }
    }

    fn record_failure(&mut self, error: &anyhow::Error) {
        let bridge = &self.bridge;
        let message = format_error_chain(&**error);
        if self.last_error.as_ref() != Some(&message) {
            tracing::warn!(bridge, error = %message, "a bridge has not converged");
        }
        if self.waits_for_manager || error.is::<ManagedByOvnkube>() {
            // In both cases, the pass has removed our flows and flags.
            self.flows = 0;
            self.no_flood_ports = 0;
            self.service_addresses = 0;
            self.service_addresses_over_max = 0;
            self.bypassed = Arc::default();
        }
        if self.waits_for_manager {
            self.standing_down = false;
            self.foreign_flows.clear();
        } else {
            self.failures += 1;
        }
        self.last_error = Some(message);
    }

    fn record_success(&mut self, desired: &DesiredBridge, changes: &Difference) {
        let bridge = &self.bridge;
        let flows = &changes.flows;
        let no_flood = &changes.no_flood;
        let fdb_changed = changes.fdb().count();
        if !changes.is_empty() {
            tracing::info!(
                bridge,
                flows_added = flows.add.len(),
                flows_deleted = flows.delete.len(),
                flags_changed = no_flood.len(),
                fdb_changed,
                "bridge changed"
            );
        }

        let stands_down = changes.stands_down();
        self.foreign_flows = flows.foreign.iter().map(ToString::to_string).collect();
        let was_standing_down = self.standing_down;
        if stands_down && !was_standing_down {
            if let Some(theirs) = self.foreign_flows.first() {
                tracing::warn!(
                    bridge,
                    flows = self.foreign_flows.len(),
                    theirs,
                    "another program steers this bridge: standing down and removing our flows"
                );
            } else {
                tracing::info!(
                    bridge,
                    "OVN-Kubernetes steers this bridge, because its own feature gate is on"
                );
            }
        } else if was_standing_down && !stands_down {
            if desired.plan.flows.is_empty() {
                tracing::info!(bridge, "OVN-Kubernetes no longer steers this bridge");
            } else {
                tracing::info!(bridge, "the other program's flows are gone: steering again");
            }
        }
        if self.last_error.take().is_some() {
            tracing::info!(bridge, "bridge converged again");
        }

        self.flows_added += flows.add.len() as u64;
        self.flows_deleted += flows.delete.len() as u64;
        self.flags_changed += no_flood.len() as u64;
        self.fdb_changed += fdb_changed as u64;
        self.standing_down = stands_down;

        let services = &changes.services;
        if services.over_max > 0 && self.service_addresses_over_max == 0 {
            tracing::warn!(
                bridge,
                max = MAX_SERVICE_ADDRESSES,
                over_max = services.over_max,
                "too many service addresses: ARP requests and NS for those over the limit reach \
                 every gateway router; `neighsteer audit` lists their flows"
            );
        }
        self.service_addresses = services.addresses;
        self.service_addresses_over_max = services.over_max;
        self.bypassed = Arc::new(services.bypassed.clone());
        self.flows = if stands_down {
            0
        } else {
            desired.plan.flows.len() + services.flows.len()
        };
        self.no_flood_ports = changes.no_flood_ports;
        if self.done.as_ref() != Some(desired) {
            self.done = Some(desired.clone());
        }
    }

    /// Sets `contended`, and logs when contention begins or ends.
    pub(crate) fn set_contended(&mut self, contended: bool) {
        let bridge = &self.bridge;
        if contended && !self.contended {
            tracing::warn!(
                bridge,
                flows_lost = self.flows_lost,
                "our flows are being removed more than 20 times a second, which is as often as we \
                 restore them; does another program manage this bridge?"
            );
        } else if !contended && self.contended {
            tracing::info!(bridge, "the bridge is no longer contended");
        }
        self.contended = contended;
    }
}

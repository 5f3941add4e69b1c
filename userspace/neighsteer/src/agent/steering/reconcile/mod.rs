//! A single reconciliation pass. It compares a bridge with its plan and writes only what differs.
//!
//! The *manager* is ovnkube-node, which owns the bridge's other flows. The *steering lease* is a
//! flow with a short timeout that the agent keeps renewing. If it expires, Open vSwitch deletes our
//! steering flows. The *fallback* flows then keep ARP and NDP reaching every router.

mod bridge;
mod difference;
mod fdb;
mod flags;

use anyhow::Context as _;
pub(crate) use bridge::Bridge;
pub(crate) use difference::{Difference, FdbWrite};
use neighsteer_openflow::{
    error::SwitchError,
    flow::{Action, Flow, InstalledFlow},
    matching::Match,
    switch::Switch,
};
use neighsteer_ovn::{
    mirroring::shared_lookup,
    steering::plan::{
        self, BridgePlan, COOKIE, FALLBACK_COOKIE, Install, LEASE_COOKIE, MANAGER_COOKIE,
        ManagerBehaviours, OVERRIDE_COOKIE, ServiceFlows, awaits_manager, fallback_diff,
        is_steered_by_others, is_steering, manager_flows,
    },
};

use super::pending_repairs::covering_matches;
use crate::agent::{config::Config, model::Model, state::BridgeState};

/// The error for `--flows complete` on a bridge that OVN-Kubernetes manages.
#[derive(Debug, thiserror::Error)]
#[error(
    "bridge {bridge} is managed by OVN-Kubernetes ({flows}): use `--flows overlay` instead of \
     `--flows complete`"
)]
pub(crate) struct Managed {
    /// The bridge's name.
    pub(crate) bridge: String,
    /// Describes the OVN-Kubernetes flows found on the bridge.
    pub(crate) flows: String,
}

/// Returned until ovnkube-node has installed its flows on the default network's bridge. The agent
/// installs nothing there in the meantime; see [`awaits_manager`].
#[derive(Debug, thiserror::Error)]
#[error(
    "waiting for the flows of ovnkube-node, since ours would prevent it from installing port security at startup. If they do not \
     appear, check ovnkube-node; on a bridge without a manager, use `--flows complete`"
)]
pub(crate) struct AwaitsManager;

/// Why a bridge is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A regular pass of the running agent.
    Agent,
    /// `cleanup` also clears harmful no-flood flags on a bridge that shows no other trace of an
    /// agent.
    Cleanup,
}

/// Checks at startup that `--flows complete` is not used on a bridge managed by OVN-Kubernetes.
/// Unresponsive bridges are checked later by the steering task.
///
/// # Errors
/// Returns the first managed bridge found.
pub(crate) async fn reject_complete_flows_on_managed_bridges(
    model: &Model,
    config: &Config,
    switch: &Switch,
) -> Result<(), Managed> {
    if config.install == Install::Complete {
        for group in &model.topology().groups {
            if let Ok(installed) = switch.dump_flows(&group.bridge, None).await
                && let Some(flows) = manager_flows(&installed)
            {
                let bridge = group.bridge.to_string();
                return Err(Managed { bridge, flows });
            }
        }
    }
    Ok(())
}

impl Bridge<'_> {
    /// Reconciles the bridge with its plan and returns the changes made. An empty plan removes
    /// everything we installed. If another program steers the bridge, only our flows are removed.
    ///
    /// # Errors
    /// Fails if a switch or state file operation fails. Changes already made are kept, and the next
    /// pass picks up from there. Also fails with [`Managed`] if `--flows complete` is used on a
    /// managed bridge, and while the bridge [awaits its manager](Difference::awaits_manager).
    pub(crate) async fn converge(&self) -> anyhow::Result<Difference> {
        self.write(self.compare().await?).await
    }

    /// The second half of [`Self::converge`]: writes the result of a comparison, and returns it.
    pub(crate) async fn write(&self, difference: Difference) -> anyhow::Result<Difference> {
        self.apply(&difference)
            .await
            .with_context(|| format!("cannot steer on bridge {}", self.name))?;
        if let Some(flows) = difference.ovnkube_flows {
            let bridge = self.name.to_owned();
            return Err(Managed { bridge, flows }.into());
        }
        if difference.awaits_manager {
            return Err(AwaitsManager.into());
        }
        Ok(difference)
    }

    /// Compares the bridge with its plan. Writes nothing.
    ///
    /// # Errors
    /// If the switch does not answer.
    pub(crate) async fn compare(&self) -> anyhow::Result<Difference> {
        self.compare_for(Purpose::Agent).await
    }

    /// Like [`Self::compare`], but with an explicit `purpose`.
    pub(crate) async fn compare_for(&self, purpose: Purpose) -> anyhow::Result<Difference> {
        self.compute_difference(purpose)
            .await
            .with_context(|| format!("cannot read bridge {}", self.name))
    }

    async fn compute_difference(&self, purpose: Purpose) -> anyhow::Result<Difference> {
        let record = self.state.bridge(self.name);
        let (ours, theirs) = tokio::try_join!(
            self.dump_own_flows(),
            self.dump_foreign_flows(&record, purpose)
        )?;
        let has_own_flows = !ours.is_empty();
        let flows_to_withdraw = plan::diff(&[], &ours).delete;
        let installed: Vec<_> = ours.into_iter().chain(theirs).collect();
        let manager = ManagerBehaviours::from_flows(&installed);

        // Adapt the plan to this release of ovnkube-node, and add the flows for services.
        let mut plan = self.desired.plan.adapted_to(&manager);
        let has_plan = !plan.flows.is_empty();
        let services = plan.service_flows(&installed);
        let wanted = services.appended_to(&plan.flows);
        let mut flows = plan::diff(&wanted, &installed);
        if flows.add.is_empty() && flows.foreign.is_empty() {
            flows.add = self.flows_without_meter(&wanted).await?;
        }

        // Fallback flows take over if the agent crashes, so they are only useful as lasting flows,
        // which survive ovnkube-node's periodic syncs.
        let mut fallback = Vec::new();
        if self.switch.has_lasting_flows() {
            fallback = plan.flows_for_crash(&manager);
        } else if manager.relies_on_floods() {
            // ovnkube-node would delete non-lasting fallback flows, and without them the flags
            // would cut off the followers.
            plan.no_flood.clear();
        }

        let conflicting_flows = &flows.foreign;
        let taken_over = conflicting_flows.iter().any(is_steering)
            || (!has_plan && is_steered_by_others(&installed));
        let mut difference = Difference {
            taken_over,
            ovnkube_flows: if has_plan && self.desired.is_complete_mode {
                manager_flows(&installed)
            } else {
                None
            },
            awaits_manager: has_plan && self.awaits_manager().await?,
            flows,
            fallback: fallback_diff(&fallback, &installed),
            wanted: [wanted, fallback].concat(),
            flows_read: installed.len(),
            services,
            manager,
            record,
            ..Difference::default()
        };
        if difference.deletes_lease() {
            // This agent uses no lease, but a previous one left its lease behind. Deleting that
            // lease also deletes our flows, so add them back.
            let mut remaining = installed.clone();
            remaining.retain(|entry| entry.flow.cookie != COOKIE);
            difference.flows.add = plan::diff(&difference.wanted, &remaining).add;
        }

        // Remove the no-flood flags and FDB entry along with the flows. Otherwise they would stop
        // replies from reaching the routers.
        if difference.must_withdraw_flows() {
            plan = BridgePlan::empty(&plan.bridge);
            difference.services = ServiceFlows::default();
            difference.flows.add.clear();
            difference.flows.delete = flows_to_withdraw;
            difference.fallback = fallback_diff(&[], &installed);
        }
        difference.no_flood_ports = plan.no_flood.len();
        if !plan.flows.iter().any(is_steering) {
            // Without steering flows, any of our meters that remain must be deleted.
            difference.meters = self
                .switch
                .packet_in_meters(self.name, &plan::METERS)
                .await?;
        }

        // If another program is steering, it needs the same flags and FDB entry and might not
        // restore them. For example, ovnkube-node only adds the static entry at startup.
        if !difference.taken_over {
            // An agent that has only ever observed leaves all flags alone.
            let was_steered = has_own_flows || !difference.meters.is_empty() || self.state.paused();
            let adopt_unrecorded_flags = has_plan || was_steered || purpose == Purpose::Cleanup;
            self.compare_flags(&plan, adopt_unrecorded_flags, &mut difference)
                .await?;
            self.compare_fdb(&plan, &installed, &mut difference).await?;
        }
        Ok(difference)
    }

    /// Our installed flows, except learnt flows and redirects.
    async fn dump_own_flows(&self) -> Result<Vec<InstalledFlow>, SwitchError> {
        let dump = |cookie| self.switch.dump_flows(self.name, Some(cookie));
        let (planned, fallback, overrides, lease) = tokio::try_join!(
            dump(COOKIE),
            dump(FALLBACK_COOKIE),
            dump(OVERRIDE_COOKIE),
            dump(LEASE_COOKIE)
        )?;
        let mut flows: Vec<InstalledFlow> = [planned, fallback, overrides]
            .into_iter()
            .flatten()
            .collect();
        // Exclude the shared lookup's lease on the integration bridge, which uses the same cookie.
        let is_steering_lease =
            |entry: &InstalledFlow| entry.flow.table != shared_lookup::LEASE_TABLE;
        flows.extend(lease.into_iter().filter(is_steering_lease));
        Ok(flows)
    }

    /// Returns the relevant flows from other programs, possibly with duplicates. This avoids a full
    /// dump, which would cost more than the rest of the pass.
    async fn dump_foreign_flows(
        &self,
        record: &BridgeState,
        purpose: Purpose,
    ) -> Result<Vec<InstalledFlow>, SwitchError> {
        let mut flows = Vec::new();
        if !self.desired.plan.flows.is_empty() {
            for matches in covering_matches(&self.desired.plan) {
                flows.extend(self.switch.dump_flows_matching(self.name, &matches).await?);
            }
            flows.retain(|installed| !installed.flow.cookie.is_own());
            return Ok(flows);
        }

        let needs_manager_flows = self.desired.may_be_steered_by_ovnkube()
            || *record != BridgeState::default()
            || purpose == Purpose::Cleanup;
        if needs_manager_flows {
            flows = self
                .switch
                .dump_flows(self.name, Some(MANAGER_COOKIE))
                .await?;
        }
        Ok(flows)
    }

    /// Whether to wait for ovnkube-node to install its flows first. This applies in overlay mode on
    /// the default network's bridge.
    const fn must_install_after_manager(&self) -> bool {
        self.desired.carries_default_network() && !self.desired.is_complete_mode
    }

    /// Whether ovnkube-node has yet to install its flows; see [`awaits_manager`]. The flows from the
    /// source router's port usually show that it has, which avoids a full dump.
    async fn awaits_manager(&self) -> anyhow::Result<bool> {
        if !self.must_install_after_manager() {
            return Ok(false);
        }
        // The source router's port is the one that the plan keeps flooding to.
        let from_source = Match {
            in_port: self.desired.plan.flood.first().map(|port| (*port).into()),
            ..Match::default()
        };
        let flows = self
            .switch
            .dump_flows_matching(self.name, &from_source)
            .await?;
        if !awaits_manager(&flows) {
            return Ok(false);
        }
        let all_flows = self.switch.dump_flows(self.name, None).await?;
        Ok(awaits_manager(&all_flows))
    }

    /// Returns the wanted flows whose meter is missing, for example because flows were restored
    /// without their meters. Re-adding such a flow also recreates the meter.
    async fn flows_without_meter(&self, flows: &[Flow]) -> anyhow::Result<Vec<Flow>> {
        if !flows.iter().any(is_steering) {
            return Ok(Vec::new());
        }
        let meters = self.switch.meters(self.name).await?;
        let is_missing = |action: &Action| match action {
            Action::MeteredController { meter, .. } => {
                meters.iter().all(|existing| existing.number != *meter)
            }
            _ => false,
        };
        let flows = flows
            .iter()
            .filter(|flow| flow.actions.iter().any(is_missing));
        Ok(flows.cloned().collect())
    }

    /// Applies the changes in an order that never leaves a frame without a forwarding path. See
    /// docs/contributing/architecture.md.
    async fn apply(&self, difference: &Difference) -> anyhow::Result<()> {
        let no_flood = &difference.no_flood;
        let record = &difference.record;
        // Record both the old and new changes up front so that nothing is lost if we crash partway
        // through.
        let before = self.state.bridge(self.name);
        self.state
            .record(self.name, merge_records(&before, record))?;
        self.write_fdb(difference.fdb_addition.as_slice()).await?;
        self.clear_flags(no_flood).await?;
        if difference.deletes_lease() {
            // ovs-vswitchd may abort if the bundle that deletes the lease also adds flows.
            self.switch
                .delete_by_cookie(self.name, LEASE_COOKIE)
                .await?;
        }
        let flows = difference.all_flows();
        self.switch.change_flows(self.name, &flows).await?;
        self.switch
            .delete_meters(self.name, &difference.meters)
            .await?;
        self.set_flags(no_flood).await?;
        self.write_fdb(&difference.fdb_reverts).await?;
        self.state.record_applied(self.name, record.clone());
        Ok(())
    }
}

/// The union of two records.
fn merge_records(one: &BridgeState, other: &BridgeState) -> BridgeState {
    BridgeState {
        no_flood_set: &one.no_flood_set | &other.no_flood_set,
        no_flood_cleared: &one.no_flood_cleared | &other.no_flood_cleared,
        static_fdb: &one.static_fdb | &other.static_fdb,
        static_fdb_replaced: &one.static_fdb_replaced | &other.static_fdb_replaced,
    }
}

//! One pass over one bridge: compare, then write only what differs.

mod bridge;
mod difference;
mod fdb;
mod flags;

use anyhow::Context as _;
use neighsteer_ovn::shared_lookup;

use super::damage::cover;
#[cfg(not(without_released))]
pub use crate::released::config::refuse_managed;
use crate::{
    agent::{config::Config, model::Model, state::BridgeState},
    openflow::{Action, Flow, InstalledFlow, Match, Switch, SwitchError},
    plan::{
        self, BridgePlan, COOKIE, FALLBACK_COOKIE, Install, LEASE_COOKIE, MANAGER_COOKIE,
        ManagerSigns, OVERRIDE_COOKIE, ServiceFlows, awaits_manager, fallback_diff,
        is_steered_by_others, is_steering, manager_flows,
    },
};
pub use bridge::Bridge;
pub use difference::{Difference, FdbWrite};

/// The error for `--flows complete` on a bridge that OVN-Kubernetes manages.
#[derive(Debug, thiserror::Error)]
#[error(
    "bridge {bridge} is managed by OVN-Kubernetes ({flows}): use `--flows overlay` instead of \
     `--flows complete`"
)]
pub struct Managed {
    /// The bridge's name.
    pub bridge: String,
    /// A description of the flows that show that OVN-Kubernetes manages the bridge.
    pub flows: String,
}

/// The error while the default network's bridge lacks ovnkube-node's flows. Until they come, the
/// agent installs nothing there: see [`awaits_manager`].
#[derive(Debug, thiserror::Error)]
#[error(
    "waiting for the flows of ovnkube-node, since ours would keep it from installing port security at its start. If they do not \
     come, check ovnkube-node; on a bridge without a manager, use `--flows complete`"
)]
pub(crate) struct AwaitsManager;

/// Why a bridge is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Agent,
    /// `cleanup` also clears harmful no-flood flags on a bridge that shows no other trace of an agent.
    Cleanup,
}

/// Checks at start that `--flows complete` is not used on a bridge that OVN-Kubernetes manages. A
/// bridge that does not answer is checked later, by steering.
///
/// # Errors
/// Names the first bridge that is managed.
pub(crate) async fn ensure_unmanaged(
    model: &Model,
    config: &Config,
    switch: &Switch,
) -> Result<(), Managed> {
    if config.install == Install::Complete {
        for group in &model.topology().groups {
            let flows = switch.dump_flows(&group.bridge, None).await;
            if let Some(flows) = flows.ok().and_then(|flows| manager_flows(&flows)) {
                let bridge = group.bridge.to_string();
                return Err(Managed { bridge, flows });
            }
        }
    }
    Ok(())
}

impl Bridge<'_> {
    /// Brings the bridge to its plan, and returns what was changed. An empty plan removes
    /// everything of ours. If another program steers the bridge, only our flows are removed.
    ///
    /// # Errors
    /// If the switch or the state file fails; earlier changes stay, and the next pass continues
    /// from them. [`Managed`] if `--flows complete` is used on a managed bridge. Also an error
    /// while the bridge [awaits its manager](Difference::awaits_manager).
    pub async fn converge(&self) -> anyhow::Result<Difference> {
        self.write(self.compare().await?).await
    }

    /// The second half of [`Self::converge`]: writes the result of a comparison, and returns it.
    pub(crate) async fn write(&self, difference: Difference) -> anyhow::Result<Difference> {
        let written = self.apply(&difference).await;
        written.with_context(|| format!("cannot steer on bridge {}", self.name))?;
        if let Some(flows) = difference.managed {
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
    pub async fn compare(&self) -> anyhow::Result<Difference> {
        self.compare_for(Purpose::Agent).await
    }

    /// Like [`Self::compare`], for any purpose.
    pub(crate) async fn compare_for(&self, purpose: Purpose) -> anyhow::Result<Difference> {
        let difference = self.difference(purpose).await;
        difference.with_context(|| format!("cannot read bridge {}", self.name))
    }

    async fn difference(&self, purpose: Purpose) -> anyhow::Result<Difference> {
        let record = self.state.bridge(self.name);
        let (ours, theirs) =
            tokio::try_join!(self.own_flows(), self.other_flows(&record, purpose))?;
        let has_own_flows = !ours.is_empty();
        let all_planned = plan::diff(&[], &ours).delete;
        let installed: Vec<_> = ours.into_iter().chain(theirs).collect();
        let manager = ManagerSigns::of(&installed);

        let mut plan = self.desired.plan.beside(&manager);
        let has_plan = !plan.flows.is_empty();
        let services = plan.service_flows(&installed);
        let wanted = services.after(&plan.flows);
        let mut flows = plan::diff(&wanted, &installed);
        if flows.add.is_empty() && flows.foreign.is_empty() {
            flows.add = self.flows_without_meter(&wanted).await?;
        }

        let mut fallback = Vec::new();
        if self.switch.has_lasting_flows() {
            fallback = plan.flows_for_crash(&manager);
        } else if manager.relies_on_floods() {
            // ovnkube-node would delete ordinary fallback flows, and flags without them cut the followers off.
            plan.no_flood.clear();
        }

        let mut difference = Difference {
            taken_over: flows.foreign.iter().any(is_steering)
                || (!has_plan && is_steered_by_others(&installed)),
            managed: if has_plan && self.desired.alone {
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
        if difference.ends_lease() {
            // The lease of a former agent takes our flows with it, also those that this agent keeps without a lease.
            let mut remaining = installed.clone();
            remaining.retain(|entry| entry.flow.cookie != COOKIE);
            difference.flows.add = plan::diff(&difference.wanted, &remaining).add;
        }

        // Remove the no-flood flags and the FDB entry with the flows: alone, they would keep
        // replies from the routers.
        if difference.withdraws() {
            plan = BridgePlan::empty(&plan.bridge);
            difference.services = ServiceFlows::default();
            difference.flows.add.clear();
            difference.flows.delete = all_planned;
            difference.fallback = fallback_diff(&[], &installed);
        }
        difference.no_flood_ports = plan.no_flood.len();
        if !plan.flows.iter().any(is_steering) {
            let meters = self.switch.packet_in_meters(self.name, &plan::METERS);
            difference.meters = meters.await?;
        }

        // Another program that steers needs the same flags and FDB entry, and may not set them
        // again: ovnkube-node adds the static entry only at its start.
        if !difference.taken_over {
            // An agent that has only ever observed leaves all flags alone.
            let was_steered = has_own_flows || !difference.meters.is_empty() || self.state.paused();
            let adopts = has_plan || was_steered || purpose == Purpose::Cleanup;
            self.compare_flags(&plan, adopts, &mut difference).await?;
            self.compare_fdb(&plan, &mut difference).await?;
        }
        Ok(difference)
    }

    /// Our installed flows, except learnt flows and redirects.
    async fn own_flows(&self) -> Result<Vec<InstalledFlow>, SwitchError> {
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
        // The integration bridge has the shared lookup's lease, which has the same cookie.
        let is_steering_lease =
            |entry: &InstalledFlow| entry.flow.table != shared_lookup::LEASE_TABLE;
        flows.extend(lease.into_iter().filter(is_steering_lease));
        Ok(flows)
    }

    /// The flows of other programs that concern us; a flow may be listed twice. A dump of all flows would cost more than
    /// the rest of the pass.
    async fn other_flows(
        &self,
        record: &BridgeState,
        purpose: Purpose,
    ) -> Result<Vec<InstalledFlow>, SwitchError> {
        let mut flows = Vec::new();
        if !self.desired.plan.flows.is_empty() {
            for matches in cover(&self.desired.plan) {
                flows.extend(self.switch.dump_flows_matching(self.name, &matches).await?);
            }
            flows.retain(|installed| !installed.flow.cookie.is_own());
        } else if self.desired.may_be_taken_over()
            || *record != BridgeState::default()
            || purpose == Purpose::Cleanup
        {
            flows = self
                .switch
                .dump_flows(self.name, Some(MANAGER_COOKIE))
                .await?;
        }
        Ok(flows)
    }

    /// Whether our flows must wait until ovnkube-node has installed its own: ours are an overlay, and
    /// the default network's router is on the bridge.
    const fn is_bootstrapped_by_manager(&self) -> bool {
        self.desired.plan.shares_no_flood && !self.desired.alone
    }

    /// Checks [`awaits_manager`]. The flows from the source's port mostly settle that, without a dump of all flows.
    async fn awaits_manager(&self) -> anyhow::Result<bool> {
        if !self.is_bootstrapped_by_manager() {
            return Ok(false);
        }
        let from_source = Match {
            in_port: self.desired.plan.flood.first().map(|port| (*port).into()),
            ..Match::default()
        };
        let flows = self.switch.dump_flows_matching(self.name, &from_source);
        Ok(awaits_manager(&flows.await?)
            && awaits_manager(&self.switch.dump_flows(self.name, None).await?))
    }

    /// The wanted flows whose meter is missing, as after flows were restored without meters. Adding
    /// such a flow again also adds its meter.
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

    /// Writes the difference, in an order that leaves every frame a path at all times: see
    /// docs/contributing/architecture.md.
    async fn apply(&self, difference: &Difference) -> anyhow::Result<()> {
        let no_flood = &difference.no_flood;
        let record = &difference.record;
        // Record both the old and the new changes first, so that a crash half-way loses none.
        let before = self.state.bridge(self.name);
        self.state
            .record(self.name, merge_records(&before, record))?;
        self.write_fdb(difference.fdb_missing.as_slice()).await?;
        self.write_flags(no_flood, false).await?;
        if difference.ends_lease() {
            // ovs-vswitchd may abort if the bundle that deletes the lease also adds flows.
            let lease = self.switch.delete_by_cookie(self.name, LEASE_COOKIE);
            lease.await?;
        }
        let flows = difference.all_flows();
        self.switch.change_flows(self.name, &flows).await?;
        self.switch
            .delete_meters(self.name, &difference.meters)
            .await?;
        self.write_flags(no_flood, true).await?;
        self.write_fdb(&difference.fdb_undone).await?;
        self.state.settle(self.name, record.clone());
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

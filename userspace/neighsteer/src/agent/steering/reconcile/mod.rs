//! One pass over one bridge: compare, then write only what differs.

mod bridge;
mod difference;
mod fdb;
mod flags;

use anyhow::Context as _;

use crate::{
    agent::{
        config::AgentConfig,
        model::{DesiredBridge, Model},
        state::BridgeState,
    },
    openflow::{Action, Flow, InstalledFlow, Match, Switch, SwitchError},
    plan::{
        self, BridgePlan, COOKIE, Install, MANAGER_COOKIE, ServiceFlows, ServiceScope,
        awaits_manager, is_steered_by_others, is_steering, manager_flows,
    },
};
pub use bridge::Bridge;
pub use difference::{Difference, FdbWrite};

/// The error for `--flows complete` on a bridge that OVN-Kubernetes manages.
#[derive(Debug, thiserror::Error)]
#[error(
    "bridge {bridge} is managed by OVN-Kubernetes ({flows}): use `--flows overlay` instead of `--flows complete`"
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

/// Checks at start that `--flows complete` is not used on a bridge that OVN-Kubernetes manages. A
/// bridge that does not answer is checked later, by steering.
///
/// # Errors
/// Names the first bridge that is managed.
pub async fn refuse_managed(
    model: &Model,
    config: &AgentConfig,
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
        let difference = self.compare().await?;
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
        let difference = self.difference().await;
        difference.with_context(|| format!("cannot read bridge {}", self.name))
    }

    async fn difference(&self) -> anyhow::Result<Difference> {
        let DesiredBridge { plan, alone, .. } = self.desired;
        let [arp, icmpv6] = plan.services.map(ServiceScope::matches).unwrap_or_default();
        // Dump concurrently, because repairs wait while a pass runs.
        let (ours, mut from_uplink, ndp) = tokio::try_join!(
            self.switch.dump_flows(self.name, Some(COOKIE)),
            self.flows_matching(arp),
            self.flows_matching(icmpv6),
        )?;
        from_uplink.extend(ndp);
        let mut services = plan.service_flows(&from_uplink);
        let mut flows = plan::diff(&services.after(&plan.flows), &ours);
        let (mut managed, mut awaits) = (None, false);
        // Dumping all flows costs more than the rest of the pass. Do it only if a foreign flow may
        // stand in the place of a missing one of ours, or to check for a manager.
        if !plan.flows.is_empty()
            && (*alone || !flows.add.is_empty() || self.may_await_manager().await?)
        {
            let all = self.switch.dump_flows(self.name, None).await?;
            managed = manager_flows(&all).filter(|_| *alone);
            awaits = self.is_bootstrapped_by_manager() && awaits_manager(&all);
            services = plan.service_flows(&all);
            flows = plan::diff(&services.after(&plan.flows), &all);
        }
        if flows.add.is_empty() && flows.foreign.is_empty() {
            flows.add = self.flows_without_meter(&services).await?;
        }
        let record = self.state.bridge(self.name);
        let taken_over =
            self.is_taken_over(&record).await? || flows.foreign.iter().any(is_steering);
        let nothing = BridgePlan::empty(&plan.bridge);
        let mut wanted = plan;
        // Remove the no-flood flags and the FDB entry with the flows: alone, they would keep
        // replies from the routers.
        if awaits || managed.is_some() || !flows.foreign.is_empty() {
            wanted = &nothing;
            services = ServiceFlows::default();
            flows.add.clear();
            flows.delete = ours.into_iter().map(|installed| installed.flow).collect();
        }
        let meters = if wanted.flows.iter().any(is_steering) {
            Vec::new()
        } else {
            self.switch
                .packet_in_meters(self.name, &plan::METERS)
                .await?
        };
        let mut difference = Difference {
            flows,
            meters,
            services,
            taken_over,
            managed,
            awaits_manager: awaits,
            record,
            ..Difference::default()
        };
        // Another program that steers needs the same flags and FDB entry, and may not set them
        // again: ovnkube-node adds the static entry only at its start.
        if !taken_over {
            self.compare_flags(wanted, &mut difference).await?;
            self.compare_fdb(wanted, &mut difference).await?;
        }
        Ok(difference)
    }

    async fn flows_matching(
        &self,
        matches: Option<Match>,
    ) -> Result<Vec<InstalledFlow>, SwitchError> {
        match matches {
            Some(matches) => self.switch.dump_flows_matching(self.name, &matches).await,
            None => Ok(Vec::new()),
        }
    }

    /// Whether our flows must wait until ovnkube-node has installed its own: ours are an overlay, and
    /// the default network's router is on the bridge.
    const fn is_bootstrapped_by_manager(&self) -> bool {
        self.desired.plan.shares_no_flood && !self.desired.alone
    }

    /// A cheap pre-check for [`awaits_manager`] that dumps only the flows from the source's port. `false` means that
    /// the agent need not wait for ovnkube-node; `true` needs a full dump to confirm.
    async fn may_await_manager(&self) -> anyhow::Result<bool> {
        if !self.is_bootstrapped_by_manager() {
            return Ok(false);
        }
        let from_source = Match {
            in_port: self.desired.plan.flood.first().map(|port| (*port).into()),
            ..Match::default()
        };
        let flows = self.switch.dump_flows_matching(self.name, &from_source);
        Ok(awaits_manager(&flows.await?))
    }

    /// The wanted flows whose meter is missing, as after flows were restored without meters. Adding
    /// such a flow again also adds its meter.
    async fn flows_without_meter(&self, services: &ServiceFlows) -> anyhow::Result<Vec<Flow>> {
        let flows = &self.desired.plan.flows;
        if !flows.iter().any(is_steering) {
            return Ok(Vec::new());
        }
        let there = self.switch.meters(self.name).await?;
        let is_missing = |action: &Action| matches!(action, Action::MeteredController { meter, .. } if there.iter().all(|existing| existing.number != *meter));
        let flows = flows
            .iter()
            .chain(&services.flows)
            .filter(|flow| flow.actions.iter().any(is_missing));
        Ok(flows.cloned().collect())
    }

    /// Whether OVN-Kubernetes steers the bridge; always `false` if our plan has flows.
    ///
    /// Checks only bridges with gateway routers or recorded changes, and dumps only OVN-Kubernetes' flows: br-int has
    /// hundreds of thousands of others.
    async fn is_taken_over(&self, record: &BridgeState) -> anyhow::Result<bool> {
        let is_bare = *record == BridgeState::default() && !self.desired.may_be_taken_over();
        if is_bare || !self.desired.plan.flows.is_empty() {
            return Ok(false);
        }
        let theirs = self.switch.dump_flows(self.name, Some(MANAGER_COOKIE));
        Ok(is_steered_by_others(&theirs.await?))
    }

    /// Writes the difference, in an order that leaves every frame a path at all times: see
    /// docs/contributing/architecture.md.
    async fn apply(&self, difference: &Difference) -> anyhow::Result<()> {
        let (flows, no_flood, record) =
            (&difference.flows, &difference.no_flood, &difference.record);
        // Record both the old and the new changes first, so that a crash half-way loses none.
        let before = self.state.bridge(self.name);
        self.state.record(self.name, either(&before, record))?;
        self.write_fdb(difference.fdb_missing.as_slice()).await?;
        self.write_flags(no_flood, false).await?;
        if !flows.is_empty() {
            self.switch.change_flows(self.name, flows).await?;
        }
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
fn either(one: &BridgeState, other: &BridgeState) -> BridgeState {
    BridgeState {
        no_flood_set: &one.no_flood_set | &other.no_flood_set,
        no_flood_cleared: &one.no_flood_cleared | &other.no_flood_cleared,
        static_fdb: &one.static_fdb | &other.static_fdb,
        static_fdb_replaced: &one.static_fdb_replaced | &other.static_fdb_replaced,
    }
}

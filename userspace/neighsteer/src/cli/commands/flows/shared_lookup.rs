//! Prints or diffs the shared lookup flows on the integration bridge for `neighsteer flows`.
//!
//! These flows let a follower that has no `MAC_Binding` row use the source router's binding.

use std::{collections::BTreeSet, io, sync::Arc};

use anyhow::Context as _;
use neighsteer_contract::words::count;
use neighsteer_openflow::{changes::FlowChanges, flow::Flow, switch::Switch};
use neighsteer_ovn::{
    mirroring::shared_lookup::{self, METER_RATE},
    model::topology::BridgeGroup,
};
use serde::Serialize;

use crate::{
    agent::{
        bindings::shared_lookup::installed::FlowsAndMeters, model::Model,
        monitor::switch::integration_bridge,
    },
    cli::output::{Finding, print::Output},
};

/// The flows and meters that the shared lookup should have.
#[derive(Serialize)]
pub(super) struct LookupFlows {
    bridge: Arc<str>,
    flows: Vec<Flow>,
    meters: BTreeSet<u32>,
    /// With `--diff`: the additions and deletions that turn the installed flows into the desired
    /// ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    changes: Option<FlowChanges>,
}

impl LookupFlows {
    pub(super) async fn planned(
        switch: &Switch,
        model: &Model,
        groups: &[&BridgeGroup],
    ) -> anyhow::Result<Self> {
        let bridge = integration_bridge(model.rows());
        let planned = plan(switch, model, groups).await?;
        Ok(Self::new(bridge, planned))
    }

    fn new(bridge: Arc<str>, planned: FlowsAndMeters) -> Self {
        Self {
            bridge,
            flows: planned.flows,
            meters: planned.meters,
            changes: None,
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    /// Prints the diff if there is one, or else the desired flows with `prefix` before each line.
    pub(super) fn print(&self, prefix: &str, output: &mut Output<'_>) -> io::Result<()> {
        let bridge = &self.bridge;
        let flows = count(self.flows.len(), "flow");
        match &self.changes {
            None => {
                let meters = count(self.meters.len(), "meter");
                writeln!(
                    output,
                    "# bridge {bridge}, {flows} of the shared lookup, with {meters} of \
                     {METER_RATE} packet-ins a second"
                )?;
                output.lines(prefix, &self.flows)
            }
            Some(changes) if changes.is_empty() => {
                writeln!(output, "# bridge {bridge}: no difference in {flows}")
            }
            Some(changes) => {
                writeln!(output, "--- {bridge}, installed")?;
                writeln!(output, "+++ {bridge}, desired")?;
                output.lines("-", &changes.delete)?;
                output.lines("+", &changes.add)
            }
        }
    }
}

/// Prints only the integration bridge. If `show_diff` is set, returns [`Finding::Found`] when the
/// installed flows differ.
pub(super) async fn show(
    switch: &Switch,
    model: &Model,
    groups: &[&BridgeGroup],
    show_diff: bool,
    output: &mut Output<'_>,
) -> anyhow::Result<Finding> {
    let bridge = integration_bridge(model.rows());
    let mut planned = plan(switch, model, groups).await?;
    let mut changes = None;
    if show_diff {
        let installed = FlowsAndMeters::installed(switch, &bridge).await?;
        // Only the agent can plan the flows that override a source's MAC, so copy the installed
        // ones into the plan to keep them out of the diff.
        planned.copy_mac_overrides_from(&installed);
        changes = Some(FlowChanges {
            delete: installed.without(&planned).flows,
            add: planned.without(&installed).flows,
            foreign: Vec::new(),
        });
    }
    let differs = changes.as_ref().is_some_and(|changes| !changes.is_empty());
    let lookup = LookupFlows {
        changes,
        ..LookupFlows::new(bridge, planned)
    };
    output.report(&[&lookup], |output| lookup.print("", output))?;
    Ok(Finding::found_if(differs))
}

async fn plan(
    switch: &Switch,
    model: &Model,
    groups: &[&BridgeGroup],
) -> anyhow::Result<FlowsAndMeters> {
    let with_followers = groups
        .iter()
        .copied()
        .filter(|group| !group.followers.is_empty());
    let groups = shared_lookup::groups(with_followers, model.rows());
    if groups.is_empty() {
        return Ok(FlowsAndMeters::default());
    }
    let bridge = integration_bridge(model.rows());
    FlowsAndMeters::planned(switch, &bridge, &groups)
        .await
        .with_context(|| format!("cannot plan the shared lookup on {bridge}"))
}

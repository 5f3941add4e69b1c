//! Checks each bridge's flows for faults by dumping them and tracing as many sample frames as the
//! budget allows.
//!
//! The cost of a trace is measured in *resubmits*, which are OpenFlow table lookups. A periodic
//! *round* traces a few frames in rotation, whereas a *retrace* traces all of them after a change.
//! A [`Subject`] describes the bridge being checked. *Foreign* flows were added by other programs.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_contract::need::Load;
use neighsteer_diagnosis::{
    audit::FollowerNoFlood,
    node_checks::{
        Cost, Fault, Resubmits, Subject, Traces, common_matches, follower_matches,
        has_manager_synced, load as bridge_load, port_faults,
    },
};
use neighsteer_openflow::{
    flow::InstalledFlow, ids::Cookie, matching::Match, switch::Switch, unixctl::UnixCtl,
};
use tokio::task::JoinSet;

use super::resubmits::{MissedRouters, trace_node_requests, trace_probes, trace_single_replies};
use crate::agent::errors::format_error_chain;

/// Resubmit budget per round; no new trace starts once it is spent. This is enough to trace all
/// sample frames on a steered bridge, but only one or two that a small fan-out copies.
const ROUND_RESUBMITS: usize = 1_000;
/// How many actions count as one extra entry when estimating the size of a dump.
const ACTIONS_PER_ENTRY: usize = 32;

/// The work to do in addition to the basic check. The basic check dumps the flows that
/// `port_faults` inspects, and repeats each trace in which the frame was not delivered.
#[derive(Clone, Copy, Debug)]
pub(super) struct OptionalWork {
    /// The round number, if a periodic round of traces is due.
    pub(super) round: Option<usize>,
    /// Whether to retrace all frames on bridges with outdated traces.
    pub(super) may_retrace: bool,
}

/// The combined results for all bridges.
#[derive(Debug, Default)]
pub(super) struct FlowResults {
    pub(super) traces: BTreeMap<Arc<str>, Traces>,
    pub(super) faults: Vec<Fault>,
    /// The bridges that have ovnkube-node's full flows.
    pub(super) synced_bridges: Vec<Arc<str>>,
    /// The error for each bridge that could not be checked.
    pub(super) errors: BTreeMap<Arc<str>, String>,
    pub(super) resubmits: BTreeMap<Arc<str>, Resubmits>,
    /// Each bridge's input for deciding whether it needs steering.
    pub(super) loads: BTreeMap<Arc<str>, Load>,
    /// The router ports that a frame does not reach before the resubmit limit.
    pub(super) missed: MissedRouters,
    pub(super) costs: Costs,
}

/// The cost of each part of a check.
#[derive(Debug, Default)]
pub(super) struct Costs {
    pub(super) flows: Cost,
    pub(super) round: Option<Cost>,
    pub(super) retraces: Cost,
}

/// Checks each bridge. If a bridge cannot be read, its previous resubmit counts are retained.
pub(super) async fn check_flows(
    switch: &Switch,
    bridges: Vec<(Subject, Traces)>,
    optional_work: OptionalWork,
) -> FlowResults {
    let mut results = FlowResults::default();
    for (mut subject, mut traces) in bridges {
        let costs = &mut results.costs;
        let result = check_bridge(switch, &mut subject, &mut traces, optional_work, costs).await;
        let bridge = &subject.group.bridge;
        match result {
            Ok((faults, is_synced)) => {
                results.faults.extend(faults);
                if is_synced {
                    results.synced_bridges.push(Arc::clone(bridge));
                }
            }
            Err(error) => {
                let error = format_error_chain(&*error);
                tracing::debug!(%bridge, %error, "cannot check the flows");
                results.errors.insert(Arc::clone(bridge), error);
            }
        }
        if let Some(resubmits) = traces.resubmits(&subject) {
            results.resubmits.insert(Arc::clone(bridge), resubmits);
            results
                .loads
                .insert(Arc::clone(bridge), bridge_load(&subject, &traces));
        }
        let missed = traces.ports_beyond_limit(&subject.group);
        results.missed.insert(Arc::clone(bridge), missed);
        results.traces.insert(Arc::clone(bridge), traces);
    }
    results
}

/// Returns the bridge's faults, and whether it has ovnkube-node's full flows.
async fn check_bridge(
    switch: &Switch,
    subject: &mut Subject,
    traces: &mut Traces,
    optional_work: OptionalWork,
    costs: &mut Costs,
) -> anyhow::Result<(Vec<Fault>, bool)> {
    let group = &subject.group;
    let bridge = &subject.group.bridge;
    let (blocked, ports, foreign, flows) = tokio::join!(
        switch.blocked_ports(bridge),
        switch.ports(bridge),
        // Most foreign flows have no cookie.
        switch.dump_flows(bridge, Some(Cookie::default())),
        dump(switch, bridge, common_matches(group), &mut costs.flows),
    );
    subject.blocked = blocked?;
    let ports = ports?;
    let foreign = foreign?;
    let mut flows = flows?;

    // The ports count twice, because they were dumped twice (`blocked_ports` and `ports`).
    costs.flows += Cost::for_dump(2 * ports.len() + foreign.len());
    flows.extend(foreign);
    traces.invalidate_if_changed(&flows, &ports);

    // Decide how much to trace, and which cost to charge it to.
    let mut resubmit_budget = 0;
    let mut cost = &mut costs.flows;
    if let Some(round) = optional_work.round {
        resubmit_budget = ROUND_RESUBMITS;
        cost = costs.round.get_or_insert_default();
        flows.extend(dump(switch, bridge, follower_matches(group, round), cost).await?);
    }
    let is_retrace = traces.are_outdated && optional_work.may_retrace;
    if is_retrace {
        resubmit_budget = usize::MAX;
        cost = &mut costs.retraces;
    }
    if resubmit_budget > 0 || traces.has_losses(group) {
        let mut control = UnixCtl::for_vswitchd(switch.rundir())?.connect().await?;
        *cost += trace_probes(subject, &flows, traces, resubmit_budget, &mut control).await?;
        if is_retrace {
            *cost += trace_node_requests(subject, traces, &mut control).await?;
            traces.are_outdated = false;
        }
        if let Some(round) = optional_work.round {
            *costs.round.get_or_insert_default() +=
                trace_single_replies(subject, round, traces, &mut control).await?;
        }
    }

    // If frames are lost and no port fault explains it, check whether no-flood flags do.
    let mut faults = port_faults(subject, &flows);
    let mut harmful_flags = None;
    let has_no_flood_ports = ports.iter().any(|port| port.no_flood);
    if has_no_flood_ports && faults.is_empty() && !traces.lost(group).is_empty() {
        let all_flows = switch.dump_flows(bridge, None).await?;
        costs.flows += Cost::for_dump(dump_size(&all_flows));
        harmful_flags = FollowerNoFlood::find(group, &all_flows, &ports);
    }
    traces.add_faults(subject, harmful_flags.as_ref(), &mut faults);
    Ok((faults, has_manager_synced(group, &flows)))
}

/// Dumps the flows for all matches concurrently, so that ovs-vswitchd can serve them in the same
/// main loop iterations.
pub(super) async fn dump(
    switch: &Switch,
    bridge: &Arc<str>,
    filters: Vec<Match>,
    cost: &mut Cost,
) -> anyhow::Result<Vec<InstalledFlow>> {
    let mut dumps = JoinSet::new();
    // Charge for each additional dump.
    cost.add_loop_iterations(filters.len().saturating_sub(1));
    for matches in filters {
        let switch = switch.clone();
        let bridge = Arc::clone(bridge);
        dumps.spawn(async move { switch.dump_flows_matching(&bridge, &matches).await });
    }
    let mut flows = Vec::new();
    while let Some(dumped) = dumps.join_next().await {
        flows.extend(dumped??);
    }
    *cost += Cost::for_dump(dump_size(&flows));
    Ok(flows)
}

/// Estimates the size of a dump. Flows with many actions, such as an output to every router, are
/// weighted as several entries.
fn dump_size(flows: &[InstalledFlow]) -> usize {
    flows
        .iter()
        .map(|installed| 1 + installed.flow.actions.len() / ACTIONS_PER_ENTRY)
        .sum()
}

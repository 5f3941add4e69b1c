//! Checks each bridge's flows for faults by dumping them and tracing as many sample frames as the
//! budget allows.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_contract::need::Load;
use neighsteer_ovn::node_checks::{
    Cost, Fault, Resubmits, Subject, Traces, common_matches, follower_matches, load, port_faults,
};
use tokio::task::JoinSet;

use super::resubmits::{Missed, trace_node_requests, trace_probes};
use crate::{
    agent::errors::chain,
    audit::FollowerNoFlood,
    openflow::{Cookie, InstalledFlow, Match, Switch, unixctl::UnixCtl},
};

/// Resubmit budget per round; no new trace starts once it is spent. It covers every frame on a
/// steered bridge, or a single frame through a large fan-out.
const ROUND_RESUBMITS: usize = 1_000;
/// How many actions count as one extra entry when estimating the size of a dump.
const ACTIONS_PER_ENTRY: usize = 32;

/// Optional work for this check. Every check dumps the common flows and retraces lost frames
/// regardless.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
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
    /// The error for each bridge that could not be checked.
    pub(super) errors: BTreeMap<Arc<str>, String>,
    pub(super) resubmits: BTreeMap<Arc<str>, Resubmits>,
    pub(super) loads: BTreeMap<Arc<str>, Load>,
    pub(super) missed: Missed,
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
    allowance: Allowance,
) -> FlowResults {
    let mut results = FlowResults::default();
    for (mut subject, mut traces) in bridges {
        let costs = &mut results.costs;
        let result = check_bridge(switch, &mut subject, &mut traces, allowance, costs).await;
        let bridge = &subject.group.bridge;
        match result {
            Ok(faults) => results.faults.extend(faults),
            Err(error) => {
                let error = chain(&*error);
                tracing::debug!(%bridge, %error, "cannot check the flows");
                results.errors.insert(Arc::clone(bridge), error);
            }
        }
        if let Some(resubmits) = traces.resubmits(&subject) {
            results.resubmits.insert(Arc::clone(bridge), resubmits);
            results
                .loads
                .insert(Arc::clone(bridge), load(&subject, &traces));
        }
        let missed = traces.beyond_limit(&subject.group);
        results.missed.insert(Arc::clone(bridge), missed);
        results.traces.insert(Arc::clone(bridge), traces);
    }
    results
}

async fn check_bridge(
    switch: &Switch,
    subject: &mut Subject,
    traces: &mut Traces,
    allowance: Allowance,
    costs: &mut Costs,
) -> anyhow::Result<Vec<Fault>> {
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
    costs.flows += Cost::of_dump(2 * ports.len() + foreign.len());
    flows.extend(foreign);
    traces.note_bridge(&flows, &ports);

    let mut resubmits = 0;
    let mut cost = &mut costs.flows;
    if let Some(round) = allowance.round {
        resubmits = ROUND_RESUBMITS;
        cost = costs.round.get_or_insert_default();
        flows.extend(dump(switch, bridge, follower_matches(group, round), cost).await?);
    }
    let is_retrace = traces.are_outdated && allowance.may_retrace;
    if is_retrace {
        resubmits = usize::MAX;
        cost = &mut costs.retraces;
    }
    if resubmits > 0 || traces.has_losses(group) {
        let mut control = UnixCtl::of_vswitchd(switch.rundir())?.connect().await?;
        *cost += trace_probes(subject, &flows, traces, resubmits, &mut control).await?;
        if is_retrace {
            *cost += trace_node_requests(subject, traces, &mut control).await?;
        }
    }
    if is_retrace {
        traces.are_outdated = false;
    }

    let mut faults = port_faults(subject, &flows);
    let mut flags = None;
    let has_flags = ports.iter().any(|port| port.no_flood);
    if has_flags && faults.is_empty() && !traces.lost(group).is_empty() {
        let all = switch.dump_flows(bridge, None).await?;
        costs.flows += Cost::of_dump(dump_size(&all));
        flags = FollowerNoFlood::find(group, &all, &ports);
    }
    traces.add_faults(subject, flags.as_ref(), &mut faults);
    Ok(faults)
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
    cost.turns += filters.len().saturating_sub(1);
    for matches in filters {
        let switch = switch.clone();
        let bridge = Arc::clone(bridge);
        dumps.spawn(async move { switch.dump_flows_matching(&bridge, &matches).await });
    }
    let mut flows = Vec::new();
    while let Some(dumped) = dumps.join_next().await {
        flows.extend(dumped??);
    }
    *cost += Cost::of_dump(dump_size(&flows));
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

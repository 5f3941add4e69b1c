//! Runs the checks of the node itself in the background. They only read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use neighsteer_ovn::node_checks::{
    Check, Daemon, Fault, FaultHistory, KnownPorts, Resubmits, Subject, Traces, flow_matches,
    port_faults,
};
use tokio::{task::JoinSet, time::sleep};

use super::{
    daemons::DaemonClient,
    resubmits::{Missed, trace_probes},
};
use crate::{
    agent::{clock::Clock, config::Connection, errors::chain},
    audit::{FollowerNoFlood, RESUBMIT_LIMIT},
    ids::OfPort,
    openflow::{Cookie, Switch, unixctl::UnixCtl},
    ovsdb::Remote,
    rows::Rows,
    time::Millis,
    topology::Topology,
};

/// The pause between two checks, in ms. With the monitor's tick of 2 s, a check runs every 6 s.
const PAUSE_MS: u64 = 5_000;
/// The pause after a check of the flows is 20 times its duration, up to this many ms: ovs-vswitchd does nothing else
/// while it traces.
const MAX_PAUSE_MS: u64 = 7_000;
/// How long a busy daemon may take to answer, in ms. OVN drops a packet that has waited for 10 s.
const DAEMON_TIMEOUT_MS: u64 = 9_000;

/// The result of one check of all bridges' flows.
#[derive(Debug, Default)]
struct FlowResults {
    traces: BTreeMap<Arc<str>, Traces>,
    faults: Vec<Fault>,
    resubmits: BTreeMap<Arc<str>, Resubmits>,
    missed: Missed,
    /// When the check began and ended.
    span: [Millis; 2],
}

/// The running checks and their results. No check waits for another.
#[derive(Debug)]
pub(crate) struct NodeChecks {
    clock: Clock,
    switch: Switch,
    /// The clients that no task uses, each with the pause before its next query, in ms.
    idle: Vec<(DaemonClient, u64)>,
    daemons: JoinSet<(DaemonClient, Option<Fault>, [Millis; 2])>,
    flows: JoinSet<FlowResults>,
    flows_due: Millis,
    /// The number of checks of the flows so far.
    round: usize,
    rows_due: Millis,
    /// The uplinks' numbers at the last check of the flows.
    uplinks: BTreeSet<(Arc<str>, OfPort)>,
    traces: BTreeMap<Arc<str>, Traces>,
    ports: KnownPorts,
    pub(super) history: FaultHistory,
    pub(crate) resubmits: BTreeMap<Arc<str>, Resubmits>,
}

impl NodeChecks {
    pub(super) fn new(connection: &Connection, clock: Clock) -> Self {
        let timeout = Duration::from_millis(DAEMON_TIMEOUT_MS);
        Self {
            clock,
            switch: Switch::new(&connection.ovs_run_directory),
            idle: Daemon::ALL
                .map(|daemon| (DaemonClient::new(daemon, connection, timeout), 0))
                .into(),
            daemons: JoinSet::new(),
            flows: JoinSet::new(),
            round: 0,
            flows_due: Millis::default(),
            rows_due: Millis::default(),
            uplinks: BTreeSet::new(),
            traces: BTreeMap::new(),
            ports: KnownPorts::default(),
            history: FaultHistory::default(),
            resubmits: BTreeMap::new(),
        }
    }

    /// Stores the result of a finished check of the flows, and starts the next if it is due. After a check, returns the
    /// routers that a fan-out misses.
    pub(super) fn poll(&mut self, topology: &Topology, rows: &Rows) -> Option<Missed> {
        let missed = self
            .flows
            .try_join_next()
            .and_then(Result::ok)
            .map(|results| {
                let [began, ended] = results.span;
                self.history
                    .update(&Check::Flows, results.faults, began, ended);
                self.flows_due =
                    ended.after((ended.since(began) * 20).clamp(PAUSE_MS, MAX_PAUSE_MS));
                (self.traces, self.resubmits) = (results.traces, results.resubmits);
                results.missed
            });
        // A new uplink number is checked at once, before its lost packets count against a neighbour.
        let groups = topology.groups.iter();
        let uplinks = BTreeSet::from_iter(
            groups
                .clone()
                .map(|group| (Arc::clone(&group.bridge), group.uplink.ofport)),
        );
        if self.flows.is_empty()
            && (self.clock.now().at >= self.flows_due || uplinks != self.uplinks)
        {
            self.uplinks = uplinks;
            self.round = self.round.wrapping_add(1);
            let mut traces = std::mem::take(&mut self.traces);
            let bridges = groups.map(|group| {
                (
                    Subject::new(group, rows),
                    traces.remove(&group.bridge).unwrap_or_default(),
                )
            });
            self.flows.spawn(check_flows(
                self.switch.clone(),
                bridges.collect(),
                self.round,
                self.clock.clone(),
            ));
        }
        missed
    }

    /// Stores the states of the daemons that have been queried, and queries them again.
    pub(super) fn poll_daemons(&mut self, southbound: &[Remote]) {
        while let Some(Ok((client, fault, [began, ended]))) = self.daemons.try_join_next() {
            let pause = if fault.is_some() { 0 } else { PAUSE_MS };
            // A query that took longer than its timeout shows a stall of the agent.
            let began = began.max(Millis(ended.0.saturating_sub(DAEMON_TIMEOUT_MS)));
            self.history
                .update(&Check::Daemon(client.daemon), fault, began, ended);
            self.idle.push((client, pause));
        }
        for (mut client, pause) in self.idle.drain(..) {
            if client.daemon == Daemon::Southbound {
                client.remotes = southbound.to_vec();
            }
            let clock = self.clock.clone();
            self.daemons.spawn(async move {
                sleep(Duration::from_millis(pause)).await;
                let began = clock.now().at;
                let fault = client.daemon.fault(client.state().await);
                (client, fault, [began, clock.now().at])
            });
        }
    }

    /// If they are due, checks the ports and consumes `mirroring`, which lazily checks the MAC bindings.
    pub(super) fn check_rows(
        &mut self,
        topology: &Topology,
        rows: &Rows,
        mirroring: impl Iterator<Item = Fault>,
    ) {
        let now = self.clock.now().at;
        if now >= self.rows_due {
            self.rows_due = now.after(PAUSE_MS);
            let faults = self
                .ports
                .check(topology, rows)
                .into_iter()
                .chain(mirroring);
            self.history.update(&Check::Rows, faults, now, now);
        }
    }
}

/// Checks each bridge. A bridge that cannot be read keeps its resubmits, and has no other fault: `daemon-down` says why.
async fn check_flows(
    switch: Switch,
    bridges: Vec<(Subject, Traces)>,
    round: usize,
    clock: Clock,
) -> FlowResults {
    let (mut results, began) = (FlowResults::default(), clock.now().at);
    for (mut subject, mut traces) in bridges {
        let checked = check_bridge(&switch, &mut subject, round, &mut traces).await;
        let bridge = &subject.group.bridge;
        match checked {
            Ok(faults) => results.faults.extend(faults),
            Err(error) => tracing::debug!(%bridge, error = %chain(&*error), "flows not checked"),
        }
        results.resubmits.extend(
            traces
                .resubmits(&subject)
                .map(|cost| (Arc::clone(bridge), cost)),
        );
        results
            .missed
            .insert(Arc::clone(bridge), traces.beyond_limit(&subject.group));
        results.traces.insert(Arc::clone(bridge), traces);
    }
    results.span = [began, clock.now().at];
    results
}

async fn check_bridge(
    switch: &Switch,
    subject: &mut Subject,
    round: usize,
    traces: &mut Traces,
) -> anyhow::Result<Vec<Fault>> {
    subject.blocked = switch.blocked_ports(&subject.group.bridge).await?;
    let (group, bridge) = (&subject.group, &subject.group.bridge);
    // Most foreign flows have no cookie.
    let mut flows = switch.dump_flows(bridge, Some(Cookie::default())).await?;
    for matches in flow_matches(group, round) {
        flows.extend(switch.dump_flows_matching(bridge, &matches).await?);
    }
    let mut control = UnixCtl::of_vswitchd(switch.rundir())?.connect().await?;
    trace_probes(subject, &flows, traces, RESUBMIT_LIMIT, &mut control).await?;
    let (mut faults, mut flags) = (port_faults(subject, &flows), None);
    if faults.is_empty() && !traces.lost(group).is_empty() {
        let ports = switch.ports(bridge).await?;
        if ports.iter().any(|port| port.no_flood) {
            flags = FollowerNoFlood::find(group, &switch.dump_flows(bridge, None).await?, &ports);
        }
    }
    traces.add_faults(subject, flags.as_ref(), &mut faults);
    Ok(faults)
}

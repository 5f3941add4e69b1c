//! Runs the checks of the node itself in the background. They only read.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use neighsteer_ovn::node_checks::{
    Budget, Check, Cost, Daemon, DaemonState, Fault, FaultHistory, Input, KnownPorts, Read,
    Resubmits, Subject, Traces, Unchecked, Urgency,
};
use tokio::task::JoinSet;

use super::{
    daemons::DaemonClient,
    flow_check::{Allowance, FlowResults, check_flows},
    needs::Needs,
    resubmits::Missed,
};
use crate::{
    agent::{clock::Clock, config::Connection},
    diagnosis::incidents::Cause,
    openflow::Switch,
    ovsdb::Remote,
    rows::Rows,
    time::Millis,
    topology::{BridgeGroup, Topology},
};

/// The shortest pause between two checks, in ms. The monitor's tick rounds it up to 6 s.
const PAUSE_MS: u64 = 5_000;
/// How long ovnkube-node and ovn-controller may take to write the flows for a change, in ms.
const SETTLE_MS: u64 = 16_000;
/// How long a busy daemon may take to answer, in ms. OVN drops a packet that has waited for 10 s.
const DAEMON_TIMEOUT_MS: u64 = 9_000;

/// The running checks and their results. No check waits for another.
#[derive(Debug)]
pub(crate) struct NodeChecks {
    clock: Clock,
    switch: Switch,
    /// The clients that no task uses, each with the earliest time of its next query.
    idle: Vec<(DaemonClient, Millis)>,
    daemons: JoinSet<(DaemonClient, DaemonState, [Millis; 2])>,
    flows: JoinSet<(FlowResults, [Millis; 2])>,
    /// The earliest time of the next check of the flows.
    flows_due: Millis,
    /// The number of rounds of traces so far.
    round: usize,
    rows_due: Millis,
    /// The bridges at the last tick.
    groups: Vec<BridgeGroup>,
    /// The number of interfaces at the last tick, if a bridge has a localnet network.
    interfaces: Option<usize>,
    /// When the flows should have followed the last change of `groups` or `interfaces`.
    settled: Option<Millis>,
    /// Whether all traces are outdated, including those of a running check.
    has_changed: bool,
    /// Until when a new incident makes the checks urgent.
    urgent_until: Millis,
    traces: BTreeMap<Arc<str>, Traces>,
    /// When the agent has begun or ceased to steer each bridge whose frames were not traced since.
    untraced: BTreeMap<Arc<str>, Millis>,
    ports: KnownPorts,
    pub(super) history: FaultHistory,
    pub(super) unchecked: Unchecked,
    pub(crate) resubmits: BTreeMap<Arc<str>, Resubmits>,
    pub(crate) needs: Needs,
}

impl NodeChecks {
    pub(super) fn new(connection: &Connection, clock: Clock) -> Self {
        let timeout = Duration::from_millis(DAEMON_TIMEOUT_MS);
        Self {
            clock,
            switch: Switch::new(&connection.ovs_run_directory),
            idle: Daemon::ALL
                .map(|daemon| {
                    (
                        DaemonClient::new(daemon, connection, timeout),
                        Millis::default(),
                    )
                })
                .into(),
            daemons: JoinSet::new(),
            flows: JoinSet::new(),
            round: 0,
            flows_due: Millis::default(),
            rows_due: Millis::default(),
            groups: Vec::new(),
            interfaces: None,
            settled: None,
            has_changed: false,
            urgent_until: Millis::default(),
            traces: BTreeMap::new(),
            untraced: BTreeMap::new(),
            ports: KnownPorts::default(),
            history: FaultHistory::default(),
            unchecked: Unchecked::default(),
            resubmits: BTreeMap::new(),
            needs: Needs::new(connection),
        }
    }

    /// Requests new traces of all frames, as soon as the budget allows.
    pub(super) const fn note_change(&mut self) {
        self.has_changed = true;
    }

    /// Withholds a bridge's resubmits and verdict until its frames are traced again, because the agent has begun or
    /// ceased to steer it.
    pub(crate) fn note_steering(&mut self, bridge: &Arc<str>) {
        let now = self.clock.now().at;
        self.untraced.insert(Arc::clone(bridge), now);
        self.withhold_untraced();
        self.has_changed = true;
        self.flows_due = now;
    }

    fn withhold_untraced(&mut self) {
        for bridge in self.untraced.keys() {
            self.resubmits.remove(bridge);
            self.needs.loads.remove(bridge);
        }
    }

    /// Brings the checks forward, because a fault of the node may explain a new incident.
    pub(super) fn note_incident(&mut self, cause: Cause, now: Millis) {
        self.urgent_until = now.after(PAUSE_MS);
        self.needs.has_new_incident = true;
        self.has_changed |= matches!(cause, Cause::AnswerLost | Cause::OldMac | Cause::NotLearnt);
    }

    fn urgency(&self, check: &Check, now: Millis) -> Urgency {
        let urgency = self.history.urgency(check);
        if now < self.urgent_until {
            urgency.max(Urgency::Change)
        } else {
            urgency
        }
    }

    /// Stores the result of a finished check of the flows, and starts the next if it is due. After
    /// a check, returns the routers that a fan-out misses.
    pub(super) fn poll(
        &mut self,
        topology: &Topology,
        rows: &Rows,
        budget: &mut Budget,
    ) -> Option<Missed> {
        let now = self.clock.now().at;
        let missed = self.finish_check(budget);
        self.needs.poll(&topology.groups, now);
        if self.flows.is_empty() {
            self.follow_topology(topology, rows, now);
            if now >= self.flows_due {
                self.start_check(rows, budget, now);
            }
        }
        missed
    }

    fn finish_check(&mut self, budget: &mut Budget) -> Option<Missed> {
        let (results, [began, ended]) = self.flows.try_join_next()?.ok()?;
        budget.charge(Read::Flows, results.costs.flows, began);
        if let Some(cost) = results.costs.round {
            budget.charge(Read::Traces, cost, began);
            self.round = self.round.wrapping_add(1);
        }
        budget.charge_reserve(results.costs.retraces, began);

        for bridge in results.traces.keys() {
            let error = results.errors.get(bridge).map(String::as_str);
            self.unchecked.note(bridge, Input::Flows, error, ended);
        }
        let has_failed = |fault: &Fault| {
            fault
                .bridge
                .as_ref()
                .is_some_and(|bridge| results.errors.contains_key(bridge))
        };
        self.history
            .update_partly(&Check::Flows, results.faults, has_failed, [began, ended]);
        if self.untraced.values().all(|changed| *changed <= began) {
            self.flows_due = ended.after(PAUSE_MS);
        }

        self.traces = results.traces;
        self.resubmits = results.resubmits;
        self.needs.loads = results.loads;
        self.untraced.retain(|bridge, changed| {
            let traces = self.traces.get(bridge);
            began < *changed || traces.is_some_and(|traces| traces.are_outdated)
        });
        self.withhold_untraced();
        Some(results.missed)
    }

    fn follow_topology(&mut self, topology: &Topology, rows: &Rows, now: Millis) {
        let groups = &topology.groups;
        // Each port of a localnet network adds resubmits to a broadcast.
        let has_localnet = groups.iter().any(|group| !group.secondary.is_empty());
        let interfaces = if has_localnet {
            Some(rows.interfaces.len())
        } else {
            None
        };
        if *groups == self.groups && interfaces == self.interfaces {
            self.has_changed |= self.settled.take_if(|at| now >= *at).is_some();
            return;
        }

        // A new uplink number is checked at once, before lost packets count against a neighbour.
        let uplink = |group: &BridgeGroup| group.uplink.ofport;
        if groups.iter().map(uplink).ne(self.groups.iter().map(uplink)) {
            self.flows_due = now;
        }
        if !self.groups.is_empty() {
            self.settled = Some(now.after(SETTLE_MS));
        }
        self.groups.clone_from(groups);
        self.interfaces = interfaces;
        self.has_changed = true;
    }

    fn start_check(&mut self, rows: &Rows, budget: &Budget, now: Millis) {
        let mut urgency = self.urgency(&Check::Flows, now);
        if self.has_changed || self.traces.values().any(|traces| traces.are_outdated) {
            urgency = urgency.max(Urgency::Change);
        }
        let has_round = budget.allows(Read::Traces, Urgency::Timer, now);
        if !has_round && !budget.allows(Read::Flows, urgency, now) {
            return;
        }

        let allowance = Allowance {
            round: if has_round { Some(self.round) } else { None },
            may_retrace: budget.has_reserve(Urgency::Change, now),
        };
        let has_changed = std::mem::take(&mut self.has_changed);
        let bridges = self.groups.iter().map(|group| {
            let mut traces = self.traces.remove(&group.bridge).unwrap_or_default();
            traces.are_outdated |= has_changed;
            (Subject::new(group, rows), traces)
        });
        let bridges = bridges.collect();
        let switch = self.switch.clone();
        let clock = self.clock.clone();
        self.flows.spawn(async move {
            let results = check_flows(&switch, bridges, allowance).await;
            (results, [now, clock.now().at])
        });
    }

    /// Stores the states of the daemons that have been queried, and queries those that are due.
    pub(super) fn poll_daemons(&mut self, southbound: &[Remote], budget: &mut Budget) {
        while let Some(Ok((client, state, [began, ended]))) = self.daemons.try_join_next() {
            // The main loops of the other daemons grow with the node too.
            budget.charge(Read::Daemon(client.daemon), Cost::of_dump(0), began);
            let fault = client.daemon.fault(state);
            let pause = if fault.is_some() { 0 } else { PAUSE_MS };
            // A query that took longer than its timeout shows a stall of the agent.
            let began = began.max(Millis(ended.0.saturating_sub(DAEMON_TIMEOUT_MS)));
            let is_unknown = |_: &Fault| state == DaemonState::Unknown;
            self.history.update_partly(
                &Check::Daemon(client.daemon),
                fault,
                is_unknown,
                [began, ended],
            );
            self.idle.push((client, ended.after(pause)));
        }
        let now = self.clock.now().at;
        for (mut client, earliest) in std::mem::take(&mut self.idle) {
            let urgency = self.urgency(&Check::Daemon(client.daemon), now);
            if now < earliest || !budget.allows(Read::Daemon(client.daemon), urgency, now) {
                self.idle.push((client, earliest));
                continue;
            }
            if client.daemon == Daemon::Southbound {
                client.remotes = southbound.to_vec();
            }
            let clock = self.clock.clone();
            self.daemons.spawn(async move {
                let state = client.state().await;
                (client, state, [now, clock.now().at])
            });
        }
    }

    /// If they are due, checks the ports and consumes `mirroring`, which lazily checks the MAC bindings.
    pub(super) fn check_rows(
        &mut self,
        topology: &Topology,
        rows: &Rows,
        mirroring: impl Iterator<Item = Fault>,
        lacks_bindings: impl Fn(&str) -> bool,
    ) {
        let now = self.clock.now().at;
        if now >= self.rows_due {
            self.rows_due = now.after(PAUSE_MS);
            let faults = self
                .ports
                .check(topology, rows)
                .into_iter()
                .chain(mirroring);
            let is_unchecked = |fault: &Fault| {
                fault.is(Cause::NotMirrored) && fault.bridge.as_deref().is_some_and(&lacks_bindings)
            };
            self.history
                .update_partly(&Check::Rows, faults, is_unchecked, [now, now]);
        }
    }
}

//! Schedules read-only background health checks of the node's flows, daemons, ports and MAC
//! bindings.
//!
//! Every check costs the OVS and OVN daemons CPU time, so it only starts when the shared [`Budget`]
//! allows it. More urgent checks are allowed sooner: `Urgency::Timer` is a routine check, and
//! `Urgency::Change` follows a change or a new incident. To *retrace* is to run `ofproto/trace`
//! again for every sample frame. That uses the budget's *reserve*, the CPU time that is set aside
//! for unscheduled work.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use neighsteer_diagnosis::{
    incidents::Cause,
    node_checks::{
        Budget, Check, Cost, Daemon, DaemonState, Fault, FaultHistory, Input, KnownPorts, Read,
        Resubmits, Subject as CheckedBridge, Traces, Unchecked, Urgency,
    },
};
use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::{
    base::time::Millis,
    model::{
        rows::Rows,
        topology::{BridgeGroup, Topology},
    },
};
use neighsteer_ovsdb::remote::Remote;
use tokio::task::JoinSet;

use super::{
    daemons::DaemonClient,
    flow_check::{FlowResults, OptionalWork, check_flows},
    needs::SteeringNeeds,
    resubmits::MissedRouters,
};
use crate::agent::{clock::Clock, config::Connection};

/// Minimum interval between checks. The monitor's tick effectively rounds this up to 6 s.
const CHECK_INTERVAL_MS: u64 = 5_000;
/// How long ovnkube-node and ovn-controller may take to write the flows for a change, in ms.
const SETTLE_MS: u64 = 16_000;
/// How long a busy daemon may take to answer, in ms. OVN drops a packet that has waited for 10 s.
const DAEMON_TIMEOUT_MS: u64 = 9_000;

/// A daemon client that is waiting for its next query.
#[derive(Debug)]
struct IdleClient {
    client: DaemonClient,
    next_query_at: Millis,
}

#[derive(Debug)]
struct FinishedQuery {
    client: DaemonClient,
    state: DaemonState,
    started_at: Millis,
    finished_at: Millis,
}

#[derive(Debug)]
struct FinishedFlowCheck {
    results: FlowResults,
    started_at: Millis,
    finished_at: Millis,
}

/// Tracks the running checks and their results. Checks run independently of each other.
#[derive(Debug)]
pub(crate) struct NodeChecks {
    clock: Clock,
    switch: Switch,
    idle_clients: Vec<IdleClient>,
    daemon_queries: JoinSet<FinishedQuery>,
    /// The running flow check, if any.
    flow_task: JoinSet<FinishedFlowCheck>,
    /// The earliest time at which the next flow check may start.
    next_flow_check_at: Millis,
    /// How many periodic rounds have finished. Each round traces the sample frames whose turn it is.
    round: usize,
    next_row_check_at: Millis,
    /// The bridges at the last tick.
    groups: Vec<BridgeGroup>,
    /// The number of interfaces at the last tick, if a bridge has a localnet network.
    interface_count: Option<usize>,
    /// When the flows should have caught up with the last change to `groups` or `interface_count`.
    settle_deadline: Option<Millis>,
    /// Whether all traces are outdated, including any still in progress.
    needs_retrace: bool,
    /// After a new incident, checks are treated as urgent until this time.
    urgent_until: Millis,
    traces: BTreeMap<Arc<str>, Traces>,
    /// Bridges that have not been traced since steering was turned on or off, with the time of the
    /// change.
    untraced_bridges: BTreeMap<Arc<str>, Millis>,
    ports: KnownPorts,
    /// The bridges on which the last check found ovnkube-node's full flows.
    pub(super) synced_bridges: BTreeSet<Arc<str>>,
    pub(super) history: FaultHistory,
    /// The inputs that could not be read, by bridge.
    pub(super) unchecked: Unchecked,
    pub(crate) resubmits: BTreeMap<Arc<str>, Resubmits>,
    /// Decides from each bridge's load whether it needs healing or steering.
    pub(crate) needs: SteeringNeeds,
}

impl NodeChecks {
    pub(super) fn new(connection: &Connection, clock: Clock) -> Self {
        let timeout = Duration::from_millis(DAEMON_TIMEOUT_MS);
        Self {
            clock,
            switch: Switch::new(&connection.ovs_run_directory),
            idle_clients: Daemon::ALL
                .map(|daemon| IdleClient {
                    client: DaemonClient::new(daemon, connection, timeout),
                    next_query_at: Millis::default(),
                })
                .into(),
            daemon_queries: JoinSet::new(),
            flow_task: JoinSet::new(),
            round: 0,
            next_flow_check_at: Millis::default(),
            next_row_check_at: Millis::default(),
            groups: Vec::new(),
            interface_count: None,
            settle_deadline: None,
            needs_retrace: false,
            urgent_until: Millis::default(),
            traces: BTreeMap::new(),
            untraced_bridges: BTreeMap::new(),
            ports: KnownPorts::default(),
            synced_bridges: BTreeSet::new(),
            history: FaultHistory::default(),
            unchecked: Unchecked::default(),
            resubmits: BTreeMap::new(),
            needs: SteeringNeeds::new(connection),
        }
    }

    /// Requests new traces of all frames, as soon as the budget allows.
    pub(super) const fn request_retrace(&mut self) {
        self.needs_retrace = true;
    }

    /// Call this when steering starts or stops on a bridge. Hides its resubmit counts and verdict
    /// until it has been traced again.
    pub(crate) fn on_steering_changed(&mut self, bridge: &Arc<str>) {
        let now = self.clock.now().at;
        self.untraced_bridges.insert(Arc::clone(bridge), now);
        self.hide_untraced_results();
        self.needs_retrace = true;
        self.next_flow_check_at = now;
    }

    fn hide_untraced_results(&mut self) {
        for bridge in self.untraced_bridges.keys() {
            self.resubmits.remove(bridge);
            self.needs.loads.remove(bridge);
        }
    }

    /// Runs the checks sooner, since a fault on this node may explain the new incident.
    pub(super) fn on_incident_opened(&mut self, cause: Cause, now: Millis) {
        self.urgent_until = now.after(CHECK_INTERVAL_MS);
        self.needs.has_new_incident = true;
        self.needs_retrace |= matches!(cause, Cause::AnswerLost | Cause::OldMac | Cause::NotLearnt);
    }

    fn urgency(&self, check: &Check, now: Millis) -> Urgency {
        let urgency = self.history.urgency(check);
        if now < self.urgent_until {
            urgency.max(Urgency::Change)
        } else {
            urgency
        }
    }

    /// Collects a completed flow check and starts the next one if it is due. If a check completed,
    /// returns the routers that miss frames which should be copied to all routers.
    pub(super) fn poll(
        &mut self,
        topology: &Topology,
        rows: &Rows,
        budget: &mut Budget,
    ) -> Option<MissedRouters> {
        let now = self.clock.now().at;
        let missed = self.finish_flow_check(budget);
        self.needs.poll(&topology.groups, now);
        if self.flow_task.is_empty() {
            self.detect_topology_change(topology, rows, now);
            if now >= self.next_flow_check_at {
                self.start_flow_check(rows, budget, now);
            }
        }
        missed
    }

    fn finish_flow_check(&mut self, budget: &mut Budget) -> Option<MissedRouters> {
        let FinishedFlowCheck {
            results,
            started_at,
            finished_at,
        } = self.flow_task.try_join_next()?.ok()?;
        budget.charge(Read::Flows, results.costs.flows, started_at);
        if let Some(cost) = results.costs.round {
            budget.charge(Read::Traces, cost, started_at);
            self.round = self.round.wrapping_add(1);
        }
        budget.charge_reserve(results.costs.retraces, started_at);

        for bridge in results.traces.keys() {
            let error = results.errors.get(bridge).map(String::as_str);
            self.unchecked
                .note(bridge, Input::Flows, error, finished_at);
        }
        // Faults on a bridge that could not be checked keep their previous state.
        let is_unchecked = |fault: &Fault| {
            fault
                .bridge
                .as_ref()
                .is_some_and(|bridge| results.errors.contains_key(bridge))
        };
        self.history.update_partly(
            &Check::Flows,
            results.faults,
            is_unchecked,
            [started_at, finished_at],
        );

        // If steering changed while this check ran, the next check stays due.
        let saw_all_changes = self
            .untraced_bridges
            .values()
            .all(|changed_at| *changed_at <= started_at);
        if saw_all_changes {
            self.next_flow_check_at = finished_at.after(CHECK_INTERVAL_MS);
        }

        self.synced_bridges
            .retain(|bridge| results.errors.contains_key(bridge));
        self.synced_bridges.extend(results.synced_bridges);
        self.traces = results.traces;
        self.resubmits = results.resubmits;
        self.needs.loads = results.loads;
        self.untraced_bridges.retain(|bridge, changed_at| {
            let traces = self.traces.get(bridge);
            let changed_since_start = started_at < *changed_at;
            changed_since_start || traces.is_some_and(|traces| traces.are_outdated)
        });
        self.hide_untraced_results();
        Some(results.missed)
    }

    fn detect_topology_change(&mut self, topology: &Topology, rows: &Rows, now: Millis) {
        let groups = &topology.groups;
        // Each port of a localnet network adds resubmits to a broadcast.
        let has_localnet = groups.iter().any(|group| !group.secondary.is_empty());
        let interface_count = if has_localnet {
            Some(rows.interfaces.len())
        } else {
            None
        };
        if *groups == self.groups && interface_count == self.interface_count {
            // Nothing new. Trace once more when the flows have settled after the last change.
            if self.settle_deadline.is_some_and(|deadline| now >= deadline) {
                self.settle_deadline = None;
                self.needs_retrace = true;
            }
            return;
        }

        // Check immediately if the uplink's port number changed, before lost packets are blamed on
        // a neighbour.
        let uplink = |group: &BridgeGroup| group.uplink.ofport;
        let uplinks_changed = groups.iter().map(uplink).ne(self.groups.iter().map(uplink));
        if uplinks_changed {
            self.next_flow_check_at = now;
        }
        if !self.groups.is_empty() {
            self.settle_deadline = Some(now.after(SETTLE_MS));
        }
        self.groups.clone_from(groups);
        self.interface_count = interface_count;
        self.needs_retrace = true;
    }

    fn start_flow_check(&mut self, rows: &Rows, budget: &Budget, now: Millis) {
        let mut urgency = self.urgency(&Check::Flows, now);
        if self.needs_retrace || self.traces.values().any(|traces| traces.are_outdated) {
            urgency = urgency.max(Urgency::Change);
        }
        let is_round_due = budget.allows(Read::Traces, Urgency::Timer, now);
        if !is_round_due && !budget.allows(Read::Flows, urgency, now) {
            return;
        }

        let optional_work = OptionalWork {
            round: if is_round_due { Some(self.round) } else { None },
            may_retrace: budget.has_reserve(Urgency::Change, now),
        };
        let needs_retrace = std::mem::take(&mut self.needs_retrace);
        let bridges = self
            .groups
            .iter()
            .map(|group| {
                let mut traces = self.traces.remove(&group.bridge).unwrap_or_default();
                traces.are_outdated |= needs_retrace;
                (CheckedBridge::new(group, rows), traces)
            })
            .collect();
        let switch = self.switch.clone();
        let clock = self.clock.clone();
        self.flow_task.spawn(async move {
            let results = check_flows(&switch, bridges, optional_work).await;
            FinishedFlowCheck {
                results,
                started_at: now,
                finished_at: clock.now().at,
            }
        });
    }

    /// Collects completed daemon queries and starts any that are due.
    pub(super) fn poll_daemons(&mut self, southbound: &[Remote], budget: &mut Budget) {
        self.finish_daemon_queries(budget);
        self.start_daemon_queries(southbound, budget);
    }

    fn finish_daemon_queries(&mut self, budget: &mut Budget) {
        while let Some(Ok(query)) = self.daemon_queries.try_join_next() {
            let FinishedQuery {
                client,
                state,
                started_at,
                finished_at,
            } = query;
            // A query dumps no entries, but it runs the daemon's main loop, which takes longer on
            // larger nodes.
            let dumped_entries = 0;
            let cost = Cost::for_dump(dumped_entries);
            budget.charge(Read::Daemon(client.daemon), cost, started_at);
            let fault = client.daemon.fault(state);
            // Query a faulty daemon again without delay.
            let delay_ms = if fault.is_some() {
                0
            } else {
                CHECK_INTERVAL_MS
            };
            // If the query outlasted its timeout, the agent itself was stalled, so cap the
            // duration.
            let earliest_start = Millis(finished_at.0.saturating_sub(DAEMON_TIMEOUT_MS));
            let started_at = started_at.max(earliest_start);
            let is_unchecked = |_: &Fault| state == DaemonState::Unknown;
            self.history.update_partly(
                &Check::Daemon(client.daemon),
                fault,
                is_unchecked,
                [started_at, finished_at],
            );
            self.idle_clients.push(IdleClient {
                client,
                next_query_at: finished_at.after(delay_ms),
            });
        }
    }

    fn start_daemon_queries(&mut self, southbound: &[Remote], budget: &Budget) {
        let now = self.clock.now().at;
        for idle in std::mem::take(&mut self.idle_clients) {
            let daemon = idle.client.daemon;
            let urgency = self.urgency(&Check::Daemon(daemon), now);
            if now < idle.next_query_at || !budget.allows(Read::Daemon(daemon), urgency, now) {
                self.idle_clients.push(idle);
                continue;
            }
            let mut client = idle.client;
            if client.daemon == Daemon::Southbound {
                client.remotes = southbound.to_vec();
            }
            let clock = self.clock.clone();
            self.daemon_queries.spawn(async move {
                let state = client.state().await;
                FinishedQuery {
                    client,
                    state,
                    started_at: now,
                    finished_at: clock.now().at,
                }
            });
        }
    }

    /// Checks the ports and MAC bindings when due. `mirror_faults` is lazy, so the bindings are only
    /// examined when it is consumed.
    pub(super) fn check_rows(
        &mut self,
        topology: &Topology,
        rows: &Rows,
        mirror_faults: impl Iterator<Item = Fault>,
        are_bridge_bindings_unknown: impl Fn(&str) -> bool,
    ) {
        let now = self.clock.now().at;
        if now >= self.next_row_check_at {
            self.next_row_check_at = now.after(CHECK_INTERVAL_MS);
            let faults = self
                .ports
                .check(topology, rows)
                .into_iter()
                .chain(mirror_faults);
            let is_unchecked = |fault: &Fault| {
                fault.is(Cause::NotMirrored)
                    && fault
                        .bridge
                        .as_deref()
                        .is_some_and(&are_bridge_bindings_unknown)
            };
            self.history
                .update_partly(&Check::Rows, faults, is_unchecked, [now, now]);
        }
    }
}

//! Monitors ARP and NDP traffic on each bridge. The monitor periodically polls the eBPF counters,
//! the kernel and Open vSwitch, and opens or closes incidents based on the results.

mod bridge;
mod counters;
pub(crate) mod daemons;
pub(crate) mod earlier_incidents;
mod entries;
mod findings;
mod flow_check;
pub(crate) mod frame_log;
mod healing;
mod host_interfaces;
mod incident_log;
pub(crate) mod kernel;
pub(crate) mod needs;
pub(crate) mod node_checks;
mod not_seen;
mod poller;
pub(crate) mod resubmits;
mod row_reader;
mod samples;
mod services;
pub(crate) mod switch;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::hook::Hook;
use neighsteer_diagnosis::{
    audit::PortNames,
    evidence::{Bindings, StaticTable, VlanAddress},
    incidents::{AgentMode, Evidence, Incident, Incidents, Inspection, MeterHistory, Unrepaired},
    node_checks::{Budget, Daemon, Read, Urgency, not_mirrored},
};
use neighsteer_ovn::{
    base::time::Millis,
    model::{
        routes::Routing,
        rows::Rows,
        topology::{BridgeGroup, Topology},
    },
    neighbours::{Path, Traffic},
    steering::redirect,
};
use neighsteer_ovsdb::{pending::Event, remote::Remote, tls::TlsFiles};

pub(crate) use self::incident_log::node_event;
use self::{
    bridge::{Bridge, Rates},
    earlier_incidents::EarlierIncidents,
    frame_log::EventLog,
    incident_log::IncidentLog,
    node_checks::NodeChecks,
    poller::Poller,
    resubmits::MissedRouters,
    row_reader::{RowReader, Southbound},
    switch::{DropTotals, SwitchStats},
};
pub(crate) use self::{counters::Reading, poller::PollResult};
use super::{
    bindings::{mirrors::Mirrors, node_ips::NodeBindings},
    clock::Clock,
    config::Config,
    ebpf::visibility::Visibility,
    tasks::or_pending,
};

/// If no FDB read succeeds for this long, ovs-vswitchd or the agent is considered stalled. FDBs are
/// normally read every 2 s.
const STALL_MS: u64 = 4_000;

/// The topology, mirrors and node addresses that incident detection borrows from the agent's main
/// loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgentView<'a> {
    /// The bridges with their gateway routers.
    pub(crate) topology: &'a Topology,
    /// The mirror of each bridge; `None` if the agent runs without steering (`--steer` or its
    /// feature gate).
    pub(crate) mirrors: Option<&'a Mirrors>,
    /// The nodes' addresses and MACs; `None` if the agent neither reads Node objects nor manages
    /// static bindings.
    pub(crate) nodes: Option<&'a NodeBindings>,
}

/// Reads the traffic on a path of the named bridge. Gives `None` if its uplink has no evidence.
type ReadPath<'a> = &'a dyn Fn(&str, Path) -> Option<Traffic>;

/// The result of an [update](NeighbourMonitor::update).
#[derive(Debug, Default)]
pub(super) struct Update {
    /// Whether this update read the counters.
    pub(crate) has_new_counters: bool,
    /// Incidents that opened or closed, excluding any suppressed by the log's rate limit.
    pub(crate) incidents: Vec<Incident>,
}

/// A poll result or database event queued for the next update.
#[derive(Debug)]
enum Pending {
    Poll(PollResult),
    Southbound(Event),
    Statics(Event),
}

/// Tracks neighbours and incidents across all bridges.
#[derive(Debug)]
pub(crate) struct NeighbourMonitor {
    clock: Clock,
    pub(crate) poller: Poller,
    pub(super) node_checks: NodeChecks,
    /// Limits the load that the monitor's reads put on the OVS and OVN daemons.
    budget: Budget,
    pending: Option<Pending>,
    /// A second southbound connection, which only reads `MAC_Binding` rows. It exists while any
    /// group is not steered.
    southbound: Option<Southbound>,
    /// Reads the static bindings of all programs, from the first poll on.
    statics: Option<RowReader<StaticTable>>,
    northbound_remotes: Vec<Remote>,
    tls: Option<TlsFiles>,
    /// Where the eBPF programs attach. Only at tc do they see outgoing frames.
    hook: Option<Hook>,
    /// Each meter's drop count at the last read; `None` before the first.
    drop_totals: Option<DropTotals>,
    meters: MeterHistory,
    kernel_table_overflows: kernel::Overflows,
    /// When ovs-vswitchd last answered.
    switch_answered_at: Millis,
    /// When a stall in the agent or ovs-vswitchd was last detected. Initially the agent's start
    /// time.
    last_stall: Millis,
    bridges: BTreeMap<Arc<str>, Bridge>,
    /// The routers that a frame does not reach before Open vSwitch's resubmit limit, by bridge.
    missed_routers: MissedRouters,
    /// Findings by bridge that stay open until a repair is seen, even if pods have stopped trying
    /// to reach the affected address.
    unrepaired: BTreeMap<Arc<str>, Unrepaired>,
    /// The status of each bridge's redirects, as of this update.
    pub(super) redirects: BTreeMap<String, redirect::Status>,
    /// The `(bridge, address)` pairs currently being healed.
    pub(super) addresses_being_healed: BTreeSet<(Arc<str>, IpAddr)>,
    /// Whether the eBPF programs see the packets of each bridge's uplink, as of this update.
    pub(super) visibility: BTreeMap<Arc<str>, Visibility>,
    held_findings: healing::HeldFindings,
    pub(super) incidents: Incidents,
    pub(super) earlier_incidents: EarlierIncidents,
    log: IncidentLog,
    events: EventLog,
    /// Per-bridge ARP and NDP frame rates for the last hour.
    pub(super) rates: BTreeMap<Arc<str>, Rates>,
}

impl NeighbourMonitor {
    /// Starts with no bridges, neighbours or incidents.
    #[must_use]
    pub(crate) fn from_config(config: &Config, clock: Clock) -> Self {
        let now = clock.now().at;
        Self {
            node_checks: NodeChecks::new(&config.connection, clock.clone()),
            clock,
            poller: Poller::new(config),
            budget: Budget::default(),
            pending: None,
            southbound: None,
            statics: None,
            northbound_remotes: config.connection.northbound.clone(),
            tls: config.connection.tls.clone(),
            hook: config.hook,
            drop_totals: None,
            meters: MeterHistory::default(),
            kernel_table_overflows: kernel::Overflows::default(),
            switch_answered_at: now,
            last_stall: now,
            bridges: BTreeMap::new(),
            unrepaired: BTreeMap::new(),
            missed_routers: MissedRouters::new(),
            redirects: BTreeMap::new(),
            addresses_being_healed: BTreeSet::new(),
            visibility: BTreeMap::new(),
            held_findings: healing::HeldFindings::default(),
            incidents: Incidents::default(),
            earlier_incidents: EarlierIncidents::read(&config.state_directory, now),
            log: IncidentLog::default(),
            events: EventLog::default(),
            rates: BTreeMap::new(),
        }
    }

    /// Waits until [`update`](Self::update) has work. Cancel-safe.
    pub(super) async fn ready(&mut self) {
        if self.pending.is_none() {
            self.pending = Some(tokio::select! {
                result = self.poller.next() => Pending::Poll(result),
                event = or_pending(self.southbound.as_mut().map(Southbound::next)) => Pending::Southbound(event),
                event = or_pending(self.statics.as_mut().map(RowReader::next)) => Pending::Statics(event),
            });
        }
    }

    /// Starts any reads that are due, or applies a completed one.
    pub(super) fn update(
        &mut self,
        agent: AgentView<'_>,
        rows: &Rows,
        routing: &Routing,
        southbound_remotes: &[Remote],
        bridge_mode: impl Fn(&str) -> AgentMode,
        read_path: ReadPath<'_>,
    ) -> Update {
        let mut update = Update::default();
        match self.pending.take() {
            Some(Pending::Poll(PollResult::Due)) => {
                self.start_reads(agent.topology, rows, bridge_mode);
                self.update_next_hops(agent, routing);
                self.update_binding_monitor(agent.topology, southbound_remotes);
                self.update_static_monitor(agent.topology);
                self.node_checks
                    .poll_daemons(southbound_remotes, &mut self.budget);
                self.check_rows(agent, rows, routing);
            }
            Some(Pending::Poll(PollResult::Reading(counters))) => {
                update.has_new_counters = true;
                update.incidents = self.apply_counters(counters, agent, read_path);
                let has_open_incidents = self.incidents.open().next().is_some();
                self.earlier_incidents
                    .update(has_open_incidents, self.clock.now().at);
            }
            // `Tables` carries everything read from the switch: FDBs, meters and service addresses.
            Some(Pending::Poll(PollResult::Tables(stats))) => self.apply_switch_stats(stats, rows),
            Some(Pending::Southbound(event)) => {
                if let Some(southbound) = &mut self.southbound {
                    southbound.apply(event, self.clock.now().at);
                }
            }
            Some(Pending::Statics(event)) => {
                if let Some(statics) = &mut self.statics {
                    statics.apply(event, self.clock.now().at);
                }
            }
            None => {}
        }
        update
    }

    /// Syncs the monitored bridges with `topology`, and starts the background reads.
    pub(crate) fn start_reads(
        &mut self,
        topology: &Topology,
        rows: &Rows,
        bridge_mode: impl Fn(&str) -> AgentMode,
    ) {
        let groups = &topology.groups;
        self.node_checks
            .needs
            .check_uplinks(topology, self.hook, &self.visibility);
        self.bridges
            .retain(|name, _| topology.group(name).is_some());
        self.rates.retain(|name, _| topology.group(name).is_some());
        for group in groups {
            let bridge = self
                .bridges
                .entry(Arc::clone(&group.bridge))
                .or_insert_with(|| Bridge::new(group));
            let mode = bridge_mode(&group.bridge);
            if bridge.mode != mode {
                self.node_checks.request_retrace();
            }
            let setup = self.node_checks.needs.setup_for_bridge(&group.bridge);
            bridge.configure(group, rows, mode, setup.is_local_gateway);
        }

        self.budget.ports = rows.interfaces.len();
        self.poller.start_counter_read(groups);
        self.start_switch_read(rows);
        if let Some(missed) = self.node_checks.poll(topology, rows, &mut self.budget) {
            self.set_missed_routers(missed);
        }
        // Ignore missed routers on steered bridges, where the trace may have run while the steering
        // flows were briefly absent.
        let unsteered_groups = self.unsteered_groups(topology);
        self.missed_routers
            .retain(|bridge, _| unsteered_groups.iter().any(|group| group.bridge == *bridge));
    }

    fn start_switch_read(&mut self, rows: &Rows) {
        let now = self.clock.now().at;
        let has_fdb_fault = self
            .bridges
            .values()
            .any(|bridge| bridge.fdb_history.may_have_fault());
        let is_allowed = |read| {
            // Evidence of a fault allows a read sooner than the periodic timer would.
            let urgency = match read {
                Read::Fdb if has_fdb_fault => Urgency::Evidence,
                Read::Meters if self.meters.has_drops() => Urgency::Evidence,
                _ => Urgency::Timer,
            };
            self.budget.allows(read, urgency, now)
        };
        let names = self.bridges.keys().cloned().collect();
        self.poller
            .start_switch_read(names, rows, self.drop_totals.as_ref(), is_allowed, now);
    }

    /// Checks the database rows for faults. Where another program steers a bridge, this includes
    /// bindings that it has failed to mirror.
    fn check_rows(&mut self, agent: AgentView<'_>, rows: &Rows, routing: &Routing) {
        let mirror_faults = agent.topology.groups.iter().filter_map(|group| {
            let is_steered_by_others =
                self.bridges.get(&group.bridge)?.mode == AgentMode::StandingDown;
            if !is_steered_by_others {
                return None;
            }
            let nodes = agent
                .nodes
                .and_then(|nodes| nodes.for_bridge(&group.bridge));
            let node_ips = nodes.into_iter().flat_map(|nodes| nodes.bindings.keys());
            not_mirrored(
                group,
                bindings(group, agent, self.southbound.as_ref())?
                    .with_statics(self.statics.as_ref().and_then(RowReader::table), group),
                routing,
                node_ips.copied(),
            )
        });

        let storage_error = agent
            .mirrors
            .and_then(|mirrors| mirrors.storage_error.as_deref());
        let are_bridge_bindings_unknown = |bridge: &str| {
            let group = agent.topology.group(bridge);
            group.is_some_and(|group| bindings(group, agent, self.southbound.as_ref()).is_none())
        };
        let storage_fault = storage_error.map(|error| Daemon::Southbound.storage_fault(error));
        self.node_checks.check_rows(
            agent.topology,
            rows,
            mirror_faults.chain(storage_fault),
            are_bridge_bindings_unknown,
        );
    }

    /// The groups that this agent neither steers nor mirrors.
    fn unsteered_groups<'a>(&self, topology: &'a Topology) -> Vec<&'a BridgeGroup> {
        let is_steered = |bridge: &Bridge| matches!(bridge.mode, AgentMode::Steering { .. });
        topology
            .groups
            .iter()
            .filter(|group| !self.bridges.get(&group.bridge).is_some_and(is_steered))
            .collect()
    }

    fn update_next_hops(&mut self, agent: AgentView<'_>, routing: &Routing) {
        let now = self.clock.now().at;
        for group in &agent.topology.groups {
            let nodes = agent
                .nodes
                .and_then(|nodes| nodes.for_bridge(&group.bridge));
            let node_ips = nodes.into_iter().flat_map(|nodes| nodes.bindings.keys());
            if let Some(bridge) = self.bridges.get_mut(&group.bridge) {
                bridge
                    .next_hops
                    .update(routing, group, node_ips.copied(), now);
            }
        }
    }

    fn update_binding_monitor(&mut self, topology: &Topology, remotes: &[Remote]) {
        let groups = self.unsteered_groups(topology);
        if groups.is_empty() {
            self.southbound = None;
            return;
        }
        let connect = || Southbound::connect(remotes, self.tls.as_ref());
        let southbound = self.southbound.get_or_insert_with(connect);
        southbound.set_groups(&groups, remotes, self.clock.now().at);
    }

    fn update_static_monitor(&mut self, topology: &Topology) {
        let (remotes, now) = (&self.northbound_remotes, self.clock.now().at);
        let connect = || RowReader::connect(remotes, self.tls.as_ref());
        let statics = self.statics.get_or_insert_with(connect);
        let groups: Vec<_> = topology.groups.iter().collect();
        let next_hops = groups.iter().flat_map(|group| group.on_link.next_hops());
        statics.watch_addresses(next_hops.collect(), now);
        statics.set_groups(&groups, remotes, now);
    }

    pub(crate) fn set_missed_routers(&mut self, missed: MissedRouters) {
        self.missed_routers = missed;
    }

    pub(crate) fn apply_switch_stats(&mut self, stats: SwitchStats, rows: &Rows) {
        let now = self.clock.now().at;
        self.detect_stall(now);
        let has_read_fdb = !stats.fdbs.is_empty();
        if has_read_fdb {
            self.switch_answered_at = now;
        }
        self.record_switch_errors(&stats, now);
        for (read, cost) in stats.costs {
            self.budget
                .charge(read, cost, self.poller.switch_read_started_at);
        }
        for (name, reading) in stats.fdbs {
            let mut fdb = reading.size;
            fdb.ports = reading.entries.map(|entries| {
                switch::port_names_by_key(entries, &PortNames::from_rows(rows, &name))
            });
            if let Some(bridge) = self.bridges.get_mut(&name) {
                bridge.fdb_history.update(fdb, &bridge.neighbours, now);
            }
        }
        for (name, addresses) in stats.services {
            if let Some(bridge) = self.bridges.get_mut(&name) {
                bridge.set_services(addresses);
            }
        }
        if stats.drop_totals.is_some() {
            self.meters
                .record_drops(&stats.new_drops, &stats.rates, now);
            self.drop_totals = stats.drop_totals;
        }
    }

    const fn detect_stall(&mut self, now: Millis) {
        if now.since(self.switch_answered_at) > STALL_MS {
            self.last_stall = now;
        }
    }

    /// Returns the MACs claimed for `address` by incoming ARP and NDP frames on the gateway VLAN,
    /// with the time each was last seen, oldest first.
    pub(super) fn claims(
        &self,
        group: &BridgeGroup,
        address: IpAddr,
    ) -> impl Iterator<Item = (Mac, Millis)> {
        let vlan = group.gateway_vlan.unwrap_or_default();
        let bridge = self.bridges.get(&group.bridge);
        let neighbour =
            bridge.and_then(|bridge| bridge.neighbours.get(VlanAddress { vlan, address }));
        neighbour
            .into_iter()
            .flat_map(|neighbour| neighbour.claims.iter().rev())
            // Only claims from incoming frames have a port.
            .filter(|claim| claim.port.is_some())
            .map(|claim| (claim.mac, claim.last))
    }

    /// The MAC of `address` in the kernel's neighbour table at the last reading; `None` if it was
    /// missing or `STALE`.
    pub(super) fn host_mac(&self, bridge: &str, address: IpAddr) -> Option<Mac> {
        self.bridges
            .get(bridge)?
            .kernel_neighbours
            .get(&address)
            .copied()
    }

    /// Records the start or end of a redirect in the event log.
    pub(crate) fn record_redirect(
        &mut self,
        bridge: Arc<str>,
        event: neighsteer_ovn::steering::redirect::Event,
    ) {
        self.events.record_redirect(bridge, event, self.clock.now());
    }

    /// Gathers the evidence for each bridge into an [`Inspection`], which can diagnose it.
    fn inspections<'a>(&'a self, agent: AgentView<'a>) -> impl Iterator<Item = Inspection<'a>> {
        let now = self.clock.now();
        agent.topology.groups.iter().filter_map(move |group| {
            let name = &group.bridge;
            let bridge = self.bridges.get(name)?;
            let redirects = self
                .redirects
                .get(&**name)
                .map_or(&[][..], |status| &status.active);
            let evidence = Evidence {
                mirror: agent.mirrors.and_then(|mirrors| mirrors.for_bridge(name)),
                missed: self.missed_routers.get(name).map_or(&[], Vec::as_slice),
                nodes: agent.nodes.and_then(|nodes| nodes.for_bridge(name)),
                ..Evidence::new(
                    group,
                    &bridge.neighbours,
                    &bridge.fdb_history,
                    &bridge.kernel_neighbours,
                )
            };
            let statics = self.statics.as_ref().and_then(RowReader::table);
            Some(Inspection {
                bindings: bindings(group, agent, self.southbound.as_ref())
                    .map(|rows| rows.with_redirects(redirects).with_statics(statics, group)),
                requests: bridge.requests.as_ref(),
                attempts: &bridge.attempts,
                asked_at_other_mac: &bridge.asked_at_other_mac,
                mode: bridge.mode,
                // When the agent or ovs-vswitchd last stalled.
                stalled: self.last_stall,
                ..Inspection::new(evidence, &bridge.gateway, &bridge.own_addresses, now)
            })
        })
    }
}

/// Returns a group's MAC bindings from the bridge's mirror, falling back to the read-only copy.
fn bindings<'a>(
    group: &'a BridgeGroup,
    agent: AgentView<'a>,
    southbound: Option<&'a Southbound>,
) -> Option<Bindings<'a>> {
    agent
        .mirrors
        .and_then(|mirrors| mirrors.for_bridge(&group.bridge))
        .map(Bindings::from)
        .or_else(|| southbound?.table()?.for_group(group))
}

//! Monitors the ARP and NDP of each bridge, and tracks incidents.

mod counters;
pub(crate) mod frame_log;
mod kernel;
mod poller;
mod report;
pub(crate) mod resubmits;
mod samples;
mod switch;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    sync::Arc,
};

pub(crate) use self::switch::SwitchStats;
pub use self::{counters::Reading, poller::PollResult, report::event_of};
use self::{
    counters::{Counted, at, claimed},
    frame_log::{Events, KeptEvent},
    poller::Poller,
    report::IncidentLog,
    resubmits::Missed,
};
use super::{
    bindings::{mirrors::Mirrors, node_ips::NodeBindings},
    clock::Clock,
    config::AgentConfig,
};
use crate::{
    audit::PortNames,
    datapath::Direction,
    ids::Mac,
    incidents::{
        Diagnosis, Evidence, Forwarding, Incident, Incidents, KernelTable, Listed, MeterDrops,
        NeighborTable, VlanAddress, examine, list,
    },
    mirror::RequestDrops,
    rows::Rows,
    time::Millis,
    topology::{BridgeGroup, Topology},
};

pub use crate::released::monitor::*;

/// How many rates are kept of a bridge: one for each of the last hour's readings.
const RATES: usize = 1_800;
/// Fewer routers never exceed Open vSwitch's limit of resubmits.
const FEW_ROUTERS: usize = 20;

/// What is known of a bridge's external network.
#[derive(Debug, Default)]
struct Network {
    book: NeighborTable,
    /// By interface.
    counted: BTreeMap<Arc<str>, Counted>,
    host: BTreeMap<IpAddr, Mac>,
    forwarding: Forwarding,
}

/// What the databases say.
#[derive(Clone, Copy, Debug)]
pub struct Known<'a> {
    /// The bridges with their gateway routers.
    pub topology: &'a Topology,
    /// What is mirrored.
    pub mirrors: Option<&'a Mirrors>,
    /// What the Node objects say.
    pub nodes: Option<&'a NodeBindings>,
}

/// What an [update](Neighbours::update) has changed.
#[derive(Debug, Default)]
pub(super) struct Update {
    /// Whether the counters were read anew.
    pub has_new_counters: bool,
    /// The incidents that have started or ended, within the rate limit.
    pub incidents: Vec<Incident>,
    /// Whether [`Neighbours::drops_requests`] has changed.
    pub have_drops_changed: bool,
}

/// The neighbours and incidents of all bridges.
#[derive(Debug)]
pub struct Neighbours {
    clock: Clock,
    pub(crate) poller: Poller,
    /// What the next update applies.
    pending: Option<PollResult>,
    /// What each meter of ovn-controller has dropped.
    dropped: BTreeMap<u32, u64>,
    drops: Vec<MeterDrops>,
    request_drops: RequestDrops,
    /// Whether OVN's shared meter keeps dropping ARP requests.
    pub(super) drops_requests: bool,
    networks: BTreeMap<Arc<str>, Network>,
    missed: Missed,
    pub(super) incidents: Incidents,
    log: IncidentLog,
    events: Events,
    /// By bridge: when, in ms since the epoch, and how many frames a second came in, over the last hour.
    pub(super) rates: BTreeMap<Arc<str>, VecDeque<(i64, u64)>>,
}

impl Neighbours {
    /// A monitor that has read nothing yet.
    #[must_use]
    pub fn new(config: &AgentConfig, clock: Clock) -> Self {
        Self {
            clock,
            poller: Poller::new(config),
            pending: None,
            dropped: BTreeMap::new(),
            drops: Vec::new(),
            request_drops: RequestDrops::default(),
            drops_requests: false,
            networks: BTreeMap::new(),
            missed: Missed::new(),
            incidents: Incidents::default(),
            log: IncidentLog::default(),
            events: Events::default(),
            rates: BTreeMap::new(),
        }
    }

    /// Waits until [`update`](Self::update) has work. Cancel-safe.
    pub(super) async fn ready(&mut self) {
        if self.pending.is_none() {
            self.pending = Some(self.poller.next().await);
        }
    }

    /// Starts the reads that are due, or applies one that has finished.
    pub(super) fn update(
        &mut self,
        known: Known<'_>,
        rows: &Rows,
        is_steered: impl Fn(&str) -> bool,
    ) -> Update {
        let mut update = Update::default();
        let dropped_requests = self.drops_requests;
        match self.pending.take() {
            Some(PollResult::Due) => self.start_reads(known.topology, rows, is_steered),
            Some(PollResult::Reading(reading)) => {
                update.has_new_counters = true;
                update.incidents = self.apply_counters(reading, known);
            }
            Some(PollResult::Tables(stats)) => self.apply_switch_stats(stats, rows),
            Some(PollResult::Missed(missed)) => self.apply_trace(missed),
            None => {}
        }
        update.have_drops_changed = dropped_requests != self.drops_requests;
        update
    }

    pub(crate) fn start_reads(
        &mut self,
        topology: &Topology,
        rows: &Rows,
        is_steered: impl Fn(&str) -> bool,
    ) {
        let groups = &topology.groups;
        let bridges: BTreeSet<&Arc<str>> = groups.iter().map(|group| &group.bridge).collect();
        self.networks.retain(|bridge, _| bridges.contains(bridge));
        self.rates.retain(|bridge, _| bridges.contains(bridge));
        self.poller.read_counters(groups);
        let bridges = self.networks.keys().cloned().collect();
        self.poller.read_switch(bridges, rows, &self.dropped);
        let fanning_out = groups
            .iter()
            .filter(|group| group.followers.len() >= FEW_ROUTERS && !is_steered(&group.bridge));
        self.missed
            .retain(|bridge, _| fanning_out.clone().any(|group| group.bridge == *bridge));
        self.poller.trace(fanning_out, rows, &self.missed);
    }

    pub(crate) fn apply_trace(&mut self, missed: Missed) {
        self.missed = missed;
        self.poller.trace_ended();
    }

    pub(crate) fn apply_switch_stats(&mut self, look: SwitchStats, rows: &Rows) {
        let now = self.clock.now().at;
        for (bridge, (mut look, entries)) in look.tables {
            look.ports = entries.map(|it| switch::named(it, &PortNames::of(rows, &bridge)));
            if let Some(network) = self.networks.get_mut(&bridge) {
                network.forwarding.take(look, &network.book, now);
            }
        }
        let meters = look.drops.iter().map(|it| &*it.meter);
        self.drops_requests = self.request_drops.read(meters, now);
        (self.dropped, self.drops) = (look.dropped, look.drops);
    }

    /// Takes the counters, and looks for what is wrong. Returns the incidents that were told.
    pub(crate) fn apply_counters(&mut self, reading: Reading, known: Known<'_>) -> Vec<Incident> {
        let now = self.clock.now();
        for (bridge, reading_of) in reading.bridges {
            let network = self.networks.entry(Arc::clone(&bridge)).or_default();
            network.host = reading_of.host;
            // Where nothing can be read, nothing is known.
            if reading_of.interfaces.is_empty() {
                network.book = NeighborTable::default();
            }
            let mut counted = BTreeMap::new();
            let (mut incoming, mut leaving, mut frames) = (Vec::new(), Vec::new(), 0);
            for (interface, mut new) in reading_of.interfaces {
                let events = std::mem::take(&mut new.events);
                self.events.take(&bridge, &interface, events, now);
                // What leaves by another port has come in by one, or by a pod's.
                let is_uplink = counted.is_empty();
                for sender in std::mem::take(&mut new.senders) {
                    match sender.direction {
                        Direction::Ingress => incoming.push(claimed(&sender, Some(&interface))),
                        Direction::Egress if is_uplink => leaving.push(claimed(&sender, None)),
                        Direction::Egress => {}
                    }
                }
                // A program that was attached anew counts from zero.
                let total = new.frames();
                let before = network.counted.get(&interface);
                let before = before.map_or(total, Counted::frames);
                frames += total.checked_sub(before).unwrap_or(total);
                counted.insert(interface, new);
            }
            let senders = incoming.into_iter().chain(leaving);
            network.book.read(senders, frames, at(reading.now_ns));
            network.counted = counted;
            let rates = self.rates.entry(bridge).or_default();
            rates.push_back((now.wall_ms, network.book.rate().frames));
            if rates.len() > RATES {
                rates.pop_front();
            }
        }
        let full = reading.kernel.iter().filter_map(KernelTable::issue);
        let dropped = self.drops.iter().filter_map(MeterDrops::issue);
        let mut issues: Vec<_> = full.chain(dropped).collect();
        let nothing = Network::default();
        let evidence = self.evidence(known, &nothing);
        issues.extend(evidence.flat_map(|evidence| examine(evidence, now)));
        // `examine` does not know that static rows have followed a node.
        let failovers = known
            .nodes
            .iter()
            .flat_map(|it| it.probes.failovers.active())
            .map(Diagnosis::from);
        let failovers: Vec<_> = failovers.collect();
        issues.retain(|issue| {
            let key = (issue.cause, &issue.bridge, &issue.subject);
            !failovers
                .iter()
                .any(|it| (it.cause, &it.bridge, &it.subject) == key)
        });
        issues.extend(failovers);
        let mut news = self.incidents.take(issues, now);
        news.retain(|news| self.log.log(news, now.at));
        news
    }

    /// The MACs that have claimed an address from outside, each with the time of its last frame; the latest last.
    pub(super) fn claims(
        &self,
        group: &BridgeGroup,
        address: IpAddr,
    ) -> impl Iterator<Item = (Mac, Millis)> {
        let vlan = group.gateway_vlan.unwrap_or_default();
        let network = self.networks.get(&group.bridge);
        let neighbour = network.and_then(|it| it.book.get(VlanAddress { vlan, address }));
        let claims = neighbour.into_iter().flat_map(|it| it.claims.iter().rev());
        claims
            .filter(|it| it.port.is_some())
            .map(|it| (it.mac, it.last))
    }

    /// The last frames of note, behind the one with this number.
    #[must_use]
    pub fn events(&self, number: u64) -> Vec<&KeptEvent> {
        self.events.after(number).collect()
    }

    fn evidence<'a>(
        &'a self,
        known: Known<'a>,
        nothing: &'a Network,
    ) -> impl Iterator<Item = Evidence<'a>> {
        known.topology.groups.iter().map(move |group| {
            let bridge = &group.bridge;
            let network = self.networks.get(bridge).unwrap_or(nothing);
            Evidence {
                group,
                book: &network.book,
                mirror: known.mirrors.and_then(|mirrors| mirrors.of_bridge(bridge)),
                missed: self.missed.get(bridge).map_or(&[], Vec::as_slice),
                forwarding: &network.forwarding,
                host: &network.host,
                nodes: known.nodes.and_then(|nodes| nodes.of_bridge(bridge)),
            }
        })
    }

    /// All neighbours that hosts claim to be, or that routers know.
    #[must_use]
    pub fn list(&self, known: Known<'_>) -> Vec<Listed> {
        let now = self.clock.now();
        let nothing = Network::default();
        let evidence = self.evidence(known, &nothing);
        evidence.flat_map(|evidence| list(evidence, now)).collect()
    }
}

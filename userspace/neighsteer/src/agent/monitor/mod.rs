//! Reads what the eBPF programs have counted of each neighbour, and finds what is wrong on the wire.

mod frame_log;
mod kernel;
mod kubernetes_events;
pub(crate) mod resubmits;
mod switch;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::ValueEnum as _;
use tokio::{
    task::JoinSet,
    time::{Instant, Interval, MissedTickBehavior, interval, sleep},
};

pub use self::kubernetes_events::event_of;
use self::resubmits::{Missed, missed};
use self::{
    frame_log::{Events, KeptEvent},
    kubernetes_events::say,
    switch::{SwitchLook, integration_bridge, look},
};
use super::{
    api::metrics::{self, Samples},
    bindings::{mirrors::Mirrors, node_ips::NodeBindings},
    chain,
    clock::Clock,
    config::AgentConfig,
};
use crate::{
    audit::PortNames,
    datapath::{self, Checks, Counter, DatapathError, Direction, Event, Sender, netlink, read},
    ids::Mac,
    incidents::{
        Cause, Claimed, Evidence, Forwarding, Incident, Incidents, KernelTable, Listed, MeterDrops,
        NeighborTable, Place, examine, list,
    },
    mirror::{Millis, RequestDrops},
    rows::Rows,
    topology::{BridgeGroup, Topology},
};

pub use crate::released::monitor::*;

/// How often the counters are read.
const PERIOD: Duration = Duration::from_secs(2);
/// A reading that takes so many periods is worth a warning.
const MAX_SKIPPED: u32 = 15;
/// How long Open vSwitch is left alone before it is asked again what a frame for all gateway routers costs: 20 times as
/// long as its answer took, within these bounds. It does nothing else while it answers.
const MEASURE_PAUSES: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(12)];
/// How many rates are kept of a bridge: one for each of the last hour's readings.
const RATES: usize = 1_800;
/// How many incidents of one cause are told in a minute, in the log and in Kubernetes: a tenant can cause many.
const TOLD: usize = 5;
/// Fewer routers never need more lookups than Open vSwitch makes.
const FEW_ROUTERS: usize = 20;

/// What the background brings.
#[derive(Debug)]
pub enum PollResult {
    /// It is time to read again.
    Due,
    /// The counters.
    Reading(Reading),
    /// What Open vSwitch says of its tables.
    Tables(SwitchLook),
    /// The gateway routers that a frame for all of them misses.
    Missed(Missed),
}

/// The counters at one moment.
#[derive(Debug)]
pub struct Reading {
    bridges: BTreeMap<Arc<str>, BridgeReading>,
    /// The clock of the senders' times.
    now_ns: u64,
    kernel: Vec<KernelTable>,
}

/// What was read of one bridge.
#[derive(Debug, Default)]
struct BridgeReading {
    /// By interface, the uplink first.
    interfaces: Vec<(Arc<str>, Counted)>,
    /// What the host's kernel believes of its neighbours there.
    host: BTreeMap<IpAddr, Mac>,
}

/// What the program on an interface has counted.
#[derive(Debug, Default)]
struct Counted {
    senders: Vec<Sender>,
    events: Vec<Event>,
    counters: Vec<Counter>,
    checks: Checks,
}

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

/// The neighbours of all bridges.
#[derive(Debug)]
pub struct Neighbours {
    bpffs: PathBuf,
    ovs_run_directory: PathBuf,
    has_datapath: bool,
    clock: Clock,
    tick: Interval,
    reading: JoinSet<PollResult>,
    /// How many readings were due while this one goes on.
    skipped: u32,
    /// Open vSwitch may take long to answer: counters do not wait for it.
    measuring: JoinSet<PollResult>,
    looking: JoinSet<PollResult>,
    /// What each limit of ovn-controller has dropped.
    dropped: BTreeMap<u32, u64>,
    drops: Vec<MeterDrops>,
    request_drops: RequestDrops,
    /// Whether OVN's shared meter keeps dropping ARP requests.
    pub(super) drops_requests: bool,
    networks: BTreeMap<Arc<str>, Network>,
    missed: Missed,
    /// When the last measurement began.
    measured: Instant,
    /// When the next one may.
    measure_at: Instant,
    pub(super) incidents: Incidents,
    /// When incidents were last told, by cause.
    told: BTreeMap<Cause, VecDeque<Millis>>,
    events: Events,
    /// By bridge: when, in ms since the epoch, and how many frames a second came in, over the last hour.
    pub(super) rates: BTreeMap<Arc<str>, VecDeque<(i64, u64)>>,
}

impl Neighbours {
    /// Knows nothing yet.
    #[must_use]
    pub fn new(config: &AgentConfig, clock: Clock) -> Self {
        let mut tick = interval(PERIOD);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            bpffs: config.bpffs.clone(),
            ovs_run_directory: config.connection.ovs_run_directory.clone(),
            has_datapath: config.hook.is_some(),
            clock,
            tick,
            reading: JoinSet::new(),
            skipped: 0,
            measuring: JoinSet::new(),
            looking: JoinSet::new(),
            dropped: BTreeMap::new(),
            drops: Vec::new(),
            request_drops: RequestDrops::default(),
            drops_requests: false,
            networks: BTreeMap::new(),
            missed: Missed::new(),
            measured: Instant::now(),
            measure_at: Instant::now(),
            incidents: Incidents::default(),
            told: BTreeMap::new(),
            events: Events::default(),
            rates: BTreeMap::new(),
        }
    }

    /// What the background brings next. Cancel-safe.
    pub async fn next(&mut self) -> PollResult {
        loop {
            let done = tokio::select! {
                Some(done) = self.reading.join_next() => done,
                Some(done) = self.measuring.join_next() => done,
                Some(done) = self.looking.join_next() => done,
                _ = self.tick.tick() => return PollResult::Due,
            };
            match done {
                Ok(brought) => return brought,
                Err(error) => tracing::error!(%error, "looking at the neighbours ended early"),
            }
        }
    }

    /// Starts to read the counters, unless the last reading still goes on. On bridges that are not steered,
    /// it also asks for the cost of a frame for all gateway routers.
    pub fn start(&mut self, topology: &Topology, rows: &Rows, is_steered: impl Fn(&str) -> bool) {
        let groups = &topology.groups;
        let bridges: BTreeSet<&Arc<str>> = groups.iter().map(|group| &group.bridge).collect();
        self.networks.retain(|bridge, _| bridges.contains(bridge));
        self.rates.retain(|bridge, _| bridges.contains(bridge));
        self.skipped += 1;
        if self.skipped == MAX_SKIPPED {
            tracing::warn!(
                "counters and incidents are not up to date: the kernel does not answer; see `dmesg`"
            );
        }
        if self.reading.is_empty() {
            self.skipped = 0;
            let interfaces = groups.iter().map(|group| {
                let interfaces = std::iter::once(&group.uplink.name).chain(&group.other_ports);
                let interfaces = interfaces.filter(|_| self.has_datapath).cloned();
                (Arc::clone(&group.bridge), interfaces.collect())
            });
            let (interfaces, bpffs): (BTreeMap<_, Vec<_>>, _) =
                (interfaces.collect(), self.bpffs.clone());
            self.reading
                .spawn_blocking(move || PollResult::Reading(read_all(interfaces, &bpffs)));
        }
        if self.looking.is_empty() {
            self.look(rows);
        }
        let is_due = self.measuring.is_empty() && self.measure_at <= Instant::now();
        let concerned = groups
            .iter()
            .filter(|group| group.followers.len() >= FEW_ROUTERS && !is_steered(&group.bridge));
        // What is not measured any more misses nothing.
        self.missed
            .retain(|bridge, _| concerned.clone().any(|group| group.bridge == *bridge));
        let wanted: Vec<(BridgeGroup, PortNames)> = concerned
            .filter(|_| is_due)
            .map(|group| (group.clone(), PortNames::of(rows, &group.bridge)))
            .collect();
        if !wanted.is_empty() {
            self.measured = Instant::now();
            let run_directory = self.ovs_run_directory.clone();
            let known = self.missed.clone();
            self.measuring.spawn(async move {
                let missed = missed(&wanted, &run_directory).await;
                PollResult::Missed(missed.unwrap_or_else(|error| {
                    tracing::debug!(error = %chain(&*error), "lookups not measured");
                    known
                }))
            });
        }
    }

    /// Starts to ask Open vSwitch for its tables.
    fn look(&mut self, rows: &Rows) {
        let bridges: Vec<_> = self.networks.keys().cloned().collect();
        let (integration, dropped) = (integration_bridge(rows), self.dropped.clone());
        let run_directory = self.ovs_run_directory.clone();
        self.looking.spawn(async move {
            // Between two readings: the last one is in the book, and the next one finds what came of both.
            sleep(PERIOD / 2).await;
            PollResult::Tables(look(&run_directory, &bridges, &integration, &dropped).await)
        });
    }

    /// Takes what Open vSwitch says of its tables.
    pub fn looked(&mut self, look: SwitchLook, rows: &Rows) {
        let now = self.clock.now().at;
        for (bridge, (mut look, entries)) in look.tables {
            look.ports = entries.map(|it| switch::named(it, &PortNames::of(rows, &bridge)));
            if let Some(network) = self.networks.get_mut(&bridge) {
                network.forwarding.take(look, &network.book, now);
            }
        }
        self.drops_requests = self.request_drops.read(&look.drops, now);
        (self.dropped, self.drops) = (look.dropped, look.drops);
    }

    /// Takes the gateway routers that frames for all of them miss.
    pub fn measured(&mut self, missed: Missed) {
        self.missed = missed;
        let [shortest, longest] = MEASURE_PAUSES;
        let pause = (self.measured.elapsed() * 20).clamp(shortest, longest);
        self.measure_at = Instant::now() + pause;
    }

    /// Takes the counters, and looks for what is wrong. Returns the incidents that were told.
    pub fn take(&mut self, reading: Reading, known: Known<'_>) -> Vec<Incident> {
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
            .flat_map(|it| it.probes.failovers.issues());
        let failovers: Vec<_> = failovers.collect();
        issues.retain(|issue| {
            let key = (issue.cause, &issue.bridge, &issue.subject);
            !failovers
                .iter()
                .any(|it| (it.cause, &it.bridge, &it.subject) == key)
        });
        issues.extend(failovers);
        let mut news = self.incidents.take(issues, now);
        news.retain(|news| self.is_told(news, now.at));
        news.iter().for_each(say);
        news
    }

    /// Whether an incident is told: not where too many of its cause were within a minute.
    fn is_told(&mut self, incident: &Incident, now: Millis) -> bool {
        let cause = incident.issue.cause;
        let told = self.told.entry(cause).or_default();
        while told.front().is_some_and(|at| now.since(*at) >= 60_000) {
            told.pop_front();
        }
        let has_room = told.len() < TOLD;
        if has_room {
            told.push_back(now);
            if told.len() == TOLD {
                tracing::warn!(
                    cause = cause.to_string(),
                    "there may be more of these within a minute: see `neighsteer incidents`"
                );
            }
        }
        has_room
    }

    /// The MACs that have claimed an address from outside, each with the time of its last frame; the latest last.
    pub(super) fn claims(
        &self,
        group: &BridgeGroup,
        address: IpAddr,
    ) -> impl Iterator<Item = (Mac, Millis)> {
        let vlan = group.gateway_vlan.unwrap_or_default();
        let network = self.networks.get(&group.bridge);
        let neighbour = network.and_then(|it| it.book.get(Place { vlan, address }));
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

    /// Adds the incidents, and what was counted at the last reading.
    #[expect(clippy::cast_precision_loss, reason = "metrics are floating-point")]
    pub fn sample(&self, samples: &mut Samples) {
        for &cause in Cause::value_variants() {
            let name = cause.to_string();
            let open = self.incidents.open().filter(|it| it.issue.cause == cause);
            samples.add(metrics::INCIDENTS, [&name], open.count() as f64);
            let opened = self.incidents.opened(cause);
            samples.add(metrics::INCIDENTS_OPENED, [&name], opened as f64);
        }
        for (bridge, Network { book, counted, .. }) in &self.networks {
            let neighbours = book.neighbours().count();
            samples.add(metrics::NEIGHBOURS, [bridge], neighbours as f64);
            samples.add(metrics::FRAME_RATE, [bridge], book.rate().frames as f64);
            for (interface, counted) in counted {
                for counter in &counted.counters {
                    let labels = [
                        bridge,
                        interface,
                        counter.direction.name(),
                        counter.kind.name(),
                        counter.decision.name(),
                    ];
                    samples.add(metrics::FRAMES, labels, counter.packets as f64);
                }
                for check in &counted.checks.failed {
                    let labels = [bridge, interface, check.check.name()];
                    samples.add(metrics::FAILED_CHECKS, labels, check.packets as f64);
                }
            }
        }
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

impl Counted {
    /// ARP and NDP frames that came in since the program was attached.
    fn frames(&self) -> u64 {
        let counters = self.counters.iter();
        let incoming = counters.filter(|counter| counter.direction == Direction::Ingress);
        incoming.map(|counter| counter.packets).sum()
    }
}

/// An instant of the programs' clock.
const fn at(ns: u64) -> Millis {
    Millis(ns / 1_000_000)
}

fn claimed(sender: &Sender, port: Option<&Arc<str>>) -> Claimed {
    Claimed {
        place: Place {
            vlan: sender.vlan,
            address: sender.address,
        },
        mac: sender.mac,
        is_proxied: sender.is_proxied,
        port: port.cloned(),
        frames: [sender.asked, sender.answered, sender.announced],
        first: at(sender.first_seen_ns),
        last: at(sender.last_seen_ns),
        last_answer: (sender.last_answer_ns > 0).then(|| at(sender.last_answer_ns)),
    }
}

fn read_all(bridges: BTreeMap<Arc<str>, Vec<Arc<str>>>, bpffs: &Path) -> Reading {
    let read = |interface: &str| {
        Ok::<_, DatapathError>(Counted {
            senders: datapath::senders(interface, bpffs)?,
            events: datapath::events(interface, bpffs)?,
            counters: datapath::counters(interface, bpffs)?,
            checks: datapath::checks(interface, bpffs)?,
        })
    };
    // These may wait long for RTNL. They come first, so that `now_ns` is the time of the counters.
    let hosts = bridges.keys().map(|bridge| {
        netlink::neighbours(bridge).unwrap_or_else(|error| {
            tracing::debug!(%bridge, %error, "the host's neighbours are not read");
            BTreeMap::new()
        })
    });
    let hosts: Vec<_> = hosts.collect();
    let now_ns = read::now_ns();
    let bridges = bridges.into_iter().zip(hosts);
    let bridges = bridges.map(|((bridge, interfaces), host)| {
        let interfaces = interfaces.into_iter().filter_map(|it| {
            // `status` says why nothing is attached.
            let counted = read(&it).inspect_err(
                |error| tracing::debug!(interface = %it, %error, "neighbours not read"),
            );
            Some((it, counted.ok()?))
        });
        let reading = BridgeReading {
            interfaces: interfaces.collect(),
            host,
        };
        (bridge, reading)
    });
    Reading {
        bridges: bridges.collect(),
        now_ns,
        kernel: kernel::tables(),
    }
}

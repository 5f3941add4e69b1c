//! One lab, and first pings in it.

use std::{
    net::Ipv4Addr,
    sync::mpsc::channel,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use neighsteer::ids::Mac;
use neighsteer_tests::{
    control_plane,
    demo::{say, wait_until_idle},
    frames::arp_reply,
    lab::{BRIDGE_MAC, GATEWAY_IPV4, Lab, NODE_IPV4, Network},
    report::Times,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde::Serialize;

use super::Meanwhile;
use crate::{
    mirror::node::AGE_S,
    versions::load,
    ways::{Mirror, Way},
};

/// As long as OVN keeps a packet.
const PING: Duration = Duration::from_secs(10);
/// How long a tenant scans in one round at most.
const SCAN: Duration = Duration::from_secs(60);
/// How many are refreshed, or appear at once.
const NEIGHBOURS: u8 = 50;

/// How pings are measured.
#[derive(Clone, Copy)]
pub(crate) struct Plan<'a> {
    pub(crate) ways: &'a [Way],
    /// Rounds in which the ways take turns.
    pub(crate) rounds: u16,
    /// Pings of each kind, over all rounds.
    pub(crate) pings: u16,
    /// How many pods ping the gateway for the first time in a round.
    pub(crate) first: u16,
}

#[derive(Debug, Serialize)]
pub(crate) struct Cell {
    pub(crate) way: Way,
    pub(crate) meanwhile: Meanwhile,
    /// To a neighbour that no router knows.
    pub(crate) new: Times,
    /// OVN's own time for that, ping by ping in turn with it: the default network's pod, while the agent is frozen. Only
    /// with `asked`: the rows of `all` would slow OVN down.
    pub(crate) own: Option<Times>,
    /// To one that the source knows.
    pub(crate) known: Option<Times>,
    /// Of a user-defined network to its next hop.
    pub(crate) next_hop: Option<Times>,
    /// Of up to five networks at once, to a neighbour that no router knows.
    pub(crate) together: Option<Times>,
    pub(crate) pings: usize,
    pub(crate) lost: usize,
    /// From a question to the row of the router that asked, median.
    pub(crate) row_ms: Option<u64>,
    /// `MAC_Binding` rows at the end.
    pub(crate) rows: usize,
}

/// Lets the ways take turns on a lab.
///
/// # Errors
/// When lab or agent do not do their part.
pub(crate) fn measure(
    lab: &Lab,
    udns: u16,
    meanwhile: &[Meanwhile],
    plan: Plan<'_>,
) -> anyhow::Result<Vec<Cell>> {
    let mut bench = Bench {
        lab,
        udns,
        first: plan.first,
        hosts: 0,
    };
    let mut cells = Vec::new();
    for meanwhile in meanwhile {
        if meanwhile.is_scan() {
            control_plane::set(lab, control_plane::RATE)?;
        }
        let mut samples: Vec<_> = plan
            .ways
            .iter()
            .map(|way| (*way, Samples::default()))
            .collect();
        for round in 0..plan.rounds {
            for (way, samples) in &mut samples {
                say(format_args!("  {way:?}, {meanwhile:?}, round {round}"));
                bench.round(*way, *meanwhile, plan.pings.div_ceil(plan.rounds), samples)?;
            }
        }
        if meanwhile.is_scan() {
            control_plane::unset(lab)?;
        }
        for (way, samples) in samples {
            let cell = samples.cell(way, *meanwhile);
            // Should the run be broken off, this much is known.
            say(format_args!("  {cell:?}"));
            cells.push(cell);
        }
    }
    Ok(cells)
}

#[derive(Default)]
struct Samples {
    new: Vec<Option<Duration>>,
    own: Vec<Option<Duration>>,
    known: Vec<Option<Duration>>,
    next_hop: Vec<Option<Duration>>,
    together: Vec<Option<Duration>>,
    row_ms: Option<u64>,
    rows: usize,
}

impl Samples {
    fn cell(self, way: Way, meanwhile: Meanwhile) -> Cell {
        let kinds = [&self.new, &self.known, &self.next_hop, &self.together];
        let all = || kinds.into_iter().flatten();
        let times =
            |samples: &[Option<Duration>]| Times::of(samples.iter().flatten().copied().collect());
        let if_any = |samples: &[Option<Duration>]| (!samples.is_empty()).then(|| times(samples));
        Cell {
            way,
            meanwhile,
            pings: all().count(),
            lost: all().filter(|time| time.is_none()).count(),
            new: times(&self.new),
            own: if_any(&self.own),
            known: if_any(&self.known),
            next_hop: if_any(&self.next_hop),
            together: if_any(&self.together),
            row_ms: self.row_ms,
            rows: self.rows,
        }
    }
}

struct Bench<'a> {
    lab: &'a Lab,
    udns: u16,
    first: u16,
    /// Addresses used so far: none was ever resolved before.
    hosts: u16,
}

impl Bench<'_> {
    fn round(
        &mut self,
        way: Way,
        meanwhile: Meanwhile,
        pings: u16,
        samples: &mut Samples,
    ) -> anyhow::Result<()> {
        self.lab.clear_mac_bindings()?;
        let mirror = &mut Mirror::start(self.lab, way, AGE_S)?;
        // Without a mirror only the default network is measured.
        let (pod, first) = match way {
            Way::Nobody => (Network::DEFAULT, 0),
            _ => (Network(self.udns), self.first),
        };
        self.lab.ping(Network::DEFAULT, GATEWAY_IPV4.into(), PING)?;
        let others = 1..=first.min(self.udns.saturating_sub(1));
        for id in others.clone() {
            self.rest(mirror, Meanwhile::Nothing)?;
            let time = self.lab.ping(Network(id), GATEWAY_IPV4.into(), PING)?;
            samples.next_hop.push(time);
        }
        // It resolves its own gateway, which is not what is measured next.
        self.lab.ping(pod, GATEWAY_IPV4.into(), PING)?;
        if meanwhile == Meanwhile::Refreshes || meanwhile.is_scan() {
            self.appear(load::neighbour)?;
            self.rest(mirror, Meanwhile::Nothing)?;
            let (stop, stopped) = channel();
            let lab = self.lab;
            thread::scope(|scope| {
                let load = scope.spawn(move || match meanwhile {
                    Meanwhile::Scan => control_plane::scan(lab, &stopped),
                    _ => load::run(lab, NEIGHBOURS, &stopped),
                });
                let done = self.pings(way, pod, mirror, meanwhile, pings, samples);
                drop(stop);
                let load = load.join().map_err(|_| anyhow!("the load has panicked"))?;
                load.context("the load has failed")?;
                done
            })?;
        } else {
            self.pings(way, pod, mirror, meanwhile, pings, samples)?;
        }
        if way == Way::Asked && meanwhile == Meanwhile::Nothing {
            let pods = Vec::from_iter(others.take(4).map(Network).chain([pod]));
            for _ in 0..pings {
                samples.together.extend(self.ping_together(&pods, mirror)?);
            }
        }
        samples.row_ms = samples.row_ms.max(mirror.answer_ms()?);
        samples.rows = self.lab.all_mac_bindings()?.len();
        Ok(())
    }

    fn pings(
        &mut self,
        way: Way,
        pod: Network,
        mirror: &mut Mirror<'_>,
        meanwhile: Meanwhile,
        pings: u16,
        samples: &mut Samples,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        for _ in 0..pings {
            if meanwhile.is_scan() && start.elapsed() >= SCAN {
                break;
            }
            if way == Way::Asked && !meanwhile.is_scan() {
                samples
                    .own
                    .push(self.ping_new(Network::DEFAULT, mirror, meanwhile)?);
            }
            samples.new.push(self.ping_new(pod, mirror, meanwhile)?);
            if way != Way::Nobody && meanwhile != Meanwhile::Burst {
                samples.known.push(self.ping_known(pod, mirror, meanwhile)?);
            }
        }
        Ok(())
    }

    /// Pings a neighbour that no router knows. While the default network's pod does that, nobody mirrors.
    fn ping_new(
        &mut self,
        pod: Network,
        mirror: &mut Mirror<'_>,
        meanwhile: Meanwhile,
    ) -> anyhow::Result<Option<Duration>> {
        let host = self.next_host();
        self.lab.add_external_host(host.into())?;
        self.rest(mirror, meanwhile)?;
        let frozen = mirror.pid().filter(|_| pod == Network::DEFAULT);
        let frozen = frozen.map(|pid| Pid::from_raw(pid.cast_signed()));
        let signal = |signal| frozen.map_or(Ok(()), |pid| kill(pid, signal));
        signal(Signal::SIGSTOP)?;
        let ping = || {
            if meanwhile == Meanwhile::Burst {
                let [.., high, low] = host.octets();
                self.appear(|number| {
                    let mac = Mac([0x02, 0xdd, high, low, 1, number]);
                    let number = number + 100 * (low % 2);
                    (mac, Ipv4Addr::new(172, 18, 128 + low / 2, number))
                })?;
            }
            anyhow::Ok(self.lab.ping(pod, host.into(), PING)?)
        };
        let time = ping();
        signal(Signal::SIGCONT)?;
        self.lab.remove_external_host(host.into())?;
        time
    }

    /// Pings a neighbour that no router knows from several networks at once.
    fn ping_together(
        &mut self,
        pods: &[Network],
        mirror: &mut Mirror<'_>,
    ) -> anyhow::Result<Vec<Option<Duration>>> {
        let (lab, host) = (self.lab, self.next_host().into());
        lab.add_external_host(host)?;
        self.rest(mirror, Meanwhile::Nothing)?;
        let times = thread::scope(|scope| {
            let pings = pods
                .iter()
                .map(|pod| scope.spawn(move || lab.ping(*pod, host, PING)));
            let joined = Vec::from_iter(pings).into_iter().map(|ping| ping.join());
            joined
                .map(|time| Ok(time.map_err(|_| anyhow!("a ping has panicked"))??))
                .collect()
        });
        lab.remove_external_host(host)?;
        times
    }

    /// Pings a neighbour that only the default network has talked to.
    fn ping_known(
        &mut self,
        pod: Network,
        mirror: &mut Mirror<'_>,
        meanwhile: Meanwhile,
    ) -> anyhow::Result<Option<Duration>> {
        let host = self.next_host().into();
        self.lab.add_external_host(host)?;
        self.lab.ping(Network::DEFAULT, host, PING)?;
        self.rest(mirror, meanwhile)?;
        let time = self.lab.ping(pod, host, PING)?;
        self.lab.remove_external_host(host)?;
        Ok(time)
    }

    fn next_host(&mut self) -> Ipv4Addr {
        self.hosts += 1;
        let [high, low] = (self.hosts / 200 * 256 + self.hosts % 200 + 1).to_be_bytes();
        Ipv4Addr::new(172, 18, 20 + high, low)
    }

    /// Neighbours show up all at once.
    fn appear(&self, neighbour: impl Fn(u8) -> (Mac, Ipv4Addr)) -> anyhow::Result<()> {
        let replies = (1..=NEIGHBOURS).map(|number| {
            let (mac, ip) = neighbour(number);
            arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4)
        });
        let replies: Vec<_> = replies.collect();
        Ok(self.lab.send_from_outside(&replies, Duration::ZERO)?)
    }

    /// Waits until everything is written and OVN has followed.
    fn rest(&self, mirror: &mut Mirror<'_>, meanwhile: Meanwhile) -> anyhow::Result<()> {
        mirror.settle()?;
        match meanwhile {
            Meanwhile::Refreshes => self.lab.sync()?,
            // The daemons are never idle: a pace spreads the pings over the scan.
            Meanwhile::Scan => thread::sleep(SCAN / 12),
            Meanwhile::Nothing | Meanwhile::Burst => wait_until_idle(self.lab)?,
        }
        Ok(())
    }
}

//! More neighbours than the mirror's budget holds: what pods notice, and what OVN's daemons use.

use std::{
    net::{IpAddr, Ipv4Addr},
    thread,
    time::{Duration, Instant},
};

use anyhow::ensure;
use neighsteer::ids::Mac;
use neighsteer_tests::{
    demo::{say, wait_until_idle},
    lab::{GATEWAY_IPV4, GATEWAY_MAC, Lab, Network, TCP_RETRY},
    performance::{Figure, variant},
    responder::{reply, with_responders},
};

use crate::{
    mirror::{Kind, Mirror},
    node::{self, AGE_S, DAEMONS, REFRESH_INTERVAL},
    plan::{BUDGET_ROWS, MAX_UDNS, Plan},
};

/// The UDNs whose pods connect together.
pub(crate) const CROWD: u16 = 100;
/// The neighbours that fit into the default budget on the largest node. A smaller node is limited to as many.
const FITTING: u16 = BUDGET_ROWS / MAX_UDNS;
/// Between the first frames of two neighbours. OVN's meter also has room for a first connection.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(100);
/// Between two connections that are measured.
const CONNECTION_INTERVAL: Duration = Duration::from_secs(2);
/// For how long one network uses a neighbour before the crowd does.
const HEAD_START: Duration = Duration::from_secs(10);
/// A mirror that copies no further neighbour for this time has finished.
const STALL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(10);

/// The time of each connection; [`None`] if it got no answer.
type Times = Vec<Option<Duration>>;

pub(crate) fn measure(lab: &Lab, _: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let udns = lab.state().udns;
    let neighbours = Vec::from_iter((1..=FITTING + FITTING / 5).map(|number| {
        let [high, low] = number.to_be_bytes();
        (
            Mac([0x02, 0xdd, 0, 2, high, low]),
            IpAddr::from([172, 18, 210 + high, low]),
        )
    }));
    let flag = (udns < MAX_UDNS).then(|| format!("--mirror-neighbours={FITTING}"));
    memory(lab, variant::NO_ROWS, figures)?;
    // Daemons do not give memory back, so the mirror that needs less is first.
    for kind in [Kind::Default, Kind::Reference] {
        let mirror = Mirror::with_flags(lab, kind, AGE_S, flag.as_deref().as_slice())?;
        let mut round = Round {
            lab,
            kind,
            mirror,
            hosts: Vec::new(),
            figures,
        };
        with_responders(lab, &neighbours, Duration::ZERO, || round.run(&neighbours))??;
        for host in round.hosts {
            lab.remove_external_host(host)?;
        }
    }
    Ok(())
}

fn memory(lab: &Lab, variant: &str, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    for (name, daemon) in DAEMONS {
        let size = node::resident_mb(lab.pid(daemon)?)?;
        figures.push(Figure::new(
            "budget-memory",
            variant,
            name,
            "MB",
            vec![size],
        ));
    }
    Ok(())
}

struct Round<'a> {
    lab: &'a Lab,
    kind: Kind,
    mirror: Mirror<'a>,
    /// The addresses that the external host has got.
    hosts: Vec<IpAddr>,
    figures: &'a mut Vec<Figure>,
}

impl Round<'_> {
    fn run(&mut self, neighbours: &[(Mac, IpAddr)]) -> anyhow::Result<()> {
        let (lab, udns) = (self.lab, self.lab.state().udns);
        let crowd = Vec::from_iter(lab.udns().take(CROWD.into()));
        // A pod's first packet also resolves its own router, which is not what is measured.
        self.connect(GATEWAY_IPV4.into())?;
        node::wait_for_copies(lab, GATEWAY_IPV4.into())?;
        lab.connect_together(&crowd, 1, GATEWAY_IPV4.into(), TIMEOUT)?;
        wait_until_idle(lab)?;

        let replies = Vec::from_iter(neighbours.iter().map(|(mac, ip)| reply(*mac, *ip)));
        node::under_load(
            |_| Ok(lab.send_from_outside(&replies, ARRIVAL_INTERVAL)?),
            || {
                self.with_cpu("budget-cpu-filling", |round| {
                    round.phase("filling", Self::fill)
                })
            },
        )?;
        self.with_cpu("budget-cpu-full", |round| {
            round.phase("full", Self::stay_full)
        })?;
        self.phase("known", Self::connect_to_known)?;
        self.phase("together", |round| round.connect_crowd(&crowd))?;

        // The reference mirror's refreshes would keep the database from answering.
        self.mirror = Mirror::None;
        let rows = u32::try_from(lab.all_mac_bindings()?.len())?;
        self.figures.push(Figure::new(
            "budget-rows",
            self.kind.name(),
            udns,
            "rows",
            vec![rows.into()],
        ));
        memory(lab, self.kind.name(), self.figures)
    }

    /// Records the connections of a phase.
    fn phase(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut Self) -> anyhow::Result<Times>,
    ) -> anyhow::Result<()> {
        let variant = self.kind.name();
        say(format_args!("{variant}, {name}"));
        let times = work(self)?;
        let retried = times
            .iter()
            .filter(|time| time.is_none_or(|time| time >= TCP_RETRY));
        let (retried, all) = (u32::try_from(retried.count())?, u32::try_from(times.len())?);
        let share = 100.0 * f64::from(retried) / f64::from(all);
        let note = (retried > 0).then(|| format!("{retried} of {all}"));
        let times = times.iter().flatten().map(|time| time.as_secs_f64() * 1e3);
        self.figures.extend([
            Figure::new("budget-retries", variant, name, "%", vec![share]).note(note),
            Figure::new("budget-connect", variant, name, "ms", times.collect()),
        ]);
        Ok(())
    }

    /// Records the CPU time that each daemon uses meanwhile, and the sum.
    fn with_cpu(
        &mut self,
        chart: &str,
        work: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (before, mut sum) = (DAEMONS.map(|(_, daemon)| self.lab.cpu(daemon)), 0.0);
        work(self)?;
        for ((name, daemon), before) in DAEMONS.into_iter().zip(before) {
            let used = self.lab.cpu(daemon)?.saturating_sub(before?).as_secs_f64();
            self.figures
                .push(Figure::new(chart, self.kind.name(), name, "s", vec![used]));
            sum += used;
        }
        self.figures
            .push(Figure::new(chart, self.kind.name(), "sum", "s", vec![sum]));
        Ok(())
    }

    /// Connects to new neighbours until the budget's rows are written.
    fn fill(&mut self) -> anyhow::Result<Times> {
        let udns = self.lab.state().udns;
        let (start, budget) = (Instant::now(), u64::from(FITTING * udns));
        let (mut times, mut rows, mut grown) = (Times::new(), 0, start);
        while rows < budget && grown.elapsed() < STALL {
            times.push(self.connect_to_new()?);
            let now = self.mirror.rows()?;
            if now >= budget.min(rows + u64::from(udns)) {
                (rows, grown) = (now, Instant::now());
            }
        }
        ensure!(
            rows > budget / 2,
            "the mirror has stopped at {rows} of {budget} rows"
        );
        let written = Instant::now();
        self.lab.sync()?;
        let seconds = (grown - start + written.elapsed()).as_secs_f64();
        let figure = Figure::new("budget-fill", self.kind.name(), udns, "s", vec![seconds]);
        self.figures
            .push(figure.note((rows < budget).then(|| format!("stopped at {rows} rows"))));
        Ok(times)
    }

    /// Connects to new neighbours for the time in which the agent must renew every young copy.
    fn stay_full(&mut self) -> anyhow::Result<Times> {
        let (start, mut times) = (Instant::now(), Times::new());
        while start.elapsed() < REFRESH_INTERVAL {
            times.push(self.connect_to_new()?);
        }
        Ok(times)
    }

    /// Connects to neighbours that the source has learnt after the budget was full.
    fn connect_to_known(&mut self) -> anyhow::Result<Times> {
        let hosts = [self.add_host()?, self.add_host()?, self.add_host()?];
        self.lab.send_from_outside(
            &hosts.map(|host| reply(GATEWAY_MAC, host)),
            ARRIVAL_INTERVAL,
        )?;
        let times = hosts.into_iter().map(|host| {
            thread::sleep(CONNECTION_INTERVAL);
            self.connect(host)
        });
        times.collect()
    }

    fn connect_crowd(&mut self, crowd: &[Network]) -> anyhow::Result<Times> {
        let (host, start) = (self.add_host()?, Instant::now());
        while start.elapsed() < HEAD_START {
            self.lab.connect_together(&[Network(1)], 1, host, TIMEOUT)?;
            thread::sleep(HEAD_START / 50);
        }
        Ok(self.lab.connect_together(crowd, 1, host, TIMEOUT)?)
    }

    fn connect_to_new(&mut self) -> anyhow::Result<Option<Duration>> {
        let host = self.add_host()?;
        // The pause varies, so that connections meet every phase of the mirror's writes.
        thread::sleep(CONNECTION_INTERVAL.mul_f64(0.75 + fastrand::f64() / 2.0));
        self.connect(host)
    }

    /// One connection of the last UDN's pod.
    fn connect(&self, host: IpAddr) -> anyhow::Result<Option<Duration>> {
        let pod = Network(self.lab.state().udns);
        Ok(self
            .lab
            .connect_together(&[pod], 1, host, TIMEOUT)?
            .pop()
            .flatten())
    }

    fn add_host(&mut self) -> anyhow::Result<IpAddr> {
        let [high, low] = u16::try_from(self.hosts.len() + 1)?.to_be_bytes();
        let host = Ipv4Addr::new(172, 18, 220 + high, low).into();
        self.lab.add_external_host(host)?;
        self.hosts.push(host);
        Ok(host)
    }
}

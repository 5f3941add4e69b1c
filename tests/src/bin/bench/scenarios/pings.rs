//! Measures the round-trip time of a pod's first ping to a neighbour with each kind of mirror.
//! See [`crate::mirror`] for what a mirror does.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use neighsteer_tests::{
    control_plane,
    demo::{report_activity, simultaneous, wait_until_idle},
    lab::{GATEWAY_IPV4, Lab, Network, TCP_RETRY},
    performance::{Figure, variant},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    mirror::{Mirror, MirrorKind},
    node::AGE_THRESHOLD_SECS,
    plan::Plan,
};

/// Matches how long OVN buffers a packet.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
const KINDS: [MirrorKind; 3] = [
    MirrorKind::SteeringOnly,
    MirrorKind::Reference,
    MirrorKind::Default,
];
/// Chart name for the simultaneous connection measurements.
const SIMULTANEOUS_CHART: &str = "ping-together";
/// Chart name for one pod's connections to [`MANY_HOSTS`] new hosts at once.
const MANY_HOSTS_CHART: &str = "ping-many";
/// Just within OVN's meter, so the default network needs no retry.
const MANY_HOSTS: usize = 24;

struct PingBenchmark<'a> {
    lab: &'a Lab,
    /// Number of addresses allocated so far. Each ping targets a previously unresolved address.
    hosts_allocated: u16,
    /// Round-trip times keyed by chart and variant. [`None`] marks a lost ping.
    samples: BTreeMap<(&'static str, &'static str), Vec<Option<Duration>>>,
}

pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let mut benchmark = PingBenchmark {
        lab,
        hosts_allocated: 0,
        samples: BTreeMap::new(),
    };
    let ping_count = plan.ping_count.div_ceil(plan.turns.into());
    // Interleave the mirrors to cancel out drift in machine speed.
    for turn in 1..=plan.turns {
        for kind in KINDS {
            report_activity(format_args!("{}, turn {turn}", kind.name()));
            benchmark.measure_turn(kind, ping_count)?;
        }
        report_activity(format_args!("fan-out, turn {turn}"));
        // Without a mirror, UDN routers depend on the fan-out flows to receive replies.
        let fan_out = &mut Mirror::start(lab, MirrorKind::FanOut, AGE_THRESHOLD_SECS)?;
        benchmark.measure_simultaneous(variant::NO_AGENT, fan_out, ping_count)?;
    }
    for ((chart, variant), samples) in benchmark.samples {
        figures.push(figure(chart, variant, lab.state().udns, &samples));
    }
    Ok(())
}

/// Builds the figure for one chart and variant, noting any lost or retried pings.
fn figure(chart: &str, variant: &str, udns: u16, samples: &[Option<Duration>]) -> Figure {
    let times: Vec<Duration> = samples.iter().flatten().copied().collect();
    let waits: Vec<_> = samples
        .iter()
        .map(|time| time.map(|time| time.as_secs_f64() * 1e3))
        .collect();
    let limit = if chart == SIMULTANEOUS_CHART {
        simultaneous::TIMEOUT
    } else {
        PING_TIMEOUT
    };
    let mut figure = Figure::of_waits(chart, variant, udns, "ms", &waits, limit);

    let sent = samples.len();
    let lost = sent - times.len();
    let retried = times.iter().filter(|time| **time >= TCP_RETRY).count();
    let mut notes = Vec::new();
    if lost > 0 {
        notes.push(format!("{lost} of {sent} lost"));
    }
    if retried > 0 {
        notes.push(format!("{retried} of {sent} took a second or more"));
    }
    if !notes.is_empty() {
        figure.note = Some(notes.join(", "));
    }
    figure
}

impl PingBenchmark<'_> {
    fn measure_turn(&mut self, kind: MirrorKind, ping_count: u16) -> anyhow::Result<()> {
        let lab = self.lab;
        let mirror = &mut Mirror::start(lab, kind, AGE_THRESHOLD_SECS)?;
        // A pod is identified by its network. Without a mirror, steering lets only the default
        // network resolve neighbours.
        let pod = match kind {
            MirrorKind::SteeringOnly => Network::DEFAULT,
            _ => Network(lab.state().udns),
        };
        // Warm up first so that the measurement excludes the pod resolving its own gateway.
        for network in [Network::DEFAULT, pod] {
            lab.ping(network, GATEWAY_IPV4.into(), PING_TIMEOUT)?;
        }
        self.measure_pings(kind, pod, mirror, ping_count)?;
        if kind != MirrorKind::SteeringOnly {
            self.measure_simultaneous(kind.name(), mirror, ping_count)?;
        }
        if kind == MirrorKind::Default {
            for _ in 0..ping_count {
                let time = self.connect_to_many(Network::DEFAULT, mirror)?;
                self.record(MANY_HOSTS_CHART, variant::NO_AGENT, time);
                let time = self.connect_to_many(pod, mirror)?;
                self.record(MANY_HOSTS_CHART, kind.name(), time);
            }
        }
        Ok(())
    }

    /// Connects a pod to many unresolved neighbours at once, and returns the slowest time.
    fn connect_to_many(
        &mut self,
        pod: Network,
        mirror: &mut Mirror<'_>,
    ) -> anyhow::Result<Option<Duration>> {
        let mut pairs = Vec::new();
        for _ in 0..MANY_HOSTS {
            pairs.push((pod, self.add_host()?.into()));
        }
        self.settle(mirror)?;
        control_plane::wait_for_meter_refill();
        let times = pausing_for_baseline(pod, mirror, || {
            Ok(self.lab.connect_pairs(&pairs, PING_TIMEOUT)?)
        })?;
        for (_, host) in pairs {
            self.lab.remove_external_host(host)?;
        }
        let times: Option<Vec<_>> = times.into_iter().collect();
        Ok(times.into_iter().flatten().max())
    }

    /// Connects to an unresolved neighbour from pods on several networks simultaneously.
    fn measure_simultaneous(
        &mut self,
        variant: &'static str,
        mirror: &mut Mirror<'_>,
        ping_count: u16,
    ) -> anyhow::Result<()> {
        simultaneous::prepare(self.lab)?;
        for _ in 0..ping_count {
            mirror.settle()?;
            for time in simultaneous::connect(self.lab, self.next_host())? {
                self.record(SIMULTANEOUS_CHART, variant, time);
            }
        }
        Ok(())
    }

    fn record(&mut self, chart: &'static str, variant: &'static str, time: Option<Duration>) {
        self.samples.entry((chart, variant)).or_default().push(time);
    }

    fn measure_pings(
        &mut self,
        kind: MirrorKind,
        pod: Network,
        mirror: &mut Mirror<'_>,
        ping_count: u16,
    ) -> anyhow::Result<()> {
        // The "paired" chart compares each UDN ping with a ping sent just before it from the
        // default network, which needs no mirror.
        let is_paired = kind == MirrorKind::Default;
        for _ in 0..ping_count {
            if is_paired {
                let time = self.ping_new(Network::DEFAULT, mirror)?;
                self.record("ping-paired", variant::NO_AGENT, time);
            }
            let time = self.ping_new(pod, mirror)?;
            self.record("ping-new", kind.name(), time);
            if is_paired {
                self.record("ping-paired", kind.name(), time);
            }
            if kind != MirrorKind::SteeringOnly {
                let time = self.ping_known(pod, mirror)?;
                self.record("ping-known", kind.name(), time);
            }
        }
        Ok(())
    }

    /// Pings a neighbour that no router has resolved.
    fn ping_new(
        &mut self,
        pod: Network,
        mirror: &mut Mirror<'_>,
    ) -> anyhow::Result<Option<Duration>> {
        let host = self.add_host()?;
        self.settle(mirror)?;
        let time = pausing_for_baseline(pod, mirror, || {
            Ok(self.lab.ping(pod, host.into(), PING_TIMEOUT)?)
        });
        self.lab.remove_external_host(host.into())?;
        time
    }

    /// Pings a neighbour that only the default network has resolved.
    fn ping_known(
        &mut self,
        pod: Network,
        mirror: &mut Mirror<'_>,
    ) -> anyhow::Result<Option<Duration>> {
        let host = self.add_host()?.into();
        self.lab.ping(Network::DEFAULT, host, PING_TIMEOUT)?;
        mirror.wait_until_shared(self.lab, host)?;
        self.settle(mirror)?;
        let time = self.lab.ping(pod, host, PING_TIMEOUT)?;
        self.lab.remove_external_host(host)?;
        Ok(time)
    }

    fn next_host(&mut self) -> Ipv4Addr {
        self.hosts_allocated += 1;
        // Use host numbers 1 to 200 in each /24.
        let subnet = u8::try_from(self.hosts_allocated / 200).unwrap_or(u8::MAX);
        let host = u8::try_from(self.hosts_allocated % 200 + 1).unwrap_or(u8::MAX);
        Ipv4Addr::new(172, 18, 20 + subnet, host)
    }

    fn add_host(&mut self) -> anyhow::Result<Ipv4Addr> {
        let host = self.next_host();
        self.lab.add_external_host(host.into())?;
        Ok(host)
    }

    /// Waits until the mirror has written all rows and OVN has applied them.
    fn settle(&self, mirror: &mut Mirror<'_>) -> anyhow::Result<()> {
        mirror.settle()?;
        Ok(wait_until_idle(self.lab)?)
    }
}

/// Runs `measure`. The mirror is paused if `pod` is in the default network, which serves as the
/// baseline for OVN alone.
fn pausing_for_baseline<T>(
    pod: Network,
    mirror: &Mirror<'_>,
    measure: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let pid_to_pause = if pod == Network::DEFAULT {
        mirror.pid().map(|pid| Pid::from_raw(pid.cast_signed()))
    } else {
        None
    };
    let signal_mirror = |signal| match pid_to_pause {
        Some(pid) => kill(pid, signal),
        None => Ok(()),
    };

    signal_mirror(Signal::SIGSTOP)?;
    // Resume the mirror even if the measurement fails.
    let result = measure();
    signal_mirror(Signal::SIGCONT)?;
    result
}

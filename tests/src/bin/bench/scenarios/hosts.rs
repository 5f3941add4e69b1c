//! A node that knows many hosts: what pods notice at their first use, and what OVN's daemons use.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use neighsteer_tests::{
    demo::{report_activity, wait_until_idle},
    lab::{GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network, TCP_RETRY},
    performance::Figure,
    responder::reply,
};

use crate::{
    mirror::{Kind, Mirror},
    node::{self, AGE_S, DAEMONS},
    plan::Plan,
};

/// The UDNs whose pods open pools.
const PODS: usize = 5;
/// The connections of a pool.
const POOL: usize = 20;
/// The hosts that get a pool, and those that get a first ping.
const POOLS: u16 = 20;
const PINGS: u16 = 10;
/// The time between the starts of two pools. It has room for a retry, so each variant takes equally long.
const POOL_INTERVAL: Duration = Duration::from_millis(1_200);
/// The time between the first frames of two hosts. That is below the rate of OVN's meter.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(50);
/// For how long all pairs stay in use at the end: long enough for the mirror to copy their rows.
const USE_SECONDS: u8 = 8;
const TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) fn measure(lab: &Lab, _: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let quiet_at = Instant::now() + node::ANNOUNCEMENTS;
    let hosts: Vec<_> = (0..lab.state().udns.max(POOLS + PINGS)).map(host).collect();
    for host in &hosts {
        lab.add_external_host(*host)?;
    }
    let pods: Vec<_> = lab.udns().take(PODS).collect();
    // The hosts that are used are spread over all, and the families still alternate.
    let step = hosts.len() / usize::from(POOLS + PINGS);
    let used = hosts.chunks(2).step_by(step).flatten().copied();
    let mut pairs = pods.iter().copied().cycle().zip(used);
    let pooled: Vec<_> = pairs.by_ref().take(POOLS.into()).collect();
    let pinged: Vec<_> = pairs.take(PINGS.into()).collect();

    // Daemons do not give memory back, so the mirror that needs least is first.
    for kind in [Kind::Asked, Kind::Default, Kind::Reference] {
        report_activity(kind.name());
        let mirror = Mirror::start(lab, kind, AGE_S)?;
        let mut round = Round {
            lab,
            kind,
            mirror,
            figures,
        };
        round.prepare(&pods)?;
        thread::sleep(quiet_at.saturating_duration_since(Instant::now()));
        if kind == Kind::Reference {
            // With all hosts, this mirror would write 250,000 rows on the largest node.
            learn(lab, pinged.iter().map(|(_, host)| *host).collect())?;
        } else {
            round.learn_and_use_hosts(&hosts, &pooled)?;
        }
        if kind != Kind::Asked {
            round.first_pings(&pinged)?;
        }
    }
    for host in hosts {
        lab.remove_external_host(host)?;
    }
    Ok(())
}

/// Even numbers are IPv4 hosts, and odd ones IPv6 hosts.
fn host(number: u16) -> IpAddr {
    let index = number / 2 + 1;
    if number.is_multiple_of(2) {
        let [high, low] = index.to_be_bytes();
        [172, 18, 210 + high, low].into()
    } else {
        [0xfd00, 0x18, 0, 0, 0, 0, 210, index].into()
    }
}

/// Sends a reply of each host, until the source has all their rows.
fn learn(lab: &Lab, mut hosts: Vec<IpAddr>) -> anyhow::Result<()> {
    let source = Network::DEFAULT.external_port();
    for _ in 0..3 {
        let replies: Vec<_> = hosts.iter().map(|host| reply(GATEWAY_MAC, *host)).collect();
        lab.send_from_outside(&replies, ARRIVAL_INTERVAL)?;
        wait_until_idle(lab)?;
        let rows = lab.all_mac_bindings()?.into_iter();
        let known: BTreeSet<_> = rows
            .filter(|row| row.logical_port == source)
            .map(|row| row.ip)
            .collect();
        hosts.retain(|host| !known.contains(&host.to_string()));
        if hosts.is_empty() {
            break;
        }
    }
    ensure!(
        hosts.is_empty(),
        "the source has not learnt {} hosts",
        hosts.len()
    );
    Ok(())
}

struct Round<'a> {
    lab: &'a Lab,
    kind: Kind,
    mirror: Mirror<'a>,
    figures: &'a mut Vec<Figure>,
}

impl Round<'_> {
    /// Lets each pod resolve its own router first, so that this is not measured.
    fn prepare(&mut self, pods: &[Network]) -> anyhow::Result<()> {
        for gateway in [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()] {
            self.lab.connect_together(pods, 1, gateway, TIMEOUT)?;
            self.mirror.wait_until_shared(self.lab, gateway)?;
        }
        self.mirror.settle()?;
        Ok(wait_until_idle(self.lab)?)
    }

    fn learn_and_use_hosts(
        &mut self,
        hosts: &[IpAddr],
        pairs: &[(Network, IpAddr)],
    ) -> anyhow::Result<()> {
        let lab = self.lab;
        let before = DAEMONS.map(|(_, daemon)| lab.cpu(daemon));
        learn(lab, hosts.to_vec())?;
        self.count_rows("hosts known")?;
        self.pools(pairs)?;
        for _ in 0..USE_SECONDS {
            lab.connect_pairs(pairs, TIMEOUT)?;
            thread::sleep(Duration::from_secs(1));
        }
        self.mirror.settle()?;
        self.count_rows("pairs in use")?;

        let mut all_seconds = 0.0;
        let mut all_megabytes = 0.0;
        for ((name, daemon), before) in DAEMONS.into_iter().zip(before) {
            let seconds = lab.cpu(daemon)?.saturating_sub(before?).as_secs_f64();
            let megabytes = node::resident_mb(lab.pid(daemon)?)?;
            self.record("hosts-cpu", name, "s", vec![seconds]);
            self.record("hosts-memory", name, "MB", vec![megabytes]);
            all_seconds += seconds;
            all_megabytes += megabytes;
        }
        self.record("hosts-cpu", "sum", "s", vec![all_seconds]);
        self.record("hosts-memory", "sum", "MB", vec![all_megabytes]);
        Ok(())
    }

    fn pools(&mut self, pairs: &[(Network, IpAddr)]) -> anyhow::Result<()> {
        for (family, is_ipv4) in [("IPv4", true), ("IPv6", false)] {
            let mut times = Vec::new();
            for &(pod, host) in pairs.iter().filter(|(_, host)| host.is_ipv4() == is_ipv4) {
                let start = Instant::now();
                times.extend(self.lab.connect_together(&[pod], POOL, host, TIMEOUT)?);
                thread::sleep(POOL_INTERVAL.saturating_sub(start.elapsed()));
            }
            let retried = times
                .iter()
                .filter(|time| time.is_none_or(|time| time >= TCP_RETRY));
            let retried = u32::try_from(retried.count())?;
            self.record("hosts-retries", family, "", vec![retried.into()]);
            let times = times.iter().flatten().map(|time| time.as_secs_f64() * 1e3);
            self.record("hosts-connect", family, "ms", times.collect());
        }
        Ok(())
    }

    fn first_pings(&mut self, pairs: &[(Network, IpAddr)]) -> anyhow::Result<()> {
        let mut times = Vec::new();
        for &(pod, host) in pairs {
            self.mirror.wait_until_shared(self.lab, host)?;
            wait_until_idle(self.lab)?;
            let time = self.lab.ping(pod, host, TIMEOUT)?;
            let time = time.with_context(|| format!("the first ping to {host} is lost"))?;
            times.push(time.as_secs_f64() * 1e3);
        }
        let udns = self.lab.state().udns;
        self.figures.push(Figure::new(
            "hosts-ping",
            self.kind.name(),
            udns,
            "ms",
            times,
        ));
        Ok(())
    }

    fn count_rows(&mut self, phase: &str) -> anyhow::Result<()> {
        let rows = u32::try_from(self.lab.all_mac_bindings()?.len())?;
        self.record("hosts-rows", phase, "rows", vec![rows.into()]);
        Ok(())
    }

    fn record(&mut self, chart: &str, x: &str, unit: &str, samples: Vec<f64>) {
        self.figures
            .push(Figure::new(chart, self.kind.name(), x, unit, samples));
    }
}

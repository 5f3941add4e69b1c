//! Benchmarks a node that has learnt many external hosts. Counts the rows, and the connections
//! that need a retry when a pod first contacts a host.
//!
//! Only the default network's router (the source) learns the hosts. A mirror makes its
//! `MAC_Binding` rows available to the other routers. Each kind of mirror is measured in turn.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use anyhow::ensure;
use neighsteer_tests::{
    demo::{report_activity, wait_until_idle},
    lab::{GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network, TCP_RETRY},
    performance::Figure,
    responder::reply,
};

use crate::{
    mirror::{Mirror, MirrorKind},
    node::{self, AGE_THRESHOLD_SECS},
    plan::Plan,
};

/// Number of pods (one per UDN) that open connection pools.
const PODS: usize = 5;
/// Number of connections per pool, which a pod opens to one host simultaneously.
const POOL_SIZE: usize = 20;
/// Number of hosts targeted by a connection pool.
const POOL_TARGETS: u16 = 20;
/// Number of hosts on a small node.
const MIN_HOSTS: u16 = 30;
/// Interval between opening pools. It leaves time for a retry so that every variant runs for the
/// same duration.
const POOL_INTERVAL: Duration = Duration::from_millis(1_200);
/// Interval between new hosts appearing, chosen to stay below OVN's rate limit.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to keep every pod/host pair active at the end, so that the mirror has time to copy
/// their rows.
const KEEP_ACTIVE_SECONDS: u8 = 8;
const TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) fn measure(lab: &Lab, _: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let announcements_end = Instant::now() + node::ANNOUNCEMENT_PERIOD;
    let hosts: Vec<_> = (0..lab.state().udns.max(MIN_HOSTS))
        .map(host_address)
        .collect();
    for host in &hosts {
        lab.add_external_host(*host)?;
    }
    let pods: Vec<_> = lab.udns().take(PODS).collect();
    // Pick targets evenly from the whole list, two at a time so that IPv4 and IPv6 still alternate.
    let step = hosts.len() / usize::from(MIN_HOSTS);
    let targets = hosts.chunks(2).step_by(step).flatten().copied();
    // Assign the targets to the pods round-robin. A pod is identified by its network.
    let pairs = pods.iter().copied().cycle().zip(targets);
    let pairs: Vec<_> = pairs.take(POOL_TARGETS.into()).collect();

    for kind in [MirrorKind::OnDemand, MirrorKind::Default] {
        report_activity(kind.name());
        let mirror = Mirror::start(lab, kind, AGE_THRESHOLD_SECS)?;
        let mut round = Round {
            lab,
            kind,
            mirror,
            figures,
        };
        round.warm_up(&pods)?;
        // Let the new routers' periodic announcements end before measuring.
        thread::sleep(announcements_end.saturating_duration_since(Instant::now()));
        round.learn_and_use_hosts(&hosts, &pairs)?;
    }
    for host in hosts {
        lab.remove_external_host(host)?;
    }
    Ok(())
}

/// Returns a host address: IPv4 for even numbers and IPv6 for odd ones.
fn host_address(number: u16) -> IpAddr {
    let index = number / 2 + 1;
    if number.is_multiple_of(2) {
        let [high, low] = index.to_be_bytes();
        [172, 18, 210 + high, low].into()
    } else {
        [0xfd00, 0x18, 0, 0, 0, 0, 210, index].into()
    }
}

/// Sends a reply from each host, retrying until the source (the default network's router) has
/// learnt them all.
fn populate_source(lab: &Lab, mut hosts: Vec<IpAddr>) -> anyhow::Result<()> {
    const MAX_ATTEMPTS: usize = 3;
    let source = Network::DEFAULT.external_port();
    for _ in 0..MAX_ATTEMPTS {
        let replies: Vec<_> = hosts.iter().map(|host| reply(GATEWAY_MAC, *host)).collect();
        lab.send_from_outside(&replies, ARRIVAL_INTERVAL)?;
        wait_until_idle(lab)?;
        let known: BTreeSet<_> = lab
            .all_mac_bindings()?
            .into_iter()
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
        "the source router failed to learn {} of the hosts",
        hosts.len()
    );
    Ok(())
}

/// The measurements for one kind of mirror.
struct Round<'a> {
    lab: &'a Lab,
    kind: MirrorKind,
    mirror: Mirror<'a>,
    figures: &'a mut Vec<Figure>,
}

impl Round<'_> {
    /// Warms up each pod so that the measurements exclude resolving its own router.
    fn warm_up(&mut self, pods: &[Network]) -> anyhow::Result<()> {
        for gateway in [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()] {
            self.lab.connect_together(pods, 1, gateway, TIMEOUT)?;
            self.mirror.wait_until_shared(self.lab, gateway)?;
        }
        self.mirror.settle()?;
        Ok(wait_until_idle(self.lab)?)
    }

    /// Makes the source learn `hosts`, connects each pod/host pair, and counts the rows.
    fn learn_and_use_hosts(
        &mut self,
        hosts: &[IpAddr],
        pairs: &[(Network, IpAddr)],
    ) -> anyhow::Result<()> {
        let lab = self.lab;
        populate_source(lab, hosts.to_vec())?;
        self.record_row_count("hosts known")?;
        self.measure_pools(pairs)?;
        for _ in 0..KEEP_ACTIVE_SECONDS {
            lab.connect_pairs(pairs, TIMEOUT)?;
            thread::sleep(Duration::from_secs(1));
        }
        self.mirror.settle()?;
        self.record_row_count("pairs in use")
    }

    fn measure_pools(&mut self, pairs: &[(Network, IpAddr)]) -> anyhow::Result<()> {
        for (family, is_ipv4) in [("IPv4", true), ("IPv6", false)] {
            let mut times = Vec::new();
            for &(pod, host) in pairs.iter().filter(|(_, host)| host.is_ipv4() == is_ipv4) {
                let start = Instant::now();
                times.extend(
                    self.lab
                        .connect_together(&[pod], POOL_SIZE, host, TIMEOUT)?,
                );
                thread::sleep(POOL_INTERVAL.saturating_sub(start.elapsed()));
            }
            // A connection that timed out (`None`) or took `TCP_RETRY` had to resend its SYN.
            let retries = times
                .iter()
                .filter(|time| time.is_none_or(|time| time >= TCP_RETRY));
            let retries = u32::try_from(retries.count())?;
            self.record("hosts-retries", family, "", retries);
        }
        Ok(())
    }

    fn record_row_count(&mut self, phase: &str) -> anyhow::Result<()> {
        let rows = u32::try_from(self.lab.all_mac_bindings()?.len())?;
        self.record("hosts-rows", phase, "rows", rows);
        Ok(())
    }

    fn record(&mut self, chart: &str, x_label: &str, unit: &str, count: u32) {
        let samples = vec![count.into()];
        self.figures
            .push(Figure::new(chart, self.kind.name(), x_label, unit, samples));
    }
}

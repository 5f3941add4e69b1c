//! Measurements used by the demo and benchmarks: flow lookups per frame, ovs-vswitchd CPU time,
//! first-ping latency and recovery from a stale MAC.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use serde::Serialize;

use crate::{
    control_plane,
    frames::{
        self, arp, broadcast_arp_request,
        ethernet::{ETHERTYPE_ARP, ETHERTYPE_IPV4},
    },
    lab::{
        BRIDGE_MAC, Daemon, GATEWAY_IPV4, GATEWAY_MAC, Lab, NODE_IPV4, NODE_IPV6, Network, Result,
        wait_until,
    },
    stale_macs,
};

/// Number of frames sent to measure the cost of new neighbours. This is enough to use a measurable
/// amount of CPU time with or without steering.
pub(crate) const FRAMES: u8 = 50;
/// Interval between frames. At 100 UDNs, this leaves ovn-controller time to write all rows for a
/// fanned-out frame.
const FRAME_INTERVAL: Duration = Duration::from_millis(100);
/// The daemons are considered idle if they use at most [`MAX_IDLE_CPU`] within this window.
const IDLE_WINDOW: Duration = Duration::from_millis(600);
const MAX_IDLE_CPU: Duration = Duration::from_millis(30);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the demo waits for a stale MAC to heal.
pub(super) const MAX_OUTAGE: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Addresses that were not resolved on the node before this run.
#[derive(Debug)]
pub struct Addresses {
    run: u8,
    pub(crate) host_ipv4: Ipv4Addr,
    pub(crate) host_ipv6: Ipv6Addr,
}

impl Addresses {
    /// Returns a set of addresses unique to the given run number.
    #[must_use]
    pub fn for_run(run: u8) -> Self {
        Self {
            run,
            host_ipv4: Ipv4Addr::new(172, 18, 100, run),
            host_ipv6: Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 100, u16::from(run)),
        }
    }

    /// Returns the target hosts for the simultaneous connection test.
    pub(super) fn simultaneous_targets(&self) -> [Ipv4Addr; 3] {
        [1, 2, 3].map(|number| Ipv4Addr::new(172, 18, 90 + self.run, number))
    }

    fn neighbour(&self, number: u8) -> (Mac, Ipv4Addr) {
        (
            Mac([0x02, 0xaa, 0, 0, self.run, number]),
            Ipv4Addr::new(172, 18, 100 + self.run, number),
        )
    }

    /// Builds one unicast ARP reply from each neighbour.
    fn replies(&self) -> Vec<Vec<u8>> {
        (1..=FRAMES)
            .map(|number| self.neighbour(number))
            .map(|(mac, ip)| frames::arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4))
            .collect()
    }
}

fn trace_from_uplink(lab: &Lab, frame: &[u8]) -> Result<TraceSummary> {
    let trace = lab.trace(&lab.uplink(), frame)?;
    Ok(TraceSummary {
        lookups: trace.lookups,
        over_limit: trace.over_limit,
        routers_that_learn: trace.routers_that_learn,
    })
}

/// Traces a unicast ARP reply from an unknown host.
///
/// # Errors
/// If the trace fails.
pub fn trace_arp_reply(lab: &Lab, addresses: &Addresses) -> Result<TraceSummary> {
    let sender = addresses.host_ipv4;
    trace_from_uplink(
        lab,
        &frames::arp_reply(GATEWAY_MAC, sender, BRIDGE_MAC, NODE_IPV4),
    )
}

/// Traces a unicast Neighbor Advertisement from an unknown host.
pub(crate) fn trace_advertisement(lab: &Lab, addresses: &Addresses) -> Result<TraceSummary> {
    let target = addresses.host_ipv6;
    trace_from_uplink(
        lab,
        &frames::neighbor_advertisement(GATEWAY_MAC, target, BRIDGE_MAC, NODE_IPV6),
    )
}

/// Counts the replies to one broadcast ARP request for the node's address.
pub(crate) fn count_replies_to_arp_request(lab: &Lab) -> Result<usize> {
    let capture = lab.capture_outside()?;
    let request = broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4);
    lab.send_from_outside(&[request], Duration::ZERO)?;
    let is_reply = |frame: &[u8]| {
        // ARP (EtherType at 12), operation reply (at 20), sender address (at 28).
        frame.get(12..14) == Some(&ETHERTYPE_ARP.to_be_bytes())
            && frame.get(20..22) == Some(&arp::REPLY.to_be_bytes())
            && frame.get(28..32) == Some(&NODE_IPV4.octets())
    };
    wait_until(
        PING_TIMEOUT,
        "a reply to the ARP request for the node's address",
        || match capture.count(is_reply) {
            0 => Err("no reply was captured"),
            _ => Ok(()),
        },
    )?;
    let quiet_period = Duration::from_millis(500);
    capture.count_when_quiet(quiet_period, is_reply)
}

/// Measures how long new IPv4 connections from the first UDN fail after the destination silently
/// changes its MAC.
pub(super) fn stale_mac_outage(lab: &Lab, addresses: &Addresses) -> Result<Option<Duration>> {
    let pod = lab.pod_netns(Network(1));
    stale_macs::new_connection_outage(lab, addresses.run, &pod, MAX_OUTAGE)
}

/// The result of [`measure_new_neighbours`].
#[derive(Debug)]
pub struct NewNeighbourResults {
    /// ovs-vswitchd CPU time per 1,000 frames.
    pub cpu_seconds_per_1000: f64,
    /// How many of the `FRAMES` neighbours were learnt by at least one router.
    pub known: usize,
    /// The largest number of routers that have a binding for the same neighbour.
    pub routers: usize,
}

/// Sends a unicast ARP reply from each of `FRAMES` new neighbours, and waits until OVN is idle.
///
/// Some neighbours may not be learnt, because ovn-controller drops bindings when its write queue is
/// full.
///
/// # Errors
/// If OVN learns none of the neighbours.
pub fn measure_new_neighbours(lab: &Lab, addresses: &Addresses) -> Result<NewNeighbourResults> {
    let neighbours: BTreeSet<_> = (1..=FRAMES)
        .map(|number| addresses.neighbour(number))
        .map(|(_, ip)| ip.to_string())
        .collect();
    let routers_by_neighbour = || -> Result<BTreeMap<String, usize>> {
        let mut router_counts = BTreeMap::new();
        for binding in lab.all_mac_bindings()? {
            *router_counts.entry(binding.ip).or_default() += 1;
        }
        router_counts.retain(|ip, _| neighbours.contains(ip));
        Ok(router_counts)
    };
    // Bindings are written after a delay, so the daemons can look idle before the work has been
    // done.
    let cpu_seconds_per_1000 = measure_reply_cpu(lab, addresses, || {
        wait_until(SETTLE_TIMEOUT, "a MAC binding for a new neighbour", || {
            let router_counts = routers_by_neighbour().map_err(|error| error.to_string())?;
            if router_counts.is_empty() {
                Err("no router has one".to_owned())
            } else {
                Ok(())
            }
        })
    })?;
    let router_counts = routers_by_neighbour()?;
    Ok(NewNeighbourResults {
        cpu_seconds_per_1000,
        known: router_counts.len(),
        routers: router_counts.into_values().max().unwrap_or_default(),
    })
}

/// Checks whether a pod can send to the first neighbour from [`measure_new_neighbours`]. That
/// neighbour never answers ARP requests, so success proves that the router already had its MAC.
pub(super) fn sends_to_new_neighbour(
    lab: &Lab,
    network: Network,
    addresses: &Addresses,
) -> Result<bool> {
    let (mac, ip) = addresses.neighbour(1);
    let capture = lab.capture_outside()?;
    // The destination MAC is at offset 0, and the EtherType at 12.
    let is_ipv4_to_neighbour = |frame: &[u8]| {
        frame.starts_with(&mac.0) && frame.get(12..14) == Some(&ETHERTYPE_IPV4.to_be_bytes())
    };
    let deadline = Instant::now() + PING_TIMEOUT;
    let mut was_sent = false;
    while !was_sent && Instant::now() < deadline {
        lab.ping(network, ip.into(), Duration::from_secs(1))?;
        was_sent = capture.count(is_ipv4_to_neighbour) > 0;
    }
    Ok(was_sent)
}

/// Resends the frames from [`measure_new_neighbours`], as real hosts do about once a minute.
/// Returns ovs-vswitchd CPU seconds per 1,000 frames.
///
/// # Errors
/// If a lab command fails.
pub fn measure_known_neighbours(lab: &Lab, addresses: &Addresses) -> Result<f64> {
    // Purge the datapath flows, which would have expired after 10 s.
    lab.appctl(Daemon::Vswitchd, &["revalidator/purge"])?;
    // The neighbours are already known, so there are no new rows to wait for.
    measure_reply_cpu(lab, addresses, || Ok(()))
}

/// Sends one ARP reply per neighbour, and returns ovs-vswitchd CPU seconds per 1,000 frames.
fn measure_reply_cpu(
    lab: &Lab,
    addresses: &Addresses,
    wait_for_rows: impl FnOnce() -> Result<()>,
) -> Result<f64> {
    wait_until_idle(lab)?;
    let before = lab.cpu(Daemon::Vswitchd)?;
    lab.send_from_outside(&addresses.replies(), FRAME_INTERVAL)?;
    wait_for_rows()?;
    wait_until_idle(lab)?;
    let cpu_used = lab.cpu(Daemon::Vswitchd)?.saturating_sub(before);
    Ok(cpu_used.as_secs_f64() * 1000.0 / f64::from(FRAMES))
}

/// Waits until Open vSwitch and OVN are idle.
///
/// # Errors
/// If they are still busy after five minutes.
pub fn wait_until_idle(lab: &Lab) -> Result<()> {
    let daemons = [Daemon::Vswitchd, Daemon::Controller, Daemon::Northd];
    let cpu_used =
        || -> Result<Duration> { daemons.into_iter().map(|daemon| lab.cpu(daemon)).sum() };
    // The window restarts whenever the daemons exceed their CPU allowance.
    let mut window_start = Instant::now();
    let mut cpu_at_start = cpu_used()?;
    wait_until(SETTLE_TIMEOUT, "the daemons to be idle", || {
        let cpu_now = cpu_used().map_err(|error| error.to_string())?;
        let cpu_in_window = cpu_now.saturating_sub(cpu_at_start);
        if cpu_in_window > MAX_IDLE_CPU {
            let elapsed = window_start.elapsed();
            window_start = Instant::now();
            cpu_at_start = cpu_now;
            return Err(format!(
                "they used {cpu_in_window:?} of CPU time in {elapsed:?}"
            ));
        }
        if window_start.elapsed() < IDLE_WINDOW {
            return Err("they have not been idle for long enough".to_owned());
        }
        Ok(())
    })
}

/// Measures the first ping from a network's pod to an unresolved host.
pub(crate) fn first_ping(lab: &Lab, network: Network, host: IpAddr) -> Result<Option<Duration>> {
    wait_until_idle(lab)?;
    control_plane::wait_for_meter_refill();
    lab.add_external_host(host)?;
    lab.ping(network, host, PING_TIMEOUT)
}

/// Summary of how Open vSwitch processes an inbound frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct TraceSummary {
    /// Number of flow table lookups.
    pub lookups: usize,
    /// Whether the 4,096-resubmit limit was hit.
    pub over_limit: bool,
    /// Number of gateway routers that learn the binding directly from the frame.
    pub routers_that_learn: usize,
}

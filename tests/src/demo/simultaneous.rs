//! Measures simultaneous connections from several pods to a new neighbour, as happens after a
//! rollout.

use std::net::Ipv4Addr;
use std::time::Duration;

use serde::Serialize;

use super::measure::wait_until_idle;
use crate::control_plane;
use crate::frames::{arp, ethernet::ETHERTYPE_ARP};
use crate::lab::{GATEWAY_IPV4, Lab, Network, Result, TCP_RETRY};

/// Number of participating UDNs. We use the first few, which the fan-out reaches regardless of node
/// size.
pub const UDNS: u16 = 7;
/// Number of connections that each pod opens.
pub(crate) const CONNECTIONS_PER_POD: usize = 2;
/// How long a connection may take.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// Aggregate results for connections to several new neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct SimultaneousConnections {
    /// The number of connections.
    pub(crate) connections: usize,
    /// Number of connections that needed a TCP retransmission or timed out.
    pub(crate) retried: usize,
    /// Median response time in milliseconds, or `None` if most connections timed out.
    pub(crate) median_ms: Option<f64>,
    /// Number of ARP requests that the node sent for these neighbours.
    pub(crate) requests: usize,
}

/// Returns the participating networks on a node with `udns` UDNs.
pub(crate) fn networks(udns: u16) -> impl Iterator<Item = Network> {
    (1..=udns.min(UDNS)).map(Network)
}

/// Warms up each pod so that the measurement excludes resolving its own router.
///
/// # Errors
/// If a lab operation fails.
pub fn prepare(lab: &Lab) -> Result<()> {
    let networks: Vec<_> = networks(lab.state().udns).collect();
    let connections_per_pod = 1;
    lab.connect_together(&networks, connections_per_pod, GATEWAY_IPV4.into(), TIMEOUT)?;
    Ok(())
}

/// Waits for the node to go idle, then connects all pods to an unresolved host. Returns the latency
/// of each connection.
///
/// # Errors
/// If a lab operation fails.
pub fn connect(lab: &Lab, host: Ipv4Addr) -> Result<Vec<Option<Duration>>> {
    let networks: Vec<_> = networks(lab.state().udns).collect();
    lab.add_external_host(host.into())?;
    wait_until_idle(lab)?;
    control_plane::wait_for_meter_refill();
    let times = lab.connect_together(&networks, CONNECTIONS_PER_POD, host.into(), TIMEOUT)?;
    lab.remove_external_host(host.into())?;
    Ok(times)
}

/// Runs [`connect`] for each host, and summarises the results.
pub(super) fn measure(lab: &Lab, hosts: &[Ipv4Addr]) -> Result<SimultaneousConnections> {
    let capture = lab.capture_outside()?;
    let mut times = Vec::new();
    for host in hosts {
        times.extend(connect(lab, *host)?);
    }
    // Sort for the median, counting a timeout (`None`) as the slowest.
    times.sort_by_key(|time| time.unwrap_or(Duration::MAX));

    let is_request = |frame: &[u8]| {
        // ARP (EtherType at 12), operation request (at 20), target address (at 38).
        frame.get(12..14) == Some(&ETHERTYPE_ARP.to_be_bytes())
            && frame.get(20..22) == Some(&arp::REQUEST.to_be_bytes())
            && hosts
                .iter()
                .any(|host| frame.get(38..42) == Some(&host.octets()))
    };
    let median = times.get(times.len() / 2).copied().flatten();
    Ok(SimultaneousConnections {
        connections: times.len(),
        retried: times
            .iter()
            .filter(|elapsed| elapsed.is_none_or(|time| time >= TCP_RETRY))
            .count(),
        median_ms: median.map(|time| time.as_secs_f64() * 1e3),
        requests: capture.count(is_request),
    })
}

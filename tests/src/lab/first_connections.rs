//! Measures loss and latency for the first packet that a pod sends to a neighbour no router has
//! resolved yet.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use super::Lab;
use super::error::{Result, check_interrupted};
use super::network::Network;

/// The delay between pings, in ms. OVN's rate limiter (its meter) allows five packet-ins in this
/// time. The delay is random so that the pings do not line up with periodic flow replacements.
const PAUSE_MS: Range<u64> = 170..230;
/// The maximum number of pings in flight. If the machine stalls, the resulting burst must still fit
/// in the meter's bucket.
const MAX_IN_FLIGHT: usize = 4;
/// The ping timeout, chosen to exceed OVN's 10 s packet buffering limit.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A process-wide counter used to allocate fresh neighbour addresses.
static NEXT_NEIGHBOUR: AtomicU16 = AtomicU16::new(0);

/// An IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Resolved by ARP.
    Ipv4,
    /// Resolved by NDP.
    Ipv6,
}

impl Family {
    /// Both families, with IPv4 first.
    pub const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    fn new_neighbour(self) -> IpAddr {
        let number = NEXT_NEIGHBOUR.fetch_add(1, Ordering::Relaxed);
        let [high, low] = number.to_be_bytes();
        match self {
            Self::Ipv4 => Ipv4Addr::new(172, 18, 64 + high % 16, low).into(),
            Self::Ipv6 => Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0x40, number).into(),
        }
    }
}

/// The result of [`Lab::first_connections`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirstConnections {
    /// The pod and destination of each lost packet. A real connection would have had to retry.
    pub retried: Vec<(Network, IpAddr)>,
    /// The round-trip times of the successful pings.
    pub times: Vec<Duration>,
}

/// A ping that is running in its own thread.
struct PendingPing<'a> {
    pod: Network,
    host: IpAddr,
    handle: ScopedJoinHandle<'a, Result<Option<Duration>>>,
}

impl FirstConnections {
    fn wait_and_record(&mut self, ping: PendingPing<'_>) -> Result<()> {
        let PendingPing { pod, host, handle } = ping;
        match handle.join().unwrap_or_else(|panic| resume_unwind(panic))? {
            Some(time) => self.times.push(time),
            None => self.retried.push((pod, host)),
        }
        Ok(())
    }
}

impl Lab {
    /// Pings `count` new neighbours at about five per second, cycling through `pods`. Each echo
    /// request is sent only once, so a slow machine shows up as latency rather than as a retry.
    ///
    /// # Errors
    /// If a network has no pod.
    pub fn first_connections(
        &self,
        pods: &[Network],
        family: Family,
        count: usize,
    ) -> Result<FirstConnections> {
        let hosts: Vec<_> = (0..count).map(|_| family.new_neighbour()).collect();
        for host in &hosts {
            self.add_external_host(*host)?;
        }
        thread::scope(|scope| {
            let mut connections = FirstConnections::default();
            let mut in_flight = VecDeque::new();
            for (&pod, host) in pods.iter().cycle().zip(hosts) {
                check_interrupted()?;
                if in_flight.len() == MAX_IN_FLIGHT
                    && let Some(oldest) = in_flight.pop_front()
                {
                    connections.wait_and_record(oldest)?;
                }
                // Start the connections at random intervals.
                thread::sleep(Duration::from_millis(fastrand::u64(PAUSE_MS)));
                let handle = scope.spawn(move || self.ping(pod, host, TIMEOUT));
                in_flight.push_back(PendingPing { pod, host, handle });
            }
            for ping in in_flight {
                connections.wait_and_record(ping)?;
            }
            Ok(connections)
        })
    }
}

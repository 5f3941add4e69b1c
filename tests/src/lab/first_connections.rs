//! First packets from pods to neighbours that no router knows.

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

/// The pause between two packets, in ms. OVN's meter passes five packet-ins in this time. The pause varies, so that
/// the packets meet every phase of a churn.
const PAUSE: Range<u64> = 170..230;
/// The max number of pings in flight, so that the backlog of a stalled machine fits into the meter's bucket.
const MAX_WAITING: usize = 4;
/// Longer than the 10 s for which OVN buffers a packet.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How many neighbours this process has made.
static NEIGHBOURS: AtomicU16 = AtomicU16::new(0);

/// An IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Resolved by ARP.
    Ipv4,
    /// Resolved by NDP.
    Ipv6,
}

impl Family {
    /// IPv4 first.
    pub const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    fn new_neighbour(self) -> IpAddr {
        let number = NEIGHBOURS.fetch_add(1, Ordering::Relaxed);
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
    /// The pod and the neighbour of each packet that was lost, so that a connection would have needed a retry.
    pub retried: Vec<(Network, IpAddr)>,
    /// The round-trip times of the other packets.
    pub times: Vec<Duration>,
}

type Ping<'a> = ScopedJoinHandle<'a, Result<Option<Duration>>>;

impl FirstConnections {
    fn wait_for(&mut self, (pod, host, ping): (Network, IpAddr, Ping<'_>)) -> Result<()> {
        match ping.join().unwrap_or_else(|panic| resume_unwind(panic))? {
            Some(time) => self.times.push(time),
            None => self.retried.push((pod, host)),
        }
        Ok(())
    }
}

impl Lab {
    /// Pings `count` new neighbours from these networks' pods in turn, about five a second. Each echo request is sent
    /// once, so a slow machine delays a reply but causes no retry.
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
            let mut result = FirstConnections::default();
            let mut waiting = VecDeque::new();
            for (&pod, host) in pods.iter().cycle().zip(hosts) {
                check_interrupted()?;
                if waiting.len() == MAX_WAITING
                    && let Some(oldest) = waiting.pop_front()
                {
                    result.wait_for(oldest)?;
                }
                thread::sleep(Duration::from_millis(fastrand::u64(PAUSE)));
                let ping = scope.spawn(move || self.ping(pod, host, TIMEOUT));
                waiting.push_back((pod, host, ping));
            }
            for ping in waiting {
                result.wait_for(ping)?;
            }
            Ok(result)
        })
    }
}

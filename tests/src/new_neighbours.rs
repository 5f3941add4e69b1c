//! Generates a steady stream of connections from a pod, each to a previously unseen neighbour. Used
//! to detect stalls, for example while the agent is being upgraded.

use std::{
    net::Ipv4Addr,
    sync::{
        atomic::{AtomicU16, Ordering},
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use crate::lab::{EXTERNAL_INTERFACE, GATEWAY_IPV4, Lab, Namespace, Network, Result, TCP_RETRY};

/// The delay between connections. OVN's meter allows 25 packet-ins per second, and each new
/// neighbour uses three.
const PAUSE: Duration = Duration::from_millis(150);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Opens connections from a pod to new neighbours and counts them.
#[derive(Debug)]
pub struct NewNeighbours<'a> {
    lab: &'a Lab,
    network: Network,
    /// The namespace of the host that plays all the neighbours.
    namespace: &'a Namespace,
    /// The interface in `namespace` that gets each neighbour's address.
    interface: &'a str,
    connections: AtomicU16,
}

impl<'a> NewNeighbours<'a> {
    /// Makes a warm-up connection so that the pod has resolved its own router before the test
    /// starts.
    ///
    /// # Errors
    /// If a lab operation fails.
    pub fn prepare(lab: &'a Lab, network: Network) -> Result<Self> {
        lab.connect_together(&[network], 1, GATEWAY_IPV4.into(), TIMEOUT)?;
        Ok(Self {
            lab,
            network,
            namespace: lab.external_netns(),
            interface: EXTERNAL_INTERFACE,
            connections: AtomicU16::new(0),
        })
    }

    /// Adds the neighbour addresses to `interface` instead of the lab's external host.
    pub(crate) fn on_host(self, namespace: &'a Namespace, interface: &'a str) -> Self {
        Self {
            namespace,
            interface,
            ..self
        }
    }

    /// Returns the number of completed connection attempts.
    #[must_use]
    pub fn connections(&self) -> u16 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Keeps opening connections until the sending half of `stop` is dropped.
    ///
    /// Returns the address and latency of each connection that needed a retry. The latency is
    /// `None` if there was no response.
    ///
    /// # Errors
    /// If a lab operation fails.
    pub fn connect_until(&self, stop: &Receiver<()>) -> Result<Vec<(Ipv4Addr, Option<Duration>)>> {
        let interface = self.interface;
        let mut slow_connections = Vec::new();
        while stop.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
            // Take the next address from 172.18.128.0/17.
            let [high, low] = self.connections().to_be_bytes();
            let host = Ipv4Addr::new(172, 18, 128 | high, low);
            self.namespace
                .ip(&format!("addr add {host}/16 dev {interface}\n"))?;
            let times = self
                .lab
                .connect_together(&[self.network], 1, host.into(), TIMEOUT)?;
            let time = times.first().copied().flatten();
            if time.is_none_or(|time| time >= TCP_RETRY) {
                slow_connections.push((host, time));
            }
            self.connections.fetch_add(1, Ordering::Relaxed);
        }
        Ok(slow_connections)
    }
}

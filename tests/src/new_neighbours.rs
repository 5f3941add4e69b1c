//! A pod that connects to one new neighbour after another, as during an upgrade of the agent.

use std::{
    net::Ipv4Addr,
    sync::{
        atomic::{AtomicU16, Ordering},
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use crate::lab::{EXTERNAL_INTERFACE, GATEWAY_IPV4, Lab, Namespace, Network, Result, TCP_RETRY};

/// The pause between two connections. OVN's meter passes 25 packet-ins a second, and a new neighbour takes three.
const PAUSE: Duration = Duration::from_millis(150);
const TIMEOUT: Duration = Duration::from_secs(10);

/// A connecting pod, and the number of its connections so far.
#[derive(Debug)]
pub struct NewNeighbours<'a> {
    lab: &'a Lab,
    network: Network,
    /// The namespace and the interface of the host that gets the neighbours' addresses.
    host: (&'a Namespace, &'a str),
    connections: AtomicU16,
}

impl<'a> NewNeighbours<'a> {
    /// Lets the network's pod resolve its own router, which is not what is tested.
    ///
    /// # Errors
    /// If the lab fails.
    pub fn prepare(lab: &'a Lab, network: Network) -> Result<Self> {
        lab.connect_together(&[network], 1, GATEWAY_IPV4.into(), TIMEOUT)?;
        Ok(Self {
            lab,
            network,
            host: (lab.external_netns(), EXTERNAL_INTERFACE),
            connections: AtomicU16::new(0),
        })
    }

    /// Gives the neighbours' addresses to another host than the lab's external one.
    pub(crate) fn on_host(self, namespace: &'a Namespace, interface: &'a str) -> Self {
        let host = (namespace, interface);
        Self { host, ..self }
    }

    /// How many connections have ended.
    #[must_use]
    pub fn connections(&self) -> u16 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Connects until the sender of `stop` is dropped. Returns the neighbours whose connection has waited for a retry,
    /// each with its time, or `None` if it got no answer.
    ///
    /// # Errors
    /// If the lab fails.
    pub fn connect_until(&self, stop: &Receiver<()>) -> Result<Vec<(Ipv4Addr, Option<Duration>)>> {
        let (namespace, interface) = self.host;
        let mut late = Vec::new();
        while stop.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
            let [high, low] = self.connections().to_be_bytes();
            let host = Ipv4Addr::new(172, 18, 128 | high, low);
            namespace.ip(&format!("addr add {host}/16 dev {interface}\n"))?;
            let times = self
                .lab
                .connect_together(&[self.network], 1, host.into(), TIMEOUT)?;
            let time = times.first().copied().flatten();
            if time.is_none_or(|time| time >= TCP_RETRY) {
                late.push((host, time));
            }
            self.connections.fetch_add(1, Ordering::Relaxed);
        }
        Ok(late)
    }
}

//! Echo requests from the pods, by ping sockets (icmp(7)) of this process.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use nix::poll::{PollFd, PollFlags};
use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, bind, socket,
};

use super::history::{NETWORKS, Networks};
use super::record::Echo;
use super::wire::wait_for_input;
use crate::lab::{Lab, Network};

/// How long the last echo request of a step may take.
const TIMEOUT: Duration = Duration::from_millis(700);

/// When a pod sends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    interval: Duration,
    count: u32,
    /// Whether the first reply ends it.
    once: bool,
}

impl Pace {
    /// As ping(8). A faster retry would hide that a router had to repeat its request.
    pub(super) const PING: Self = Self {
        interval: Duration::from_secs(1),
        count: 3,
        once: true,
    };

    /// Few enough for the meter of 25 packets a second, if no router has a row.
    pub(super) fn talk(seconds: u8) -> Self {
        Self {
            interval: Duration::from_millis(200),
            count: 5 * u32::from(seconds),
            once: false,
        }
    }
}

/// The pods of a lab.
#[derive(Debug)]
pub(super) struct Pods {
    /// By network, and whether it is for IPv6.
    sockets: BTreeMap<(u8, bool), UdpSocket>,
    /// Goes on from step to step: OVN may release a packet that it has buffered much later.
    sequence: u16,
}

impl Pods {
    pub(super) fn open(lab: &Lab) -> Result<Self> {
        let mut sockets = BTreeMap::new();
        for network in 0..NETWORKS {
            let pod = lab.pod_netns(Network(network.into()));
            let group = nix::unistd::getegid();
            pod.sysctl("net/ipv4/ping_group_range", &format!("{group} {group}"))?;
            for ipv6 in [false, true] {
                // All pods leave the node with its address: only the identifier tells them apart.
                let socket = pod.enter(|| ping_socket(ipv6, 1000 + u16::from(network)))?;
                sockets.insert(
                    (network, ipv6),
                    socket.context("cannot open a ping socket")?,
                );
            }
        }
        Ok(Self {
            sockets,
            sequence: 0,
        })
    }

    /// Lets the pods of some networks send at the same moments.
    pub(super) fn echo(
        &mut self,
        networks: &Networks,
        destination: IpAddr,
        pace: Pace,
    ) -> Result<BTreeMap<u8, Vec<Echo>>> {
        let ipv6 = destination.is_ipv6();
        let sockets = self.sockets.iter();
        let mut pods: Vec<_> = sockets
            .filter(|((network, family), _)| networks.contains(network) && *family == ipv6)
            .map(|((network, _), socket)| (*network, socket, Vec::<Echo>::new()))
            .collect();
        let first = self.sequence;
        let end = pace.interval * pace.count.saturating_sub(1) + TIMEOUT;
        let answered = |echo: &Echo| echo.answered.is_some();
        let is_done = |echoes: &[Echo]| match pace.once {
            true => echoes.iter().any(answered),
            false => echoes.len() == pace.count as usize && echoes.iter().all(answered),
        };
        let (start, mut round) = (Instant::now(), 0);
        while start.elapsed() < end && !pods.iter().all(|(.., echoes)| is_done(echoes)) {
            if round < pace.count && start.elapsed() >= pace.interval * round {
                let [high, low] = self.sequence.to_be_bytes();
                // The kernel fills in checksum and identifier.
                let request = [if ipv6 { 128 } else { 8 }, 0, 0, 0, 0, 0, high, low];
                for (_, socket, echoes) in pods.iter_mut().filter(|pod| !is_done(&pod.2)) {
                    socket.send_to(&request, (destination, 0))?;
                    echoes.push(Echo {
                        sent: start.elapsed(),
                        answered: None,
                    });
                }
                self.sequence = self.sequence.wrapping_add(1);
                round += 1;
            }
            let next = (pace.interval * round).min(end);
            let next = if round < pace.count { next } else { end };
            let sockets = pods.iter().map(|(_, socket, _)| socket.as_fd());
            let mut sockets: Vec<_> = sockets
                .map(|it| PollFd::new(it, PollFlags::POLLIN))
                .collect();
            wait_for_input(&mut sockets, next.saturating_sub(start.elapsed()))?;
            for (_, socket, echoes) in &mut pods {
                let mut reply = [0; 8];
                while socket.recv(&mut reply).is_ok() {
                    let nth = u16::from_be_bytes([reply[6], reply[7]]).wrapping_sub(first);
                    if let Some(echo) = echoes.get_mut(usize::from(nth)) {
                        echo.answered.get_or_insert(start.elapsed());
                    }
                }
            }
        }
        let echoes = pods.into_iter().map(|(network, _, all)| (network, all));
        Ok(echoes.collect())
    }
}

/// Not a UDP socket, but the same calls serve it.
fn ping_socket(ipv6: bool, identifier: u16) -> nix::Result<UdpSocket> {
    let (family, protocol, any) = if ipv6 {
        let any = IpAddr::from(Ipv6Addr::UNSPECIFIED);
        (AddressFamily::Inet6, SockProtocol::IcmpV6, any)
    } else {
        let any = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        (AddressFamily::Inet, SockProtocol::Icmp, any)
    };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(family, SockType::Datagram, flags, protocol)?;
    let address = SockaddrStorage::from(std::net::SocketAddr::new(any, identifier));
    bind(socket.as_raw_fd(), &address)?;
    Ok(socket.into())
}

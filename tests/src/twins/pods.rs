//! Sends pings from the lab's pods and its host, and records the reply times. Uses ping sockets
//! (see icmp(7)) opened in each network namespace.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use nix::poll::{PollFd, PollFlags};
use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, bind, socket,
};

use super::history::{HOST_NETWORK, LINUX_HOST, MAX_CONNECTIONS, Networks};
use super::record::Echo;
use super::wire::wait_for_input;
use crate::lab::{Lab, Namespace, Network};

/// How long to wait for a reply to the last ping in a step.
const TIMEOUT: Duration = Duration::from_millis(700);

/// Interval between attempts in a `ping` step.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// Maximum number of attempts per connection.
pub(super) const TRIES: u32 = 3;

/// The schedule on which a pod sends pings.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    interval: Duration,
    count: u32,
    /// Whether the pod stops after the first reply.
    stops_at_reply: bool,
}

impl Pace {
    /// Matches ping(8). Retrying any faster would hide cases where a router had to repeat its
    /// request.
    pub(super) const PING: Self = Self {
        interval: RETRY,
        count: TRIES,
        stops_at_reply: true,
    };

    /// The pace of a `talk` step: five pings per second. This stays below OVN's rate limit of 25
    /// per second even if no router has a MAC binding.
    pub(super) fn continuous(seconds: u8) -> Self {
        Self {
            interval: Duration::from_millis(200),
            count: 5 * u32::from(seconds),
            stops_at_reply: false,
        }
    }

    /// The pace of a `query` step.
    pub(super) fn rare(count: u8) -> Self {
        Self {
            interval: Duration::from_secs(5),
            count: count.into(),
            stops_at_reply: false,
        }
    }
}

/// The pings sent from one socket to one address.
struct Connection<'a> {
    network: u8,
    socket: &'a UdpSocket,
    destination: IpAddr,
    echoes: Vec<Echo>,
}

impl Connection<'_> {
    fn is_done(&self, pace: Pace) -> bool {
        let answered = |echo: &Echo| echo.answered.is_some();
        if pace.stops_at_reply {
            self.echoes.iter().any(answered)
        } else {
            self.echoes.len() == pace.count as usize && self.echoes.iter().all(answered)
        }
    }
}

/// Ping sockets for all pods in a lab. The host counts as a pod on [`HOST_NETWORK`], and the
/// plain Linux host as one on [`LINUX_HOST`].
#[derive(Debug)]
pub(super) struct Pods {
    /// One socket per connection, keyed by `(network, is_ipv6)`.
    sockets: BTreeMap<(u8, bool), Vec<UdpSocket>>,
    /// The next ICMP sequence number. It continues across steps, because OVN may release a buffered
    /// packet much later.
    sequence: u16,
}

impl Pods {
    pub(super) fn open(lab: &Lab, linux_host: &Namespace) -> Result<Self> {
        let mut sockets = BTreeMap::new();
        let pods = (0..=u8::try_from(lab.state().udns)?)
            .map(|network| (network, lab.pod_netns(Network(network.into()))));
        let hosts = [
            (HOST_NETWORK, lab.node_netns().clone()),
            (LINUX_HOST, linux_host.clone()),
        ];
        for (network, pod) in pods.chain(hosts) {
            let group = nix::unistd::getegid();
            pod.sysctl("net/ipv4/ping_group_range", &format!("{group} {group}"))?;
            for ipv6 in [false, true] {
                // All pod traffic leaves with the node's address, so the ICMP identifiers must be
                // unique.
                let open = |connection_number| {
                    let identifier = 1000 * u16::from(connection_number) + u16::from(network);
                    ping_socket(ipv6, identifier)
                };
                let pod_sockets: nix::Result<_> =
                    pod.enter(|| (1..=MAX_CONNECTIONS).map(open).collect())?;
                sockets.insert(
                    (network, ipv6),
                    pod_sockets.context("cannot open a ping socket")?,
                );
            }
        }
        Ok(Self {
            sockets,
            sequence: 0,
        })
    }

    /// Pings every destination from all `networks` simultaneously, with `connection_count`
    /// connections each, and with one from the Linux host, which never prolongs the step. Returns
    /// the results by network and connection.
    pub(super) fn ping(
        &mut self,
        networks: &Networks,
        destinations: &[IpAddr],
        connection_count: u8,
        pace: Pace,
    ) -> Result<BTreeMap<u8, Vec<Vec<Echo>>>> {
        let ipv6 = destinations.iter().any(IpAddr::is_ipv6);
        let mut sockets = Vec::new();
        let mut connections = Vec::new();
        for connection_index in 0..usize::from(connection_count) {
            let linux_host = (connection_index == 0).then_some(LINUX_HOST);
            for network in networks.iter().copied().chain(linux_host) {
                let socket = self
                    .sockets
                    .get(&(network, ipv6))
                    .and_then(|sockets| sockets.get(connection_index))
                    .with_context(|| format!("the lab has no network {network}"))?;
                sockets.push(socket);
                connections.extend(destinations.iter().map(|&destination| Connection {
                    network,
                    socket,
                    destination,
                    echoes: Vec::new(),
                }));
            }
        }

        let first_sequence = self.sequence;
        let time_limit = pace.interval * pace.count.saturating_sub(1) + TIMEOUT;
        let start = Instant::now();
        let mut round = 0;
        while start.elapsed() < time_limit
            && connections
                .iter()
                .any(|connection| connection.network != LINUX_HOST && !connection.is_done(pace))
        {
            // Send the next round of requests if it is due.
            if round < pace.count && start.elapsed() >= pace.interval * round {
                let request = echo_request(ipv6, self.sequence);
                for connection in connections
                    .iter_mut()
                    .filter(|connection| !connection.is_done(pace))
                {
                    connection
                        .socket
                        .send_to(&request, (connection.destination, 0))?;
                    connection.echoes.push(Echo {
                        sent: start.elapsed(),
                        answered: None,
                    });
                }
                self.sequence = self.sequence.wrapping_add(1);
                round += 1;
            }

            // Wait for a reply, the next round or the deadline.
            let wake_at = if round < pace.count {
                (pace.interval * round).min(time_limit)
            } else {
                time_limit
            };
            let mut poll_fds: Vec<_> = sockets
                .iter()
                .map(|socket| PollFd::new(socket.as_fd(), PollFlags::POLLIN))
                .collect();
            wait_for_input(&mut poll_fds, wake_at.saturating_sub(start.elapsed()))?;

            // Each socket has one connection per destination.
            for (socket, socket_connections) in sockets
                .iter()
                .zip(connections.chunks_mut(destinations.len()))
            {
                record_replies(socket, socket_connections, first_sequence, start);
            }
        }

        let mut echoes = BTreeMap::<_, Vec<_>>::new();
        for connection in connections {
            echoes
                .entry(connection.network)
                .or_default()
                .push(connection.echoes);
        }
        Ok(echoes)
    }
}

/// Builds an echo request. The kernel fills in the checksum and the identifier.
fn echo_request(ipv6: bool, sequence: u16) -> [u8; 8] {
    let icmp_type = if ipv6 { 128 } else { 8 };
    let [high, low] = sequence.to_be_bytes();
    [icmp_type, 0, 0, 0, 0, 0, high, low]
}

/// Reads all pending replies from `socket`, matches each to its request by sender and sequence
/// number, and records how long after `start` it was read.
fn record_replies(
    socket: &UdpSocket,
    connections: &mut [Connection<'_>],
    first_sequence: u16,
    start: Instant,
) {
    let mut reply = [0; 8];
    while let Ok((_, sender)) = socket.recv_from(&mut reply) {
        let [.., high, low] = reply;
        let echo_index = u16::from_be_bytes([high, low]).wrapping_sub(first_sequence);
        let connection = connections
            .iter_mut()
            .find(|connection| connection.destination == sender.ip());
        if let Some(connection) = connection
            && let Some(echo) = connection.echoes.get_mut(usize::from(echo_index))
        {
            echo.answered.get_or_insert(start.elapsed());
        }
    }
}

/// Opens an ICMP datagram socket. It is wrapped in a `UdpSocket`, whose system calls work for it
/// too.
fn ping_socket(ipv6: bool, identifier: u16) -> nix::Result<UdpSocket> {
    let (family, protocol, wildcard) = if ipv6 {
        let wildcard = IpAddr::from(Ipv6Addr::UNSPECIFIED);
        (AddressFamily::Inet6, SockProtocol::IcmpV6, wildcard)
    } else {
        let wildcard = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        (AddressFamily::Inet, SockProtocol::Icmp, wildcard)
    };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(family, SockType::Datagram, flags, protocol)?;
    // A ping socket uses its bound port as the ICMP identifier.
    let address = SockaddrStorage::from(std::net::SocketAddr::new(wildcard, identifier));
    bind(socket.as_raw_fd(), &address)?;
    Ok(socket.into())
}

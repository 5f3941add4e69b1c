//! Measures how long real TCP and UDP traffic is interrupted when a host changes its MAC without
//! announcing it.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use nix::sys::{
    socket::{setsockopt, sockopt::ReceiveTimeout},
    time::TimeVal,
};

use crate::{
    lab::{Family, Lab, LabError, Namespace, PeerNode, Result, wait_until},
    rig::TIMEOUT,
};

/// Interval between packets or connections in a stream.
const INTERVAL: Duration = Duration::from_millis(250);
/// Connect timeout, long enough for one SYN retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A kind of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A series of short-lived TCP connections.
    NewConnections,
    /// Data on one TCP connection.
    OpenConnection,
    /// UDP queries with replies.
    Queries,
    /// UDP without replies.
    OneWay,
}

impl Kind {
    /// The kinds of traffic in which the server responds.
    pub const TWO_WAY: [Self; 3] = [Self::NewConnections, Self::OpenConnection, Self::Queries];
}

/// Background traffic from a client to a server. Stops on drop.
#[derive(Debug)]
pub struct Stream {
    shared: Arc<StreamState>,
    thread: Option<JoinHandle<Result<()>>>,
}

#[derive(Clone, Copy, Debug)]
struct Exchange {
    start: Instant,
    end: Instant,
}

#[derive(Debug, Default)]
struct StreamState {
    stop: AtomicBool,
    /// Start and end times of each successful exchange.
    exchanges: Mutex<Vec<Exchange>>,
}

impl Stream {
    /// Starts a stream to `address` in the `server` namespace.
    ///
    /// # Errors
    /// If the address is not configured on the server.
    pub fn start(
        client: &Namespace,
        server: &Namespace,
        address: IpAddr,
        kind: Kind,
    ) -> Result<Self> {
        let sockets = server.enter(|| Sockets::bind(address))?;
        let mut sockets = sockets.map_err(LabError::io("listen on", address))?;
        let shared = Arc::new(StreamState::default());
        let client = client.clone();
        let state = Arc::clone(&shared);
        let thread = thread::spawn(move || {
            client.move_this_thread()?;
            while !state.stop.load(Ordering::Relaxed) {
                let start = Instant::now();
                if sockets.exchange(kind).is_ok() {
                    let mut exchanges = state
                        .exchanges
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner);
                    exchanges.push(Exchange {
                        start,
                        end: Instant::now(),
                    });
                }
                // Pace the stream.
                thread::sleep(INTERVAL.saturating_sub(start.elapsed()));
            }
            Ok(())
        });
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    fn exchanges(&self) -> Vec<Exchange> {
        self.shared
            .exchanges
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Waits for `count` more successful exchanges.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_exchanges(&self, count: usize) -> Result<()> {
        let wanted = self.exchanges().len() + count;
        wait_until(TIMEOUT, "more exchanges to succeed", || {
            match self.exchanges().len() {
                done if done >= wanted => Ok(()),
                done => Err(format!("{done} of {wanted}")),
            }
        })
    }

    /// Returns how long after `fault_time` a newly started exchange first succeeded, or `None` if
    /// that took longer than `limit`.
    #[must_use]
    pub fn time_to_recover(&self, fault_time: Instant, limit: Duration) -> Option<Duration> {
        let end = wait_until(
            limit.saturating_sub(fault_time.elapsed()),
            "a stream to recover",
            || {
                self.exchanges()
                    .into_iter()
                    .find(|exchange| exchange.start > fault_time)
                    .map(|exchange| exchange.end)
                    .ok_or("no exchange has succeeded since the fault")
            },
        );
        let outage = end.ok()? - fault_time;
        if outage <= limit { Some(outage) } else { None }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Both ends of a stream. A single thread can drive both, because a socket stays in the namespace
/// where it was created.
struct Sockets {
    listener: TcpListener,
    udp_server: UdpSocket,
    /// The client and server ends for [`Kind::OpenConnection`].
    connection: Option<(TcpStream, TcpStream)>,
}

impl Sockets {
    fn bind(address: IpAddr) -> io::Result<Self> {
        let udp_server = UdpSocket::bind((address, 0))?;
        udp_server.set_read_timeout(Some(INTERVAL))?;
        let listener = TcpListener::bind((address, 0))?;
        // Set a timeout for `accept`. Accepted sockets inherit it.
        setsockopt(
            &listener,
            ReceiveTimeout,
            &TimeVal::new(0, INTERVAL.subsec_micros().into()),
        )?;
        Ok(Self {
            listener,
            udp_server,
            connection: None,
        })
    }

    fn connect(&self) -> io::Result<(TcpStream, TcpStream)> {
        let client = TcpStream::connect_timeout(&self.listener.local_addr()?, CONNECT_TIMEOUT)?;
        let (server, _) = self.listener.accept()?;
        Ok((client, server))
    }

    fn exchange(&mut self, kind: Kind) -> io::Result<()> {
        let mut buffer = [0; 1024];
        match kind {
            Kind::NewConnections => {
                self.connect()?;
                Ok(())
            }
            Kind::OpenConnection => {
                let connection = match self.connection.take() {
                    Some(connection) => connection,
                    None => self.connect()?,
                };
                let (client, server) = self.connection.insert(connection);
                client.write_all(b"x")?;
                server.read(&mut buffer).map(drop)
            }
            Kind::Queries | Kind::OneWay => {
                let address = self.udp_server.local_addr()?;
                let client = udp_socket_for(address)?;
                client.set_read_timeout(Some(INTERVAL))?;
                client.send_to(b"x", address)?;
                let (_, mut sender) = self.udp_server.recv_from(&mut buffer)?;
                // OVN may have buffered earlier packets, so drain them and keep the last sender.
                self.udp_server.set_nonblocking(true)?;
                while let Ok((_, later)) = self.udp_server.recv_from(&mut buffer) {
                    sender = later;
                }
                self.udp_server.set_nonblocking(false)?;
                if kind == Kind::Queries {
                    self.udp_server.send_to(b"y", sender)?;
                    client.recv(&mut buffer)?;
                }
                Ok(())
            }
        }
    }
}

fn udp_socket_for(address: SocketAddr) -> io::Result<UdpSocket> {
    UdpSocket::bind(if address.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })
}

/// A host whose MAC can be changed under load. It has one address and one incoming stream per
/// address family and traffic kind.
#[derive(Debug)]
pub struct MovingHost {
    /// The streams with their destinations, IPv4 first.
    pub streams: Vec<(IpAddr, Stream)>,
    peer: PeerNode,
}

impl MovingHost {
    /// Adds host `number` and waits until all streams from `client` are running.
    ///
    /// # Errors
    /// If the lab fails, or a stream does not work.
    pub fn start(lab: &Lab, number: u8, client: &Namespace, kinds: &[Kind]) -> Result<Self> {
        let peer = lab.add_peer_node(number)?;
        let mut streams = Vec::new();
        for (family, prefix_len) in [(Family::Ipv4, 16), (Family::Ipv6, 64)] {
            for (index, kind) in (1..).zip(kinds) {
                let address: IpAddr = match family {
                    Family::Ipv4 => Ipv4Addr::new(172, 18, number, index).into(),
                    Family::Ipv6 => {
                        Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, number.into(), index.into()).into()
                    }
                };
                // Skip duplicate address detection, so that the address is usable at once.
                let flag = if address.is_ipv6() { "nodad" } else { "" };
                peer.namespace().ip(&format!(
                    "addr add {address}/{prefix_len} dev eth0 {flag}\n"
                ))?;
                streams.push((
                    address,
                    Stream::start(client, peer.namespace(), address, *kind)?,
                ));
            }
        }
        for (_, stream) in &streams {
            stream.wait_for_exchanges(2)?;
        }
        Ok(Self { streams, peer })
    }

    /// Changes the host's MAC without announcing it, and returns each stream's
    /// [outage](Stream::time_to_recover).
    ///
    /// # Errors
    /// If the lab fails.
    pub(crate) fn change_mac(&mut self, limit: Duration) -> Result<Vec<Option<Duration>>> {
        let Mac(mut octets) = self.peer.mac();
        octets[4] = octets[4].wrapping_add(1);
        self.peer.set_mac(Mac(octets))?;
        let fault_time = Instant::now();
        Ok(self
            .streams
            .iter()
            .map(|(_, stream)| stream.time_to_recover(fault_time, limit))
            .collect())
    }
}

/// Silently changes the MAC of host `number` and measures how long new IPv4 connections from
/// `client` fail. Returns `None` if the outage exceeds `limit`.
///
/// # Errors
/// If the lab fails, or connections already fail before the change.
pub fn new_connection_outage(
    lab: &Lab,
    number: u8,
    client: &Namespace,
    limit: Duration,
) -> Result<Option<Duration>> {
    let mut host = lab.add_peer_node(number)?;
    let stream = Stream::start(
        client,
        host.namespace(),
        host.ipv4().into(),
        Kind::NewConnections,
    )?;
    let warm_up_exchanges = 8;
    stream.wait_for_exchanges(warm_up_exchanges)?;
    host.set_mac(Mac([2, 0xaa, 0, 0, 0xff, number]))?;
    let outage = stream.time_to_recover(Instant::now(), limit);
    drop(stream);
    host.remove()?;
    Ok(outage)
}

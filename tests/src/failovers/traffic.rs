//! A server that signs its answers, and a client that records them. Unlike in a
//! [`Stream`](crate::stale_macs::Stream), the two are independent, so that another server can take
//! over an address.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv6Addr, TcpListener, TcpStream, UdpSocket},
    os::fd::AsFd as _,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use nix::poll::{PollFd, PollFlags, poll};

use crate::{
    lab::{Namespace, wait_until},
    rig::TIMEOUT,
};

/// The usual time between two packets of a client to one address.
pub const PACE: Duration = Duration::from_millis(250);
const PORT: u16 = 7000;
/// How often a server checks whether it must stop.
const STOP_CHECK_MS: u8 = 100;

/// A thread that repeats a step until it is dropped.
#[derive(Debug)]
pub(super) struct Repeater {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Repeater {
    pub(super) fn start(namespace: &Namespace, mut step: impl FnMut() + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (namespace, is_stopped) = (namespace.clone(), Arc::clone(&stop));
        let thread = thread::spawn(move || {
            namespace.move_this_thread().unwrap();
            while !is_stopped.load(Ordering::Relaxed) {
                step();
            }
        });
        Self {
            stop,
            thread: Some(thread),
        }
    }
}

impl Drop for Repeater {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Answers UDP queries and TCP connections. Once it is dropped, its host refuses them.
#[derive(Debug)]
pub struct Server {
    is_hung: Arc<AtomicBool>,
    _thread: Repeater,
}

impl Server {
    /// Listens on `addresses`, and answers with the byte `signature`.
    pub fn start(namespace: &Namespace, addresses: &[IpAddr], signature: u8) -> Self {
        let bind = || {
            let bind_udp = |ip: &IpAddr| UdpSocket::bind((*ip, PORT)).unwrap();
            let sockets: Vec<_> = addresses.iter().map(bind_udp).collect();
            let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, PORT)).unwrap();
            (sockets, listener)
        };
        let (sockets, listener) = namespace.enter(bind).unwrap();
        listener.set_nonblocking(true).unwrap();
        for socket in &sockets {
            socket.set_nonblocking(true).unwrap();
        }

        let is_hung = Arc::new(AtomicBool::new(false));
        let hung = Arc::clone(&is_hung);
        let thread = Repeater::start(namespace, move || {
            let mut descriptors: Vec<_> = sockets
                .iter()
                .map(|socket| socket.as_fd())
                .chain([listener.as_fd()])
                .map(|descriptor| PollFd::new(descriptor, PollFlags::POLLIN))
                .collect();
            // A signal only ends the wait early, and the client notices a lost answer.
            let _ = poll(&mut descriptors, STOP_CHECK_MS);
            for socket in &sockets {
                if let Ok((_, client)) = socket.recv_from(&mut [0])
                    && !hung.load(Ordering::Relaxed)
                {
                    let _ = socket.send_to(&[signature], client);
                }
            }
            if let Ok((mut connection, _)) = listener.accept() {
                let _ = connection.write_all(&[signature]);
            }
        });
        Self {
            is_hung,
            _thread: thread,
        }
    }

    /// Sets whether the server takes UDP queries without answering them.
    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.is_hung.store(is_hung, Ordering::Relaxed);
    }
}

/// An answer that a [`Client`] has received.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    /// When it arrived.
    pub time: Instant,
    /// The address that has answered.
    pub address: IpAddr,
    /// The signature of the server.
    pub signature: u8,
}

#[derive(Debug, Default)]
struct Record {
    attempts: AtomicU32,
    queries: Mutex<Vec<(Instant, IpAddr)>>,
    answers: Mutex<Vec<Answer>>,
}

impl Record {
    fn add_answer(&self, address: IpAddr, signature: u8) {
        self.answers.lock().unwrap().push(Answer {
            time: Instant::now(),
            address,
            signature,
        });
    }
}

/// Sends at a steady rate, whether or not a server answers. Stops on drop.
#[derive(Debug)]
pub struct Client {
    /// The time between two attempts.
    gap: Duration,
    record: Arc<Record>,
    _thread: Repeater,
}

impl Client {
    /// Sends a UDP query to each of `addresses` once per `period`, evenly spread.
    pub fn queries(namespace: &Namespace, addresses: &[IpAddr], period: Duration) -> Self {
        let bind = || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).unwrap();
        let socket = namespace.enter(bind).unwrap();
        let gap = period / u32::try_from(addresses.len()).unwrap();
        let mut addresses = Vec::from(addresses);
        Self::start(namespace, gap, move |record, end| {
            let query = (Instant::now(), addresses[0]);
            record.queries.lock().unwrap().push(query);
            // A query that cannot be sent counts as unanswered.
            let _ = socket.send_to(b"?", (addresses[0], PORT));
            addresses.rotate_left(1);
            // Setting the timeout fails once no time is left.
            let time_left = || Some(end.saturating_duration_since(Instant::now()));
            while socket.set_read_timeout(time_left()).is_ok() {
                let mut signature = [0];
                if let Ok((_, server)) = socket.recv_from(&mut signature) {
                    record.add_answer(server.ip().to_canonical(), signature[0]);
                }
            }
        })
    }

    /// Opens a new TCP connection to `address` once per [`PACE`].
    pub fn connections(namespace: &Namespace, address: IpAddr) -> Self {
        Self::start(namespace, PACE, move |record, _| {
            let mut signature = [0];
            let result = TcpStream::connect_timeout(&(address, PORT).into(), PACE).and_then(
                |mut connection| {
                    connection.set_read_timeout(Some(PACE))?;
                    connection.read_exact(&mut signature)
                },
            );
            if result.is_ok() {
                record.add_answer(address, signature[0]);
            }
        })
    }

    /// Calls `attempt` once per `gap`, with the time at which the next one is due.
    fn start(
        namespace: &Namespace,
        gap: Duration,
        mut attempt: impl FnMut(&Record, Instant) + Send + 'static,
    ) -> Self {
        let record = Arc::new(Record::default());
        let shared = Arc::clone(&record);
        let mut due = Instant::now();
        let thread = Repeater::start(namespace, move || {
            // Keep the rate despite late timers, but do not catch up after a stall.
            due = (due + gap).max(Instant::now() + gap / 2);
            attempt(&shared, due);
            shared.attempts.fetch_add(1, Ordering::Relaxed);
            // This sleep waits for no condition: it sets the packet rate of the simulated client.
            thread::sleep(due.saturating_duration_since(Instant::now()));
        });
        Self {
            gap,
            record,
            _thread: thread,
        }
    }

    /// Returns the answers so far, the oldest first.
    pub fn answers(&self) -> Vec<Answer> {
        self.record.answers.lock().unwrap().clone()
    }

    /// Returns how many UDP queries to `address` since `start` have no answer. Late answers count,
    /// so that a busy machine does not look like an outage.
    pub(crate) fn lost_since(&self, address: IpAddr, start: Instant) -> u32 {
        let is_counted = |time: Instant, ip: IpAddr| time > start && ip == address;
        let mut queries = self.record.queries.lock().unwrap().clone();
        queries.retain(|(time, ip)| is_counted(*time, *ip));
        let mut answers = self.answers();
        answers.retain(|answer| is_counted(answer.time, answer.address));
        queries
            .len()
            .saturating_sub(answers.len())
            .try_into()
            .unwrap()
    }

    /// Waits until the client has sent another `duration`'s worth of traffic.
    pub fn keep_sending_for(&self, duration: Duration) {
        let attempts = || self.record.attempts.load(Ordering::Relaxed);
        let wanted = attempts() + duration.div_duration_f64(self.gap).ceil() as u32;
        wait_until(duration + TIMEOUT, "more traffic", || match attempts() {
            done if done >= wanted => Ok(()),
            done => Err(format!("{done} of {wanted} attempts")),
        })
        .unwrap();
    }

    /// Returns how long after `start` the server with `signature` first answered, or `None` if that
    /// took longer than `limit`.
    pub fn time_to_answer(
        &self,
        signature: u8,
        start: Instant,
        limit: Duration,
    ) -> Option<Duration> {
        let time_left = limit.saturating_sub(start.elapsed());
        let answer = wait_until(time_left, "an answer", || {
            self.answers()
                .into_iter()
                .find(|answer| answer.signature == signature && answer.time > start)
                .ok_or("no answer")
        });
        Some(answer.ok()?.time - start).filter(|time| *time <= limit)
    }
}

//! Helpers for sending and capturing raw Ethernet frames, and for running `ping` in a pod.

use std::net::IpAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::sockopt::ReceiveTimeout;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, sendto,
    setsockopt, socket,
};
use nix::sys::time::TimeVal;

use super::Lab;
use super::command::output;
use super::error::{LabError, Result, check_interrupted};
use super::namespace::Namespace;
use super::network::Network;

/// The receive buffer size, which is larger than any frame in the lab.
const RECEIVE_BUFFER_BYTES: usize = 65_536;
/// The interval at which a capture thread checks its stop flag.
const POLL_INTERVAL: TimeVal = TimeVal::new(0, 20_000); // 20 ms

impl Lab {
    /// Sends frames on an interface, spaced `interval` apart. A zero `interval` sends them as fast as
    /// possible.
    ///
    /// # Errors
    /// If the interface does not exist or sending fails.
    pub fn send(
        &self,
        namespace: &Namespace,
        interface: &str,
        frames: &[Vec<u8>],
        interval: Duration,
    ) -> Result<()> {
        namespace.enter(|| {
            let (socket, address) = packet_socket(interface)?;
            let start = Instant::now();
            for (index, frame) in (0_u32..).zip(frames) {
                let send_after = interval * index;
                check_interrupted()?;
                // This sleep sets the send rate. It does not wait for a condition.
                thread::sleep(send_after.saturating_sub(start.elapsed()));
                sendto(socket.as_raw_fd(), frame, &address, MsgFlags::empty())
                    .map_err(LabError::errno("send on", interface))?;
            }
            Ok(())
        })?
    }

    /// Sends frames from the external host.
    ///
    /// # Errors
    /// Same as [`Lab::send`].
    pub fn send_from_outside(&self, frames: &[Vec<u8>], interval: Duration) -> Result<()> {
        self.send(&self.external, super::EXTERNAL_INTERFACE, frames, interval)
    }

    /// Starts capturing traffic on an interface in both directions.
    ///
    /// # Errors
    /// If there is no such interface.
    pub fn capture(&self, namespace: &Namespace, interface: &str) -> Result<Capture> {
        Capture::start(namespace.clone(), interface.to_owned())
    }

    /// Starts capturing traffic on the external host.
    ///
    /// # Errors
    /// Same as [`Lab::capture`].
    pub fn capture_outside(&self) -> Result<Capture> {
        self.capture(&self.external, super::EXTERNAL_INTERFACE)
    }

    /// Sends a single echo request from a network's pod. Returns the round-trip time, or `None`
    /// after `timeout`. If the router has not resolved the address yet, a reply shows that OVN
    /// buffered the request.
    ///
    /// # Errors
    /// If the network has no pod.
    pub fn ping(
        &self,
        network: Network,
        address: IpAddr,
        timeout: Duration,
    ) -> Result<Option<Duration>> {
        let mut command = self.pod_netns(network).command("ping");
        let seconds = timeout.as_secs().max(1).to_string();
        command.args(["-n", "-c", "1", "-W", &seconds, &address.to_string()]);
        let output = output(&mut command, "")?;
        let text = String::from_utf8_lossy(&output.stdout);
        match output.status.code() {
            Some(0) => parse_round_trip(&text)
                .map(Some)
                .ok_or(LabError::Unexpected {
                    what: "the output of ping",
                    text: text.into_owned(),
                }),
            // Exit code 1 means there was no reply. Any other code means ping itself failed.
            Some(1) => Ok(None),
            _ => Err(LabError::Command {
                command: format!("ping {address}"),
                status: output.status,
                stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            }),
        }
    }
}

/// Parses the round-trip time from a line like
/// `64 bytes from 172.18.0.1: icmp_seq=1 ttl=63 time=12.3 ms`.
fn parse_round_trip(text: &str) -> Option<Duration> {
    let (_, rest) = text.split_once("time=")?;
    let milliseconds: f64 = rest.split_whitespace().next()?.parse().ok()?;
    Some(Duration::from_secs_f64(milliseconds / 1e3))
}

/// A running packet capture. A background thread collects frames until this is dropped.
#[derive(Debug)]
pub struct Capture {
    frames: Arc<Frames>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// The captured frames, and a condition variable that signals new ones.
#[derive(Debug, Default)]
struct Frames {
    list: Mutex<Vec<Vec<u8>>>,
    arrived: Condvar,
}

impl Frames {
    fn lock(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, frame: Vec<u8>) {
        self.lock().push(frame);
        self.arrived.notify_all();
    }
}

impl Capture {
    fn start(namespace: Namespace, interface: String) -> Result<Self> {
        let frames = Arc::new(Frames::default());
        let stop = Arc::new(AtomicBool::new(false));
        let (ready_tx, ready_rx) = mpsc::channel();
        let thread = thread::spawn({
            let frames = Arc::clone(&frames);
            let stop = Arc::clone(&stop);
            move || {
                let socket = namespace
                    .move_this_thread()
                    .and_then(|()| packet_socket(&interface));
                match socket {
                    Ok((socket, _)) => {
                        if ready_tx.send(Ok(())).is_ok() {
                            receive_until_stopped(&socket, &frames, &stop);
                        }
                    }
                    Err(error) => {
                        let _ = ready_tx.send(Err(error));
                    }
                }
            }
        });
        let capture = Self {
            frames,
            stop,
            thread: Some(thread),
        };
        match ready_rx.recv() {
            Ok(result) => result.map(|()| capture),
            Err(_) => Err(LabError::Other(
                "the capture thread exited during startup".to_owned(),
            )),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.frames.lock()
    }

    /// Returns the frames captured so far, including outgoing ones.
    #[must_use]
    pub fn frames(&self) -> Vec<Vec<u8>> {
        self.lock().clone()
    }

    /// Counts the captured frames that match `predicate`.
    #[must_use]
    pub fn count(&self, predicate: impl Fn(&[u8]) -> bool) -> usize {
        self.lock().iter().filter(|frame| predicate(frame)).count()
    }

    /// Waits until no matching frame has arrived for `quiet_period`, then returns the match count.
    ///
    /// # Errors
    /// If the wait is interrupted.
    pub fn count_when_quiet(
        &self,
        quiet_period: Duration,
        predicate: impl Fn(&[u8]) -> bool,
    ) -> Result<usize> {
        let count = |frames: &[Vec<u8>]| frames.iter().filter(|frame| predicate(frame)).count();
        let mut frames = self.lock();
        loop {
            check_interrupted()?;
            let seen = count(&frames);
            let (guard, result) = self
                .frames
                .arrived
                .wait_timeout_while(frames, quiet_period, |frames| count(frames) == seen)
                .unwrap_or_else(PoisonError::into_inner);
            if result.timed_out() {
                return Ok(seen);
            }
            frames = guard;
        }
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn receive_until_stopped(socket: &OwnedFd, frames: &Frames, stop: &AtomicBool) {
    let mut buffer = vec![0; RECEIVE_BUFFER_BYTES];
    while !stop.load(Ordering::Relaxed) {
        match recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
            Ok(length) => {
                let frame = buffer.get(..length).unwrap_or_default().to_vec();
                frames.push(frame);
            }
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            // The interface or its namespace was removed, so stop capturing.
            Err(_) => return,
        }
    }
}

/// Opens a packet(7) socket bound to an interface in the calling thread's namespace.
///
/// # Errors
/// If there is no such interface.
pub fn packet_socket(interface: &str) -> Result<(OwnedFd, LinkAddr)> {
    let address = link_address(interface)?;
    let socket = socket(
        AddressFamily::Packet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::EthAll,
    )
    .map_err(LabError::errno("open a packet socket on", interface))?;
    setsockopt(&socket, ReceiveTimeout, &POLL_INTERVAL)
        .and_then(|()| bind(socket.as_raw_fd(), &address))
        .map_err(LabError::errno("bind a packet socket to", interface))?;
    Ok((socket, address))
}

fn link_address(interface: &str) -> Result<LinkAddr> {
    nix::ifaddrs::getifaddrs()
        .map_err(LabError::errno("list", "interfaces"))?
        .filter(|candidate| candidate.interface_name == interface)
        .find_map(|candidate| candidate.address?.as_link_addr().copied())
        .ok_or_else(|| LabError::errno("find", interface)(Errno::ENODEV))
}

//! Simulates the hosts on the external network. A background thread reads the node's frames from a
//! packet socket and sends the replies.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Range;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, recv, send};

use super::history::Address;
use super::host_probes::HostProbes;
use super::hosts::Hosts;
use super::meter::Bucket;
use super::packets::{AddressPlan, Reaction, noise};
use super::sent::{Log, Sent};
use super::traffic::delivered_packet;
use crate::frames::ethernet::{ETHERTYPE_ARP, ETHERTYPE_IPV6};
use crate::frames::{arp, ipv6, ndp};
use crate::lab::{EXTERNAL_INTERFACE, GATEWAY_IPV4, GATEWAY_IPV6, Lab, packet_socket};
use crate::vm;

/// Delay before a host replies. This lets all routers that are resolving the same address send
/// their requests first, which keeps the request count deterministic.
const LATENCY: Duration = Duration::from_millis(10);
/// Delay before a proxy replies. Long enough for OVN to apply the owner's reply first.
const PROXY_LATENCY: Duration = Duration::from_millis(60);
/// How often the thread checks its stop flag.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The poll interval while noise is on. Noise frames are sent between polls.
const NOISE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval between the frames of one batch. Sending faster would overflow the userspace
/// datapath's socket and cause random drops.
const FRAME_INTERVAL: Duration = Duration::from_millis(1);
/// Interval between the packets of a `deliver` step.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(500);

// Byte offsets in an untagged frame.
const ETHERTYPE_OFFSET: usize = 12;
const ARP_OPCODE_OFFSET: usize = 20;
const NEXT_HEADER_OFFSET: usize = 20;
const ICMPV6_TYPE_OFFSET: usize = 54;

/// The hosts' configuration and the traffic they have observed from the node.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The IP addresses that the hosts use in this run.
    pub(super) address_plan: AddressPlan,
    pub(super) hosts: Hosts,
    /// Number of requests from the node, per target.
    pub(super) requests: BTreeMap<Option<Address>, usize>,
    pub(super) log: Log,
    /// Whether the node has sent a unicast ARP reply or NA.
    pub(super) has_replied: bool,
    /// A model of OVN's rate limit on the ARP frames that routers learn from.
    pub(super) learning_meter: Bucket,
    pub(super) noise: Option<Noise>,
}

/// Broadcast requests between other hosts.
#[derive(Debug)]
pub(super) struct Noise {
    rate: u16,
    start: Instant,
    sent: u32,
}

impl Noise {
    /// Starts noise at `rate` frames per second, or returns `None` if `rate` is 0.
    pub(super) fn with_rate(rate: u16) -> Option<Self> {
        (rate > 0).then(|| Self {
            rate,
            start: Instant::now(),
            sent: 0,
        })
    }

    /// Returns the sequence numbers of the frames that are due. Skips frames after a stall to avoid
    /// a burst.
    fn take_due_frames(&mut self) -> Range<u32> {
        let frames = self.start.elapsed().as_millis() * u128::from(self.rate) / 1000;
        let end = u32::try_from(frames).unwrap_or(u32::MAX);
        let first_unsent = mem::replace(&mut self.sent, end);
        // Catch up by at most 50 ms of frames.
        let max_burst = u32::from(self.rate).div_ceil(20);
        let start = first_unsent.max(end.saturating_sub(max_burst));
        start..end
    }
}

#[derive(Debug)]
struct Shared {
    socket: OwnedFd,
    state: Mutex<State>,
    stop: AtomicBool,
    /// How many routers an ARP frame can reach.
    routers: u32,
}

/// The external network of a lab.
#[derive(Debug)]
pub(super) struct Wire {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<()>>>,
    /// Kernel thread ID of the responder thread.
    pub(super) thread_id: i32,
}

impl Wire {
    /// Replaces the lab's external host, including the gateway, with the simulation.
    pub(super) fn attach(lab: &Lab) -> Result<Self> {
        lab.remove_external_host(GATEWAY_IPV4.into())?;
        lab.remove_external_host(GATEWAY_IPV6.into())?;
        let outside = lab.external_netns();
        outside.sysctl("net/ipv6/conf/all/disable_ipv6", "1")?;
        let (socket, _) = outside.enter(|| packet_socket(EXTERNAL_INTERFACE))??;
        let routers = u32::from(lab.state().udns) + 1;
        Self::start(socket, routers, Some(HostProbes::open(lab)?))
    }

    /// Simulates the hosts for a machine without OVN, whose frames arrive on `socket`.
    pub(super) fn without_lab(socket: OwnedFd) -> Result<Self> {
        Self::start(socket, 0, None)
    }

    fn start(socket: OwnedFd, routers: u32, host_probes: Option<HostProbes>) -> Result<Self> {
        let shared = Arc::new(Shared {
            socket,
            state: Mutex::default(),
            stop: AtomicBool::new(false),
            routers,
        });
        let (id_sender, id_receiver) = mpsc::channel();
        let thread = thread::spawn({
            let shared = Arc::clone(&shared);
            move || {
                id_sender.send(nix::unistd::gettid().as_raw())?;
                shared.serve(host_probes)
            }
        });
        Ok(Self {
            shared,
            thread: Some(thread),
            thread_id: id_receiver.recv()?,
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state()
    }

    pub(super) fn send(&self, frames: &[Vec<u8>]) -> Result<()> {
        for frame in frames {
            self.shared.send(frame)?;
            thread::sleep(vm::scaled(FRAME_INTERVAL));
        }
        Ok(())
    }

    /// Fails if the responder thread has exited. Without replies, the labs under comparison could
    /// all fail alike, and the test would pass.
    pub(super) fn check(&mut self) -> Result<()> {
        if let Some(finished) = self.thread.take_if(|thread| thread.is_finished())
            && let Ok(result) = finished.join()
        {
            result?;
        }
        ensure!(self.thread.is_some(), "the responder thread exited");
        Ok(())
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a frame, and charges it to the model of OVN's meter if it is ARP.
    fn send(&self, frame: &[u8]) -> Result<()> {
        let ethertype = frame.get(ETHERTYPE_OFFSET..ETHERTYPE_OFFSET + 2);
        if ethertype == Some(&ETHERTYPE_ARP.to_be_bytes()) {
            self.state()
                .learning_meter
                .take(self.routers, Instant::now());
        }
        self.send_unmetered(frame)
    }

    fn send_unmetered(&self, frame: &[u8]) -> Result<()> {
        send(self.socket.as_raw_fd(), frame, MsgFlags::empty())
            .context("cannot send a frame from a simulated host")?;
        Ok(())
    }

    /// Runs the responder thread, which queues each reply until its simulated latency has passed.
    fn serve(&self, mut host_probes: Option<HostProbes>) -> Result<()> {
        let mut replies: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
        let mut buffer = [0; 2048];
        let mut next_delivery = Instant::now();
        while !self.stop.load(Ordering::Relaxed) {
            let now = Instant::now();
            while let Some((_, frame)) = replies.pop_front_if(|(due, _)| *due <= now) {
                self.send(&frame)?;
            }
            if next_delivery <= now {
                next_delivery = now + DELIVERY_INTERVAL;
                for (address, host) in self.state().hosts.deliveries() {
                    self.send_unmetered(&delivered_packet(address, host)?)?;
                }
            }
            let noise_frames = self.state().noise.as_mut().map(Noise::take_due_frames);
            let poll_interval = if noise_frames.is_some() {
                NOISE_POLL_INTERVAL
            } else {
                POLL_INTERVAL
            };
            // No router learns from these, so they do not count against the meter.
            for sequence in noise_frames.unwrap_or_default() {
                self.send_unmetered(&noise(sequence))?;
            }

            let timeout = replies.front().map_or(poll_interval, |(due, _)| *due - now);
            wait_for_input(
                &mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)],
                timeout,
            )?;
            let received = recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT);
            if let Some(host_probes) = &mut host_probes {
                host_probes.read()?;
            }
            let length = match received {
                Err(Errno::EAGAIN | Errno::EINTR) => continue,
                result => result.context("cannot receive frames from the node")?,
            };

            let mut state = self.state();
            let State {
                address_plan,
                hosts,
                log,
                ..
            } = &mut *state;
            match address_plan.simulate_response(hosts, log, &buffer[..length]) {
                Some(Reaction::Request {
                    target,
                    owner_replies,
                    proxy_reply,
                }) => {
                    let is_host_probe = host_probes
                        .as_mut()
                        .is_some_and(|probes| probes.take(&buffer[..length]))
                        && target.is_some()
                        && log
                            .attribute_last_to_host()
                            .is_some_and(Sent::is_unicast_request);
                    if !is_host_probe {
                        *state.requests.entry(target).or_default() += 1;
                    }
                    let due = Instant::now() + LATENCY;
                    replies.extend(owner_replies.into_iter().map(|frame| (due, frame)));
                    if let Some(frame) = proxy_reply {
                        replies.push_back((Instant::now() + PROXY_LATENCY, frame));
                    }
                    replies.make_contiguous().sort_by_key(|(due, _)| *due);
                }
                Some(Reaction::Answer(frame)) => {
                    drop(state);
                    self.send(&frame)?;
                }
                None => state.has_replied |= is_reply(&buffer[..length]),
            }
        }
        Ok(())
    }
}

/// Whether an untagged frame is a unicast ARP reply or NA.
fn is_reply(frame: &[u8]) -> bool {
    let has_bytes_at =
        |offset: usize, bytes: &[u8]| frame.get(offset..offset + bytes.len()) == Some(bytes);
    let is_arp_reply = has_bytes_at(ETHERTYPE_OFFSET, &ETHERTYPE_ARP.to_be_bytes())
        && has_bytes_at(ARP_OPCODE_OFFSET, &arp::REPLY.to_be_bytes());
    let is_advertisement = has_bytes_at(ETHERTYPE_OFFSET, &ETHERTYPE_IPV6.to_be_bytes())
        && has_bytes_at(NEXT_HEADER_OFFSET, &[ipv6::ICMPV6])
        && has_bytes_at(ICMPV6_TYPE_OFFSET, &[ndp::NEIGHBOR_ADVERTISEMENT]);
    let is_unicast = frame.first().is_some_and(|byte| byte & 1 == 0);
    is_unicast && (is_arp_reply || is_advertisement)
}

/// Returns once a socket is readable, or after the timeout.
pub(super) fn wait_for_input(sockets: &mut [PollFd<'_>], timeout: Duration) -> Result<()> {
    // poll(2) has millisecond resolution. Round up to avoid busy-looping.
    let timeout = PollTimeout::try_from(timeout + Duration::from_millis(1))?;
    match poll(sockets, timeout) {
        Ok(_) | Err(Errno::EINTR) => Ok(()),
        Err(error) => Err(error).context("cannot poll"),
    }
}

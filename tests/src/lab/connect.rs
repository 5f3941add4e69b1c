//! Opens TCP connections from many pods at once and measures how long each one waits for a
//! response.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::sockopt::SocketError;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrStorage, connect, getsockopt, socket,
};

use super::Lab;
use super::error::{LabError, Result, check_interrupted};
use super::network::Network;

/// TCP's initial retransmission timeout. A connection that takes this long needed a retry.
pub const TCP_RETRY: Duration = Duration::from_secs(1);
/// A port with no listener.
const CLOSED_PORT: u16 = 9;
/// The interval between checks for a timeout or interruption, in ms.
const POLL_INTERVAL_MS: u8 = 100;

impl Lab {
    /// Opens `per_pod` simultaneous connections from each network's pod to a closed port on `host`.
    ///
    /// Returns how long each connection took to be reset, or `None` if no reset arrived within
    /// `timeout`. Normal TCP retransmission applies.
    ///
    /// # Errors
    /// If a network has no pod.
    pub fn connect_together(
        &self,
        networks: &[Network],
        per_pod: usize,
        host: IpAddr,
        timeout: Duration,
    ) -> Result<Vec<Option<Duration>>> {
        let pairs: Vec<_> = networks
            .repeat(per_pod)
            .into_iter()
            .map(|network| (network, host))
            .collect();
        self.connect_pairs(&pairs, timeout)
    }

    /// Like [`Lab::connect_together`], but opens one connection per `(network, host)` pair. Results
    /// are ordered fastest first.
    ///
    /// # Errors
    /// If a network has no pod.
    pub fn connect_pairs(
        &self,
        pairs: &[(Network, IpAddr)],
        timeout: Duration,
    ) -> Result<Vec<Option<Duration>>> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let mut pending: Vec<OwnedFd> = Vec::new();
        for &(network, host) in pairs {
            let family = match host {
                IpAddr::V4(_) => AddressFamily::Inet,
                IpAddr::V6(_) => AddressFamily::Inet6,
            };
            let opened = self
                .pod_netns(network)
                .enter(|| socket(family, SockType::Stream, flags, None))?;
            pending.push(opened.map_err(LabError::errno("open", "a TCP socket"))?);
        }

        let start = Instant::now();
        let count = pending.len();
        for (socket, &(_, host)) in pending.iter().zip(pairs) {
            let address = SockaddrStorage::from(SocketAddr::new(host, CLOSED_PORT));
            match connect(socket.as_raw_fd(), &address) {
                // In the kernel's datapath the reset can arrive before the call returns.
                Ok(()) | Err(Errno::EINPROGRESS | Errno::ECONNREFUSED) => {}
                Err(error) => return Err(LabError::errno("connect to", host)(error)),
            }
        }

        let mut times = Vec::new();
        while !pending.is_empty() && start.elapsed() < timeout {
            check_interrupted()?;
            let mut poll_fds: Vec<_> = pending
                .iter()
                .map(|socket| PollFd::new(socket.as_fd(), PollFlags::POLLOUT))
                .collect();
            match poll(&mut poll_fds, PollTimeout::from(POLL_INTERVAL_MS)) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(LabError::errno("wait for", "TCP connections")(error)),
            }

            let elapsed = start.elapsed();
            let readiness: Vec<bool> = poll_fds
                .iter()
                .map(|poll_fd| poll_fd.any() == Some(true))
                .collect();
            let polled = std::mem::take(&mut pending);
            for (socket, is_ready) in polled.into_iter().zip(readiness) {
                if !is_ready {
                    pending.push(socket);
                    continue;
                }
                let error = getsockopt(&socket, SocketError).map(Errno::from_raw);
                // `UnknownErrno` is errno 0: the socket has no pending error.
                let is_answered = matches!(error, Ok(Errno::ECONNREFUSED | Errno::UnknownErrno));
                times.push(if is_answered { Some(elapsed) } else { None });
            }
        }
        // The remaining connections have timed out.
        times.resize(count, None);
        Ok(times)
    }
}

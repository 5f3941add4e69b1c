//! TCP connections of pods that start together.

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

/// A connection that takes this long has waited for TCP's first retry.
pub const TCP_RETRY: Duration = Duration::from_secs(1);
/// A port on which nothing listens.
const CLOSED_PORT: u16 = 9;
/// The interval between checks for a timeout or interruption, in ms.
const POLL_INTERVAL_MS: u8 = 100;

impl Lab {
    /// Opens `each` connections from these networks' pods to a closed port of a host, all at once. Returns for each the
    /// time until the host's reset, or `None` if there is none within `timeout`. The pods retry as TCP does.
    ///
    /// # Errors
    /// If a network has no pod.
    pub fn connect_together(
        &self,
        networks: &[Network],
        each: usize,
        host: IpAddr,
        timeout: Duration,
    ) -> Result<Vec<Option<Duration>>> {
        let pairs: Vec<_> = networks
            .repeat(each)
            .into_iter()
            .map(|network| (network, host))
            .collect();
        self.connect_pairs(&pairs, timeout)
    }

    /// Works like [`Lab::connect_together`], with one connection for each pair of a network and a
    /// host. The shortest time is first.
    ///
    /// # Errors
    /// If a network has no pod.
    pub fn connect_pairs(
        &self,
        pairs: &[(Network, IpAddr)],
        timeout: Duration,
    ) -> Result<Vec<Option<Duration>>> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let mut waiting: Vec<OwnedFd> = Vec::new();
        for &(network, host) in pairs {
            let family = match host {
                IpAddr::V4(_) => AddressFamily::Inet,
                IpAddr::V6(_) => AddressFamily::Inet6,
            };
            let opened = self
                .pod_netns(network)
                .enter(|| socket(family, SockType::Stream, flags, None))?;
            waiting.push(opened.map_err(LabError::errno("open", "a TCP socket"))?);
        }

        let start = Instant::now();
        let count = waiting.len();
        for (socket, &(_, host)) in waiting.iter().zip(pairs) {
            let address = SockaddrStorage::from(SocketAddr::new(host, CLOSED_PORT));
            match connect(socket.as_raw_fd(), &address) {
                // In the kernel's datapath the reset can arrive before the call returns.
                Ok(()) | Err(Errno::EINPROGRESS | Errno::ECONNREFUSED) => {}
                Err(error) => return Err(LabError::errno("connect to", host)(error)),
            }
        }

        let mut times = Vec::new();
        while !waiting.is_empty() && start.elapsed() < timeout {
            check_interrupted()?;
            let mut polled: Vec<_> = waiting
                .iter()
                .map(|socket| PollFd::new(socket.as_fd(), PollFlags::POLLOUT))
                .collect();
            match poll(&mut polled, PollTimeout::from(POLL_INTERVAL_MS)) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(error) => return Err(LabError::errno("wait for", "TCP connections")(error)),
            }

            let time = start.elapsed();
            let mut ended = polled
                .iter()
                .map(|poll_fd| poll_fd.any() == Some(true))
                .collect::<Vec<_>>()
                .into_iter();
            for socket in waiting.extract_if(.., |_| ended.next() == Some(true)) {
                let error = getsockopt(&socket, SocketError).map(Errno::from_raw);
                // `UnknownErrno` is errno 0: the socket has no pending error.
                let is_answered = matches!(error, Ok(Errno::ECONNREFUSED | Errno::UnknownErrno));
                times.push(if is_answered { Some(time) } else { None });
            }
        }
        times.resize(count, None);
        Ok(times)
    }
}

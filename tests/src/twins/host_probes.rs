//! Tells the unicast probes of the node's kernel from those of OVN and the agent, which have the
//! same MAC and IP. Linux draws its timers at random, so two labs send different numbers of them.

use std::os::fd::{AsRawFd as _, OwnedFd};

use anyhow::{Context as _, Result};
use etherparse::SlicedPacket;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::libc::PACKET_OUTGOING;
use nix::sys::socket::{LinkAddr, recvfrom};

use super::packets::parse_request;
use crate::lab::{BRIDGE, Lab, packet_socket};

/// A capture on the bridge's own interface, which has each of the kernel's frames before the wire.
#[derive(Debug)]
pub(super) struct HostProbes {
    socket: OwnedFd,
    /// The kernel's requests that have not reached the wire yet.
    pending: Vec<Vec<u8>>,
}

impl HostProbes {
    pub(super) fn open(lab: &Lab) -> Result<Self> {
        let (socket, _) = lab.node_netns().enter(|| packet_socket(BRIDGE))??;
        fcntl(&socket, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        Ok(Self {
            socket,
            pending: Vec::new(),
        })
    }

    /// Empties the socket, which also gets all frames for the host.
    pub(super) fn read(&mut self) -> Result<()> {
        let mut buffer = [0; 2048];
        loop {
            let (length, link) = match recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut buffer) {
                Err(Errno::EAGAIN | Errno::EINTR) => return Ok(()),
                result => result.context("cannot receive the host's frames")?,
            };
            let frame = &buffer[..length];
            if link.is_some_and(|link| link.pkttype() == PACKET_OUTGOING)
                && SlicedPacket::from_ethernet(frame)
                    .is_ok_and(|packet| parse_request(&packet).is_some())
            {
                self.pending.push(frame.to_vec());
            }
        }
    }

    /// Whether this frame on the wire is a request of the kernel. Each request matches once.
    pub(super) fn take(&mut self, frame: &[u8]) -> bool {
        let index = self.pending.iter().position(|sent| frame.starts_with(sent));
        index.map(|index| self.pending.remove(index)).is_some()
    }
}

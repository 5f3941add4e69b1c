//! Sends and receives raw Ethernet frames on one interface using packet(7).

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    sys::{
        socket::{
            AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv,
            sendto, setsockopt, socket, sockopt,
        },
        time::{TimeVal, TimeValLike as _},
    },
};

/// Size of the receive buffer: the longest frame, in bytes.
const MAX_FRAME_BYTES: usize = 65_536;

/// A packet socket bound to one interface. It stays in the network namespace where it was opened.
#[derive(Debug)]
pub struct PacketSocket {
    socket: OwnedFd,
    address: LinkAddr,
}

impl PacketSocket {
    /// Opens a socket that sends on `interface`, and receives all of its frames.
    ///
    /// # Errors
    /// If the interface does not exist or the process lacks CAP_NET_RAW.
    pub fn open(interface: &str) -> io::Result<Self> {
        let address = link_address(interface)?;
        let socket = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::EthAll,
        )?;
        bind(socket.as_raw_fd(), &address)?;
        Ok(Self { socket, address })
    }

    /// Waits for the next frame on the interface, including outgoing frames from other senders.
    /// Returns `None` once `deadline` has passed.
    ///
    /// # Errors
    /// If the interface is gone.
    pub fn next_until(&self, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
        let mut frame = vec![0; MAX_FRAME_BYTES];
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining < Duration::from_millis(1) {
                return Ok(None);
            }
            let ms = i64::try_from(remaining.as_millis()).unwrap_or(i64::MAX);
            let timeout = TimeVal::milliseconds(ms);
            setsockopt(&self.socket, sockopt::ReceiveTimeout, &timeout)?;
            match recv(self.socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
                Ok(length) => {
                    frame.truncate(length);
                    return Ok(Some(frame));
                }
                Err(Errno::EAGAIN | Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    /// Sends a frame. Returns `false` if it was not sent, as when the queue of a veth pair is full.
    ///
    /// # Errors
    /// If the interface rejects the frame.
    pub fn try_send(&self, frame: &[u8]) -> io::Result<bool> {
        let socket = self.socket.as_raw_fd();
        match sendto(socket, frame, &self.address, MsgFlags::empty()) {
            Ok(length) => Ok(length == frame.len()),
            Err(Errno::ENOBUFS) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Sends a frame.
    ///
    /// # Errors
    /// If [`PacketSocket::try_send`] fails or the queue is full.
    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        if self.try_send(frame)? {
            Ok(())
        } else {
            Err(io::Error::from(Errno::ENOBUFS))
        }
    }
}

fn link_address(interface: &str) -> io::Result<LinkAddr> {
    nix::ifaddrs::getifaddrs()?
        .filter(|address| address.interface_name == interface)
        .find_map(|address| address.address?.as_link_addr().copied())
        .ok_or_else(|| {
            let message = format!("no link address on {interface}");
            io::Error::new(io::ErrorKind::NotFound, message)
        })
}

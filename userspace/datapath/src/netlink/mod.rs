//! The part of netlink that is needed: XDP state, tc filters, ethtool features, interfaces and neighbours.
//!
//! Messages and attributes: RFC 3549 and the kernel's `Documentation/userspace-api/netlink`.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    errno::Errno,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

mod ethtool;
pub(crate) mod filter;
mod link;
mod message;
mod neighbour;
#[doc(hidden)]
pub mod neighbour_tables;
#[cfg(test)]
mod proptests;
mod watch;

pub(crate) use ethtool::rx_vlan_offload;
#[doc(hidden)]
pub use link::carrier;
pub(crate) use link::xdp;
pub use link::{Link, LinkTable};
use message::Request;
pub use neighbour::neighbours;
pub use watch::{LinkWatch, LinkWatchEnded};

/// Size of the receive buffer: more than the kernel puts into one datagram of a dump (32 KiB).
const RECEIVE_BUFFER_BYTES: usize = 65536;

/// Sends one request, and returns the bodies of the reply's messages without their netlink headers.
fn query(protocol: SockProtocol, request: &Request) -> io::Result<Vec<Vec<u8>>> {
    let socket = open(protocol, SockFlag::empty())?;
    send(socket.as_raw_fd(), &request.bytes(), MsgFlags::empty())?;
    let mut bodies = Vec::new();
    let mut buffer = vec![0; RECEIVE_BUFFER_BYTES];
    loop {
        let length = match recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
            Err(Errno::EINTR) => continue,
            length => length?,
        };
        let received = buffer.get(..length).unwrap_or_default();
        if message::take(received, &mut bodies)? {
            return Ok(bodies);
        }
    }
}

fn open(protocol: SockProtocol, flags: SockFlag) -> nix::Result<OwnedFd> {
    let flags = flags | SockFlag::SOCK_CLOEXEC;
    socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)
}

fn malformed() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the kernel's answer is malformed",
    )
}

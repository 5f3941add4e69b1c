//! Opens netlink sockets and performs blocking request/response exchanges.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    errno::Errno,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

use super::message::{self, Request};

/// Receive buffer size. This exceeds the kernel's largest dump datagram (32 KiB).
const RECEIVE_BUFFER_BYTES: usize = 65536;
/// How often to try a dump that a change interrupts, such as a new pod's interface.
const MAX_DUMPS: usize = 10;

/// Sends one request, and returns the bodies of the reply's messages without their netlink headers.
pub(super) fn query(protocol: SockProtocol, request: &Request) -> io::Result<Vec<Vec<u8>>> {
    for _ in 1..MAX_DUMPS {
        match query_once(protocol, request) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
    query_once(protocol, request)
}

fn query_once(protocol: SockProtocol, request: &Request) -> io::Result<Vec<Vec<u8>>> {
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
        if message::parse_datagram(received, &mut bodies)? {
            return Ok(bodies);
        }
    }
}

pub(super) fn open(protocol: SockProtocol, flags: SockFlag) -> nix::Result<OwnedFd> {
    let flags = flags | SockFlag::SOCK_CLOEXEC;
    socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)
}

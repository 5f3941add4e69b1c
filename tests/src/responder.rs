//! Hosts on the external network that only reply to the node's ARP requests and NS.

use std::{
    net::IpAddr,
    os::fd::AsRawFd as _,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use nix::{
    errno::Errno,
    sys::socket::{MsgFlags, recv, send},
};

use crate::{
    frames::{Mac, arp_reply, neighbor_advertisement},
    lab::{BRIDGE_MAC, EXTERNAL_INTERFACE, Lab, NODE_IPV4, NODE_IPV6, packet_socket},
    rig::is_request,
    stream::with_background_task,
};

/// A host's unicast ARP reply or NA to the node.
#[must_use]
pub fn reply(mac: Mac, ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4),
        IpAddr::V6(ip) => neighbor_advertisement(mac, ip, BRIDGE_MAC, NODE_IPV6),
    }
}

/// Runs `work` while these hosts reply to each request, after `delay`.
///
/// # Errors
/// If the external interface fails.
pub fn with_responders<T>(
    lab: &Lab,
    hosts: &[(Mac, IpAddr)],
    delay: Duration,
    work: impl FnOnce() -> T,
) -> Result<T> {
    let (socket, _) = lab
        .external_netns()
        .enter(|| packet_socket(EXTERNAL_INTERFACE))??;
    let serve = |stop: &AtomicBool| {
        while !stop.load(Ordering::Relaxed) {
            let mut frame = [0; 128];
            match recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
                Err(Errno::EAGAIN | Errno::EINTR) => continue,
                result => result.context("a host cannot receive")?,
            };
            for &(mac, ip) in hosts {
                if (frame[0] & 1 == 1 || frame.starts_with(&mac.0)) && is_request(&frame, ip) {
                    thread::sleep(delay);
                    send(socket.as_raw_fd(), &reply(mac, ip), MsgFlags::empty())
                        .context("a host cannot send")?;
                }
            }
        }
        anyhow::Ok(())
    };
    let (served, result) = with_background_task(serve, work);
    served.map(|()| result)
}

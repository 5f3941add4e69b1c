//! Simulates passive hosts on the external network. They answer the node's ARP requests and
//! neighbour solicitations, but send nothing else.

use std::{
    net::IpAddr,
    os::fd::AsRawFd as _,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use neighsteer_common::ids::Mac;
use nix::{
    errno::Errno,
    sys::socket::{MsgFlags, recv, send},
};

use crate::{
    frames::{arp_reply, neighbor_advertisement},
    lab::{BRIDGE_MAC, EXTERNAL_INTERFACE, Lab, NODE_IPV4, NODE_IPV6, packet_socket},
    rig::is_request,
    stream::with_background_task,
};

/// Builds a unicast ARP reply or NA from a host to the node.
#[must_use]
pub fn reply(mac: Mac, ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4),
        IpAddr::V6(ip) => neighbor_advertisement(mac, ip, BRIDGE_MAC, NODE_IPV6),
    }
}

/// Runs `work` while a background thread answers requests for `hosts`, delaying each reply by
/// `delay`.
///
/// # Errors
/// If sending or receiving on the external interface fails.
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
                result => result.context("responder failed to receive")?,
            };
            for &(mac, ip) in hosts {
                let is_multicast = frame[0] & 1 == 1;
                if (is_multicast || frame.starts_with(&mac.0)) && is_request(&frame, ip) {
                    thread::sleep(delay);
                    send(socket.as_raw_fd(), &reply(mac, ip), MsgFlags::empty())
                        .context("responder failed to send")?;
                }
            }
        }
        anyhow::Ok(())
    };
    let (responder_result, result) = with_background_task(serve, work);
    responder_result.map(|()| result)
}

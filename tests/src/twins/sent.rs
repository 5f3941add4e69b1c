//! Logs the frames that the node sends for the simulated hosts' addresses, and what came back. The
//! judge tells the agent's probes from other requests by this log.

use std::{
    mem,
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;

use super::history::Address;
use crate::frames::BROADCAST;

/// A frame from the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sent {
    /// The time since the history began.
    pub(super) at: Duration,
    pub(super) address: Address,
    /// The IP that a router resolves. It tells the members of a block apart.
    pub(super) ip: IpAddr,
    /// The Ethernet destination.
    pub(super) to: Mac,
    pub(super) content: Content,
    /// Whether this is a request of the node's kernel.
    pub(super) is_from_host: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    /// An ARP request or NS.
    Request,
    /// An IP packet, and the Ethernet source of its answer. A refusal is no answer.
    Packet { answered_by: Option<Mac> },
}

impl Sent {
    /// Whether the frame went to all hosts, or to an IPv6 multicast group.
    pub(super) fn is_broadcast(&self) -> bool {
        self.to == BROADCAST || self.to.0.starts_with(&[0x33, 0x33])
    }

    /// Whether this is a request to one neighbour's MAC, which may be a cluster's multicast MAC.
    pub(super) fn is_unicast_request(&self) -> bool {
        self.content == Content::Request && !self.is_broadcast()
    }
}

/// The frames of the current step.
#[derive(Debug)]
pub(super) struct Log {
    start: Instant,
    frames: Vec<Sent>,
}

impl Default for Log {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            frames: Vec::new(),
        }
    }
}

impl Log {
    pub(super) fn note(&mut self, address: Address, ip: IpAddr, to: Mac, content: Content) {
        self.frames.push(Sent {
            at: self.start.elapsed(),
            address,
            ip,
            to,
            content,
            is_from_host: false,
        });
    }

    /// Notes that the node's kernel has sent the latest frame, and returns that frame.
    pub(super) fn attribute_last_to_host(&mut self) -> Option<&Sent> {
        let sent = self.frames.last_mut()?;
        sent.is_from_host = true;
        Some(sent)
    }

    pub(super) fn take(&mut self) -> Vec<Sent> {
        mem::take(&mut self.frames)
    }
}

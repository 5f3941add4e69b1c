//! What healing sends and reports.

use std::{fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Mac, OfPort},
    model::{
        frames::{ALL_NODES, Message, Neighbour},
        topology::{BridgeGroup, host_endpoint::host_port},
    },
    openflow::Port,
};

/// The result of one step of a [`Healer`](super::Healer).
#[derive(Debug, Default)]
pub struct Output {
    /// The frames to send.
    pub frames: Vec<Frame>,
    /// The results for the rest of the agent, in order.
    pub outcomes: Vec<Outcome>,
}

/// A frame to send by packet-out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// An ARP request or NS for an address, to this MAC alone.
    Probe(IpAddr, Mac),
    /// An ARP request or NS for a neighbour, to all hosts.
    Request(IpAddr),
    /// An ARP request or NS for an EgressIP of this node, to all hosts.
    OwnerRequest(IpAddr),
    /// A gratuitous ARP or an unsolicited NA for an EgressIP of this node.
    Announcement(IpAddr),
    /// A neighbour's reply for one router. It does not leave the node.
    ReplyToRouter(IpAddr, Mac, OfPort),
    /// A neighbour's reply for the host. It does not leave the node.
    ReplyToHost(IpAddr, Mac),
}

/// How a packet-out is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// Through `NORMAL`, as if the frame had come by this port.
    Normal(OfPort),
    /// Directly to this port.
    Output(Port),
}

impl Frame {
    /// Builds the frame, and chooses how to forward it; `None` if the node has no address of its family.
    #[must_use]
    pub fn build(self, group: &BridgeGroup) -> Option<(Via, Vec<u8>)> {
        let as_source = Via::Normal(group.source.ofport);
        // This node's routers and host must not answer for the EgressIP, or learn it.
        let uplink = Via::Output(group.uplink.ofport.into());
        let (via, frame) = match self {
            Self::Probe(ip, mac) => return Some((as_source, Neighbour::probe(group, ip, mac)?)),
            Self::Request(ip) => (as_source, Neighbour::request(group, ip)?),
            Self::OwnerRequest(ip) => (uplink, Neighbour::request(group, ip)?),
            Self::Announcement(ip) => (uplink, announcement(group, ip, group.bridge_mac)),
            Self::ReplyToRouter(ip, mac, port) => {
                (Via::Output(port.into()), Neighbour::answer(group, ip, mac))
            }
            Self::ReplyToHost(ip, mac) => {
                // Linux ignores a second ARP reply for a second, but not a gratuitous ARP.
                let mut frame = announcement(group, ip, mac);
                frame.vlan = None;
                (Via::Output(host_port(&group.host)), frame)
            }
        };
        Some((via, frame.to_frame().ok()?))
    }
}

fn announcement(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Neighbour {
    let (message, to) = match ip {
        IpAddr::V4(_) => (Message::ArpRequest, ip),
        IpAddr::V6(_) => (Message::NeighborAdvertisement, ALL_NODES.into()),
    };
    Neighbour {
        message,
        to,
        ..Neighbour::answer(group, ip, mac)
    }
}

/// A result for the rest of the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// This MAC has answered a probe for this address.
    Reachable(IpAddr, Mac),
    /// This MAC has answered no probe for this address.
    Unreachable(IpAddr, Mac),
    /// All routers must get this MAC for this address.
    Resolved(IpAddr, Mac),
    /// A stale MAC is healed.
    Repaired(Repair),
}

/// A stale MAC that the agent has healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The neighbour's address, or this node's EgressIP.
    pub address: IpAddr,
    /// Whether `address` is an EgressIP.
    pub is_egress_ip: bool,
    /// The stale MAC. For an EgressIP, the last other MAC that has claimed it; `None` if this node has seen none.
    pub old_mac: Option<Mac>,
    /// The right MAC.
    pub new_mac: Mac,
    /// The time from the first unanswered packet to the repair, ms.
    pub duration_ms: u64,
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            address, new_mac, ..
        } = self;
        if self.is_egress_ip {
            write!(
                f,
                "packets come back to {address} since this node announced it at {new_mac}"
            )?;
            if let Some(old_mac) = self.old_mac {
                write!(f, " (it was last seen at {old_mac})")?;
            }
        } else {
            write!(f, "{address} answers at {new_mac}")?;
            if let Some(old_mac) = self.old_mac {
                write!(f, ", and no longer at {old_mac}")?;
            }
        }
        let seconds = self.duration_ms as f64 / 1_000.0;
        write!(
            f,
            "; healed {seconds:.1} s after the first unanswered packet"
        )
    }
}

/// An EgressIP from which packets leave, and to which none comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentEgressIp {
    /// The EgressIP.
    pub address: IpAddr,
    /// The time since the first unanswered packet, ms.
    pub silent_ms: u64,
    /// Whether packets came back before that.
    pub was_answered: bool,
    /// Another host that has answered this node's request for the address.
    pub other_mac: Option<Mac>,
    /// Whether the agent has announced the address since the first unanswered packet.
    pub is_announced: bool,
}

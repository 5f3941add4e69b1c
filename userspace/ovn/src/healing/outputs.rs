//! Outputs of the healer: the ARP and NDP frames it sends, and the repairs it reports to the rest
//! of the agent.

use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, Ipv4Addr},
};

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_openflow::ids::Port;
use serde::{Deserialize, Serialize};

use super::Assignment;
use crate::{
    base::lenient::or_default,
    model::{
        frames::{ALL_NODES, Message, NeighbourMessage},
        topology::{BridgeGroup, host_endpoint::host_port},
    },
    neighbours::Path,
};

/// The result of one step of a [`Healer`](super::Healer).
#[derive(Debug, Default)]
pub struct Output {
    /// The frames to send.
    pub frames: Vec<Frame>,
    /// The repairs that have finished.
    pub repairs: Vec<Repair>,
    /// The addresses whose EgressIP objects to read, before the next poll.
    pub needed_assignments: BTreeSet<IpAddr>,
    /// Whether to look for ovnkube's flow that drops announcements, and then poll again.
    pub needs_drop_flow: bool,
}

/// A frame to send by packet-out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// An ARP request or NS, unicast to the given MAC.
    Probe(IpAddr, Mac),
    /// An ARP request or NS for a neighbour, sent to all hosts.
    Request(IpAddr),
    /// An ARP request or NS for a local EgressIP, sent to all hosts.
    OwnerRequest(IpAddr),
    /// An ARP probe (RFC 5227) or NS for a local EgressIP, unicast to another host that has replied
    /// for it. The ARP probe has no sender address, so a Linux proxy does not reply. The NS keeps
    /// its multicast IP destination, because Linux otherwise replies without the Override flag.
    OwnerProbe(IpAddr, Mac),
    /// A gratuitous ARP request or unsolicited NA for a local EgressIP.
    Announcement(IpAddr),
    /// A gratuitous ARP reply for a local EgressIP.
    GratuitousReply(IpAddr),
    /// An ARP request or NS from a local EgressIP, unicast to its next hop. A device that ignores
    /// announcements still learns the sender of a request for its own address.
    ProbeFrom(IpAddr, Path),
    /// A reply sent to one router on a neighbour's behalf. It never leaves the node.
    ReplyToRouter(IpAddr, Mac, OfPort),
    /// A reply sent to the host on a neighbour's behalf. It never leaves the node.
    ReplyToHost(IpAddr, Mac),
    /// A neighbour's multicast NS for another host, passed to one router. It never leaves the node.
    SolicitationToRouter(IpAddr, Mac, OfPort),
}

/// How a packet-out is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// Through `NORMAL`, as if the frame had arrived on this port.
    Normal(OfPort),
    /// Directly to this port.
    Output(Port),
}

impl Frame {
    /// Builds the frame and chooses how to forward it. Returns `None` if the node lacks an address
    /// in that IP family.
    #[must_use]
    pub fn build(self, group: &BridgeGroup) -> Option<(Via, Vec<u8>)> {
        let from_source_router = Via::Normal(group.source.ofport);
        // This node's routers and host must not answer for the EgressIP, or learn it.
        let uplink = Via::Output(group.uplink.ofport.into());
        let (via, frame) = match self {
            Self::Probe(ip, mac) => {
                return Some((from_source_router, NeighbourMessage::probe(group, ip, mac)?));
            }
            Self::Request(ip) => (from_source_router, NeighbourMessage::request(group, ip)?),
            Self::OwnerRequest(ip) => (uplink, NeighbourMessage::request(group, ip)?),
            Self::OwnerProbe(ip, mac) => {
                let mut probe = NeighbourMessage::request(group, ip)?;
                if ip.is_ipv4() {
                    probe.ip = Ipv4Addr::UNSPECIFIED.into();
                }
                return Some((uplink, probe.to_frame_for(mac)?));
            }
            Self::Announcement(ip) => (uplink, announcement(group, ip, group.bridge_mac)),
            Self::GratuitousReply(ip) => {
                let reply = NeighbourMessage {
                    message: Message::ArpReply,
                    ..announcement(group, ip, group.bridge_mac)
                };
                return Some((uplink, reply.to_frame_for(Mac::BROADCAST)?));
            }
            Self::ProbeFrom(ip, (hop, mac)) => {
                let request = NeighbourMessage {
                    ip,
                    ..NeighbourMessage::request(group, hop)?
                };
                return Some((uplink, request.to_frame_for(mac)?));
            }
            Self::ReplyToRouter(ip, mac, port) => (
                Via::Output(port.into()),
                NeighbourMessage::answer(group, ip, mac),
            ),
            Self::SolicitationToRouter(ip, mac, port) => {
                // The sender's own address is a target that the router does not reply for.
                let solicitation = NeighbourMessage {
                    message: Message::NeighborSolicitation,
                    to: ip,
                    ..NeighbourMessage::answer(group, ip, mac)
                };
                (Via::Output(port.into()), solicitation)
            }
            Self::ReplyToHost(ip, mac) => {
                // Linux ignores further ARP replies for one second, but still accepts a gratuitous
                // ARP.
                let mut frame = announcement(group, ip, mac);
                frame.vlan = None;
                // The agent cannot tell whether the host uses the neighbour as a router. The flag
                // does no harm if it does not.
                let frame = frame.to_router_frame().ok()?;
                return Some((Via::Output(host_port(&group.host)), frame));
            }
        };
        Some((via, frame.to_frame().ok()?))
    }
}

fn announcement(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> NeighbourMessage {
    let (message, to) = match ip {
        IpAddr::V4(_) => (Message::ArpRequest, ip),
        IpAddr::V6(_) => (Message::NeighborAdvertisement, ALL_NODES.into()),
    };
    NeighbourMessage {
        message,
        to,
        ..NeighbourMessage::answer(group, ip, mac)
    }
}

/// A stale MAC that the agent has healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The neighbour's address, or this node's EgressIP.
    pub address: IpAddr,
    /// Whether `address` is an EgressIP.
    pub is_egress_ip: bool,
    /// The stale MAC. For an EgressIP, this is the last foreign MAC seen claiming it, if any.
    pub old_mac: Option<Mac>,
    /// The correct MAC.
    pub new_mac: Mac,
    /// Time from the first unanswered packet to the repair.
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
                "return traffic to {address} resumed after this node announced it at {new_mac}"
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

/// An EgressIP that sends traffic but receives none in return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentEgressIp {
    /// The EgressIP.
    pub address: IpAddr,
    /// Time since the first unanswered packet.
    pub silent_ms: u64,
    /// Whether the address received return traffic before it went silent.
    pub was_answered: bool,
    /// Another host that has answered this node's request for the address.
    pub other_mac: Option<Mac>,
    /// Whether the agent has announced the address since the first unanswered packet.
    pub is_announced: bool,
    /// What the cluster has said about the address since the first unanswered packet.
    #[serde(default, deserialize_with = "or_default")]
    pub assignment: Assignment,
    /// Whether the announcement waits, because ovnkube drops its own.
    #[serde(default)]
    pub waits_for_ovnkube: bool,
}

/// An address that this node sends from, although it may be another host's, or gets no answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignSource {
    pub address: IpAddr,
    pub assignment: Assignment,
    /// Another host that claims the address.
    pub other_mac: Option<Mac>,
    /// Whether the address is known not to be this node's alone, even if no connection is known to
    /// fail.
    pub is_fault: bool,
    /// Whether the address gets no answers from its peers, although their next hop works.
    pub lacks_answers: bool,
    /// The MACs to which the unanswered packets go.
    pub peers: BTreeSet<Mac>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Recorded;

    #[test]
    fn na_for_host_has_router_flag_and_egress_ip_announcement_does_not() {
        let group = Recorded::EGRESS_IP.topology().groups.remove(0);
        let ip = "fe80::1".parse().unwrap();
        let flags = |frame: Frame| {
            let (_, bytes) = frame.build(&group).unwrap();
            // The flags follow the Ethernet header, the IPv6 header, and type, code and checksum.
            bytes[14 + 40 + 4]
        };
        assert_eq!(flags(Frame::ReplyToHost(ip, Mac([2, 0, 0, 0, 0, 1]))), 0xa0);
        assert_eq!(flags(Frame::Announcement(ip)), 0x20);
    }
}

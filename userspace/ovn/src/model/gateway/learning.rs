//! Which ARP and NDP frames make a MAC binding.
//!
//! These are the rules of northd's stages `lr_in_admission`, `lr_in_lookup_neighbor` and `lr_in_learn_neighbor` for a
//! router with `always_learn_from_arp_request=false`, which OVN-Kubernetes sets on every gateway router.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use neighsteer_common::{Bytes, Kind, Recognised};

use super::{Gateway, Role};
use crate::ids::Mac;

/// The fields of a received ARP or NDP frame that decide whether OVN learns a MAC binding from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received {
    /// The frame's VLAN, 0 for none.
    pub vlan: u16,
    /// The Ethernet source address, which a bridge puts into its FDB.
    pub source: Mac,
    /// The Ethernet destination address.
    pub destination: Mac,
    /// The kind of ARP or NDP message.
    pub form: Form,
    /// The IP address that the sender claims: for an NA, its target address.
    pub address: IpAddr,
    /// The MAC that the message gives for [`address`](Self::address). It may differ from the Ethernet source.
    pub mac: Mac,
}

/// The kinds of ARP and NDP messages for which OVN has different rules of learning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// An ARP reply, gratuitous or not, or a neighbour advertisement that is no [`Form::UnsolicitedAdvertisement`].
    Reply,
    /// A neighbour advertisement from a link-local address to a multicast group.
    UnsolicitedAdvertisement,
    /// An ARP request for the sender's own address.
    GratuitousRequest,
    /// An ARP request that is not gratuitous, with its target address.
    Request(Ipv4Addr),
    /// A neighbour solicitation.
    Solicitation,
}

/// What an ARP or NDP frame does to a router's MAC binding for the frame's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Learning {
    /// The frame creates the binding, or updates an existing one.
    Creates,
    /// The frame updates an existing binding, but creates none.
    Updates,
}

/// Why an ARP or NDP frame gives the gateway routers no usable MAC binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The frame is on another VLAN than the routers. Holds the frame's VLAN, 0 for none.
    OtherVlan(u16),
    /// The frame is unicast to another MAC than the routers'. Holds that destination MAC.
    OtherDestination(Mac),
    /// The sender's IP address is no neighbour's. Holds the role that the address has instead.
    NoNeighbor(Role),
}

impl Received {
    /// Parses an Ethernet frame. `None` unless it is ARP, an NS or an NA that names its sender.
    #[must_use]
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let bytes = Bytes::from(frame);
        let recognised = Recognised::in_frame(&bytes);
        let sender = recognised.sender(&bytes)?;
        let destination = Mac(*frame.first_chunk()?);
        let is_tagged = matches!(frame.get(12..14)?, [0x81, 0] | [0x88, 0xa8]);
        let body = frame.get(if is_tagged { 18 } else { 14 }..)?;
        let form = match recognised.kind() {
            Kind::ArpReply => Form::Reply,
            // Byte 7 is the ARP opcode, and 2 means reply.
            Kind::ArpAnnouncement if body.get(7) == Some(&2) => Form::Reply,
            Kind::ArpAnnouncement => Form::GratuitousRequest,
            Kind::ArpRequest => Form::Request((*body.get(24..)?.first_chunk::<4>()?).into()),
            Kind::NeighborSolicitation => Form::Solicitation,
            Kind::NeighborAdvertisement => {
                let address = |at: usize| Some(Ipv6Addr::from(*body.get(at..)?.first_chunk()?));
                // The source and the destination in the IPv6 header.
                if address(8)?.is_unicast_link_local() && address(24)?.is_multicast() {
                    Form::UnsolicitedAdvertisement
                } else {
                    Form::Reply
                }
            }
            _ => return None,
        };
        Some(Self {
            vlan: recognised.vlan(&bytes),
            source: Mac(*frame.get(6..)?.first_chunk()?),
            destination,
            form,
            address: Ipv6Addr::from(sender.address).to_canonical(),
            mac: Mac(sender.mac),
        })
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reply => "a reply",
            Self::UnsolicitedAdvertisement => "an unsolicited neighbour advertisement",
            Self::GratuitousRequest => "a gratuitous ARP request",
            Self::Request(_) => "an ARP request",
            Self::Solicitation => "a neighbour solicitation",
        })
    }
}

impl Gateway {
    /// Checks that the routers can have a MAC binding for a sender with this address in this VLAN (0 for none).
    ///
    /// # Errors
    /// If the routers are in another VLAN, or the address is no neighbour's.
    pub fn accepts(&self, vlan: u16, address: IpAddr) -> Result<(), Rejection> {
        match self.role(address) {
            role if !role.is_neighbor() => Err(Rejection::NoNeighbor(role)),
            _ if vlan != self.vlan => Err(Rejection::OtherVlan(vlan)),
            _ => Ok(()),
        }
    }

    /// Whether routers learn from the requests of a neighbour, gratuitous or not. OVN ignores ARP requests from outside the
    /// port's networks, as from the gateway of a node with a /32.
    pub(crate) fn learns_from_requests_of(&self, address: IpAddr) -> bool {
        address.is_ipv6()
            || self
                .on_link
                .networks()
                .any(|network| network.contains(address))
    }

    /// Whether a router that receives this frame creates a MAC binding for the frame's sender.
    #[must_use]
    pub fn is_resolved_by(&self, frame: &Received) -> bool {
        self.learns_from(frame) == Ok(Learning::Creates)
    }

    /// Whether a router that receives this frame creates a MAC binding for its sender, or only updates one.
    ///
    /// # Errors
    /// If the frame neither creates nor updates a binding.
    pub fn learns_from(&self, frame: &Received) -> Result<Learning, Rejection> {
        self.accepts(frame.vlan, frame.address)?;
        if frame.destination != self.mac && !frame.destination.is_multicast() {
            return Err(Rejection::OtherDestination(frame.destination));
        }
        Ok(match frame.form {
            Form::Reply => Learning::Creates,
            Form::Request(target) if self.node_addresses.contains(&target.into()) => {
                Learning::Creates
            }
            _ => Learning::Updates,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::Recorded,
        model::frames::{Message, Neighbour},
    };

    #[test]
    fn only_replies_and_requests_for_the_node_create_a_binding_and_only_on_the_routers_vlan() {
        use Learning::{Creates, Updates};
        use Message::{ArpReply, ArpRequest, NeighborAdvertisement, NeighborSolicitation};
        let topology = Recorded::VLAN.topology();
        let group = &topology.groups[0];
        let learning = |message, from: &str, to: &str, vlan, node_mac| {
            let frame = Neighbour {
                message,
                mac: Mac([2, 0, 0, 0, 0, 9]),
                ip: from.parse().unwrap(),
                node_mac,
                to: to.parse().unwrap(),
                vlan,
            };
            Gateway::of(group).learns_from(&Received::parse(&frame.to_frame().unwrap()).unwrap())
        };
        let host = "172.18.0.9";
        let node = "172.18.0.3";
        let host6 = "fd00:172:18::9";
        let masquerade = Err(Rejection::NoNeighbor(Role::Masquerade));
        for (message, from, to, expected) in [
            (ArpReply, host, node, Ok(Creates)),
            (ArpReply, host, host, Ok(Creates)),
            (ArpRequest, host, node, Ok(Creates)),
            (ArpRequest, host, host, Ok(Updates)),
            (ArpRequest, host, "172.18.0.1", Ok(Updates)),
            (ArpRequest, "169.254.0.11", host, masquerade),
            (NeighborAdvertisement, host6, "ff02::1", Ok(Creates)),
            (NeighborAdvertisement, "fe80::9", "ff02::1", Ok(Updates)),
            (NeighborSolicitation, host6, "fd00:172:18::3", Ok(Updates)),
        ] {
            let found = learning(message, from, to, Some(100), group.bridge_mac);
            assert_eq!(found, expected, "{message:?} from {from} to {to}");
        }
        let untagged = learning(ArpReply, host, node, None, group.bridge_mac);
        assert_eq!(untagged, Err(Rejection::OtherVlan(0)));
        let other = Mac([2, 0, 0, 0, 0, 1]);
        let misdirected = learning(ArpReply, host, node, Some(100), other);
        assert_eq!(misdirected, Err(Rejection::OtherDestination(other)));
    }
}

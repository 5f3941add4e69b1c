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

/// An ARP or NDP frame, as far as learning depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received {
    /// Its VLAN, 0 for none.
    pub vlan: u16,
    /// Its Ethernet source, which a bridge learns.
    pub source: Mac,
    /// Its Ethernet destination.
    pub destination: Mac,
    /// What kind of message it is.
    pub form: Form,
    /// The address that the sender claims.
    pub address: IpAddr,
    /// The MAC that it claims the address for.
    pub mac: Mac,
}

/// The kinds of messages that OVN tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// An ARP reply, gratuitous or not, or a neighbor advertisement other than the next kind.
    Reply,
    /// A neighbor advertisement from a link-local address to a multicast group.
    UnsolicitedAdvertisement,
    /// An ARP request for the sender's own address.
    GratuitousRequest,
    /// An ARP request for this address.
    Request(Ipv4Addr),
    /// A neighbor solicitation.
    Solicitation,
}

/// What a frame does to the binding of a router that it reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Learning {
    /// It creates the binding or updates it: it resolves the address.
    Creates,
    /// It updates a binding that exists, and creates none.
    Updates,
}

/// Why a frame gives no router a binding that it would use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The frame is on this VLAN, 0 for none, and the routers are on another.
    OtherVlan(u16),
    /// It is addressed to this MAC, which is not the routers'.
    OtherDestination(Mac),
    /// The address that it claims is no neighbor's.
    NoNeighbor(Role),
}

impl Received {
    /// Reads a frame. `None` if it is of no kind that OVN learns from.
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
            Kind::ArpAnnouncement if body.get(7) == Some(&2) => Form::Reply,
            Kind::ArpAnnouncement => Form::GratuitousRequest,
            Kind::ArpRequest => Form::Request((*body.get(24..)?.first_chunk::<4>()?).into()),
            Kind::NeighborSolicitation => Form::Solicitation,
            Kind::NeighborAdvertisement => {
                let address = |at: usize| Some(Ipv6Addr::from(*body.get(at..)?.first_chunk()?));
                match address(8)?.is_unicast_link_local() && address(24)?.is_multicast() {
                    true => Form::UnsolicitedAdvertisement,
                    false => Form::Reply,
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
            Self::UnsolicitedAdvertisement => "an unsolicited neighbor advertisement",
            Self::GratuitousRequest => "a gratuitous ARP request",
            Self::Request(_) => "an ARP request",
            Self::Solicitation => "a neighbor solicitation",
        })
    }
}

impl Gateway {
    /// Checks that a claim of an address on a VLAN (0 for none) concerns the routers' bindings, whatever its form.
    ///
    /// # Errors
    /// If the VLAN is not the routers', or the address no neighbor's.
    pub fn accepts(&self, vlan: u16, address: IpAddr) -> Result<(), Rejection> {
        match self.role(address) {
            role if !role.is_neighbor() => Err(Rejection::NoNeighbor(role)),
            _ if vlan != self.vlan => Err(Rejection::OtherVlan(vlan)),
            _ => Ok(()),
        }
    }

    /// Whether a frame resolves its sender's address for a router that it reaches.
    #[must_use]
    pub fn is_resolved_by(&self, frame: &Received) -> bool {
        self.learns_from(frame) == Ok(Learning::Creates)
    }

    /// What a frame does to the binding of a router that it reaches.
    ///
    /// # Errors
    /// If it does nothing.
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
        let (host, node, host6) = ("172.18.0.9", "172.18.0.3", "fd00:172:18::9");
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

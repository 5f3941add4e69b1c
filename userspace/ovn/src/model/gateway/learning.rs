//! Predicts whether OVN will create or update a MAC binding in response to an ARP or NDP frame.
//!
//! This models northd's `lr_in_admission`, `lr_in_lookup_neighbor` and `lr_in_learn_neighbor`
//! stages. It assumes `always_learn_from_arp_request=false`, which OVN-Kubernetes sets on every
//! gateway router.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use neighsteer_common::{classify::ParsedHeaders, frame::Bytes, ids::Mac, verdict::Kind};

use super::{Gateway, Role};

// The layout of the Ethernet header.
const SOURCE_MAC_OFFSET: usize = 6;
const ETHERTYPE_OFFSET: usize = 12;
const UNTAGGED_HEADER_LEN: usize = 14;
const TAGGED_HEADER_LEN: usize = 18;

/// The Ethernet types of 802.1Q and 802.1ad tags.
const VLAN_ETHERTYPES: [u16; 2] = [0x8100, 0x88a8];

// Offsets from the end of the Ethernet header.
const ARP_OPCODE_LOW_BYTE: usize = 7;
const ARP_TARGET_IP_OFFSET: usize = 24;
const IPV6_SOURCE_OFFSET: usize = 8;
const IPV6_DESTINATION_OFFSET: usize = 24;

const ARP_REPLY: u8 = 2;

/// A received ARP or NDP frame, reduced to the fields that affect MAC learning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceivedFrame {
    /// The frame's VLAN, 0 for none.
    pub vlan: u16,
    /// The Ethernet source address, which a bridge puts into its FDB.
    pub source: Mac,
    /// The Ethernet destination address.
    pub destination: Mac,
    /// The kind of ARP or NDP message.
    pub form: FrameKind,
    /// The IP address claimed by the sender. For an NA, this is the target address.
    pub address: IpAddr,
    /// The MAC advertised for [`address`](Self::address). It may differ from the Ethernet source.
    pub mac: Mac,
}

/// The message types that OVN's learning rules distinguish between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// Any ARP reply, or an NA other than [`FrameKind::UnsolicitedAdvertisement`].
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

/// The effect a frame has on the MAC binding for its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Learning {
    /// The frame creates the binding, or updates an existing one.
    Creates,
    /// The frame updates an existing binding, and cannot be relied on to create one. Only OVN
    /// 25.09.5, 26.03.3 and later create one from an NS for the router's address, unless its sender
    /// is link-local or outside the subnet.
    Updates,
}

/// Why a frame doesn't produce a usable MAC binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The frame arrived on the wrong VLAN. Contains that VLAN, or 0 if untagged.
    OtherVlan(u16),
    /// The frame was unicast to the given MAC rather than to the routers.
    OtherDestination(Mac),
    /// The sender isn't a neighbour. Contains the actual role of its address.
    NoNeighbor(Role),
}

impl ReceivedFrame {
    /// Parses an Ethernet frame. Returns `None` unless it is an ARP, NS or NA frame that identifies
    /// its sender.
    #[must_use]
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let bytes = Bytes::from(frame);
        let headers = ParsedHeaders::parse(&bytes);
        let sender = headers.sender(&bytes)?;
        let destination = Mac(*frame.first_chunk()?);

        // Skip the Ethernet header, including an 802.1Q or 802.1ad tag.
        let ethertype = u16::from_be_bytes(*frame.get(ETHERTYPE_OFFSET..)?.first_chunk()?);
        let header_len = if VLAN_ETHERTYPES.contains(&ethertype) {
            TAGGED_HEADER_LEN
        } else {
            UNTAGGED_HEADER_LEN
        };
        let body = frame.get(header_len..)?;
        let kind = match headers.kind() {
            Kind::ArpReply => FrameKind::Reply,
            // A gratuitous ARP can be sent as either a reply or a request.
            Kind::ArpAnnouncement if body.get(ARP_OPCODE_LOW_BYTE) == Some(&ARP_REPLY) => {
                FrameKind::Reply
            }
            Kind::ArpAnnouncement => FrameKind::GratuitousRequest,
            Kind::ArpRequest => {
                let target = body.get(ARP_TARGET_IP_OFFSET..)?.first_chunk::<4>()?;
                FrameKind::Request(Ipv4Addr::from(*target))
            }
            Kind::NeighborSolicitation => FrameKind::Solicitation,
            Kind::NeighborAdvertisement => {
                let address = |at: usize| Some(Ipv6Addr::from(*body.get(at..)?.first_chunk()?));
                if address(IPV6_SOURCE_OFFSET)?.is_unicast_link_local()
                    && address(IPV6_DESTINATION_OFFSET)?.is_multicast()
                {
                    FrameKind::UnsolicitedAdvertisement
                } else {
                    FrameKind::Reply
                }
            }
            _ => return None,
        };
        Some(Self {
            vlan: headers.vlan(&bytes),
            source: Mac(*frame.get(SOURCE_MAC_OFFSET..)?.first_chunk()?),
            destination,
            form: kind,
            address: Ipv6Addr::from(sender.address).to_canonical(),
            mac: Mac(sender.mac),
        })
    }
}

impl fmt::Display for FrameKind {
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
    /// Checks whether the routers can learn a binding for `address` on `vlan` (0 if untagged).
    ///
    /// # Errors
    /// Fails if the routers are on a different VLAN or `address` isn't a neighbour.
    pub fn accepts(&self, vlan: u16, address: IpAddr) -> Result<(), Rejection> {
        let role = self.role(address);
        if !role.is_neighbor() {
            return Err(Rejection::NoNeighbor(role));
        }
        if vlan != self.vlan {
            return Err(Rejection::OtherVlan(vlan));
        }
        Ok(())
    }

    /// Returns `true` if routers learn from requests sent by `address`, including gratuitous ones.
    /// OVN ignores ARP requests from outside the port's subnets, such as from the gateway when the
    /// node has a /32.
    pub fn learns_from_requests_of(&self, address: IpAddr) -> bool {
        address.is_ipv6()
            || self
                .on_link
                .networks()
                .any(|network| network.contains(address))
    }

    /// Returns `true` if receiving `frame` creates a MAC binding for its sender.
    #[must_use]
    pub fn is_resolved_by(&self, frame: &ReceivedFrame) -> bool {
        self.learns_from(frame) == Ok(Learning::Creates)
    }

    /// Determines whether `frame` can create a MAC binding or only update an existing one.
    ///
    /// # Errors
    /// Returns the reason if it does neither.
    pub fn learns_from(&self, frame: &ReceivedFrame) -> Result<Learning, Rejection> {
        self.accepts(frame.vlan, frame.address)?;
        if frame.destination != self.mac && !frame.destination.is_multicast() {
            return Err(Rejection::OtherDestination(frame.destination));
        }
        Ok(match frame.form {
            FrameKind::Reply => Learning::Creates,
            FrameKind::Request(target) if self.node_addresses.contains(&target.into()) => {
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
        model::frames::{Message, NeighbourMessage},
    };

    #[test]
    fn learning_depends_on_message_type_vlan_and_destination() {
        use Learning::{Creates, Updates};
        use Message::{ArpReply, ArpRequest, NeighborAdvertisement, NeighborSolicitation};
        let topology = Recorded::VLAN.topology();
        let group = &topology.groups[0];
        let learning = |message, from: &str, to: &str, vlan, node_mac| {
            let frame = NeighbourMessage {
                message,
                mac: Mac([2, 0, 0, 0, 0, 9]),
                ip: from.parse().unwrap(),
                node_mac,
                to: to.parse().unwrap(),
                vlan,
            };
            Gateway::for_group(group)
                .learns_from(&ReceivedFrame::parse(&frame.to_frame().unwrap()).unwrap())
        };

        let gateway_vlan = Some(100);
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
            let actual = learning(message, from, to, gateway_vlan, group.bridge_mac);
            assert_eq!(actual, expected, "{message:?} from {from} to {to}");
        }
        let untagged = learning(ArpReply, host, node, None, group.bridge_mac);
        assert_eq!(untagged, Err(Rejection::OtherVlan(0)));
        let other = Mac([2, 0, 0, 0, 0, 1]);
        let misdirected = learning(ArpReply, host, node, gateway_vlan, other);
        assert_eq!(misdirected, Err(Rejection::OtherDestination(other)));
    }
}

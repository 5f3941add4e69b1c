//! The kinds of neighbour and multicast traffic that an audit checks.

use std::fmt;

use clap::ValueEnum;
use neighsteer_common::ids::Mac;
use neighsteer_openflow::{
    ids::Port,
    matching::{Match, Protocol},
};
use neighsteer_ovn::model::topology::BridgeGroup;

use super::region::Region;

/// A kind of neighbour or multicast traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum TrafficKind {
    /// ARP to the node's MAC.
    UnicastArp,
    /// A Neighbor Solicitation to the node's MAC.
    UnicastNs,
    /// A Neighbor Advertisement to the node's MAC.
    UnicastNa,
    /// A Router Advertisement to the node's MAC.
    UnicastRa,
    /// ARP to the broadcast MAC.
    BroadcastArp,
    /// A Neighbor Solicitation to a multicast MAC.
    MulticastNs,
    /// A Neighbor Advertisement to all nodes.
    MulticastNa,
    /// A Router Advertisement to all nodes.
    MulticastRa,
    /// Any other frame to a multicast MAC.
    OtherMulticast,
}

impl TrafficKind {
    /// Whether this kind of traffic is broadcast or multicast.
    #[must_use]
    pub const fn is_multicast(self) -> bool {
        !matches!(
            self,
            Self::UnicastArp | Self::UnicastNs | Self::UnicastNa | Self::UnicastRa
        )
    }

    pub(super) const fn is_arp(self) -> bool {
        matches!(self, Self::UnicastArp | Self::BroadcastArp)
    }

    /// Returns the set of frames of this kind that arrive on `in_port`.
    pub(super) fn region(self, group: &BridgeGroup, in_port: Port) -> Region {
        let icmpv6_type = match self {
            Self::UnicastNs | Self::MulticastNs => Some(135),
            Self::UnicastNa | Self::MulticastNa => Some(136),
            Self::UnicastRa | Self::MulticastRa => Some(134),
            Self::UnicastArp | Self::BroadcastArp | Self::OtherMulticast => None,
        };
        let dl_dst = match self {
            Self::BroadcastArp => Some(Mac::BROADCAST),
            Self::MulticastNa | Self::MulticastRa => Some(Mac::ALL_NODES),
            // The destination MAC depends on the multicast group, so leave it as a wildcard.
            Self::MulticastNs | Self::OtherMulticast => None,
            Self::UnicastArp | Self::UnicastNs | Self::UnicastNa | Self::UnicastRa => {
                Some(group.bridge_mac)
            }
        };
        let protocol = if self.is_arp() {
            Some(Protocol::Arp)
        } else {
            icmpv6_type.map(|_| Protocol::Icmp6)
        };
        Region {
            fields: Match {
                in_port: Some(in_port),
                dl_vlan: group.gateway_vlan,
                dl_dst,
                protocol,
                icmpv6_type,
                ..Match::default()
            },
            multicast: self.is_multicast(),
        }
    }
}

impl fmt::Display for TrafficKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::UnicastArp => "unicast ARP",
            Self::UnicastNs => "unicast NS",
            Self::UnicastNa => "unicast NA",
            Self::UnicastRa => "unicast RA",
            Self::BroadcastArp => "broadcast ARP",
            Self::MulticastNs => "multicast NS",
            Self::MulticastNa => "multicast NA",
            Self::MulticastRa => "multicast RA",
            Self::OtherMulticast => "other multicast",
        })
    }
}

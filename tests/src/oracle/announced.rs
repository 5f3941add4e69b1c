//! Extracts the IP-to-MAC mapping announced by an ARP frame or NA, and detects when another host
//! claims one of the node's addresses.

use std::net::IpAddr;

use etherparse::ArpPacketSlice;
use neighsteer_common::{policy::Policy, verdict::Kind};

use super::ipv6;

/// An announced IP address and the MACs that the frame associates with it.
pub(super) struct AnnouncedAddress {
    address: IpAddr,
    macs: Vec<Vec<u8>>,
}

impl AnnouncedAddress {
    /// Reads the sender of an ARP request, reply or announcement (RFC 826; RFC 5227, 1.1).
    pub(super) fn from_arp(kind: Kind, body: &[u8]) -> Option<Self> {
        if !matches!(
            kind,
            Kind::ArpRequest | Kind::ArpReply | Kind::ArpAnnouncement
        ) {
            return None;
        }
        let arp = ArpPacketSlice::from_slice(body).ok()?;
        let address: [u8; 4] = arp.sender_protocol_addr().try_into().ok()?;
        Some(Self {
            address: address.into(),
            macs: vec![arp.sender_hw_addr().to_vec()],
        })
    }

    /// Extracts the target of an NA. The MACs come from the Ethernet source and, if it is the first
    /// option, the target link-layer address option.
    pub(super) fn from_advertisement(kind: Kind, message: &[u8], source: [u8; 6]) -> Option<Self> {
        if kind != Kind::NeighborAdvertisement {
            return None;
        }
        let mut macs = vec![source.to_vec()];
        // Options start at byte 24. Look for type 2 with a length of one 8-byte unit.
        if let Some([2, 1, mac @ ..]) = message.get(24..32) {
            macs.push(mac.to_vec());
        }
        Some(Self {
            address: ipv6::target(message).into(),
            macs,
        })
    }

    /// Returns whether the frame maps one of the node's addresses to a foreign MAC on the policy's
    /// VLAN.
    pub(super) fn claims_node_address(&self, vlan_id: Option<u16>, policy: &Policy) -> bool {
        let is_node_address = match self.address {
            IpAddr::V4(address) => address == policy.node_addresses.ipv4(),
            IpAddr::V6(address) => policy.node_addresses.ipv6().contains(&address),
        };
        // A priority tag (VLAN ID 0) does not place the frame in a VLAN.
        let vlan_id = vlan_id.filter(|id| *id != 0 || policy.gateway_vlan.is_some());
        is_node_address
            && !self.address.is_unspecified()
            && vlan_id == policy.gateway_vlan
            && self.macs.iter().any(|mac| *mac != policy.bridge_mac)
    }
}

//! Builds valid and malformed ARP packets for tests (RFC 826, RFC 5227).

use std::net::Ipv4Addr;

use etherparse::{ArpEthIpv4Packet, ArpOperation};
use neighsteer_common::ids::Mac;

use super::{
    addresses::ZERO_MAC,
    ethernet::{ETHERTYPE_ARP, ETHERTYPE_IPV4},
};
use crate::frames::ethernet::{EthernetFrame, Framing};

/// ARP request opcode.
pub(crate) const REQUEST: u16 = 1;
/// ARP reply opcode.
pub(crate) const REPLY: u16 = 2;

/// An ARP packet. The body always uses the Ethernet/IPv4 layout, regardless of the type and length
/// fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arp {
    /// Hardware type (1 for Ethernet).
    pub(crate) hardware_type: u16,
    /// Protocol type, as an EtherType.
    pub(crate) protocol_type: u16,
    /// Hardware address length (6 for Ethernet).
    pub(crate) hardware_length: u8,
    /// Protocol address length (4 for IPv4).
    pub(crate) protocol_length: u8,
    /// Opcode (1 for a request, 2 for a reply).
    pub(crate) operation: u16,
    /// Sender hardware address.
    pub(crate) sender_mac: Mac,
    /// Sender protocol address.
    pub(crate) sender_ip: Ipv4Addr,
    /// Target hardware address.
    pub(crate) target_mac: Mac,
    /// Target protocol address.
    pub(crate) target_ip: Ipv4Addr,
}

impl Arp {
    /// Builds a packet with any opcode.
    #[must_use]
    pub(crate) const fn new(
        operation: u16,
        (sender_mac, sender_ip): (Mac, Ipv4Addr),
        (target_mac, target_ip): (Mac, Ipv4Addr),
    ) -> Self {
        Self {
            hardware_type: 1,
            protocol_type: ETHERTYPE_IPV4,
            hardware_length: 6,
            protocol_length: 4,
            operation,
            sender_mac,
            sender_ip,
            target_mac,
            target_ip,
        }
    }

    /// Builds a request for `target`, with a zero target hardware address.
    #[must_use]
    pub const fn request(from_mac: Mac, from_ip: Ipv4Addr, target: Ipv4Addr) -> Self {
        Self::new(REQUEST, (from_mac, from_ip), (ZERO_MAC, target))
    }

    /// Builds a reply: `from_ip` is at `from_mac`.
    #[must_use]
    pub const fn reply(from_mac: Mac, from_ip: Ipv4Addr, to_mac: Mac, to_ip: Ipv4Addr) -> Self {
        Self::new(REPLY, (from_mac, from_ip), (to_mac, to_ip))
    }

    /// Builds an ARP probe for `target` (RFC 5227, 2.1.1).
    #[must_use]
    pub const fn probe(from_mac: Mac, target: Ipv4Addr) -> Self {
        Self::request(from_mac, Ipv4Addr::UNSPECIFIED, target)
    }

    /// Builds a gratuitous ARP request for `ip` (RFC 5227, 2.3).
    #[must_use]
    pub const fn announcement(mac: Mac, ip: Ipv4Addr) -> Self {
        Self::request(mac, ip, ip)
    }

    /// Encodes the packet.
    #[must_use]
    pub(crate) fn to_bytes(&self) -> [u8; 28] {
        let mut bytes = ArpEthIpv4Packet {
            operation: ArpOperation(self.operation),
            sender_mac: self.sender_mac.0,
            sender_ipv4: self.sender_ip.octets(),
            target_mac: self.target_mac.0,
            target_ipv4: self.target_ip.octets(),
        }
        .to_bytes();
        bytes[0..2].copy_from_slice(&self.hardware_type.to_be_bytes());
        bytes[2..4].copy_from_slice(&self.protocol_type.to_be_bytes());
        bytes[4] = self.hardware_length;
        bytes[5] = self.protocol_length;
        bytes
    }

    /// Wraps the packet in a frame from the sender's hardware address.
    #[must_use]
    pub fn frame(&self, destination: Mac) -> EthernetFrame {
        EthernetFrame {
            destination,
            source: self.sender_mac,
            tags: Vec::new(),
            framing: Framing::Type(ETHERTYPE_ARP),
            payload: self.to_bytes().to_vec(),
        }
    }
}

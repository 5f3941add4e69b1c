//! Builds the ARP (RFC 826) and NDP (RFC 4861) frames that a well-behaved neighbour would send.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use neighsteer_common::ids::Mac;

use crate::model::topology::BridgeGroup;

const TYPE_VLAN: u16 = 0x8100;
const TYPE_ARP: u16 = 0x0806;
const TYPE_IPV6: u16 = 0x86dd;
const PROTOCOL_ICMPV6: u8 = 58;
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;
const NDP_HOP_LIMIT: u8 = 255;
const NO_FLAGS: u8 = 0;
const FLAG_OVERRIDE: u8 = 0x20;
const FLAG_SOLICITED: u8 = 0x40;
const FLAG_ROUTER: u8 = 0x80;
const ROUTER_ADVERTISEMENT: u8 = 134;
const NEIGHBOR_SOLICITATION: u8 = 135;
const NEIGHBOR_ADVERTISEMENT: u8 = 136;
const OPTION_SOURCE_MAC: u8 = 1;
const OPTION_TARGET_MAC: u8 = 2;
/// The length of a link-layer address option, in units of 8 bytes.
const MAC_OPTION_LEN: u8 = 1;
pub const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// The kinds of ARP and NDP messages that can be built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    /// A unicast ARP reply.
    ArpReply,
    /// A broadcast ARP request.
    ArpRequest,
    /// An NS to the target's solicited-node group.
    NeighborSolicitation,
    /// An NA, either solicited or sent to all nodes.
    NeighborAdvertisement,
    /// An RA, either unicast or sent to all nodes.
    RouterAdvertisement,
}

/// Parameters for building an ARP or NDP frame with `to_frame`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeighbourMessage {
    /// The kind of message.
    pub message: Message,
    /// The sender's MAC.
    pub mac: Mac,
    /// The sender's IP address.
    pub ip: IpAddr,
    /// The node's MAC, used as the destination for unicast frames.
    pub node_mac: Mac,
    /// The receiver's address, or the target of a request.
    pub to: IpAddr,
    /// The VLAN ID, if the frame is tagged.
    pub vlan: Option<u16>,
}

/// Error returned when an address doesn't match the message's IP family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// ARP with an IPv6 address.
    #[error("ARP needs an IPv4 address, but got {0}")]
    NotIpv4(IpAddr),
    /// NDP with an IPv4 address.
    #[error("NDP needs an IPv6 address, but got {0}")]
    NotIpv6(IpAddr),
}

impl NeighbourMessage {
    /// Creates the ARP reply or NA that the neighbour at `ip` and `mac` would send to a router in
    /// `group`.
    #[must_use]
    pub fn answer(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Self {
        Self {
            message: match ip {
                IpAddr::V4(_) => Message::ArpReply,
                IpAddr::V6(_) => Message::NeighborAdvertisement,
            },
            mac,
            ip,
            node_mac: group.bridge_mac,
            to: group.own_address(ip).unwrap_or(ip),
            vlan: group.gateway_vlan,
        }
    }

    /// Builds an ARP request or NS for `ip`, unicast from this node to `mac`. Returns `None` if the
    /// node lacks an address in that family.
    #[must_use]
    pub(crate) fn probe(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Vec<u8>> {
        Self::request(group, ip)?.to_frame_for(mac)
    }

    /// Like [`to_frame`](Self::to_frame), but with `mac` as the Ethernet destination.
    pub(crate) fn to_frame_for(self, mac: Mac) -> Option<Vec<u8>> {
        let mut frame = self.to_frame().ok()?;
        *frame.first_chunk_mut()? = mac.0;
        Some(frame)
    }

    /// Creates an ARP request or NS for `ip` from this node. Returns `None` if the node lacks an
    /// address in that family.
    pub(crate) fn request(group: &BridgeGroup, ip: IpAddr) -> Option<Self> {
        Some(Self {
            message: match ip {
                IpAddr::V4(_) => Message::ArpRequest,
                IpAddr::V6(_) => Message::NeighborSolicitation,
            },
            mac: group.bridge_mac,
            ip: group.own_address(ip)?,
            node_mac: group.bridge_mac,
            to: ip,
            vlan: group.gateway_vlan,
        })
    }

    /// Encodes the message as a unicast frame to `mac`. An NS is addressed directly to its target,
    /// as in neighbour unreachability detection.
    ///
    /// # Errors
    /// See [`to_frame`](Self::to_frame).
    pub fn to_unicast_frame(self, mac: Mac) -> Result<Vec<u8>, FrameError> {
        let mut frame = match (self.message, self.ip, self.to) {
            (Message::NeighborSolicitation, IpAddr::V6(from), IpAddr::V6(to)) => {
                let body = self.ndp_message(NEIGHBOR_SOLICITATION, NO_FLAGS, to, OPTION_SOURCE_MAC);
                self.icmpv6_frame(from, to, body)
            }
            _ => self.to_frame()?,
        };
        // Overwrite the Ethernet destination.
        frame.splice(..mac.0.len(), mac.0);
        Ok(frame)
    }

    /// Like [`to_frame`](Self::to_frame), but an NA has the Router flag. Linux deletes the routes
    /// that it has from a router's RA if an NA for that router lacks the flag (RFC 4861, 7.2.5).
    pub(crate) fn to_router_frame(self) -> Result<Vec<u8>, FrameError> {
        match (self.message, self.ip, self.to) {
            (Message::NeighborAdvertisement, IpAddr::V6(from), IpAddr::V6(to)) => {
                Ok(self.icmpv6_frame(from, to, self.advertisement(from, to, FLAG_ROUTER)))
            }
            _ => self.to_frame(),
        }
    }

    /// Encodes the message as an Ethernet frame, without padding or a frame check sequence.
    ///
    /// # Errors
    /// Fails if ARP is used with an IPv6 address, or NDP with an IPv4 address.
    pub fn to_frame(self) -> Result<Vec<u8>, FrameError> {
        let is_arp = matches!(self.message, Message::ArpReply | Message::ArpRequest);
        match (self.ip, self.to) {
            (IpAddr::V4(from), IpAddr::V4(to)) if is_arp => Ok(self.arp_frame(from, to)),
            (IpAddr::V6(from), IpAddr::V6(to)) if !is_arp => Ok(self.ndp_frame(from, to)),
            // Report the first address that is in the wrong family.
            (IpAddr::V6(_), _) if is_arp => Err(FrameError::NotIpv4(self.ip)),
            (IpAddr::V4(_), _) if is_arp => Err(FrameError::NotIpv4(self.to)),
            (IpAddr::V4(_), _) => Err(FrameError::NotIpv6(self.ip)),
            (IpAddr::V6(_), _) => Err(FrameError::NotIpv6(self.to)),
        }
    }

    fn arp_frame(self, from: Ipv4Addr, to: Ipv4Addr) -> Vec<u8> {
        let is_request = self.message == Message::ArpRequest;
        let (operation, target, destination) = if is_request {
            (ARP_REQUEST, Mac([0; 6]), Mac::BROADCAST)
        } else {
            (ARP_REPLY, self.node_mac, self.node_mac)
        };
        let mut frame = self.ethernet_header(destination, TYPE_ARP);
        // Hardware type (Ethernet), protocol type (IPv4), address lengths and opcode.
        frame.extend([0, 1, 8, 0, 6, 4, 0, operation]);
        frame.extend(self.mac.0);
        frame.extend(from.octets());
        frame.extend(target.0);
        frame.extend(to.octets());
        frame
    }

    fn ndp_frame(self, from: Ipv6Addr, to: Ipv6Addr) -> Vec<u8> {
        let (destination, body) = match self.message {
            Message::NeighborSolicitation => {
                let [.., a, b, c] = to.octets();
                // The solicited-node multicast address.
                let group = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c];
                let body = self.ndp_message(NEIGHBOR_SOLICITATION, NO_FLAGS, to, OPTION_SOURCE_MAC);
                (group.into(), body)
            }
            Message::RouterAdvertisement => {
                // Type, code and checksum (filled in later).
                let mut body = vec![ROUTER_ADVERTISEMENT, 0, 0, 0];
                // Hop limit 64, no flags, a lifetime of 1,800 s, no timers.
                body.extend([64, 0, 0x07, 0x08, 0, 0, 0, 0, 0, 0, 0, 0]);
                body.extend([OPTION_SOURCE_MAC, MAC_OPTION_LEN]);
                body.extend(self.mac.0);
                (to, body)
            }
            // An NA, since ARP messages never get here.
            _ => (to, self.advertisement(from, to, NO_FLAGS)),
        };
        self.icmpv6_frame(from, destination, body)
    }

    /// Builds the ICMPv6 body of an NA for `from`, with `flags` added to those that `to` implies.
    fn advertisement(self, from: Ipv6Addr, to: Ipv6Addr, flags: u8) -> Vec<u8> {
        let solicited = if to == ALL_NODES {
            NO_FLAGS
        } else {
            FLAG_SOLICITED
        };
        let flags = flags | solicited | FLAG_OVERRIDE;
        self.ndp_message(NEIGHBOR_ADVERTISEMENT, flags, from, OPTION_TARGET_MAC)
    }

    fn icmpv6_frame(self, from: Ipv6Addr, destination: Ipv6Addr, body: Vec<u8>) -> Vec<u8> {
        // A multicast group maps to 33:33 followed by the last four bytes of its address.
        let mac = match destination.octets() {
            [0xff, .., a, b, c, d] => Mac([0x33, 0x33, a, b, c, d]),
            _ => self.node_mac,
        };
        let mut frame = self.ethernet_header(mac, TYPE_IPV6);
        // IP version 6, with a zero traffic class and flow label.
        frame.extend([0x60, 0, 0, 0]);
        frame.extend(u16::try_from(body.len()).unwrap_or_default().to_be_bytes());
        frame.extend([PROTOCOL_ICMPV6, NDP_HOP_LIMIT]);
        frame.extend(from.octets());
        frame.extend(destination.octets());
        frame.extend(with_checksum(body, from, destination));
        frame
    }

    /// Builds the ICMPv6 body for an NS or NA, with the sender's MAC in a link-layer option of type
    /// `option`.
    fn ndp_message(self, kind: u8, flags: u8, target: Ipv6Addr, option: u8) -> Vec<u8> {
        // Type, code, checksum (filled in later), flags and three reserved bytes.
        let mut body = vec![kind, 0, 0, 0, flags, 0, 0, 0];
        body.extend(target.octets());
        body.extend([option, MAC_OPTION_LEN]);
        body.extend(self.mac.0);
        body
    }

    fn ethernet_header(self, destination: Mac, ethernet_type: u16) -> Vec<u8> {
        // Enough for the longest frame, a tagged NS or NA.
        let mut frame = Vec::with_capacity(96);
        frame.extend(destination.0);
        frame.extend(self.mac.0);
        if let Some(vlan) = self.vlan {
            frame.extend(TYPE_VLAN.to_be_bytes());
            frame.extend(vlan.to_be_bytes());
        }
        frame.extend(ethernet_type.to_be_bytes());
        frame
    }
}

/// Fills in the ICMPv6 checksum (RFC 4443, 2.3). The checksum field in `body` must be zeroed.
fn with_checksum(mut body: Vec<u8>, from: Ipv6Addr, to: Ipv6Addr) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap_or_default();
    // No padding is needed because message lengths are always a multiple of eight.
    let bytes = [&from.octets()[..], &to.octets(), &body].concat();
    let (pairs, _) = bytes.as_chunks();
    let words = pairs
        .iter()
        .map(|pair| u32::from(u16::from_be_bytes(*pair)));
    let mut sum = words.sum::<u32>() + length + u32::from(PROTOCOL_ICMPV6);
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    let [_, _, high, low] = (!sum).to_be_bytes();
    if let [_, _, checksum_high, checksum_low, ..] = body.as_mut_slice() {
        *checksum_high = high;
        *checksum_low = low;
    }
    body
}

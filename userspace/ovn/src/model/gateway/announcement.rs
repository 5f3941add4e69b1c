//! Strict parsing for ARP and NDP frames. The agent only corrects MAC binding rows or redirects
//! traffic in response to frames that OVN is guaranteed to learn from.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use crate::model::{
    gateway::{FrameKind, Gateway, ReceivedFrame},
    topology::BridgeGroup,
};

const ETHERTYPE_VLAN: [u8; 2] = [0x81, 0x00];
const ETHERTYPE_ARP: [u8; 2] = [0x08, 0x06];
const ETHERTYPE_IPV6: [u8; 2] = [0x86, 0xdd];
const VLAN_TAG_LEN: usize = 4;
const ETHERTYPE_OFFSET: usize = 12;
/// Offset from the EtherType to the target address in an NS (EtherType + IPv6 header + ICMPv6
/// header).
const NS_TARGET_OFFSET: usize = 2 + IPV6_HEADER_LEN + 8;
const IPV6_HEADER_LEN: usize = 40;
/// The length of an NS or NA without options.
const NDP_MESSAGE_LEN: usize = 24;

const ICMPV6: u8 = 58;
const HOP_LIMIT: u8 = 255;
const NS: u8 = 135;
const NA: u8 = 136;
const SOURCE_MAC_OPTION: u8 = 1;
const TARGET_MAC_OPTION: u8 = 2;

/// A well-formed ARP, NS or NA frame that carries the sender's MAC. This includes both requests and
/// replies, gratuitous or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    frame: ReceivedFrame,
    target: Option<IpAddr>,
}

impl Announcement {
    /// Parses an Ethernet frame. Returns `None` if OVN would drop it or might disagree about the
    /// sender's MAC.
    #[must_use]
    pub(crate) fn parse(frame: &[u8]) -> Option<Self> {
        let received = ReceivedFrame::parse(frame)?;
        // Skip the MACs, and an 802.1Q tag if there is one.
        let mut packet = frame.get(ETHERTYPE_OFFSET..)?;
        if packet.starts_with(&ETHERTYPE_VLAN) {
            packet = packet.get(VLAN_TAG_LEN..)?;
        }
        let (ethertype, payload) = packet.split_first_chunk::<2>()?;
        let is_well_formed = match *ethertype {
            ETHERTYPE_ARP => true,
            ETHERTYPE_IPV6 => is_well_formed_ndp(payload),
            _ => false,
        };
        let target = match received.form {
            FrameKind::Request(target) => Some(target.into()),
            FrameKind::Solicitation => {
                let octets = packet.get(NS_TARGET_OFFSET..)?.first_chunk::<16>()?;
                Some(IpAddr::from(*octets))
            }
            _ => None,
        };
        if is_well_formed && !received.source.is_multicast() {
            Some(Self {
                frame: received,
                target,
            })
        } else {
            None
        }
    }

    /// The sender's IP address and MAC.
    pub(crate) const fn sender(&self) -> (IpAddr, Mac) {
        (self.frame.address, self.frame.mac)
    }

    /// The requested address, if the frame is an NS or an ARP request that is not gratuitous.
    pub(crate) const fn target(&self) -> Option<IpAddr> {
        self.target
    }

    /// Translates the frame's on-wire VLAN to the VLAN seen on the bridge. Returns `None` if the
    /// frame wouldn't reach the bridge.
    pub(crate) fn on_bridge(mut self, group: &BridgeGroup) -> Option<Self> {
        self.frame.vlan = group.vlan_from_wire(self.frame.vlan)?;
        Some(self)
    }

    /// Whether the frame is a unicast ARP reply or NA.
    pub(crate) fn is_unicast_reply(&self) -> bool {
        self.frame.form == FrameKind::Reply && !self.frame.destination.is_multicast()
    }

    /// Whether the frame is a unicast NS.
    pub(crate) fn is_unicast_solicitation(&self) -> bool {
        self.frame.form == FrameKind::Solicitation && !self.frame.destination.is_multicast()
    }

    /// Whether the frame is a multicast NS.
    pub(crate) fn is_multicast_solicitation(&self) -> bool {
        self.frame.form == FrameKind::Solicitation && self.frame.destination.is_multicast()
    }

    /// Returns `true` for an ARP reply or NA that would resolve the sender for the group's routers.
    /// It must be on their VLAN and either multicast or addressed to their MAC. This doesn't check
    /// whether a request was sent.
    pub(crate) fn resolves(&self, group: &BridgeGroup) -> bool {
        let frame = &self.frame;
        frame.form == FrameKind::Reply
            && frame.vlan == group.gateway_vlan.unwrap_or_default()
            && (frame.destination == group.bridge_mac || frame.destination.is_multicast())
    }

    /// Returns `true` if this frame would update an existing binding on the group's routers.
    pub(crate) fn is_accepted(&self, group: &BridgeGroup, gateway: &Gateway) -> bool {
        let frame = &self.frame;
        let is_request = matches!(
            frame.form,
            FrameKind::Request(_) | FrameKind::GratuitousRequest
        );
        let mut networks = group.on_link.networks();
        // OVN ignores ARP requests from outside the port's subnets, even if they come from a next
        // hop.
        gateway.learns_from(frame).is_ok()
            && frame.source != group.bridge_mac
            && (!is_request || networks.any(|network| network.contains(frame.address)))
    }
}

/// Returns `true` for an NS or NA with hop limit 255 and code 0, as required by OVN's `nd_ns` and
/// `nd_na`. The only option allowed is the link-layer address.
fn is_well_formed_ndp(packet: &[u8]) -> bool {
    let Some((header, message)) = packet.split_at_checked(IPV6_HEADER_LEN) else {
        return false;
    };
    // Version 6 with any class and flow label, a payload under 256 bytes, next header, hop limit.
    let [0x60..=0x6f, _, _, _, 0, length, ICMPV6, HOP_LIMIT, ..] = *header else {
        return false;
    };
    let message = message.get(..length.into()).unwrap_or_default();
    // A message starts with its type and code, an option with its type and length in 8-byte units.
    match message.split_at_checked(NDP_MESSAGE_LEN) {
        Some(
            ([NS, 0, ..], [SOURCE_MAC_OPTION, 1, mac @ ..])
            | ([NA, 0, ..], [TARGET_MAC_OPTION, 1, mac @ ..]),
        ) => mac.len() == 6 && mac != [0; 6],
        Some(([NA, 0, ..], [])) => true,
        _ => false,
    }
}

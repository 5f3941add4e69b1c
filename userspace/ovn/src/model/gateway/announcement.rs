//! The ARP and NDP frames that OVN certainly learns from. Only these may correct rows or start a redirect.

use std::net::IpAddr;

use crate::{
    ids::Mac,
    model::{
        gateway::{Form, Gateway, Received},
        topology::BridgeGroup,
    },
};

/// The offset of an NS's target address from the EtherType: past the EtherType, the IPv6 header and
/// the ICMPv6 header.
const NS_TARGET: usize = 2 + 40 + 8;

/// A well-formed ARP frame, NS or NA that names its sender's MAC. It may be any request or reply, gratuitous or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    frame: Received,
    target: Option<IpAddr>,
}

impl Announcement {
    /// Parses an Ethernet frame. `None` if OVN would drop the frame, or might read another sender MAC from it.
    #[must_use]
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let received = Received::parse(frame)?;
        // Skip the MACs, and an 802.1Q tag if there is one.
        let packet = match frame.get(12..)? {
            [0x81, 0, _, _, packet @ ..] | packet => packet,
        };
        // The EtherType must be ARP or IPv6.
        let is_plain = match packet {
            [8, 6, ..] => true,
            [0x86, 0xdd, packet @ ..] => is_plain_ndp(packet),
            _ => false,
        };
        let target = match received.form {
            Form::Request(target) => Some(target.into()),
            Form::Solicitation => Some((*packet.get(NS_TARGET..)?.first_chunk::<16>()?).into()),
            _ => None,
        };
        if is_plain && !received.source.is_multicast() {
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

    /// Translates the VLAN of a frame from the uplink's interfaces to that on the group's bridge.
    /// `None` if the frame does not reach the bridge.
    pub(crate) fn on_bridge(mut self, group: &BridgeGroup) -> Option<Self> {
        self.frame.vlan = group.vlan_from_wire(self.frame.vlan)?;
        Some(self)
    }

    /// Whether the frame is a unicast ARP reply or NA.
    pub(crate) fn is_unicast_reply(&self) -> bool {
        self.frame.form == Form::Reply && !self.frame.destination.is_multicast()
    }

    /// Whether the frame is a unicast NS.
    pub(crate) fn is_unicast_solicitation(&self) -> bool {
        self.frame.form == Form::Solicitation && !self.frame.destination.is_multicast()
    }

    /// Whether the frame is a multicast NS.
    pub(crate) fn is_multicast_solicitation(&self) -> bool {
        self.frame.form == Form::Solicitation && self.frame.destination.is_multicast()
    }

    /// Whether the frame is an ARP reply or NA that would resolve its sender for the group's routers: in their VLAN,
    /// and to their MAC or multicast. Does not check that a request was sent.
    pub(crate) fn resolves(&self, group: &BridgeGroup) -> bool {
        let frame = &self.frame;
        frame.form == Form::Reply
            && frame.vlan == group.gateway_vlan.unwrap_or_default()
            && (frame.destination == group.bridge_mac || frame.destination.is_multicast())
    }

    /// Whether the routers of this group update an existing binding from the frame.
    pub(crate) fn is_accepted(&self, group: &BridgeGroup, gateway: &Gateway) -> bool {
        let frame = &self.frame;
        let is_request = matches!(frame.form, Form::Request(_) | Form::GratuitousRequest);
        let mut networks = group.on_link.networks();
        // A next hop may be outside the port's networks, and OVN ignores ARP requests from there.
        gateway.learns_from(frame).is_ok()
            && frame.source != group.bridge_mac
            && (!is_request || networks.any(|network| network.contains(frame.address)))
    }
}

/// Whether an IPv6 packet is an NS or NA with hop limit 255 and code 0, as OVN's `nd_ns` and `nd_na` require, and with no
/// other option than its link-layer address.
fn is_plain_ndp(packet: &[u8]) -> bool {
    let Some((header, message)) = packet.split_at_checked(40) else {
        return false;
    };
    let [0x60..=0x6f, _, _, _, 0, length, 58, 255, ..] = *header else {
        return false;
    };
    let message = message.get(..length.into()).unwrap_or_default();
    // An NS (135) with a source MAC option (1), or an NA (136) with a target MAC option (2) or none.
    match message.split_at_checked(24) {
        Some(([135, 0, ..], [1, 1, mac @ ..]) | ([136, 0, ..], [2, 1, mac @ ..])) => {
            mac.len() == 6 && mac != [0; 6]
        }
        Some(([136, 0, ..], [])) => true,
        _ => false,
    }
}

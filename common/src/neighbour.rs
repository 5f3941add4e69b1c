//! Extracts sender and target addresses from ARP and NDP messages.

use core::net::{IpAddr, Ipv6Addr};

use crate::{classify::ParsedHeaders, ethernet, frame::Frame, verdict::Kind, wire};

/// The offset of an NA's flags, and the Override flag among them (RFC 4861, 4.4).
const NA_FLAGS: usize = 4;
const NA_OVERRIDE: u8 = 0x20;

/// The claimed sender of an ARP or NDP frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The sender's IP address (for an NA, the target), with IPv4 mapped to `::ffff:a.b.c.d`. This
    /// is 0.0.0.0 or `::` if the sender does not have an address yet.
    pub address: [u8; 16],
    /// The MAC address that a receiver learns for `address`.
    pub mac: [u8; 6],
    /// Whether the frame is a request, a reply or an announcement.
    pub role: MessageRole,
}

/// The role of an ARP or NDP frame: request, reply or announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageRole {
    /// An ARP request, or a Neighbor or Router Solicitation.
    Request,
    /// A unicast ARP reply, NA or RA.
    Reply,
    /// A gratuitous ARP, or a broadcast or multicast ARP reply, NA or RA.
    Announcement,
}

impl ParsedHeaders {
    /// The kind of message.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// The target address of an ARP request or NS; `None` for other frames, including ARP probes
    /// and announcements.
    #[must_use]
    pub fn target<F: Frame>(&self, frame: &F) -> Option<IpAddr> {
        let target = Ipv6Addr::from(self.target_bytes(frame)?);
        Some(match self.kind {
            Kind::ArpRequest => target.to_canonical(),
            _ => target.into(),
        })
    }

    /// The target address of an ARP request or a Neighbor Solicitation, as bytes; IPv4 as
    /// `::ffff:a.b.c.d`.
    #[inline(always)]
    #[must_use]
    pub fn target_bytes<F: Frame>(&self, frame: &F) -> Option<[u8; 16]> {
        match self.kind {
            Kind::ArpRequest | Kind::NeighborSolicitation => self.target_field(frame),
            _ => None,
        }
    }

    /// The target address of any ARP frame, NS, NA or Redirect, as bytes. In an ARP reply, that is the
    /// address of the host that has asked.
    #[inline(always)]
    #[must_use]
    pub fn target_field<F: Frame>(&self, frame: &F) -> Option<[u8; 16]> {
        match self.kind {
            Kind::ArpRequest | Kind::ArpReply | Kind::ArpProbe | Kind::ArpAnnouncement => {
                let [a, b, c, d] = frame.load_computed(self.message_offset + wire::ARP_TARGET)?;
                Some([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, a, b, c, d])
            }
            Kind::NeighborSolicitation | Kind::NeighborAdvertisement | Kind::Redirect => {
                frame.load_computed(self.message_offset + wire::NDP_TARGET)
            }
            _ => None,
        }
    }

    /// The IPv6 source and destination of NDP without extension headers.
    #[must_use]
    pub fn ipv6_addresses<F: Frame>(&self, frame: &F) -> Option<[Ipv6Addr; 2]> {
        if self.kind < Kind::NeighborSolicitation {
            return None;
        }
        let source = self.ipv6_source_offset(frame)?;
        let load = |offset| frame.load_computed::<16>(offset).map(Ipv6Addr::from);
        Some([load(source)?, load(source + 16)?])
    }

    /// Returns the claimed sender. Returns `None` for Redirects and `ArpOther`, if the address is
    /// missing, if NDP carries an IPv4-mapped address, or if an NS, RS or RA follows extension
    /// headers.
    #[inline(always)]
    #[must_use]
    pub fn sender<F: Frame>(&self, frame: &F) -> Option<Sender> {
        let is_multicast = ethernet::destination(frame).is_some_and(ethernet::is_group);
        let role = match self.kind {
            Kind::ArpRequest
            | Kind::ArpProbe
            | Kind::NeighborSolicitation
            | Kind::RouterSolicitation => MessageRole::Request,
            Kind::ArpAnnouncement => MessageRole::Announcement,
            Kind::ArpReply | Kind::NeighborAdvertisement | Kind::RouterAdvertisement => {
                if is_multicast {
                    MessageRole::Announcement
                } else {
                    MessageRole::Reply
                }
            }
            Kind::NotNeighbour | Kind::ArpOther | Kind::Redirect => return None,
        };

        // For NDP, select the length of the message's fixed part and the option that holds the MAC.
        // All NDP kinds then share one code path, because the eBPF verifier walks each path.
        let (fixed_len, option_type) = match self.kind {
            Kind::ArpRequest | Kind::ArpReply | Kind::ArpProbe | Kind::ArpAnnouncement => {
                let (address, mac) = self.arp_sender(frame)?;
                return Some(Sender { address, mac, role });
            }
            Kind::NeighborAdvertisement => (wire::NDP_ADVERTISEMENT, wire::NDP_TARGET_LINK_LAYER),
            Kind::NeighborSolicitation => (wire::NDP_SOLICITATION, wire::NDP_SOURCE_LINK_LAYER),
            Kind::RouterSolicitation => {
                (wire::NDP_ROUTER_SOLICITATION, wire::NDP_SOURCE_LINK_LAYER)
            }
            _ => (wire::NDP_ROUTER_ADVERTISEMENT, wire::NDP_SOURCE_LINK_LAYER),
        };
        let address_offset = match self.kind {
            Kind::NeighborAdvertisement => self.message_offset + wire::NDP_TARGET,
            _ => self.ipv6_source_offset(frame)?,
        };
        let address = reject_ipv4_mapped(frame.load_computed(address_offset)?)?;
        let mac = link_layer_address(frame, self.message_offset + fixed_len, option_type)?;
        Some(Sender { address, mac, role })
    }

    /// Whether the frame is an NA without the Override flag, as a proxy sends (RFC 4861, 7.2.8).
    #[inline(always)]
    #[must_use]
    pub fn lacks_override<F: Frame>(&self, frame: &F) -> bool {
        self.kind == Kind::NeighborAdvertisement
            && frame
                .load_computed(self.message_offset + NA_FLAGS)
                .is_some_and(|[flags]| flags & NA_OVERRIDE == 0)
    }

    #[inline(always)]
    fn arp_sender<F: Frame>(&self, frame: &F) -> Option<([u8; 16], [u8; 6])> {
        let [m0, m1, m2, m3, m4, m5, a, b, c, d] =
            frame.load_computed(self.message_offset + wire::ARP_SENDER)?;
        let address = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, a, b, c, d];
        Some((address, [m0, m1, m2, m3, m4, m5]))
    }

    /// The offset of the IPv6 source address, if the message directly follows the IPv6 header.
    #[inline(always)]
    fn ipv6_source_offset<F: Frame>(&self, frame: &F) -> Option<usize> {
        let header = self.message_offset.checked_sub(wire::IPV6_HEADER)?;
        let [next] = frame.load_computed(header + wire::IPV6_NEXT_HEADER)?;
        if next == wire::NEXT_ICMPV6 {
            Some(header + wire::IPV6_SOURCE)
        } else {
            None
        }
    }

    /// Returns the outermost VLAN ID, stripped or not, or 0 for untagged and priority-tagged
    /// frames.
    #[inline(always)]
    #[must_use]
    pub fn vlan<F: Frame>(&self, frame: &F) -> u16 {
        match ethernet::outer_vlan(frame, self.vlan_in_frame) {
            ethernet::NO_VLAN => 0,
            vlan => vlan,
        }
    }
}

/// The MAC address that a receiver learns (RFC 4861, 7.2.3 and 7.2.5): from the option at `offset`
/// if its type is `option`, or else the Ethernet source.
#[inline(always)]
fn link_layer_address<F: Frame>(frame: &F, offset: usize, option: u8) -> Option<[u8; 6]> {
    // An option starts with its type and its length in units of 8 bytes.
    match frame.load_computed(offset) {
        Some([kind, 1, m0, m1, m2, m3, m4, m5]) if kind == option => Some([m0, m1, m2, m3, m4, m5]),
        _ => ethernet::source(frame),
    }
}

/// Rejects an IPv4-mapped address in NDP: no host has one, and the maps would confuse it with an
/// ARP sender.
#[inline(always)]
const fn reject_ipv4_mapped(address: [u8; 16]) -> Option<[u8; 16]> {
    match u128::from_be_bytes(address) >> 32 {
        0xffff => None,
        _ => Some(address),
    }
}

//! Wire-format constants for Ethernet, ARP, IPv6 and NDP, with references to the standards that
//! define them.

/// Length of an Ethernet header without tags.
pub const ETHERNET_HEADER: usize = 14;
/// The offset of the Ethernet type in an untagged frame.
pub const ETHERNET_TYPE_OFFSET: usize = 12;
/// Length of one VLAN tag (IEEE 802.1Q): TPID and TCI.
pub const VLAN_TAG: usize = 4;
/// TPID of a customer tag (IEEE 802.1Q).
pub(crate) const TPID_8021Q: u16 = 0x8100;
/// TPID of a service tag (IEEE 802.1ad).
pub(crate) const TPID_8021AD: u16 = 0x88a8;
/// Mask for the VLAN ID in a TCI. An ID of 0 marks a priority tag rather than a VLAN.
pub(crate) const VLAN_ID_MASK: u16 = 0x0fff;
/// The number of tags that Open vSwitch parses with `other_config:vlan-limit` at 0, the value
/// ovn-controller maintains. The kernel datapath parses two regardless of that setting.
pub(crate) const TAGS_READ: usize = 2;

/// The lowest Ethernet type: anything below is an IEEE 802.3 length.
pub(crate) const ETHERNET_TYPE_MIN: u16 = 0x0600;
/// Length of the LLC and SNAP headers (IEEE 802.2; RFC 1042).
pub(crate) const LLC_SNAP: usize = 8;
/// DSAP and SSAP of SNAP.
pub(crate) const LLC_SAP_SNAP: u8 = 0xaa;

/// Ethernet type of ARP (RFC 826).
pub(crate) const ETHERTYPE_ARP: u16 = 0x0806;
/// Ethernet type of IPv4, also ARP's protocol type.
pub const ETHERTYPE_IPV4: u16 = 0x0800;
/// Ethernet type of IPv6 (RFC 2464, 3).
pub(crate) const ETHERTYPE_IPV6: u16 = 0x86dd;

/// Length of an Ethernet/IPv4 ARP body (RFC 826).
pub(crate) const ARP_BODY: usize = 28;
/// The offset of the sender's MAC in an ARP body. The sender's IPv4 address follows.
pub(crate) const ARP_SENDER: usize = 8;
/// The offset of the target's IPv4 address in an ARP body.
pub(crate) const ARP_TARGET: usize = 24;
/// ARP hardware type of Ethernet.
pub(crate) const ARP_HARDWARE_ETHERNET: u16 = 1;
/// ARP operation "request".
pub(crate) const ARP_REQUEST: u16 = 1;
/// ARP operation "reply".
pub(crate) const ARP_REPLY: u16 = 2;

/// Length of the fixed IPv6 header (RFC 8200, 3).
pub(crate) const IPV6_HEADER: usize = 40;
/// The offset of the Next Header field in the IPv6 header.
pub(crate) const IPV6_NEXT_HEADER: usize = 6;
/// The offset of the source address in the IPv6 header.
pub const IPV6_SOURCE: usize = 8;
/// Next header: hop-by-hop options (RFC 8200, 4.3).
pub(crate) const NEXT_HOP_BY_HOP: u8 = 0;
/// Next header: routing (RFC 8200, 4.4).
pub(crate) const NEXT_ROUTING: u8 = 43;
/// Next header: fragment (RFC 8200, 4.5).
pub(crate) const NEXT_FRAGMENT: u8 = 44;
/// Length of a fragment header.
pub(crate) const FRAGMENT_HEADER: usize = 8;
/// Mask for the offset field in the third and fourth bytes of a fragment header (RFC 8200, 4.5).
pub(crate) const FRAGMENT_OFFSET_MASK: u16 = 0xfff8;
/// Next header: authentication (RFC 4302).
pub(crate) const NEXT_AUTHENTICATION: u8 = 51;
/// Next header: ICMPv6 (RFC 4443).
pub(crate) const NEXT_ICMPV6: u8 = 58;
/// Next header: destination options (RFC 8200, 4.6).
pub(crate) const NEXT_DESTINATION: u8 = 60;
/// How many extension headers the classifier walks before it gives up.
///
/// The newest Linux kernels use the same limit (`IP6_MAX_EXT_HDRS_CNT`). Older kernels and the Open
/// vSwitch userspace datapath do not impose one.
pub const MAX_EXTENSION_HEADERS: usize = 12;

/// Length in bytes of the shortest ICMPv6 message that Open vSwitch accepts: the header and one
/// word.
pub(crate) const ICMPV6_MIN: usize = 8;
/// ICMPv6 type of a Router Solicitation (RFC 4861, 4.1).
pub(crate) const ICMPV6_ROUTER_SOLICITATION: u8 = 133;
/// ICMPv6 type of a Router Advertisement (RFC 4861, 4.2).
pub(crate) const ICMPV6_ROUTER_ADVERTISEMENT: u8 = 134;
/// ICMPv6 type of a Neighbor Solicitation (RFC 4861, 4.3).
pub(crate) const ICMPV6_NEIGHBOR_SOLICITATION: u8 = 135;
/// ICMPv6 type of a Neighbor Advertisement (RFC 4861, 4.4).
pub(crate) const ICMPV6_NEIGHBOR_ADVERTISEMENT: u8 = 136;
/// ICMPv6 type of a Redirect (RFC 4861, 4.5).
pub(crate) const ICMPV6_REDIRECT: u8 = 137;
/// The hop limit of every valid NDP packet (RFC 4861, 6.1 and 7.1).
pub(crate) const NDP_HOP_LIMIT: u8 = 255;

/// The offset of the target address in a Neighbor Solicitation and Advertisement (RFC 4861, 4.3 and
/// 4.4).
pub(crate) const NDP_TARGET: usize = 8;
/// Length of a Neighbor Advertisement without options (RFC 4861, 4.4).
pub(crate) const NDP_ADVERTISEMENT: usize = 24;
/// Length of a Neighbor Solicitation without options (RFC 4861, 4.3).
pub(crate) const NDP_SOLICITATION: usize = 24;
/// Length of a Router Solicitation without options (RFC 4861, 4.1).
pub(crate) const NDP_ROUTER_SOLICITATION: usize = 8;
/// Length of a Router Advertisement without options (RFC 4861, 4.2).
pub(crate) const NDP_ROUTER_ADVERTISEMENT: usize = 16;
/// The Source Link-Layer Address option type (RFC 4861, 4.6.1).
pub(crate) const NDP_SOURCE_LINK_LAYER: u8 = 1;
/// The Target Link-Layer Address option type (RFC 4861, 4.6.1).
pub(crate) const NDP_TARGET_LINK_LAYER: u8 = 2;
/// The first byte of every multicast address (RFC 4291, 2.7).
pub(crate) const IPV6_MULTICAST: u8 = 0xff;

/// Whether a TPID is one that Open vSwitch reads as a tag.
#[inline(always)]
#[must_use]
pub const fn is_tag(tpid: u16) -> bool {
    tpid == TPID_8021Q || tpid == TPID_8021AD
}

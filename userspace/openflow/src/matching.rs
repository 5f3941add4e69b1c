//! Match criteria, which select the frames that a flow applies to.

use std::{
    collections::BTreeSet,
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
};

use neighsteer_common::ids::Mac;

use crate::ids::Port;

/// The protocol that a match requires, named by its shorthand in ovs-fields(7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Protocol {
    /// Ethernet type 0x0806.
    Arp,
    /// Ethernet type 0x0800.
    Ip,
    /// Ethernet type 0x86dd.
    Ipv6,
    /// Ethernet type 0x86dd and next header 58.
    Icmp6,
}

impl Protocol {
    pub(crate) const fn ethertype(self) -> u16 {
        match self {
            Self::Arp => 0x0806,
            Self::Ip => 0x0800,
            Self::Ipv6 | Self::Icmp6 => 0x86dd,
        }
    }
}

impl fmt::Display for Protocol {
    /// Writes the protocol's ovs-ofctl(8) keyword.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Arp => "arp",
            Self::Ip => "ip",
            Self::Ipv6 => "ipv6",
            Self::Icmp6 => "icmp6",
        })
    }
}

/// The field values that a frame must have. A field that is `None` matches anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Match {
    /// The ingress port.
    pub in_port: Option<Port>,
    /// The packet mark (`skb->mark`), without a mask.
    pub pkt_mark: Option<u32>,
    /// The VLAN of the outermost tag, 1..=4095.
    pub dl_vlan: Option<u16>,
    /// The Ethernet source.
    pub dl_src: Option<Mac>,
    /// The Ethernet destination.
    pub dl_dst: Option<Mac>,
    /// The Ethernet type and, for ICMPv6, the IP protocol.
    pub protocol: Option<Protocol>,
    /// The ARP operation.
    pub arp_op: Option<u16>,
    /// The ARP sender protocol address.
    pub arp_spa: Option<Ipv4Addr>,
    /// The ARP target protocol address.
    pub arp_tpa: Option<Ipv4Addr>,
    /// The ICMPv6 type.
    pub icmpv6_type: Option<u8>,
    /// The target address of a Neighbor Solicitation or Advertisement.
    pub nd_target: Option<Ipv6Addr>,
    /// Masked fields and any fields not listed above, in ovs-ofctl syntax. The only one that can be
    /// sent to a bridge is the `dl_dst` multicast bit.
    pub other: BTreeSet<Box<str>>,
}

/// The [`Match::other`] entry that matches broadcast and multicast frames.
pub(crate) const MULTICAST: &str = "dl_dst=01:00:00:00:00:00/01:00:00:00:00:00";

impl Match {
    /// Returns a match for all broadcast and multicast frames.
    #[must_use]
    pub fn multicast() -> Self {
        Self {
            other: [MULTICAST.into()].into(),
            ..Self::default()
        }
    }

    /// Returns `true` if no fields are set, so that every frame matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Sets `field` to `value` if `field` is `None` and `value` is not. Returns whether it did.
pub(crate) fn set_once<T>(field: &mut Option<T>, value: Option<T>) -> bool {
    let should_set = value.is_some() && field.is_none();
    if should_set {
        *field = value;
    }
    should_set
}

impl fmt::Display for Match {
    /// Formats the match in ovs-ofctl(8) syntax.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn field(name: &str, value: Option<impl fmt::Display>) -> Option<String> {
            value.map(|value| format!("{name}{value}"))
        }
        let fields = [
            field("in_port=", self.in_port),
            self.pkt_mark.map(|mark| format!("pkt_mark={mark:#x}")),
            field("dl_vlan=", self.dl_vlan),
            field("dl_src=", self.dl_src),
            field("dl_dst=", self.dl_dst),
            field("", self.protocol),
            field("arp_op=", self.arp_op),
            field("arp_spa=", self.arp_spa),
            field("arp_tpa=", self.arp_tpa),
            field("icmpv6_type=", self.icmpv6_type),
            field("nd_target=", self.nd_target),
        ];
        let others = self.other.iter().map(ToString::to_string);
        let fields: Vec<String> = fields.into_iter().flatten().chain(others).collect();
        f.write_str(&fields.join(", "))
    }
}

//! Sets of frames, and which of them a match takes.

use crate::{
    ids::Mac,
    openflow::{Match, Protocol},
};

/// The `dl_vlan` of a region whose frames have no tag.
pub(super) const UNTAGGED: u16 = 0;

/// Frames that have the same values in some fields. A field without a value may hold anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Region {
    /// The fields that have a fixed value. `other` holds the fields that are only known as text.
    pub(super) fields: Match,
    /// Whether the destination MAC is multicast. `fields.dl_dst` may give the exact MAC.
    pub(super) multicast: bool,
}

impl Region {
    /// The frames of the set that `matches` selects; `None` if there are none. A text field that cannot be evaluated is
    /// assumed to match some frames, and is added to the result.
    pub(super) fn intersect(&self, matches: &Match) -> Option<Self> {
        let own = &self.fields;
        let dl_dst = intersect_field(own.dl_dst, matches.dl_dst)?;
        if self.multicast && dl_dst.is_some_and(|mac| !mac.is_multicast()) {
            return None;
        }
        let protocol = match (own.protocol, matches.protocol) {
            (Some(Protocol::Ipv6), Some(Protocol::Icmp6))
            | (Some(Protocol::Icmp6), Some(Protocol::Ipv6)) => Some(Protocol::Icmp6),
            (own, other) => intersect_field(own, other)?,
        };
        let mut other = own.other.clone();
        for text in &matches.other {
            match self.matches_field(text) {
                Some(true) => {}
                Some(false) => return None,
                None => {
                    other.insert(text.clone());
                }
            }
        }
        Some(Self {
            fields: Match {
                in_port: intersect_field(own.in_port, matches.in_port)?,
                pkt_mark: intersect_field(own.pkt_mark, matches.pkt_mark)?,
                dl_vlan: intersect_field(own.dl_vlan, matches.dl_vlan)?,
                dl_src: intersect_field(own.dl_src, matches.dl_src)?,
                dl_dst,
                protocol,
                arp_op: intersect_field(own.arp_op, matches.arp_op)?,
                arp_spa: intersect_field(own.arp_spa, matches.arp_spa)?,
                arp_tpa: intersect_field(own.arp_tpa, matches.arp_tpa)?,
                icmpv6_type: intersect_field(own.icmpv6_type, matches.icmpv6_type)?,
                nd_target: intersect_field(own.nd_target, matches.nd_target)?,
                other,
            },
            multicast: self.multicast,
        })
    }

    /// Whether a match provably takes every frame of the set.
    pub(super) fn is_covered_by(&self, matches: &Match) -> bool {
        self.intersect(matches).as_ref() == Some(self)
    }

    /// Whether all frames of the set (`true`) or none (`false`) match a field that is given as text; `None` if that is
    /// unknown.
    fn matches_field(&self, text: &str) -> Option<bool> {
        // Keywords of frames that are neither ARP nor ICMPv6 (ovs-fields(7)).
        const OTHER_PROTOCOLS: [&str; 11] = [
            "tcp", "tcp6", "udp", "udp6", "sctp", "sctp6", "icmp", "rarp", "mpls", "mplsm", "nsh",
        ];
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        let protocol = self.fields.protocol;
        let is_neighbour = matches!(protocol, Some(Protocol::Arp | Protocol::Icmp6));
        let matches_none = match name {
            "dl_dst" | "eth_dst" => return self.matches_destination(value),
            // A port that no frame comes in by, such as CONTROLLER.
            "in_port" => true,
            // Without a tag.
            "vlan_tci" => {
                let is_untagged = matches!(value, "0x0000/0x1fff" | "0x0000/0x1000");
                if !is_untagged {
                    return None;
                }
                return self.fields.dl_vlan.map(|vlan| vlan == UNTAGGED);
            }
            "dl_type" | "eth_type" => protocol.is_some(),
            "nw_proto" | "ip_proto" => {
                is_neighbour && (value != "58" || protocol == Some(Protocol::Arp))
            }
            // NDP to a multicast MAC has a destination in ff00::/8.
            "ipv6_dst" => {
                is_neighbour
                    && self.multicast
                    && !value.starts_with("ff")
                    && !value.starts_with("::")
            }
            // TCP and SCTP are never multicast.
            "tcp" | "tcp6" | "sctp" | "sctp6" if self.multicast => true,
            _ => is_neighbour && OTHER_PROTOCOLS.contains(&name),
        };
        if matches_none { Some(false) } else { None }
    }

    /// Like [`matches_field`](Self::matches_field), for a destination MAC with a mask.
    fn matches_destination(&self, text: &str) -> Option<bool> {
        const GROUP_BIT: Mac = Mac([1, 0, 0, 0, 0, 0]);
        let (wanted, mask) = text.split_once('/')?;
        let wanted: Mac = wanted.parse().ok()?;
        let mask: Mac = mask.parse().ok()?;
        match self.fields.dl_dst {
            Some(own) => {
                let mut bytes = own.0.iter().zip(wanted.0).zip(mask.0);
                Some(bytes.all(|((own, wanted), mask)| (own ^ wanted) & mask == 0))
            }
            None if !self.multicast || !mask.is_multicast() => None,
            None if !wanted.is_multicast() => Some(false),
            None if mask == GROUP_BIT => Some(true),
            None => None,
        }
    }
}

/// Intersects two values of a field, of which `None` is a wildcard. The outer `None` means that they contradict each
/// other.
fn intersect_field<T: PartialEq>(one: Option<T>, other: Option<T>) -> Option<Option<T>> {
    match (one, other) {
        (Some(one), Some(other)) if one != other => None,
        (one, other) => Some(one.or(other)),
    }
}

//! Represents sets of frames symbolically, so the audit can check whether a flow matches all, some
//! or none of them.

use neighsteer_common::ids::Mac;
use neighsteer_openflow::matching::{Match, Protocol};

/// The `dl_vlan` value that represents untagged frames.
pub(super) const UNTAGGED: u16 = 0;

/// A set of frames defined by fixed field values. Unset fields are wildcards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Region {
    /// The fixed fields. Any that were not parsed are kept as strings in `other`.
    pub(super) fields: Match,
    /// Whether the destination MAC is multicast. `fields.dl_dst` may narrow it to an exact MAC.
    pub(super) multicast: bool,
}

/// Which frames in a region a match field selects.
#[derive(Clone, Copy)]
enum Coverage {
    All,
    Nothing,
    /// Only some of the frames, or the field cannot be evaluated.
    Unknown,
}

impl Region {
    /// Returns the subset selected by `matches`, or `None` if it is empty. Unparsed fields that
    /// cannot be evaluated are assumed to match some frames and are carried over to the result.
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
        let mut unparsed = own.other.clone();
        for text in &matches.other {
            match self.field_coverage(text) {
                Coverage::All => {}
                Coverage::Nothing => return None,
                Coverage::Unknown => {
                    unparsed.insert(text.clone());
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
                other: unparsed,
            },
            multicast: self.multicast,
        })
    }

    /// Whether `matches` is guaranteed to match every frame in the set.
    pub(super) fn is_covered_by(&self, matches: &Match) -> bool {
        self.intersect(matches).as_ref() == Some(self)
    }

    /// Evaluates an unparsed match field, such as `nw_proto=6`, against the set.
    fn field_coverage(&self, text: &str) -> Coverage {
        const ICMPV6: &str = "58";
        // Protocol keywords from ovs-fields(7) that rule out both ARP and ICMPv6.
        const OTHER_PROTOCOLS: [&str; 11] = [
            "tcp", "tcp6", "udp", "udp6", "sctp", "sctp6", "icmp", "rarp", "mpls", "mplsm", "nsh",
        ];
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        let protocol = self.fields.protocol;
        let is_arp_or_icmpv6 = matches!(protocol, Some(Protocol::Arp | Protocol::Icmp6));
        let matches_none = match name {
            "dl_dst" | "eth_dst" => return self.destination_coverage(value),
            // An unparsed port is one that frames never arrive on, such as CONTROLLER.
            "in_port" => true,
            // Only matches for untagged frames can be evaluated.
            "vlan_tci" => {
                let is_untagged = matches!(value, "0x0000/0x1fff" | "0x0000/0x1000");
                if !is_untagged {
                    return Coverage::Unknown;
                }
                return match self.fields.dl_vlan {
                    Some(UNTAGGED) => Coverage::All,
                    Some(_) => Coverage::Nothing,
                    None => Coverage::Unknown,
                };
            }
            // The EtherTypes of known protocols are parsed, so this is a different one.
            "dl_type" | "eth_type" => protocol.is_some(),
            "nw_proto" | "ip_proto" => {
                is_arp_or_icmpv6 && (value != ICMPV6 || protocol == Some(Protocol::Arp))
            }
            // NDP to a multicast MAC has a destination in ff00::/8.
            "ipv6_dst" => {
                is_arp_or_icmpv6
                    && self.multicast
                    && !value.starts_with("ff")
                    && !value.starts_with("::")
            }
            // TCP and SCTP are never multicast.
            "tcp" | "tcp6" | "sctp" | "sctp6" if self.multicast => true,
            _ => is_arp_or_icmpv6 && OTHER_PROTOCOLS.contains(&name),
        };
        if matches_none {
            Coverage::Nothing
        } else {
            Coverage::Unknown
        }
    }

    /// Like [`field_coverage`](Self::field_coverage), for a destination MAC with a mask.
    fn destination_coverage(&self, text: &str) -> Coverage {
        const GROUP_BIT: Mac = Mac([1, 0, 0, 0, 0, 0]);
        let Some((wanted, mask)) = text.split_once('/') else {
            return Coverage::Unknown;
        };
        let Ok(wanted) = wanted.parse::<Mac>() else {
            return Coverage::Unknown;
        };
        let Ok(mask) = mask.parse::<Mac>() else {
            return Coverage::Unknown;
        };
        if let Some(own) = self.fields.dl_dst {
            let mut bytes = own.0.iter().zip(wanted.0).zip(mask.0);
            let is_match = bytes.all(|((own, wanted), mask)| own & mask == wanted & mask);
            return if is_match {
                Coverage::All
            } else {
                Coverage::Nothing
            };
        }

        // Without an exact MAC, only the group bit is known, and only in a multicast region.
        let tests_group_bit = mask.is_multicast();
        if !self.multicast || !tests_group_bit {
            Coverage::Unknown
        } else if !wanted.is_multicast() {
            Coverage::Nothing
        } else if mask == GROUP_BIT {
            Coverage::All
        } else {
            Coverage::Unknown
        }
    }
}

/// Intersects two field values, treating `None` as a wildcard. The outer `Option` is `None` if they
/// conflict.
fn intersect_field<T: PartialEq>(one: Option<T>, other: Option<T>) -> Option<Option<T>> {
    match (one, other) {
        (Some(one), Some(other)) if one != other => None,
        (one, other) => Some(one.or(other)),
    }
}

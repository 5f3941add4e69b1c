//! Identifies the flows on a bridge that handle ARP and NS for service addresses, including both
//! ovnkube-node's bypass flows and our overrides.
//!
//! A bypass flow outputs requests for a service's address to nearly every port. Our override does
//! the same but skips the followers.

use std::net::IpAddr;

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    flow::Flow,
    matching::{Match, Protocol},
};

use super::COOKIE;
use crate::model::topology::BridgeGroup;

/// The priority of ovnkube-node's ARP bypass flows.
pub const BYPASS_PRIORITY: u16 = 110;

/// The priority at which we match requests for a service address. ovnkube-node does not use the
/// priorities between 110 and 115 in table 0.
pub(super) const REQUEST_PRIORITY: u16 = 111;

/// The priority at which we match gratuitous ARP for a service address.
pub(super) const ANNOUNCEMENT_PRIORITY: u16 = 112;

/// Whether our flows for service addresses have this priority.
#[must_use]
pub const fn is_service_priority(priority: u16) -> bool {
    matches!(priority, REQUEST_PRIORITY | ANNOUNCEMENT_PRIORITY)
}

/// A group's ports, VLAN and IP families. These are needed to derive our flows from ovnkube-node's,
/// e.g. for service addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceScope {
    pub(super) uplink: OfPort,
    pub(super) source: OfPort,
    pub(super) vlan: Option<u16>,
    /// Whether the bridge has a secondary localnet network.
    pub(super) has_localnet: bool,
    pub(super) ipv4: bool,
    pub(super) ipv6: bool,
}

impl ServiceScope {
    /// The scope of a group, whether or not it is steered.
    #[must_use]
    pub const fn from_group(group: &BridgeGroup) -> Self {
        Self {
            uplink: group.uplink.ofport,
            source: group.source.ofport,
            vlan: group.gateway_vlan,
            has_localnet: !group.secondary.is_empty(),
            ipv4: group.ipv4,
            ipv6: group.ipv6,
        }
    }

    /// Returns matches for ARP and ICMPv6 from the uplink, which select the flows that
    /// [`service_flows`](super::BridgePlan::service_flows) needs. An entry is `None` if the group
    /// does not use that IP family.
    #[must_use]
    pub fn matches(self) -> [Option<Match>; 2] {
        self.protocols().map(|protocol| {
            protocol.map(|protocol| Match {
                in_port: Some(self.uplink.into()),
                protocol: Some(protocol),
                ..Match::default()
            })
        })
    }

    /// Whether `flow` is a foreign flow that can affect our service flows.
    #[must_use]
    pub fn depends_on(self, flow: &Flow) -> bool {
        flow.cookie != COOKIE
            && self.contains(flow)
            && (self.service_address(flow).is_some() || is_service_priority(flow.priority))
    }

    /// Returns the service address if `flow` is one of ovnkube-node's ARP bypass flows.
    #[must_use]
    pub fn service_address(self, flow: &Flow) -> Option<IpAddr> {
        if flow.priority != BYPASS_PRIORITY || !self.contains(flow) {
            return None;
        }
        target(&flow.matches)
    }

    fn protocols(self) -> [Option<Protocol>; 2] {
        [
            if self.ipv4 { Some(Protocol::Arp) } else { None },
            if self.ipv6 {
                Some(Protocol::Icmp6)
            } else {
                None
            },
        ]
    }

    /// Whether `flow` matches ARP or ICMPv6 from the uplink in table 0, in one of the group's IP
    /// families.
    pub(super) fn contains(self, flow: &Flow) -> bool {
        flow.table == 0
            && flow.matches.in_port == Some(self.uplink.into())
            && flow.matches.protocol.is_some()
            && self.protocols().contains(&flow.matches.protocol)
    }
}

/// Returns the ARP or NS target address in a match, if any.
pub(super) fn target(matches: &Match) -> Option<IpAddr> {
    matches
        .arp_tpa
        .map(IpAddr::V4)
        .or(matches.nd_target.map(IpAddr::V6))
}

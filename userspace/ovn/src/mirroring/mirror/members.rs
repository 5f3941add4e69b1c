//! Describes the gateway routers that share a bridge, and the rules for which neighbours are
//! mirrored between them.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;
use serde::{Deserialize, Serialize};

use super::reasons::Skip;
use crate::model::topology::{AgeThreshold, BridgeGroup, GatewayRouter, OnLink};

/// A gateway router as the mirror sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The router's external port, such as `rtoe-GR_node`.
    pub port: Arc<str>,
    /// The router's `Datapath_Binding`.
    pub datapath: Uuid,
    /// The age at which the router's bindings expire.
    pub age: AgeThreshold,
}

impl Member {
    /// Creates a member from a router. Returns `None` until northd has created the datapath that
    /// its bindings must reference.
    #[must_use]
    pub(crate) fn from_router(router: &GatewayRouter) -> Option<Self> {
        Some(Self {
            port: Arc::clone(&router.external_port),
            datapath: router.datapath?,
            age: router.mac_binding_age_threshold.clone(),
        })
    }

    /// Returns the age threshold for `ip`, or `None` if its binding never expires.
    pub(super) fn age_threshold_ms(&self, ip: IpAddr) -> Option<u64> {
        let threshold = self.age.for_address(ip)?;
        Some(u64::try_from(threshold.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Controls which followers receive a row for a neighbour, and in what order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recipients {
    /// All followers, immediately. Used on bridges without packet-ins, where router requests are
    /// not visible.
    #[default]
    All,
    /// All followers, but copies are delayed while any router is requesting the neighbour. That
    /// router learns the neighbour itself.
    AskersFirst,
    /// Only followers that send a request. OVN creates their rows from the reply, and the mirror
    /// corrects existing rows. Next hops are still copied to all followers, because every network
    /// needs them for its first packet.
    Askers,
}

/// The gateway routers that share a bridge: the source, which learns, and the followers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMembers {
    /// The designated source. Without one, nothing is mirrored.
    pub source: Option<Member>,
    /// The routers that get copies of the source's bindings.
    pub followers: Vec<Member>,
    /// The addresses that the routers may need a binding for. Nothing else is mirrored.
    pub on_link: Arc<OnLink>,
    /// Node addresses that are never mirrored: this node's own, and those that the routers have
    /// static bindings for.
    pub node_ips: Arc<BTreeSet<IpAddr>>,
    /// Node addresses that have no static binding. They are not copied, because routers resolve
    /// them on demand, but their rows are still corrected.
    pub nodes: Arc<BTreeSet<IpAddr>>,
    /// Which followers get rows.
    pub recipients: Recipients,
}

impl GroupMembers {
    /// The members for a bridge's routers that have a datapath. This node's own addresses, which
    /// all routers share, are added to `node_ips`.
    #[must_use]
    pub fn for_group(group: &BridgeGroup, node_ips: Arc<BTreeSet<IpAddr>>) -> Self {
        let local_ips: BTreeSet<IpAddr> = group
            .node_addresses
            .iter()
            .copied()
            .filter(|ip| !node_ips.contains(ip))
            .collect();
        let node_ips = if local_ips.is_empty() {
            node_ips
        } else {
            Arc::new(node_ips.union(&local_ips).copied().collect())
        };
        Self {
            source: Member::from_router(&group.source),
            followers: group
                .followers
                .iter()
                .filter_map(Member::from_router)
                .collect(),
            on_link: Arc::clone(&group.on_link),
            node_ips,
            ..Self::default()
        }
    }

    /// The external ports of the source and the followers.
    pub fn ports(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source
            .iter()
            .chain(&self.followers)
            .map(|member| &member.port)
    }

    /// Returns whether `ip` should be copied to every follower. Outside `all` mode this only
    /// applies to next hops, and it never applies to addresses in `nodes`. Does not check
    /// `exclusion_reason` or the neighbour limit.
    #[must_use]
    pub(crate) fn is_for_all(&self, ip: IpAddr) -> bool {
        let mode_copies_ip = self.recipients != Recipients::Askers || self.on_link.is_next_hop(ip);
        mode_copies_ip && !self.nodes.contains(&ip)
    }

    /// Returns the reason this binding must never be mirrored, if any.
    #[must_use]
    pub fn exclusion_reason(&self, ip: IpAddr, mac: Mac) -> Option<Skip> {
        if self.node_ips.contains(&ip) {
            Some(Skip::NodeIp)
        } else if mac == Mac::BROADCAST || mac.is_zero() {
            // Other multicast MACs are allowed because load-balancing clusters use them.
            Some(Skip::BadMac)
        } else if !self.on_link.contains(ip) {
            Some(Skip::OffLink)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Network, Node};

    #[test]
    fn local_node_addresses_are_always_excluded() {
        let topology = Node::new(&[Network::default_network()]).topology();
        let group = topology.group("breth0").unwrap();
        let other: IpAddr = "172.18.0.4".parse().unwrap();
        let members = GroupMembers::for_group(group, Arc::new([other].into()));
        let expected = ["172.18.0.3", "172.18.0.4", "fd00::3"].map(|text| text.parse().unwrap());
        assert_eq!(*members.node_ips, BTreeSet::from(expected));
    }
}

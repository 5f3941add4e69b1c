//! The gateway routers that share a bridge.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use super::reasons::Skip;
use crate::{
    ids::Mac,
    model::topology::{AgeThreshold, BridgeGroup, GatewayRouter, OnLink},
    ovsdb::Uuid,
};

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
    /// The member for a router; `None` until northd has made the datapath that its bindings must
    /// refer to.
    #[must_use]
    pub fn of(router: &GatewayRouter) -> Option<Self> {
        Some(Self {
            port: Arc::clone(&router.external_port),
            datapath: router.datapath?,
            age: router.mac_binding_age_threshold.clone(),
        })
    }

    /// After how many ms a neighbour's binding expires, if it does.
    pub(super) fn age_ms(&self, ip: IpAddr) -> Option<u64> {
        let age = self.age.of(ip)?;
        Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Which followers get a row for a neighbour, and in which order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recipients {
    /// All followers, at once. This is for bridges without packet-ins, where the routers' requests
    /// are not seen.
    #[default]
    All,
    /// All followers, but a neighbour's copies wait while routers request it. A router that sends one
    /// learns the neighbour itself.
    AskersFirst,
    /// Only followers that send a request, and OVN makes their rows from the reply. The mirror
    /// corrects existing rows. It still gives next hops to all, because each network needs them for
    /// its first packet.
    Askers,
}

/// The gateway routers that share a bridge: the source, which learns, and the followers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMembers {
    /// The designated source. Without one, nothing is mirrored.
    pub source: Option<Member>,
    /// The routers that get copies of the source's bindings.
    pub followers: Vec<Member>,
    /// The neighbours that the routers can need a binding for; no others are mirrored.
    pub on_link: Arc<OnLink>,
    /// The addresses that are never mirrored: this node's own, and those of nodes with static bindings.
    pub node_ips: Arc<BTreeSet<IpAddr>>,
    /// Addresses that are not copied, because routers resolve them on demand. Their rows are still corrected.
    pub nodes: Arc<BTreeSet<IpAddr>>,
    /// Which followers get rows.
    pub recipients: Recipients,
}

impl GroupMembers {
    /// The members for a bridge's routers that have a datapath. This node's own addresses, which
    /// all routers share, are added to `node_ips`.
    #[must_use]
    pub fn of(group: &BridgeGroup, node_ips: Arc<BTreeSet<IpAddr>>) -> Self {
        let own: BTreeSet<IpAddr> = group
            .node_addresses
            .iter()
            .copied()
            .filter(|ip| !node_ips.contains(ip))
            .collect();
        let node_ips = if own.is_empty() {
            node_ips
        } else {
            Arc::new(&*node_ips | &own)
        };
        Self {
            source: Member::of(&group.source),
            followers: group.followers.iter().filter_map(Member::of).collect(),
            on_link: Arc::clone(&group.on_link),
            node_ips,
            ..Self::default()
        }
    }

    /// The external ports of the source and the followers.
    #[doc(hidden)]
    pub fn ports(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source
            .iter()
            .chain(&self.followers)
            .map(|member| &member.port)
    }

    /// Whether a neighbour is meant for every follower: except in mode `all` only a next hop is, and one of `nodes` never.
    /// This checks neither `refuse` nor the limit of neighbours.
    #[must_use]
    pub fn is_for_all(&self, ip: IpAddr) -> bool {
        let is_for_all = self.recipients != Recipients::Askers || self.on_link.is_next_hop(ip);
        is_for_all && !self.nodes.contains(&ip)
    }

    /// The reason why a neighbour that the source has at this MAC is never mirrored; `None` if it
    /// may be.
    #[must_use]
    pub fn refuse(&self, ip: IpAddr, mac: Mac) -> Option<Skip> {
        if self.node_ips.contains(&ip) {
            Some(Skip::NodeIp)
        } else if mac == Mac::BROADCAST || mac.is_zero() {
            // Other multicast MACs are in use: by clusters that balance their load.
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
    fn the_nodes_own_addresses_are_not_mirrored_whatever_others_are_named() {
        let topology = Node::new(&[Network::default_network()]).topology();
        let group = topology.group("breth0").unwrap();
        let other: IpAddr = "172.18.0.4".parse().unwrap();
        let members = GroupMembers::of(group, Arc::new([other].into()));
        let wanted = ["172.18.0.3", "172.18.0.4", "fd00::3"].map(|text| text.parse().unwrap());
        assert_eq!(*members.node_ips, BTreeSet::from(wanted));
    }
}

//! JSON returned by `neighsteer neighbors` and the `/neighbors` endpoint. Each [`Neighbor`]
//! describes the node's view of one external address.
//!
//! The "source" is the gateway router that learns neighbours for a bridge, and the "followers" are
//! the other gateway routers, to which its MAC bindings are mirrored. The "shared lookup" lets a
//! follower without its own `MAC_Binding` row use the source's.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use neighsteer_common::ids::Mac;
use serde::{Deserialize, Serialize};

use crate::{
    lists::{List, TruncatedList},
    text::{Text, known_variant},
};

/// An address on the external network, along with the hosts that claim it and the MACs this node
/// resolves it to.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de>, Networks: Deserialize<'de> + Default"))]
pub struct Neighbor<T = Text, Networks = TruncatedList<Text>> {
    pub bridge: T,
    /// The VLAN ID, or 0 if untagged.
    pub vlan: u16,
    pub address: IpAddr,
    #[serde(default, deserialize_with = "known_variant")]
    pub role: Option<Role>,
    /// MACs claiming the address, most recent first. Empty if no frames have been seen from it.
    #[serde(default)]
    pub claims: List<Claim<T>>,
    /// Whether multiple hosts take turns claiming the address or reply to the same request.
    pub is_disputed: bool,
    /// The MAC in the source router's binding.
    pub source: Option<Mac>,
    /// The MAC in the host kernel's neighbour table, or `None` if the entry is missing or STALE.
    pub host: Option<Mac>,
    /// The MAC from the Node object that lists this address.
    pub node: Option<Mac>,
    /// The bridge port that the FDB has for the neighbour's MAC (see `routers`), if any.
    pub port: Option<T>,
    /// Number of gateway routers using the neighbour's MAC. That MAC is taken from the latest
    /// claim, falling back to the source's binding and then to the first router's binding.
    pub routers: usize,
    /// Number of gateway routers using a different MAC.
    pub others: usize,
    /// Networks whose gateway routers are currently resolving the address.
    #[serde(default)]
    #[serde(rename = "asked_by")]
    pub requesting_networks: Networks,
    /// Number of gateway routers excluded from `routers` and `others` because the agent has not
    /// read their rows.
    #[serde(default)]
    pub routers_not_read: usize,
    /// Evidence of whether the neighbour is reachable, and at which MAC.
    #[serde(default)]
    pub record: Record,
    /// The MAC that has announced the address last on the gateway VLAN.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub announced_by: Option<Mac>,
}

/// A special role that an address plays for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    ThisNode,
    /// Gateway routers use the address as a next hop.
    NextHop,
    /// The address belongs to another node.
    Node,
}

/// A MAC that has claimed an address by using it as the sender in ARP or NDP frames.
#[derive(Debug, Serialize, Deserialize)]
pub struct Claim<T = Text> {
    pub mac: Mac,
    /// The ingress port, or `None` if the frames originate on this node.
    pub port: Option<T>,
    /// Number of ARP requests, NSs and RSs sent.
    #[serde(default)]
    #[serde(rename = "asked")]
    pub requests: u64,
    /// Number of unicast ARP replies, NAs and RAs sent.
    #[serde(default)]
    pub answered: u64,
    /// Number of announcements sent: gratuitous ARPs plus multicast ARP replies, NAs and RAs.
    #[serde(default)]
    pub announced: u64,
    /// When the first frame arrived, in ms since the epoch.
    #[serde(default)]
    pub first_ms: i64,
    /// When the latest frame arrived, in ms since the epoch.
    pub last_ms: i64,
}

impl<T> Claim<T> {
    /// Number of requests, replies and announcements sent.
    #[must_use]
    pub const fn frames(&self) -> u64 {
        self.requests + self.answered + self.announced
    }
}

/// Evidence collected about a neighbour: its ARP and NDP frames, the routers' bindings, and its
/// replies to TCP SYNs and echo requests. Only the replies prove that traffic is getting through.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// When another host last sent a gratuitous ARP, or a broadcast or multicast ARP reply, NA or
    /// RA, for the address, in ms since the epoch.
    pub announced_ms: Option<i64>,
    /// When another host last sent this node a unicast ARP reply, NA or RA for the address, in ms
    /// since the epoch.
    pub replied_ms: Option<i64>,
    /// Send time of the latest TCP SYN or echo request that was answered, in ms since the epoch.
    /// For a next hop, this includes packets to remote hosts behind it.
    pub answered_ms: Option<i64>,
    /// TCP SYNs and echo requests sent to the address since it last sent a packet. 0 if a firewall
    /// could explain the silence.
    pub unanswered_packets: u64,
    /// MACs that the address resolves to in the gateway routers' bindings and the shared lookup.
    pub sent_to: BTreeSet<Mac>,
    /// The MAC that the shared lookup returns to followers without their own row.
    pub shared_lookup: Option<Mac>,
    /// MACs that other hosts have advertised for the address in unicast ARP replies, NAs and RAs.
    pub replied_from: BTreeSet<Mac>,
    /// Source MACs seen in replies to TCP SYNs and echo requests. For a next hop, this includes
    /// replies from remote hosts behind it.
    pub answered_from: BTreeSet<Mac>,
    /// MACs that share the address, for example in a bond. Empty if there is only one MAC or the
    /// address is disputed.
    pub shared_by: BTreeSet<Mac>,
    /// MACs considered valid in a binding: the latest claimant, plus any that claim or serve the
    /// address alongside it. Empty if the address is unclaimed or disputed.
    pub current: BTreeSet<Mac>,
    /// MACs that replied to the same request. Empty unless the address is duplicated.
    pub duplicates: BTreeSet<Mac>,
    /// MACs that answer this node's IP traffic. For a next hop, routed traffic decides.
    pub serving: BTreeSet<Mac>,
    /// MACs that this node has sent IP packets to for a second or more, with nothing coming back.
    pub silent: BTreeSet<Mac>,
    /// The `silent` MACs from which the agent has never seen a packet come back.
    pub never_answered: BTreeSet<Mac>,
    /// If no MAC serves: the one that did until the traffic went to a silent MAC.
    pub previous: Option<Mac>,
}

/// A user-supplied filter that selects neighbours by IP address or MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum AddressOrMac {
    Address(IpAddr),
    Mac(Mac),
}

impl AddressOrMac {
    /// Returns `true` if `neighbor` matches. A MAC is matched against both the claims and the
    /// source's binding.
    pub fn matches<T, Networks>(self, neighbor: &Neighbor<T, Networks>) -> bool {
        match self {
            Self::Address(address) => neighbor.address == address,
            Self::Mac(mac) => {
                neighbor.source == Some(mac) || neighbor.claims.iter().any(|claim| claim.mac == mac)
            }
        }
    }
}

impl fmt::Display for AddressOrMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Mac(mac) => mac.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_role_deserialises_as_none() {
        for (name, role) in [("next-hop", Some(Role::NextHop)), ("new", None)] {
            let json = json!({
                "bridge": "br-ex", "vlan": 0, "address": "10.0.0.1", "role": name, "is_disputed": false,
                "routers": 0, "others": 0, "new_field": [],
            });
            let neighbor: Neighbor = serde_json::from_value(json).unwrap();
            assert_eq!(neighbor.role, role);
        }
    }
}

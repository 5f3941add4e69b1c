//! `neighsteer neighbors` and `/neighbors`: a list of [`Neighbor`].

use std::{collections::BTreeSet, fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{First, List, Mac, Text, text::known_word};

/// An address of the external network: which hosts claim it, and which MAC the node has for it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de>, Networks: Deserialize<'de> + Default"))]
pub struct Neighbor<T = Text, Networks = First<Text>> {
    pub bridge: T,
    /// The VLAN ID, 0 for none.
    pub vlan: u16,
    pub address: IpAddr,
    #[serde(default, deserialize_with = "known_word")]
    pub role: Option<Role>,
    /// The MACs that claim the address, the latest first; empty if no frame from the address was seen.
    #[serde(default)]
    pub claims: List<Claim<T>>,
    /// Whether several hosts claim the address in turn, or reply to one request.
    pub is_disputed: bool,
    /// The MAC in the source router's binding.
    pub source: Option<Mac>,
    /// The MAC in the host kernel's neighbour table; `None` without an entry, or if the entry is STALE.
    pub host: Option<Mac>,
    /// The MAC in the Node object that has the address.
    pub node: Option<Mac>,
    /// The port in the bridge's FDB entry for the MAC that `routers` counts; `None` without such an entry.
    pub port: Option<T>,
    /// How many gateway routers send to the neighbour's MAC. That is the MAC of the latest claim, or else
    /// of the source's binding, or else of the first router's binding.
    pub routers: usize,
    /// How many gateway routers have another MAC than the ones counted in `routers`.
    pub others: usize,
    /// The networks whose gateway routers are resolving the address now.
    #[serde(default)]
    pub asked_by: Networks,
    /// How many gateway routers count neither in `routers` nor in `others`, because the agent has not read their rows.
    #[serde(default)]
    pub routers_not_read: usize,
    #[serde(default)]
    pub record: Record,
}

/// What an address is for the node, if it is more than an ordinary neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    ThisNode,
    /// Routes of gateway routers lead through the address.
    NextHop,
    /// The address belongs to another node.
    Node,
}

/// A MAC whose ARP or NDP frames have a neighbour's address as their sender.
#[derive(Debug, Serialize, Deserialize)]
pub struct Claim<T = Text> {
    pub mac: Mac,
    /// The port by which the frames come in; `None` if they come from this node.
    pub port: Option<T>,
    /// How many ARP requests, NS and RS the MAC has sent.
    #[serde(default)]
    pub asked: u64,
    /// How many unicast ARP replies, NAs and RAs the MAC has sent.
    #[serde(default)]
    pub answered: u64,
    /// How many gratuitous ARP frames, and multicast ARP replies, NAs and RAs, the MAC has sent.
    #[serde(default)]
    pub announced: u64,
    /// When the first frame came, ms since the epoch.
    #[serde(default)]
    pub first_ms: i64,
    /// When the last frame came, ms since the epoch.
    pub last_ms: i64,
}

/// The evidence about one neighbour: its ARP and NDP frames, the routers' bindings, and its answers to TCP SYNs and
/// echo requests. Only those answers show that traffic works.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// When another host last sent a gratuitous ARP, or a broadcast or multicast ARP reply, NA or RA, for the address,
    /// in ms since the epoch.
    pub announced_ms: Option<i64>,
    /// When another host last sent this node a unicast ARP reply, NA or RA for the address, in ms since the epoch.
    pub replied_ms: Option<i64>,
    /// When the last answered TCP SYN or echo request to the address was sent, in ms since the epoch. For a next hop,
    /// packets to remote hosts behind it count too.
    pub answered_ms: Option<i64>,
    /// The number of TCP SYNs and echo requests to the address since its last packet; 0 if a firewall may explain them.
    pub unanswered_packets: u64,
    /// The MACs that the gateway routers' bindings and the shared lookup have for the address.
    pub sent_to: BTreeSet<Mac>,
    /// The MAC that followers without a row get from the shared lookup.
    pub shared_lookup: Option<Mac>,
    /// The MACs that unicast ARP replies, NAs and RAs from other hosts have claimed for the address.
    pub replied_from: BTreeSet<Mac>,
    /// The source MACs of the answers to TCP SYNs and echo requests to the address. For a next hop, the answers of
    /// remote hosts behind it count too.
    pub answered_from: BTreeSet<Mac>,
    /// The MACs that serve the address together, as in a bond; empty if there is only one, or the address is disputed.
    pub shared_by: BTreeSet<Mac>,
    /// The MACs that are correct in a binding: the latest claim's, and those that claim or serve the address with it.
    /// Empty without a claim, and while the address is disputed.
    pub current: BTreeSet<Mac>,
    /// The MACs that reply to one request; empty unless the address is a duplicate.
    pub duplicates: BTreeSet<Mac>,
}

/// The IP address or MAC by which a user selects neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum Wanted {
    Address(IpAddr),
    Mac(Mac),
}

impl Wanted {
    /// Whether `neighbor` has this address, or this MAC in a claim or in the source's binding.
    pub fn is<T, Networks>(self, neighbor: &Neighbor<T, Networks>) -> bool {
        let mut claims = neighbor.claims.iter();
        match self {
            Self::Address(address) => neighbor.address == address,
            Self::Mac(mac) => neighbor.source == Some(mac) || claims.any(|claim| claim.mac == mac),
        }
    }
}

impl fmt::Display for Wanted {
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
    fn a_role_of_a_newer_agent_is_read_as_none() {
        for (word, role) in [("next-hop", Some(Role::NextHop)), ("new", None)] {
            let json = json!({
                "bridge": "br-ex", "vlan": 0, "address": "10.0.0.1", "role": word, "is_disputed": false,
                "routers": 0, "others": 0, "new_field": [],
            });
            let neighbor: Neighbor = serde_json::from_value(json).unwrap();
            assert_eq!(neighbor.role, role);
        }
    }
}

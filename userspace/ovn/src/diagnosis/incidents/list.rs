//! The neighbours as each side knows them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Bindings, Inspection, VlanAddress};
use crate::{
    ids::Mac,
    model::{gateway, routes::NextHop},
};

/// A neighbour: what hosts claim, and what the gateway routers have learnt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The bridge.
    pub bridge: Arc<str>,
    /// The VLAN ID, 0 for none.
    pub vlan: u16,
    /// The address.
    pub address: IpAddr,
    /// What it is beside a neighbour.
    #[serde(default, deserialize_with = "crate::base::lenient::or_default")]
    pub role: Option<Role>,
    /// The MAC addresses that claim it, the last one first; empty if no frame of it was seen.
    #[serde(default)]
    pub claims: Vec<ListedClaim>,
    /// Whether several hosts claim it in turn.
    pub is_disputed: bool,
    /// The MAC that the source has for it.
    pub source: Option<Mac>,
    /// The MAC that the host's kernel has for it.
    pub host: Option<Mac>,
    /// The MAC that its Node object has for it.
    pub node: Option<Mac>,
    /// The port by which the bridge sends to it.
    pub port: Option<Arc<str>>,
    /// How many gateway routers have the MAC that claimed it last, or else the source's.
    pub routers: usize,
    /// How many have another one.
    pub others: usize,
    /// The networks whose routers are resolving it now.
    #[serde(default)]
    pub asked_by: Vec<Arc<str>>,
}

/// What an address is for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// This node has it.
    ThisNode,
    /// Routes of gateway routers lead through it.
    NextHop,
    /// Another node has it, as its Node object or OVN's databases say.
    Node,
}

impl Role {
    /// The name in text output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ThisNode => "this node",
            Self::NextHop => "next hop",
            Self::Node => "another node",
        }
    }
}

/// A MAC address that claims a neighbour's address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedClaim {
    /// The MAC address.
    pub mac: Mac,
    /// The port that its frames come in by; `None` if they come from this node.
    pub port: Option<Arc<str>>,
    /// ARP requests and solicitations.
    pub asked: u64,
    /// Unicast replies.
    pub answered: u64,
    /// Frames that announced the address to all.
    pub announced: u64,
    /// When the first one came, ms since the epoch.
    pub first_ms: i64,
    /// When the last one came, ms since the epoch.
    pub last_ms: i64,
}

impl Inspection<'_> {
    /// The neighbours of the bridge, by VLAN and address. Those that only routers know are limited like the others: a host can
    /// forge any number.
    #[must_use]
    pub fn list(&self) -> Vec<Listed> {
        let (evidence, now) = (self.evidence, self.now);
        let bindings = self.bindings.map(Bindings::index);
        let (group, book, mirror) = (evidence.group, evidence.book, evidence.mirror);
        let own_vlan = group.gateway_vlan.unwrap_or_default();
        let mut asked = BTreeMap::<IpAddr, Vec<Arc<str>>>::new();
        for (address, port, _) in mirror.iter().flat_map(|mirror| mirror.unanswered(now)) {
            let network = evidence.network(&port);
            asked.entry(address).or_default().push(network);
        }
        let own = |address| VlanAddress {
            vlan: own_vlan,
            address,
        };
        let known = bindings
            .iter()
            .flat_map(|it| it.addresses(super::neighbor_table::MAX_NEIGHBOURS));
        let places = known.chain(asked.keys().copied()).map(own);
        let seen = book.neighbours().map(|(place, _)| *place);
        let places: BTreeSet<VlanAddress> = seen.chain(places).collect();
        let listed = places.into_iter().map(|place| {
            let VlanAddress { vlan, address } = place;
            let is_own = vlan == own_vlan;
            let neighbour = book.get(place);
            let rows = bindings
                .as_ref()
                .filter(|_| is_own)
                .map(|it| it.macs(address))
                .unwrap_or_default();
            let source = rows
                .iter()
                .find(|(port, _)| **port == group.source.external_port);
            let source = source.map(|(_, mac)| *mac);
            let mac = neighbour
                .and_then(|it| it.mac())
                .or(source)
                .or_else(|| Some(rows.first()?.1));
            let routers = rows.iter().filter(|(_, it)| Some(*it) == mac).count();
            let node = evidence.node_mac(address).filter(|_| is_own);
            let claims = neighbour.iter().flat_map(|it| &it.claims);
            Listed {
                bridge: Arc::clone(&group.bridge),
                vlan,
                address,
                role: match self.gateway.role(address) {
                    gateway::Role::Node | gateway::Role::Host | gateway::Role::Masquerade
                        if is_own =>
                    {
                        Some(Role::ThisNode)
                    }
                    gateway::Role::NextHop if is_own => Some(Role::NextHop),
                    _ if is_own && self.gateway.routes.get(address) == Some(NextHop::Node) => {
                        Some(Role::Node)
                    }
                    _ => node.map(|_| Role::Node),
                },
                node,
                claims: claims
                    .map(|claim| {
                        let [asked, answered, announced] = claim.frames;
                        ListedClaim {
                            mac: claim.mac,
                            port: claim.port.clone(),
                            asked,
                            answered,
                            announced,
                            first_ms: now.wall_ms_of(claim.first),
                            last_ms: now.wall_ms_of(claim.last),
                        }
                    })
                    .collect(),
                is_disputed: neighbour.is_some_and(|it| it.is_disputed(now.at)),
                source,
                host: evidence.host.get(&address).copied().filter(|_| is_own),
                port: mac.and_then(|mac| evidence.forwarding.port((vlan, mac)).cloned()),
                routers,
                others: rows.len() - routers,
                asked_by: match is_own {
                    true => asked.get(&address).cloned().unwrap_or_default(),
                    false => Vec::new(),
                },
            }
        });
        listed.collect()
    }
}

//! `check --from`: addresses for which the routers of one node, or the nodes of one subnet, have different MACs.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_contract::Mac;
use serde::Serialize;

use crate::{
    files::{Node, northbound::Port, southbound::Binding},
    text::{Text, count, names},
};

/// The most MACs of one address that are listed.
const MAX_MACS: usize = 8;
/// Up to this many networks of a MAC are all named.
const FEW_NETWORKS: usize = 10;
/// The most addresses that are listed because nodes disagree on them.
const MAX_ADDRESSES: usize = 32;

#[derive(Serialize)]
pub(super) struct Disagreement {
    pub(super) bridge: Text,
    pub(super) address: IpAddr,
    pub(super) is_next_hop: bool,
    /// The MAC that OVN has written last comes first. It may be the wrong one: OVN renews each row that is in use.
    pub(super) macs: Vec<Holders>,
}

/// The networks that have one MAC for an address.
#[derive(Serialize)]
pub(super) struct Holders {
    mac: Mac,
    /// When OVN last wrote a row with this MAC, ms since the epoch; 0 if unknown.
    at_ms: i64,
    networks: Vec<Text>,
}

impl Disagreement {
    /// The MACs that these ports have for an address, if they are several.
    pub(super) fn macs(ports: &BTreeMap<&str, &Port>, rows: &[Binding]) -> Option<Vec<Holders>> {
        let mut macs = BTreeMap::new();
        for row in rows {
            if let Some(port) = ports.get(&*row.stem) {
                let (at_ms, networks): &mut (i64, BTreeSet<_>) = macs.entry(row.mac).or_default();
                *at_ms = row.at_ms.max(*at_ms);
                networks.insert(Text::new(&port.network));
            }
        }
        let mut macs: Vec<_> = macs
            .into_iter()
            .map(|(mac, (at_ms, networks))| Holders {
                mac,
                at_ms,
                networks: networks.into_iter().collect(),
            })
            .collect();
        macs.sort_by_key(|holders| Reverse((holders.at_ms, holders.networks.len())));
        if macs.len() > 1 { Some(macs) } else { None }
    }

    /// The sentence without the networks, which is the same for all nodes that have missed one failover.
    pub(super) fn short_sentence(&self) -> Text {
        let macs: BTreeSet<_> = self.macs.iter().map(|holders| holders.mac).collect();
        self.with_macs(&format!(
            "{}; `--node` names the networks",
            names(macs, false)
        ))
    }

    pub(super) fn sentence(&self, is_wide: bool) -> Text {
        let mut macs: Vec<_> = self.macs.iter().collect();
        // A long text is cut at its end.
        macs.sort_by_key(|holders| holders.networks.len());
        let macs = macs
            .iter()
            .take(MAX_MACS)
            .map(|Holders { mac, networks, .. }| {
                let listed = names(networks, is_wide || networks.len() <= FEW_NETWORKS);
                format!("{mac} on {} ({listed})", count(networks.len(), "network"))
            });
        self.with_macs(&macs.collect::<Vec<_>>().join("; "))
    }

    fn with_macs(&self, macs: &str) -> Text {
        Text::new(format!(
            "{}: routers disagree on the {} {}: {macs}",
            self.bridge,
            kind(self.is_next_hop),
            self.address
        ))
    }
}

const fn kind(is_next_hop: bool) -> &'static str {
    if is_next_hop { "next hop" } else { "neighbour" }
}

/// A warning for each node and each address for which other nodes of its subnet have another MAC.
pub(super) fn between_nodes(nodes: &BTreeMap<Text, Node>) -> Vec<(&Text, Text)> {
    let mut addresses = BTreeMap::<_, BTreeMap<Mac, Vec<&Text>>>::new();
    for (name, node) in nodes {
        let (Some((_, routers)), Some((_, bindings))) = (&node.routers, &node.bindings) else {
            continue;
        };
        for &(address, mac) in &bindings.agreed {
            let is_next_hop = routers.next_hops.contains(&address);
            let containing_subnet = routers
                .subnets
                .iter()
                .find(|(subnet, _)| subnet.contains(address));
            // A next hop may be link-local.
            let link_local_subnet = || {
                routers.subnets.iter().find(|(subnet, _)| {
                    is_next_hop
                        && subnet.address.is_ipv6()
                        && matches!(address, IpAddr::V6(ip) if ip.is_unicast_link_local())
                })
            };
            if let Some(subnet) = containing_subnet.or_else(link_local_subnet) {
                let macs = addresses
                    .entry((Reverse(is_next_hop), address, subnet))
                    .or_default();
                macs.entry(mac).or_default().push(name);
            }
        }
    }

    addresses.retain(|_, macs| macs.len() > 1);
    let mut warnings = Vec::new();
    for ((Reverse(is_next_hop), address, _), macs) in addresses.into_iter().take(MAX_ADDRESSES) {
        let listed: Vec<_> = macs
            .iter()
            .take(MAX_MACS)
            .map(|(mac, nodes)| format!("{mac} on {}", names(nodes, false)))
            .collect();
        let text = Text::new(format!(
            "nodes disagree on the {} {address}: {}; that is load sharing, or a missed failover",
            kind(is_next_hop),
            listed.join("; ")
        ));
        warnings.extend(
            macs.into_values()
                .flatten()
                .map(|node| (node, text.clone())),
        );
    }
    warnings
}

//! Finds MAC conflicts for `check --from`. An address is reported if it resolves differently across
//! the routers on one node, or across the nodes in one subnet.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::{
    text::Text,
    words::{count, names as short_list},
};
use serde::Serialize;

use crate::{
    files::{Node, northbound::Port, southbound::Binding},
    text::names,
};

/// Maximum number of MACs listed per address.
const MAX_MACS: usize = 8;
/// A MAC's networks are listed in full if there are at most this many.
const FEW_NETWORKS: usize = 10;
/// Maximum number of cross-node conflicts to report.
const MAX_ADDRESSES: usize = 32;

/// An address that the routers on one bridge resolve to different MACs.
#[derive(Serialize)]
pub(super) struct Disagreement {
    pub(super) bridge: Text,
    pub(super) address: IpAddr,
    pub(super) is_next_hop: bool,
    /// Most recently written first. The newest MAC isn't necessarily correct, because OVN refreshes
    /// any row that is in use.
    pub(super) macs: Vec<MacHolders>,
}

/// A MAC and the networks that resolve the address to it.
#[derive(Serialize)]
pub(super) struct MacHolders {
    mac: Mac,
    /// When OVN last wrote a row with this MAC, in ms since the epoch, or 0 if unknown.
    at_ms: i64,
    networks: Vec<Text>,
}

/// Accumulates the rows that have the same MAC.
#[derive(Default)]
struct MacUsage {
    newest_ms: i64,
    networks: BTreeSet<Text>,
}

impl Disagreement {
    /// Groups the `rows` belonging to `ports` by MAC. Returns `None` unless they conflict.
    /// `ports` is keyed by the port name without the node suffix.
    pub(super) fn conflicting_macs(
        ports: &BTreeMap<&str, &Port>,
        rows: &[Binding],
    ) -> Option<Vec<MacHolders>> {
        let mut usage_by_mac = BTreeMap::<Mac, MacUsage>::new();
        for row in rows {
            if let Some(port) = ports.get(&*row.name_prefix) {
                let usage = usage_by_mac.entry(row.mac).or_default();
                usage.newest_ms = usage.newest_ms.max(row.written_at_ms);
                usage.networks.insert(Text::new(&port.network));
            }
        }
        let mut macs: Vec<_> = usage_by_mac
            .into_iter()
            .map(|(mac, usage)| MacHolders {
                mac,
                at_ms: usage.newest_ms,
                networks: usage.networks.into_iter().collect(),
            })
            .collect();
        macs.sort_by_key(|holders| Reverse((holders.at_ms, holders.networks.len())));
        if macs.len() > 1 { Some(macs) } else { None }
    }

    /// Formats the message without network names, so that nodes that missed the same failover
    /// produce identical text.
    pub(super) fn short_message(&self) -> Text {
        let macs: BTreeSet<_> = self.macs.iter().map(|holders| holders.mac).collect();
        self.format_message(&format!(
            "{}; use `--node` to list the networks",
            short_list(macs)
        ))
    }

    pub(super) fn message(&self, is_wide: bool) -> Text {
        let mut macs: Vec<_> = self.macs.iter().collect();
        // Long messages are truncated, so put the smallest groups first.
        macs.sort_by_key(|holders| holders.networks.len());
        let macs = macs
            .iter()
            .take(MAX_MACS)
            .map(|MacHolders { mac, networks, .. }| {
                let list = names(networks, is_wide || networks.len() <= FEW_NETWORKS);
                format!("{mac} on {} ({list})", count(networks.len(), "network"))
            });
        self.format_message(&macs.collect::<Vec<_>>().join("; "))
    }

    fn format_message(&self, macs: &str) -> Text {
        Text::new(format!(
            "{}: routers disagree on the {} {}: {macs}",
            self.bridge,
            address_role(self.is_next_hop),
            self.address
        ))
    }
}

const fn is_ipv6_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

const fn address_role(is_next_hop: bool) -> &'static str {
    if is_next_hop { "next hop" } else { "neighbour" }
}

/// Returns a warning for every address that a node resolves differently from other nodes in its
/// subnet.
pub(super) fn cross_node_warnings(nodes: &BTreeMap<Text, Node>) -> Vec<(&Text, Text)> {
    // Group the nodes by address and subnet, and then by MAC. Next hops sort first.
    let mut addresses = BTreeMap::<_, BTreeMap<Mac, Vec<&Text>>>::new();
    for (name, node) in nodes {
        let (Some((_, routers)), Some((_, bindings))) = (&node.routers, &node.bindings) else {
            continue;
        };
        for &(address, mac) in &bindings.undisputed_macs {
            let is_next_hop = routers.next_hops.contains(&address);
            let containing_subnet = routers
                .subnets
                .iter()
                .find(|(subnet, _)| subnet.contains(address));
            // A link-local next hop is grouped under the first IPv6 subnet.
            let link_local_subnet = || {
                routers.subnets.iter().find(|(subnet, _)| {
                    is_next_hop && subnet.address.is_ipv6() && is_ipv6_link_local(address)
                })
            };
            if let Some(subnet) = containing_subnet.or_else(link_local_subnet) {
                let nodes_by_mac = addresses
                    .entry((Reverse(is_next_hop), address, subnet))
                    .or_default();
                nodes_by_mac.entry(mac).or_default().push(name);
            }
        }
    }

    addresses.retain(|_, nodes_by_mac| nodes_by_mac.len() > 1);
    let mut warnings = Vec::new();
    for ((Reverse(is_next_hop), address, _), nodes_by_mac) in
        addresses.into_iter().take(MAX_ADDRESSES)
    {
        let list: Vec<_> = nodes_by_mac
            .iter()
            .take(MAX_MACS)
            .map(|(mac, nodes)| format!("{mac} on {}", short_list(nodes)))
            .collect();
        let text = Text::new(format!(
            "nodes disagree on the {} {address}: {}; \
             this indicates load sharing or a missed failover",
            address_role(is_next_hop),
            list.join("; ")
        ));
        for node in nodes_by_mac.into_values().flatten() {
            warnings.push((node, text.clone()));
        }
    }
    warnings
}

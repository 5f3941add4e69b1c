//! Builds the `neighbors` report, which determines the current MAC for an address and lists the
//! nodes that disagree.
//!
//! A node's view of an address has up to three kinds of MAC: `claims` are those seen in ARP or NDP
//! frames, newest first, `source` is the source router's binding, and `host` is the kernel's entry.
//! `routers` counts the gateway routers that match the last frame, and `others` those that don't.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::{
    neighbors::{AddressOrMac, Neighbor, Role},
    text::Text,
    words::count,
};
use serde::Serialize;

use super::{
    Coverage, Report, group_by_message,
    owners::{Owner, Owners},
};
use crate::text::{age, names};

/// Maximum tolerated clock skew. Frames timestamped further in the future are ignored when picking
/// the latest one.
const MAX_SKEW_MS: i64 = 60_000;

/// Identifies a neighbour across nodes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NeighbourKey {
    address: IpAddr,
    bridge: Text,
    vlan: u16,
}

/// Accumulates each node's view of its neighbours as responses arrive.
#[derive(Debug, Default)]
pub(crate) struct Merger(BTreeMap<NeighbourKey, BTreeMap<Text, Neighbor>>);

impl Merger {
    pub(crate) fn add(&mut self, node: &Text, neighbors: Vec<Neighbor>) {
        for neighbour in neighbors {
            let key = NeighbourKey {
                address: neighbour.address,
                bridge: neighbour.bridge.clone(),
                vlan: neighbour.vlan,
            };
            self.0
                .entry(key)
                .or_default()
                .insert(node.clone(), neighbour);
        }
    }

    /// Returns every MAC that may appear in the report, so that its owner can be looked up.
    pub(crate) fn macs(&self) -> impl Iterator<Item = Mac> {
        self.0
            .values()
            .flat_map(BTreeMap::values)
            .flat_map(|view| view.claims.iter().map(|claim| claim.mac).chain(view.source))
    }

    pub(crate) fn finish(
        self,
        wanted: AddressOrMac,
        owners: &Owners,
        now_ms: i64,
    ) -> NeighborsReport {
        let neighbors = self
            .0
            .into_iter()
            .map(|(key, views)| MergedNeighbour::new(key, &views, owners, now_ms));
        NeighborsReport {
            wanted,
            belongs_to: owners.get(wanted),
            neighbors: neighbors.collect(),
            more_addresses: Vec::new(),
            notes: Vec::new(),
            now_ms,
        }
    }
}

/// The cluster-wide view of one address on one bridge and VLAN.
#[derive(Debug, Serialize)]
struct MergedNeighbour {
    address: IpAddr,
    bridge: Text,
    vlan: u16,
    /// The MAC from the latest frame seen by any node or, failing that, the most common MAC across
    /// nodes.
    mac: Option<Mac>,
    last_seen_ms: Option<i64>,
    last_seen_by: Option<Text>,
    is_next_hop: bool,
    belongs_to: Vec<Owner>,
    mac_belongs_to: Vec<Owner>,
    /// All claimants seen by nodes that report the address as disputed. Empty if it is undisputed.
    claimed_by: Vec<Claimant>,
    /// If any node has seen `mac` share the address with other MACs, the whole set including `mac`.
    /// Otherwise empty.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    shared_by: BTreeSet<Mac>,
    /// Nodes that only map the address to `mac` or a MAC in `shared_by`.
    agreeing: Vec<Text>,
    differing: BTreeMap<Text, Difference>,
}

#[derive(Debug, Serialize)]
struct Claimant {
    mac: Mac,
    belongs_to: Vec<Owner>,
}

#[derive(Debug, Serialize)]
struct Difference {
    #[serde(rename = "what")]
    description: Text,
    /// Whether gateway routers use a different MAC, as opposed to just the last frame or the host
    /// kernel.
    affects_routers: bool,
}

impl Difference {
    /// Compares a node's view against `mac`, returning `None` if they agree. MACs in `shared_by`
    /// are treated as equivalent.
    fn detect(view: &Neighbor, mac: Mac, shared_by: &BTreeSet<Mac>) -> Option<Self> {
        let if_different =
            |found: Option<Mac>| found.filter(|found| *found != mac && !shared_by.contains(found));
        let frame_mac = view.claims.first().map(|claim| claim.mac);
        let routers_matching_frame = view.routers;
        let routers_with_other_mac = view.others;
        let describe_routers = |mac| format!("gateway routers have {mac}");
        let router_difference = match (if_different(view.source), if_different(frame_mac)) {
            (Some(source), _) => Some(describe_routers(source)),
            (None, Some(frame_mac)) if routers_matching_frame > 0 => {
                Some(describe_routers(frame_mac))
            }
            // Routers that differ from the last frame are only a problem if that frame had the
            // current MAC. Otherwise they may well be correct.
            (None, None) if routers_with_other_mac > 0 && shared_by.is_empty() => {
                Some("gateway routers have another MAC".to_owned())
            }
            (None, _) => None,
        };
        let affects_routers = router_difference.is_some();
        let parts = [
            router_difference,
            if_different(view.host).map(|mac| format!("the host's kernel has {mac}")),
            if_different(frame_mac).map(|mac| format!("the last frame came from {mac}")),
        ];
        let description = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
        if description.is_empty() {
            return None;
        }
        Some(Self {
            description: Text::new(description),
            affects_routers,
        })
    }
}

/// Returns the MAC that occurs most often in the nodes' bindings and last frames.
fn most_common_mac(views: &BTreeMap<Text, Neighbor>) -> Option<Mac> {
    let binding_macs = views.values().filter_map(|view| view.source.or(view.host));
    let last_claims = views.values().filter_map(|view| view.claims.first());
    let frame_macs = last_claims.map(|claim| claim.mac);

    let mut votes = BTreeMap::<Mac, usize>::new();
    for mac in binding_macs.chain(frame_macs) {
        *votes.entry(mac).or_default() += 1;
    }
    let (winner, _) = votes.into_iter().max_by_key(|(_, votes)| *votes)?;
    Some(winner)
}

impl MergedNeighbour {
    fn new(
        key: NeighbourKey,
        views: &BTreeMap<Text, Neighbor>,
        owners: &Owners,
        now_ms: i64,
    ) -> Self {
        let NeighbourKey {
            address,
            bridge,
            vlan,
        } = key;

        // Decide which MAC is current.
        let latest = views
            .iter()
            .filter_map(|(node, view)| Some((node, view.claims.first()?)))
            .filter(|(_, claim)| claim.last_ms <= now_ms.saturating_add(MAX_SKEW_MS))
            // Unlike `max_by_key`, this picks the first node on a tie.
            .min_by_key(|(_, claim)| Reverse(claim.last_ms));
        let mac = latest
            .map(|(_, claim)| claim.mac)
            .or_else(|| most_common_mac(views));
        let shared_by: BTreeSet<_> = views
            .values()
            .map(|view| &view.record.shared_by)
            .filter(|macs| mac.is_some_and(|mac| macs.contains(&mac)))
            .flat_map(|macs| macs.iter().copied())
            .collect();

        // Compare each node's view with that MAC.
        let mut agreeing = Vec::new();
        let mut differing = BTreeMap::new();
        for (node, view) in views {
            let has_mac = !view.claims.is_empty() || view.source.or(view.host).is_some();
            match mac.and_then(|mac| Difference::detect(view, mac, &shared_by)) {
                Some(difference) => {
                    differing.insert(node.clone(), difference);
                }
                None if has_mac => agreeing.push(node.clone()),
                None => {}
            }
        }
        let claimants: BTreeSet<_> = views
            .values()
            .filter(|view| view.is_disputed)
            .flat_map(|view| view.claims.iter().map(|claim| claim.mac))
            .collect();
        let owners_of = |mac| owners.get(AddressOrMac::Mac(mac));
        Self {
            address,
            bridge,
            vlan,
            mac,
            last_seen_ms: latest.map(|(_, claim)| claim.last_ms),
            last_seen_by: latest.map(|(node, _)| node.clone()),
            is_next_hop: views.values().any(|view| view.role == Some(Role::NextHop)),
            belongs_to: owners.get(AddressOrMac::Address(address)),
            mac_belongs_to: mac.map(owners_of).unwrap_or_default(),
            claimed_by: claimants
                .into_iter()
                .map(|mac| Claimant {
                    mac,
                    belongs_to: owners_of(mac),
                })
                .collect(),
            shared_by,
            agreeing,
            differing,
        }
    }

    fn lines(&self, node_count: usize, now_ms: i64, is_wide: bool) -> Vec<String> {
        let format_mac = |mac: Mac, owners: &[Owner]| match owners {
            [] => mac.to_string(),
            owners => format!("{mac} ({})", names(owners, is_wide)),
        };
        let subject = match self.vlan {
            0 => format!("{} on {}", self.address, self.bridge),
            vlan => format!("{} on {}, VLAN {vlan},", self.address, self.bridge),
        };
        let mac = self.mac.map(|mac| format_mac(mac, &self.mac_belongs_to));
        let headline = match (mac, self.last_seen_ms, &self.last_seen_by) {
            (Some(mac), Some(last_seen_ms), Some(node)) => {
                format!(
                    "{subject} is at {mac}, last seen {} by {node}",
                    age(now_ms, last_seen_ms)
                )
            }
            (Some(mac), _, _) => format!("{subject} is at {mac} according to most nodes"),
            (None, _, _) => format!("{subject} has no known MAC"),
        };
        let mut lines = vec![headline];

        let mut add = |label: &str, text: String| lines.push(format!("  {label:<12}{text}"));
        if self.is_next_hop {
            add("role:", "a next hop of the gateway routers".to_owned());
        }
        if !self.belongs_to.is_empty() {
            add("belongs to:", names(&self.belongs_to, is_wide));
        }
        if !self.claimed_by.is_empty() {
            let claimants = self
                .claimed_by
                .iter()
                .map(|claimant| format_mac(claimant.mac, &claimant.belongs_to));
            add(
                "duplicate:",
                format!("claimed by {}", names(claimants, is_wide)),
            );
        }
        if !self.shared_by.is_empty() {
            add("shared by:", names(&self.shared_by, is_wide));
        }
        if !self.agreeing.is_empty() {
            let agreeing_count = self.agreeing.len();
            let nodes = names(&self.agreeing, is_wide);
            let total_nodes = count(node_count, "node");
            add(
                "same MAC:",
                format!("{agreeing_count} of {total_nodes}: {nodes}"),
            );
        }
        let differences = self
            .differing
            .iter()
            .map(|(node, difference)| (node, &difference.description));
        for line in group_by_message(differences, is_wide) {
            add("other MAC:", line);
        }
        lines
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct NeighborsReport {
    /// The address or MAC that the user queried.
    wanted: AddressOrMac,
    belongs_to: Vec<Owner>,
    neighbors: Vec<MergedNeighbour>,
    /// Addresses for the queried MAC that exceed `MAX_ADDRESSES`. These are listed but not compared
    /// across nodes.
    pub(crate) more_addresses: Vec<IpAddr>,
    /// Errors encountered while searching Nodes, `EgressIP` objects and services for owners.
    pub(crate) notes: Vec<Text>,
    #[serde(skip)]
    now_ms: i64,
}

impl Report for NeighborsReport {
    fn lines(&self, coverage: &Coverage, is_wide: bool) -> Vec<String> {
        let mut lines: Vec<_> = self
            .neighbors
            .iter()
            .flat_map(|neighbour| neighbour.lines(coverage.answered, self.now_ms, is_wide))
            .collect();
        if lines.is_empty() {
            let total_nodes = count(coverage.answered, "node");
            lines.push(format!("{} is unknown on {total_nodes}", self.wanted));
            if !self.belongs_to.is_empty() {
                lines.push(format!(
                    "  belongs to: {}",
                    names(&self.belongs_to, is_wide)
                ));
            }
        }
        if !self.more_addresses.is_empty() {
            let mac = self.wanted;
            let more = names(&self.more_addresses, is_wide);
            lines.push(format!(
                "{mac} also has {more}: query one of these addresses to compare it across nodes"
            ));
        }
        lines.extend(self.notes.iter().map(|note| format!("note: {note}")));
        lines
    }

    fn has_findings(&self) -> bool {
        self.neighbors.iter().any(|neighbour| {
            !neighbour.claimed_by.is_empty()
                || neighbour
                    .differing
                    .values()
                    .any(|difference| difference.affects_routers)
        })
    }
}

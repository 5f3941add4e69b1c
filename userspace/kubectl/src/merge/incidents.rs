//! Builds the `incidents` report. When several nodes report the same fault, their reports are
//! merged into a single incident.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
};

use neighsteer_contract::{
    incidents::{self as contract, Incident},
    text::Text,
    words::count,
};
use serde::Serialize;

use super::{Coverage, Report};
use crate::text::{age, names};

/// The causes under which a duplicate address can be reported, most specific first:
/// - `node-address-taken`, by the node that owns the address;
/// - `address-disputed`, by nodes that see both hosts;
/// - `old-mac`, by nodes that see only one of them.
const DUPLICATE_ADDRESS_CAUSES: [&str; 3] = ["node-address-taken", DISPUTED, OLD_MAC];
const DISPUTED: &str = "address-disputed";
const OLD_MAC: &str = "old-mac";

/// Identifies an incident across nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    cause: Text,
    bridge: Option<Text>,
    subject: Text,
}

#[derive(Clone, Copy)]
enum State {
    Open,
    Resolved,
}

/// Accumulates incidents as node responses arrive.
#[derive(Debug, Default)]
pub(crate) struct Merger {
    open: Incidents,
    /// Resolved incidents. Only collected with `--all`.
    resolved: Option<Incidents>,
    /// Per-node count of incidents that aren't tracked because too many are open.
    untracked: BTreeMap<Text, u64>,
}

#[derive(Debug, Default)]
struct Incidents(BTreeMap<Key, MergedIncident>);

/// An incident reported by one or more nodes.
#[derive(Debug, Serialize)]
struct MergedIncident {
    cause: Text,
    bridge: Option<Text>,
    subject: Text,
    /// A sentence that describes the fault.
    what: Text,
    effect: Text,
    advice: Text,
    runbook: Option<Text>,
    /// The node whose description is shown.
    reported_by: Text,
    /// Earliest start time on any node, in ms since the epoch.
    since_ms: i64,
    /// When any node last detected the incident, in ms since the epoch. `None` while it is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_ms: Option<i64>,
    nodes: BTreeSet<Text>,
}

impl MergedIncident {
    fn merge(&mut self, mut other: Self) {
        // Prefer the most specific cause, then reports from newer agents, which include a runbook
        // link and more detail.
        let rank = |incident: &Self| {
            let cause_rank = DUPLICATE_ADDRESS_CAUSES
                .iter()
                .position(|cause| **cause == *incident.cause);
            (
                cause_rank,
                incident.runbook.is_none(),
                incident.reported_by.clone(),
            )
        };
        // Keep the description with the lower rank in `self`.
        if rank(&other) < rank(self) {
            std::mem::swap(self, &mut other);
        }
        self.since_ms = self.since_ms.min(other.since_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
        // Insert the smaller set into the larger one.
        if self.nodes.len() < other.nodes.len() {
            std::mem::swap(&mut self.nodes, &mut other.nodes);
        }
        self.nodes.extend(other.nodes);
    }

    /// Renders the incident. `scope` says where it occurs, as in "on 2 of 3 nodes".
    fn lines(&self, scope: &str, now_ms: i64, is_wide: bool) -> Vec<String> {
        let Self { what, cause, .. } = self;
        let bridge_prefix = self
            .bridge
            .as_ref()
            .map(|bridge| format!("{bridge}: "))
            .unwrap_or_default();
        let state = match self.last_ms {
            Some(last_ms) => format!("ended {}", age(now_ms, last_ms)),
            None => format!("began {}", age(now_ms, self.since_ms)),
        };
        let mut lines = vec![format!("{scope}: {bridge_prefix}{what} ({cause}, {state})")];
        if self.nodes.len() > 1 {
            let nodes = names(&self.nodes, is_wide);
            let node = &self.reported_by;
            lines.push(format!("  nodes:  {nodes}; the text is from {node}"));
        }
        lines.push(format!("  effect: {}", self.effect));
        lines.push(format!("  to do:  {}", self.advice));
        if let Some(url) = &self.runbook {
            lines.push(format!("  see:    {url}"));
        }
        lines
    }
}

/// Returns a key that is the same on every node reporting this fault.
fn merge_key(incident: &Incident) -> Key {
    let network = incident
        .figures
        .as_ref()
        .and_then(|figures| figures.networks.as_ref()?.kept.first());
    let (cause, subject) = match (&*incident.cause, network) {
        ("node-address-taken", _) => (Text::new(DISPUTED), &incident.subject),
        // The subject is a router port, whose name is node-specific, so key on the network instead.
        ("scan", Some(network)) => (incident.cause.clone(), network),
        _ => (incident.cause.clone(), &incident.subject),
    };
    Key {
        cause,
        bridge: incident.bridge.clone(),
        subject: subject.clone(),
    }
}

impl Merger {
    pub(crate) fn new(include_resolved: bool) -> Self {
        Self {
            resolved: include_resolved.then(Incidents::default),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, node: &Text, answer: contract::Incidents) {
        let untracked_count = answer.left_out;
        let (open_incidents, resolved_incidents) = answer.into_open_and_resolved();
        if untracked_count > 0 {
            self.untracked.insert(node.clone(), untracked_count);
        }
        self.open.add(node, open_incidents.0, State::Open);
        if let Some(resolved) = &mut self.resolved {
            resolved.add(node, resolved_incidents.0, State::Resolved);
        }
    }

    pub(crate) fn finish(self, now_ms: i64) -> IncidentsReport {
        IncidentsReport {
            open: self.open.finish(),
            resolved: self.resolved.map(Incidents::finish),
            untracked: self.untracked,
            now_ms,
        }
    }
}

impl Incidents {
    fn add(&mut self, node: &Text, incidents: Vec<Incident>, state: State) {
        for incident in incidents {
            let key = merge_key(&incident);
            let merged = MergedIncident {
                cause: incident.cause,
                bridge: incident.bridge,
                subject: incident.subject,
                what: incident.what,
                effect: incident.effect,
                advice: incident.advice,
                runbook: if incident.runbook.is_empty() {
                    None
                } else {
                    Some(incident.runbook)
                },
                reported_by: node.clone(),
                since_ms: incident.since_ms,
                last_ms: match state {
                    State::Open => None,
                    State::Resolved => Some(incident.last_ms),
                },
                nodes: BTreeSet::from([node.clone()]),
            };
            self.insert(key, merged);
        }
    }

    fn insert(&mut self, key: Key, merged: MergedIncident) {
        match self.0.entry(key) {
            Entry::Occupied(mut entry) => entry.get_mut().merge(merged),
            Entry::Vacant(entry) => {
                entry.insert(merged);
            }
        }
    }

    fn finish(mut self) -> Vec<MergedIncident> {
        // Fold `old-mac` incidents into a duplicate address incident, but only if some node
        // reported the duplicate.
        let duplicates = self.0.keys().filter(|key| *key.cause == *DISPUTED);
        for key in duplicates.cloned().collect::<Vec<_>>() {
            let old_mac = Key {
                cause: Text::new(OLD_MAC),
                ..key.clone()
            };
            if let Some(merged) = self.0.remove(&old_mac) {
                self.insert(key, merged);
            }
        }
        let mut incidents: Vec<_> = self.0.into_values().collect();
        incidents
            .sort_by_key(|merged| (Reverse(merged.nodes.len()), merged.nodes.first().cloned()));
        incidents
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct IncidentsReport {
    /// Open incidents, most widespread first.
    open: Vec<MergedIncident>,
    #[serde(rename = "over", skip_serializing_if = "Option::is_none")]
    resolved: Option<Vec<MergedIncident>>,
    /// Per-node count of incidents that aren't tracked because too many are open.
    #[serde(rename = "left_out")]
    untracked: BTreeMap<Text, u64>,
    #[serde(skip)]
    now_ms: i64,
}

impl Report for IncidentsReport {
    fn lines(&self, coverage: &Coverage, is_wide: bool) -> Vec<String> {
        let total_nodes = count(coverage.answered, "node");
        let (on_several_nodes, on_one_node): (Vec<_>, Vec<_>) = self
            .open
            .iter()
            .partition(|incident| incident.nodes.len() > 1);
        let mut lines = Vec::new();
        for incident in on_several_nodes {
            let scope = format!("on {} of {total_nodes}", incident.nodes.len());
            lines.extend(incident.lines(&scope, self.now_ms, is_wide));
        }
        // With one node there is nothing to compare.
        let has_others = coverage.answered > 1;
        if has_others && !on_one_node.is_empty() {
            if !lines.is_empty() {
                lines.push(String::new());
            }
            lines.push(format!("reported by only 1 of {total_nodes}:"));
        }
        for incident in on_one_node {
            let scope = format!("on {}", incident.reported_by);
            lines.extend(incident.lines(&scope, self.now_ms, is_wide));
        }

        if self.open.is_empty() {
            lines.push(format!("no incident is open on {total_nodes}"));
        }

        for (position, resolved) in self.resolved.iter().flatten().enumerate() {
            if position == 0 {
                lines.push("\nover:".to_owned());
            }
            let scope = match resolved.nodes.len() {
                1 => format!("on {}", resolved.reported_by),
                nodes => format!("on {nodes} of {total_nodes}"),
            };
            lines.extend(resolved.lines(&scope, self.now_ms, is_wide));
        }
        if !self.untracked.is_empty() {
            let nodes = names(self.untracked.keys(), is_wide);
            lines.push(format!("\ntoo many incidents to track on {nodes}"));
        }
        lines
    }

    fn has_findings(&self) -> bool {
        !self.open.is_empty()
    }
}

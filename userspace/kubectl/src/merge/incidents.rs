//! `incidents`: what many nodes report of one fault is one incident.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
};

use neighsteer_contract::incidents::{self as contract, Incident};
use serde::Serialize;

use super::{Coverage, Report};
use crate::text::{Text, age, count, names};

/// The causes under which nodes report one duplicate address, the most specific first: from the node that owns the address,
/// from nodes that see both hosts, and from nodes that see only one.
const DUPLICATE: [&str; 3] = ["node-address-taken", DISPUTED, OLD_MAC];
const DISPUTED: &str = "address-disputed";
const OLD_MAC: &str = "old-mac";

/// What identifies an incident across nodes: cause, bridge and subject.
type Key = (Text, Option<Text>, Text);

/// Collects the nodes' incidents as the answers arrive.
#[derive(Debug, Default)]
pub(crate) struct Merger {
    open: Incidents,
    /// The incidents that are over; `None` without `--all`.
    over: Option<Incidents>,
    left_out: BTreeMap<Text, u64>,
}

#[derive(Debug, Default)]
struct Incidents(BTreeMap<Key, Merged>);

/// One incident of one or more nodes, with the texts of one of them.
#[derive(Debug, Serialize)]
struct Merged {
    cause: Text,
    bridge: Option<Text>,
    subject: Text,
    what: Text,
    effect: Text,
    advice: Text,
    runbook: Option<Text>,
    /// The node that the texts are from.
    reported_by: Text,
    /// When the incident began on the earliest node, ms since the epoch.
    since_ms: i64,
    /// The latest time at which a node found the incident, ms since the epoch; `None` for an open incident.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_ms: Option<i64>,
    nodes: BTreeSet<Text>,
}

impl Merged {
    fn absorb(&mut self, mut other: Self) {
        // Prefer the most specific cause, then a newer agent's texts, which have a runbook link and more detail.
        let rank = |incident: &Self| {
            let cause = DUPLICATE
                .iter()
                .position(|cause| **cause == *incident.cause);
            (
                cause,
                incident.runbook.is_none(),
                incident.reported_by.clone(),
            )
        };
        if rank(&other) < rank(self) {
            std::mem::swap(self, &mut other);
        }
        self.since_ms = self.since_ms.min(other.since_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
        if self.nodes.len() < other.nodes.len() {
            std::mem::swap(&mut self.nodes, &mut other.nodes);
        }
        self.nodes.extend(other.nodes);
    }

    fn lines(&self, scope: &str, now_ms: i64, is_wide: bool) -> Vec<String> {
        let Self { what, cause, .. } = self;
        let bridge = self.bridge.as_ref().map(|bridge| format!("{bridge}: "));
        let state = match self.last_ms {
            Some(last_ms) => format!("ended {}", age(now_ms, last_ms)),
            None => format!("began {}", age(now_ms, self.since_ms)),
        };
        let bridge = bridge.unwrap_or_default();
        let mut lines = vec![format!("{scope}: {bridge}{what} ({cause}, {state})")];
        if self.nodes.len() > 1 {
            let nodes = names(&self.nodes, is_wide);
            let node = &self.reported_by;
            lines.push(format!("  nodes:  {nodes}; the text is from {node}"));
        }
        lines.push(format!("  effect: {}", self.effect));
        lines.push(format!("  to do:  {}", self.advice));
        lines.extend(self.runbook.iter().map(|url| format!("  see:    {url}")));
        lines
    }
}

/// The key that is equal on all nodes that report one fault.
fn key(incident: &Incident) -> Key {
    let network = incident
        .figures
        .as_ref()
        .and_then(|figures| figures.networks.as_ref()?.kept.first());
    let (cause, subject) = match (&*incident.cause, network) {
        ("node-address-taken", _) => (Text::new(DISPUTED), &incident.subject),
        // The subject is a router's port, whose name contains the node's name.
        ("scan", Some(network)) => (incident.cause.clone(), network),
        _ => (incident.cause.clone(), &incident.subject),
    };
    (cause, incident.bridge.clone(), subject.clone())
}

impl Merger {
    pub(crate) fn new(with_over: bool) -> Self {
        Self {
            over: with_over.then(Incidents::default),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, node: &Text, answer: contract::Incidents) {
        if answer.left_out > 0 {
            self.left_out.insert(node.clone(), answer.left_out);
        }
        self.open.add(node, answer.open.0, false);
        if let Some(over) = &mut self.over {
            over.add(node, answer.over.0, true);
        }
    }

    pub(crate) fn finish(self, now_ms: i64) -> IncidentsReport {
        IncidentsReport {
            open: self.open.finish(),
            over: self.over.map(Incidents::finish),
            left_out: self.left_out,
            now_ms,
        }
    }
}

impl Incidents {
    fn add(&mut self, node: &Text, incidents: Vec<Incident>, are_over: bool) {
        for incident in incidents {
            let key = key(&incident);
            let merged = Merged {
                cause: incident.cause,
                bridge: incident.bridge,
                subject: incident.subject,
                what: incident.what,
                effect: incident.effect,
                advice: incident.advice,
                runbook: Some(incident.runbook).filter(|url| !url.is_empty()),
                reported_by: node.clone(),
                since_ms: incident.since_ms,
                last_ms: if are_over {
                    Some(incident.last_ms)
                } else {
                    None
                },
                nodes: BTreeSet::from([node.clone()]),
            };
            self.insert(key, merged);
        }
    }

    fn insert(&mut self, key: Key, merged: Merged) {
        match self.0.entry(key) {
            Entry::Occupied(mut entry) => entry.get_mut().absorb(merged),
            Entry::Vacant(entry) => {
                entry.insert(merged);
            }
        }
    }

    fn finish(mut self) -> Vec<Merged> {
        // An old MAC is part of a duplicate address only if some node reports one.
        let duplicates = self.0.keys().filter(|key| *key.0 == *DISPUTED);
        for key in duplicates.cloned().collect::<Vec<_>>() {
            let old_mac = (Text::new(OLD_MAC), key.1.clone(), key.2.clone());
            if let Some(merged) = self.0.remove(&old_mac) {
                self.insert(key, merged);
            }
        }
        let mut all: Vec<_> = self.0.into_values().collect();
        all.sort_by_key(|merged| (Reverse(merged.nodes.len()), merged.nodes.first().cloned()));
        all
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct IncidentsReport {
    /// The open incidents, sorted by their number of nodes, the highest first.
    open: Vec<Merged>,
    #[serde(skip_serializing_if = "Option::is_none")]
    over: Option<Vec<Merged>>,
    /// How many incidents an agent does not track because too many are open, by node.
    left_out: BTreeMap<Text, u64>,
    #[serde(skip)]
    now_ms: i64,
}

impl Report for IncidentsReport {
    fn lines(&self, coverage: &Coverage, is_wide: bool) -> Vec<String> {
        let all = count(coverage.answered, "node");
        let (shared, single): (Vec<_>, Vec<_>) = self
            .open
            .iter()
            .partition(|incident| incident.nodes.len() > 1);
        let mut lines = Vec::new();
        for incident in shared {
            let scope = format!("on {} of {all}", incident.nodes.len());
            lines.extend(incident.lines(&scope, self.now_ms, is_wide));
        }
        // With one node there is nothing to compare.
        let has_others = coverage.answered > 1;
        if has_others && !single.is_empty() {
            if !lines.is_empty() {
                lines.push(String::new());
            }
            lines.push(format!("reported by only 1 of {all}:"));
        }
        for incident in single {
            let scope = format!("on {}", incident.reported_by);
            lines.extend(incident.lines(&scope, self.now_ms, is_wide));
        }
        if self.open.is_empty() {
            lines.push(format!("no incident is open on {all}"));
        }
        for (position, over) in self.over.iter().flatten().enumerate() {
            if position == 0 {
                lines.push("\nover:".to_owned());
            }
            let scope = match over.nodes.len() {
                1 => format!("on {}", over.reported_by),
                nodes => format!("on {nodes} of {all}"),
            };
            lines.extend(over.lines(&scope, self.now_ms, is_wide));
        }
        if !self.left_out.is_empty() {
            let nodes = names(self.left_out.keys(), is_wide);
            lines.push(format!(
                "\nthere are more incidents than an agent tracks on {nodes}"
            ));
        }
        lines
    }

    fn has_findings(&self) -> bool {
        !self.open.is_empty()
    }
}

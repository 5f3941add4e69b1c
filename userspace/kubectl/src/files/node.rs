//! Merges the data found for a node across input files, and checks that it is complete and
//! consistent.

use std::{collections::BTreeMap, path::PathBuf};

use neighsteer_contract::{
    need::{NoEvidence, Observed},
    text::Text,
};

use super::{northbound::Routers, southbound::Bindings};
use crate::node_health::Finding;

/// Maximum number of notes per node.
const MAX_NOTES: usize = 20;

/// The subject of a note.
#[derive(PartialEq, Eq)]
pub(crate) enum NoteKind {
    /// A database was ignored in favour of a newer copy.
    OlderCopy,
    Other,
}

/// The file a node's rows were read from.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    /// Time of the last change, in ms since the epoch.
    pub(crate) changed_at_ms: Option<i64>,
    pub(crate) is_truncated: bool,
}

/// Everything collected about one node.
#[derive(Default)]
pub(crate) struct Node {
    /// Data from the northbound database.
    pub(crate) routers: Option<(Source, Routers)>,
    /// Data from the southbound database.
    pub(crate) bindings: Option<(Source, Bindings)>,
    /// Whether each bridge is steered. Only covers bridges with a flow dump.
    pub(crate) steered_by_bridge: BTreeMap<String, bool>,
    pub(crate) notes: BTreeMap<Text, NoteKind>,
    /// Failures the agent recorded in a bundle, keyed by bridge.
    pub(crate) observed: BTreeMap<String, Observed>,
    /// Why healing alone cannot work, by bridge, as the agent recorded in a bundle.
    pub(crate) no_evidence: BTreeMap<String, NoEvidence>,
    /// The time of a bundle, in ms since the epoch, and the findings of its agent.
    pub(crate) findings: Option<(i64, Vec<Finding>)>,
    /// Whether a bundle shows that Open vSwitch has `other_config:hw-offload`.
    pub(crate) has_hardware_offload: bool,
    /// The conflicting files, if two different nodes share this name.
    pub(super) name_clash: Option<[PathBuf; 2]>,
}

impl Node {
    pub(super) fn add_note(&mut self, note: impl AsRef<str>) {
        self.insert_note(note.as_ref(), NoteKind::Other);
    }

    fn insert_note(&mut self, note: &str, kind: NoteKind) {
        if self.notes.len() < MAX_NOTES {
            self.notes.insert(Text::new(note), kind);
        }
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = &Source> {
        self.routers
            .iter()
            .map(|(source, _)| source)
            .chain(self.bindings.iter().map(|(source, _)| source))
    }

    /// Explains why the node's databases are incomplete or inconsistent; `None` if they are fine.
    pub(crate) fn database_problem(&self) -> Option<String> {
        let name_clash_message = |first: &PathBuf, other: &PathBuf| {
            format!(
                "two nodes have this name, in {} and {}: check their files separately",
                first.display(),
                other.display()
            )
        };
        if let Some([first, other]) = &self.name_clash {
            return Some(name_clash_message(first, other));
        }
        let (Some((north, routers)), Some((south, bindings))) = (&self.routers, &self.bindings)
        else {
            let missing = match (&self.routers, &self.bindings) {
                (Some(_), _) => "MAC bindings are not checked: no southbound database was read",
                (None, Some(_)) => {
                    "the meter and the gateway mode are not known: no northbound database was read"
                }
                (None, None) if self.findings.is_some() => "its bundle has no gateway router",
                (None, None) => {
                    "the must-gather lists this node, but none of its databases was read"
                }
            };
            return Some(missing.to_owned());
        };
        // A southbound database that doesn't list this chassis belongs to another node.
        if !bindings.mappings_by_chassis.is_empty()
            && !bindings.mappings_by_chassis.contains_key(&routers.chassis)
        {
            return Some(name_clash_message(&north.path, &south.path));
        }

        // If a database is truncated, its missing last record may have added or deleted one router.
        let tolerance = if north.is_truncated || south.is_truncated {
            1
        } else {
            0
        };
        // Routers are compared by their external port's name without the node suffix.
        let northbound_routers = routers.port_prefixes();
        let southbound_routers = bindings.routers.port_prefixes();
        if northbound_routers
            .symmetric_difference(&southbound_routers)
            .count()
            <= tolerance
        {
            return None;
        }
        let difference = if northbound_routers.len() == southbound_routers.len() {
            format!(
                "each has {} that the other lacks",
                northbound_routers.difference(&southbound_routers).count()
            )
        } else {
            format!(
                "the northbound one has {} and the southbound one has {}",
                northbound_routers.len(),
                southbound_routers.len()
            )
        };
        Some(format!(
            "its databases disagree on the gateway routers: {difference}; copy both again, and \
             check that ovn-northd is running"
        ))
    }

    /// Sets `name_clash` if `other` describes a different node that has the same name.
    fn detect_name_clash(&mut self, other: &Self) {
        if let Some((source, routers)) = &self.routers
            && let Some((other_source, other_routers)) = &other.routers
        {
            let differ_at_same_time = || {
                source.changed_at_ms == other_source.changed_at_ms
                    && routers.port_prefixes() != other_routers.port_prefixes()
            };
            if routers.chassis != other_routers.chassis || differ_at_same_time() {
                self.name_clash = Some(sorted_paths(source, other_source));
            }
        }

        if self.name_clash.is_none()
            && let Some((source, bindings)) = &self.bindings
            && let Some((other_source, other_bindings)) = &other.bindings
        {
            let both_list_chassis = !bindings.mappings_by_chassis.is_empty()
                && !other_bindings.mappings_by_chassis.is_empty();
            let share_a_chassis = bindings
                .mappings_by_chassis
                .keys()
                .any(|chassis| other_bindings.mappings_by_chassis.contains_key(chassis));
            if both_list_chassis && !share_a_chassis {
                self.name_clash = Some(sorted_paths(source, other_source));
            }
        }
    }

    /// Merges in data for this node from another file. If both contain the same database, the newer
    /// copy wins.
    pub(super) fn merge(&mut self, other: Self) {
        self.detect_name_clash(&other);

        let last_change = |node: &Self| node.sources().map(|source| source.changed_at_ms).max();
        if last_change(&other) >= last_change(self) {
            self.steered_by_bridge.extend(other.steered_by_bridge);
            self.observed.extend(other.observed);
        }
        let time = |findings: &Option<(i64, _)>| findings.as_ref().map(|(at_ms, _)| *at_ms);
        if time(&other.findings) > time(&self.findings) {
            self.findings = other.findings;
        }
        // OVN's databases say nothing about the uplink, so newer ones do not overrule a bundle.
        self.no_evidence.extend(other.no_evidence);
        self.has_hardware_offload |= other.has_hardware_offload;
        for (note, kind) in other.notes {
            self.insert_note(&note, kind);
        }
        let discarded_paths = [
            keep_newer(&mut self.routers, other.routers),
            keep_newer(&mut self.bindings, other.bindings),
        ];
        for path in discarded_paths.into_iter().flatten() {
            let note = format!("{} is ignored: another copy is newer", path.display());
            self.insert_note(&note, NoteKind::OlderCopy);
        }
        // After a clash, the ignored files belong to another node and are not older copies.
        if self.name_clash.is_some() {
            self.notes.retain(|_, kind| *kind != NoteKind::OlderCopy);
        }
    }
}

fn sorted_paths(first: &Source, other: &Source) -> [PathBuf; 2] {
    let mut paths = [first.path.clone(), other.path.clone()];
    paths.sort();
    paths
}

/// Stores the newer copy in `current`. Returns the path of the discarded copy, or `None` if the
/// timestamps are equal.
fn keep_newer<T>(
    current: &mut Option<(Source, T)>,
    mut other: Option<(Source, T)>,
) -> Option<PathBuf> {
    // `None` sorts first, so an undated copy beats a missing one and loses to a dated one.
    let time = |copy: &Option<(Source, T)>| copy.as_ref().map(|(source, _)| source.changed_at_ms);
    if time(&other) > time(current) {
        std::mem::swap(current, &mut other);
    }
    if time(&other) == time(current) {
        return None;
    }
    other.map(|(source, _)| source.path)
}

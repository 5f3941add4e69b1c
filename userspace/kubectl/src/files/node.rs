//! What the files show of one node, and whether that is all of it.

use std::{collections::BTreeMap, path::PathBuf};

use neighsteer_contract::need::Observed;

use super::{northbound::Routers, southbound::Bindings};
use crate::text::Text;

/// The most notes of one node.
const MAX_NOTES: usize = 20;

/// The subject of a note.
#[derive(PartialEq, Eq)]
pub(crate) enum NoteKind {
    /// A copy of a database is ignored, because another copy is newer.
    OlderCopy,
    Other,
}

/// The file that a node's rows are from.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    /// The time of the last change, ms since the epoch.
    pub(crate) at_ms: Option<i64>,
    pub(crate) is_cut_off: bool,
}

/// What the files show of one node.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) routers: Option<(Source, Routers)>,
    pub(crate) bindings: Option<(Source, Bindings)>,
    /// Whether each bridge is steered, if there is a dump of its flows.
    pub(crate) steered: BTreeMap<String, bool>,
    pub(crate) notes: BTreeMap<Text, NoteKind>,
    /// What the agent in a bundle has seen go wrong, by bridge.
    pub(crate) observed: BTreeMap<String, Observed>,
    /// The files of two different nodes with this name.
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
        let northbound = self.routers.iter().map(|(source, _)| source);
        northbound.chain(self.bindings.iter().map(|(source, _)| source))
    }

    /// Explains why the node's databases are incomplete or inconsistent; `None` if they are fine.
    pub(crate) fn gap(&self) -> Option<String> {
        let name_clash_message = |one: &PathBuf, other: &PathBuf| {
            format!(
                "two nodes have this name, in {} and {}: check their files separately",
                one.display(),
                other.display()
            )
        };
        if let Some([one, other]) = &self.name_clash {
            return Some(name_clash_message(one, other));
        }
        let (Some((north, routers)), Some((south, bindings))) = (&self.routers, &self.bindings)
        else {
            let missing = match (&self.routers, &self.bindings) {
                (Some(_), _) => "MAC bindings are not checked: no southbound database was read",
                (_, Some(_)) => {
                    "the meter and the gateway mode are not known: no northbound database was read"
                }
                _ => "the must-gather lists this node, but no database of it was read",
            };
            return Some(missing.to_owned());
        };
        if !bindings.mappings.is_empty() && !bindings.mappings.contains_key(&routers.chassis) {
            return Some(name_clash_message(&north.path, &south.path));
        }

        // A lost last record may have added or deleted one router.
        let tolerated = usize::from(north.is_cut_off || south.is_cut_off);
        let northbound_stems = routers.stems();
        let southbound_stems = bindings.routers.stems();
        if northbound_stems
            .symmetric_difference(&southbound_stems)
            .count()
            <= tolerated
        {
            return None;
        }
        let difference = if northbound_stems.len() == southbound_stems.len() {
            format!(
                "each has {} that the other lacks",
                northbound_stems.difference(&southbound_stems).count()
            )
        } else {
            format!(
                "the northbound one has {}, the southbound one {}",
                northbound_stems.len(),
                southbound_stems.len()
            )
        };
        Some(format!(
            "its databases disagree on the gateway routers: {difference}; copy both again, and \
             check that ovn-northd runs"
        ))
    }

    /// Adds what another file shows of this node. Of two copies of a database, the newer one counts.
    pub(super) fn merge(&mut self, other: Self) {
        if let (Some((one, kept)), Some((another, new))) = (&self.routers, &other.routers)
            && (kept.chassis != new.chassis
                || one.at_ms == another.at_ms && kept.stems() != new.stems())
        {
            self.name_clash = Some(sorted_paths(one, another));
        }
        if let (Some((one, kept)), Some((another, new))) = (&self.bindings, &other.bindings)
            && self.name_clash.is_none()
            && !kept.mappings.is_empty()
            && !new.mappings.is_empty()
            && !kept
                .mappings
                .keys()
                .any(|chassis| new.mappings.contains_key(chassis))
        {
            self.name_clash = Some(sorted_paths(one, another));
        }

        let newest = |node: &Self| node.sources().map(|source| source.at_ms).max();
        if newest(&other) >= newest(self) {
            self.steered.extend(other.steered);
            self.observed.extend(other.observed);
        }
        for (note, kind) in other.notes {
            self.insert_note(&note, kind);
        }
        let older = [
            keep_newer(&mut self.routers, other.routers),
            keep_newer(&mut self.bindings, other.bindings),
        ];
        for path in older.into_iter().flatten() {
            let note = format!("{} is ignored: another copy is newer", path.display());
            self.insert_note(&note, NoteKind::OlderCopy);
        }
        if self.name_clash.is_some() {
            self.notes.retain(|_, kind| *kind != NoteKind::OlderCopy);
        }
    }
}

fn sorted_paths(one: &Source, other: &Source) -> [PathBuf; 2] {
    let mut paths = [one.path.clone(), other.path.clone()];
    paths.sort();
    paths
}

/// Keeps the newer copy in `kept`. Returns the dropped copy's path, unless both have the same time.
fn keep_newer<T>(
    kept: &mut Option<(Source, T)>,
    mut other: Option<(Source, T)>,
) -> Option<PathBuf> {
    let time = |copy: &Option<(Source, T)>| copy.as_ref().map(|(source, _)| source.at_ms);
    if time(&other) > time(kept) {
        std::mem::swap(kept, &mut other);
    }
    if time(&other) == time(kept) {
        return None;
    }
    other.map(|(source, _)| source.path)
}

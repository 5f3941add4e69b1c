//! Reassembles a neighsteer bundle from its files ("parts"), which arrive one at a time in
//! arbitrary order. Only the parts needed for the verdict (whether the node needs steering) and
//! the agent's findings are kept. The others are only checked for damage.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    path::Path,
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use neighsteer_bundles::{
    format::{FORMAT, MANIFEST},
    integrity::{Integrity, NO_CHECKSUMS},
    limits::{MAX_ENTRIES, MAX_UNPACKED_BYTES},
};
use neighsteer_contract::{manifest::Manifest, need::Need};
use neighsteer_diagnosis::node_checks::Meters;
use neighsteer_ovn::model::constants::SYSTEM_ID_KEY;
use neighsteer_ovsdb::{
    snapshot::Snapshot,
    value::{Datum, Uuid},
};
use serde::Deserialize;

use super::{Node, Source, names::Interner, northbound, southbound, text};
use crate::node_health::{Finding, StatusAnswer};

const NORTHBOUND: &str = "rows/northbound.jsonl";
const BINDINGS: &str = "rows/mac-bindings.jsonl";
const METERS: &str = "rows/meters.jsonl";
/// In bundles from 0.4.0 and earlier, this is the only part that reveals the gateway mode.
const ROUTING: &str = "rows/routing.jsonl";
const STATUS: &str = "agent/status.json";
const ROW_PARTS: [&str; 6] = [
    ROUTING,
    METERS,
    NORTHBOUND,
    BINDINGS,
    "rows/open-vswitch.jsonl",
    "rows/static-mac-bindings.jsonl",
];

/// The bundle parts read so far.
#[derive(Default)]
pub(super) struct Parts {
    manifest: Option<Manifest>,
    part_names: BTreeSet<String>,
    rows: Snapshot,
    /// The rows of the [`METERS`] and [`ROUTING`] parts. All other rows are in `rows`.
    meters: Meters,
    status: Status,
    /// The agent's findings, or `None` if the bundle has no status that can be read.
    findings: Option<Vec<Finding>>,
    /// Whether each bridge is steered.
    steered_by_bridge: BTreeMap<String, bool>,
    is_damaged: bool,
    integrity: Integrity,
}

/// The agent's verdicts, by bridge.
#[derive(Default, Deserialize)]
struct Status {
    need: BTreeMap<String, Need>,
}

#[derive(Deserialize)]
struct RecordedRow {
    table: Arc<str>,
    uuid: Uuid,
    row: BTreeMap<Arc<str>, Datum>,
}

/// Returns the bridge's name if the part is a flow dump.
fn dumped_bridge(part: &str) -> Option<&str> {
    part.strip_prefix("switch/")?.strip_suffix(".flows")
}

/// Returns `true` if `part` contributes to the verdict on whether the node needs steering.
fn is_needed(part: &str) -> bool {
    ROW_PARTS.contains(&part) || part == STATUS || dumped_bridge(part).is_some()
}

/// Returns `true` if `name` looks like that of a file in a bundle.
fn is_part(name: &str) -> bool {
    let endings: &[_] = match name.split_once('/') {
        Some(("agent", _)) => &[".json", ".pcapng", "/metrics.txt"],
        Some(("rows", _)) => &[".jsonl"],
        Some(("switch", _)) => &[".json", ".flows", ".fdb", "/dpif.txt", "/shared-lookup.txt"],
        _ => return [MANIFEST, "host.json", "settings.json", "state.json"].contains(&name),
    };
    endings.iter().any(|ending| name.ends_with(ending))
}

/// Splits `path` into the bundle directory and part name, if it looks like a part.
pub(super) fn split_part_path(path: &Path) -> Option<(&Path, String)> {
    let dir = path.parent()?;
    let name = path.file_name()?.to_str()?;
    if is_part(name) {
        return Some((dir, name.to_owned()));
    }
    let part = format!("{}/{name}", dir.file_name()?.to_str()?);
    if !is_part(&part) {
        return None;
    }
    Some((dir.parent()?, part))
}

impl Parts {
    pub(super) fn add(&mut self, part: String, content: impl Read) {
        let mut bytes = Vec::new();
        self.is_damaged |= content
            .take(MAX_UNPACKED_BYTES)
            .read_to_end(&mut bytes)
            .is_err();
        if self.part_names.len() >= MAX_ENTRIES {
            self.is_damaged = true;
            return;
        }
        let content = bytes.as_slice();
        self.integrity.add(&part, content);
        if part == MANIFEST {
            let manifest = serde_json::from_reader::<_, Manifest>(content).ok();
            self.manifest = manifest.filter(|manifest| manifest.format > 0);
            return;
        }
        if let Some(bridge) = dumped_bridge(&part) {
            if let Ok(Some(is_steered)) = text::is_steered(content) {
                self.steered_by_bridge.insert(bridge.to_owned(), is_steered);
            }
        } else if part == STATUS {
            self.status = serde_json::from_reader(content).unwrap_or_default();
            self.findings = serde_json::from_reader(content)
                .ok()
                .map(StatusAnswer::into_findings);
        } else if is_needed(&part) {
            self.add_rows(&part, content);
        }
        let is_duplicate = !self.part_names.insert(part);
        self.is_damaged |= is_duplicate;
    }

    /// Reads a part with one database row per line. An invalid row marks the bundle as damaged.
    fn add_rows(&mut self, part: &str, content: impl Read) {
        for row in serde_json::Deserializer::from_reader(content).into_iter() {
            let Ok(RecordedRow { table, uuid, row }) = row else {
                self.is_damaged = true;
                break;
            };
            if part == METERS || part == ROUTING {
                self.meters.insert(&table, uuid, &row.into());
            } else {
                self.rows
                    .tables
                    .entry(table)
                    .or_default()
                    .push((uuid, row.into()));
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.manifest.is_none() && self.part_names.is_empty()
    }

    /// Returns `true` if these files really belong to a bundle. Other programs also write files
    /// called `manifest.json` or `status.json`.
    pub(super) fn is_bundle(&self) -> bool {
        self.manifest.is_some()
            || self
                .part_names
                .iter()
                .any(|name| name != STATUS && is_needed(name))
    }

    /// Returns `true` once the manifest and every part it lists have been read.
    pub(super) fn is_complete(&self) -> bool {
        self.has_listed_parts(is_part)
    }

    fn has_listed_parts(&self, is_wanted: fn(&str) -> bool) -> bool {
        self.manifest.as_ref().is_some_and(|manifest| {
            manifest
                .parts
                .keys()
                .filter(|part| is_wanted(part))
                .all(|part| self.part_names.contains(part))
        })
    }

    /// Returns the node name and the data extracted from the bundle at `path`.
    pub(super) fn finish(
        mut self,
        path: &Path,
        names: &mut Interner,
    ) -> anyhow::Result<(String, Node)> {
        let has_checksums = self.integrity.has_checksums();
        // Releases up to 0.5.0 judge a bundle that lacks parts which the verdict does not need.
        let is_required = if has_checksums { is_part } else { is_needed };
        let is_intact = self.has_listed_parts(is_required) && !self.is_damaged;
        let damaged = "it is a damaged or incomplete bundle; copy it again";
        let manifest = self.manifest.context(damaged)?;
        // A newer format may only look damaged.
        let format = manifest.format;
        ensure!(
            format <= FORMAT,
            "it is a bundle of format {format}: use a newer plugin"
        );
        if let Some(damage) = self.integrity.damage(&manifest).into_iter().next() {
            return Err(damage.into());
        }
        ensure!(is_intact, damaged);

        // The rows may cover several nodes. Pick the one whose chassis recorded the bundle.
        let mut external_ids = self
            .rows
            .rows("Open_vSwitch")
            .find_map(|(_, row)| row.string_map("external_ids").ok())
            .unwrap_or_default();
        let chassis = external_ids.remove(SYSTEM_ID_KEY);
        // Without the meters part, the node's rate limits are assumed rather than known.
        self.meters.are_assumed = !self.part_names.contains(METERS);
        let own_routers = northbound::routers_by_node(&self.rows, &self.meters, names)
            .into_iter()
            .find(|(_, routers)| {
                chassis
                    .as_ref()
                    .is_none_or(|local| *local == routers.chassis)
            });
        let Some((name, routers)) = own_routers else {
            // The findings may explain this, for example by a database that did not answer.
            let findings = self.findings.filter(|findings| !findings.is_empty());
            let findings = findings.context("this bundle has no gateway router")?;
            let node = Node {
                findings: Some((manifest.at_ms, findings)),
                ..Node::default()
            };
            return Ok((manifest.node, node));
        };
        let findings = self.findings.unwrap_or_else(|| {
            let text = "the bundle has no status of an agent, so its incidents are not known";
            vec![Finding::warning(text)]
        });

        let mut bindings = southbound::bindings_by_node(&self.rows, names)
            .remove(&name)
            .unwrap_or_default();
        // A bundle only includes some datapaths, so it can't be used to detect a mismatch between
        // the databases. Reuse the northbound routers.
        bindings.routers = routers.clone();
        let chassis_mappings = external_ids
            .remove("ovn-bridge-mappings")
            .map(|mappings| (Arc::clone(&routers.chassis), mappings));
        bindings.mappings_by_chassis = Arc::new(chassis_mappings.into_iter().collect());

        let source = Source {
            path: path.to_owned(),
            changed_at_ms: Some(manifest.at_ms),
            is_truncated: false,
        };
        let has_hardware_offload = self
            .rows
            .rows("Open_vSwitch")
            .filter_map(|(_, row)| row.string_map("other_config").ok())
            .any(|config| config.get("hw-offload") == Some(&"true".into()));
        let mut node = Node {
            has_hardware_offload,
            findings: Some((manifest.at_ms, findings)),
            no_evidence: self
                .status
                .need
                .iter()
                .filter_map(|(bridge, need)| Some((bridge.clone(), need.no_evidence?)))
                .collect(),
            routers: Some((source.clone(), routers)),
            bindings: Some((source, bindings)),
            steered_by_bridge: self.steered_by_bridge,
            observed: self
                .status
                .need
                .into_iter()
                .map(|(bridge, need)| (bridge, need.observed))
                .collect(),
            ..Node::default()
        };
        if !self.part_names.contains(BINDINGS) || !manifest.bindings_left_out.is_empty() {
            node.add_note("its bundle lacks MAC bindings, so some routers were not compared");
        }
        if !has_checksums {
            node.add_note(NO_CHECKSUMS);
        }
        node.add_note("to count the resubmits, run `neighsteer audit --from` on its bundle");
        // Up to 0.7.0, an empty `node-name` left the agent and its bundle without a name.
        if manifest.node.is_empty() {
            return Ok((name.to_string(), node));
        }
        Ok((manifest.node, node))
    }
}

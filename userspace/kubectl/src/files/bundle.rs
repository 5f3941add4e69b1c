//! Collects the parts of one of our bundles, which arrive one by one and in any order.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufReader, Read},
    path::Path,
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use neighsteer_bundles::{FORMAT, MANIFEST, MAX_UNPACKED_BYTES};
use neighsteer_contract::{manifest::Manifest, need::Need};
use neighsteer_ovn::{constants::SYSTEM_ID_KEY, node_checks::Meters};
use neighsteer_ovsdb::{Datum, Snapshot, Uuid};
use serde::Deserialize;

use super::{Node, Source, names::Names, northbound, southbound, text};

const NORTHBOUND: &str = "rows/northbound.jsonl";
const BINDINGS: &str = "rows/mac-bindings.jsonl";
const METERS: &str = "rows/meters.jsonl";
/// Up to 0.4.0, only this part shows the gateway mode.
const ROUTING: &str = "rows/routing.jsonl";
const STATUS: &str = "agent/status.json";
const ROWS: [&str; 6] = [
    ROUTING,
    METERS,
    NORTHBOUND,
    BINDINGS,
    "rows/open-vswitch.jsonl",
    "rows/static-mac-bindings.jsonl",
];

/// The parts of a bundle that have been read.
#[derive(Default)]
pub(super) struct Parts {
    manifest: Option<Manifest>,
    names: BTreeSet<String>,
    rows: Snapshot,
    meters: Meters,
    status: Status,
    /// Whether each bridge is steered.
    steered: BTreeMap<String, bool>,
    is_damaged: bool,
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
fn bridge(part: &str) -> Option<&str> {
    part.strip_prefix("switch/")?.strip_suffix(".flows")
}

fn is_needed(part: &str) -> bool {
    ROWS.contains(&part) || part == STATUS || bridge(part).is_some()
}

/// The bundle's folder and the part's name, if `path` is named like a part that a verdict needs.
pub(super) fn part(path: &Path) -> Option<(&Path, String)> {
    let folder = path.parent()?;
    let name = path.file_name()?.to_str()?;
    if name == MANIFEST {
        return Some((folder, name.to_owned()));
    }
    let part = format!("{}/{name}", folder.file_name()?.to_str()?);
    if !is_needed(&part) {
        return None;
    }
    Some((folder.parent()?, part))
}

impl Parts {
    pub(super) fn add(&mut self, part: String, content: impl Read) {
        let content = BufReader::new(content.take(MAX_UNPACKED_BYTES));
        if part == MANIFEST {
            let manifest = serde_json::from_reader::<_, Manifest>(content).ok();
            self.manifest =
                manifest.filter(|manifest| manifest.format > 0 && !manifest.node.is_empty());
            return;
        }
        if let Some(bridge) = bridge(&part) {
            if let Ok(Some(is_steered)) = text::is_steered(content) {
                self.steered.insert(bridge.to_owned(), is_steered);
            }
        } else if part == STATUS {
            self.status = serde_json::from_reader(content).unwrap_or_default();
        } else {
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
        self.is_damaged |= !self.names.insert(part);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.manifest.is_none() && self.names.is_empty()
    }

    /// Whether this is a bundle at all: other programs write a `manifest.json` or a `status.json` too.
    pub(super) fn is_bundle(&self) -> bool {
        self.manifest.is_some() || self.names.iter().any(|name| name != STATUS)
    }

    /// Whether the manifest and all needed parts that it lists have arrived.
    pub(super) fn is_complete(&self) -> bool {
        self.manifest.as_ref().is_some_and(|manifest| {
            let mut needed = manifest.parts.keys().filter(|part| is_needed(part));
            needed.all(|part| self.names.contains(part))
        })
    }

    /// The node's name, and what the bundle at `path` shows of it.
    pub(super) fn finish(
        mut self,
        path: &Path,
        names: &mut Names,
    ) -> anyhow::Result<(String, Node)> {
        let is_intact = self.is_complete() && !self.is_damaged;
        let manifest = self
            .manifest
            .filter(|manifest| is_intact || manifest.format > FORMAT);
        let manifest = manifest.context("it is a damaged or incomplete bundle; copy it again")?;
        let format = manifest.format;
        ensure!(
            format <= FORMAT,
            "it is a bundle of format {format}: use a newer plugin"
        );

        let ids = self
            .rows
            .rows("Open_vSwitch")
            .find_map(|(_, row)| row.string_map("external_ids").ok());
        let mut ids = ids.unwrap_or_default();
        let chassis = ids.remove(SYSTEM_ID_KEY);
        self.meters.are_assumed = !self.names.contains(METERS);
        let mut nodes = northbound::by_node(&self.rows, &self.meters, names).into_iter();
        let own =
            nodes.find(|(_, routers)| chassis.as_ref().is_none_or(|own| *own == routers.chassis));
        let (name, routers) = own.context("this bundle has no gateway router")?;
        let bindings = southbound::by_node(&self.rows, names).remove(&name);
        let mut bindings = bindings.unwrap_or_default();
        // A bundle has only some datapaths, so it cannot show that the databases disagree.
        bindings.routers = routers.clone();
        let mappings = ids.remove("ovn-bridge-mappings");
        let mappings = mappings.map(|mappings| (Arc::clone(&routers.chassis), mappings));
        bindings.mappings = Arc::new(mappings.into_iter().collect());

        let source = Source {
            path: path.to_owned(),
            at_ms: Some(manifest.at_ms),
            is_cut_off: false,
        };
        let mut node = Node {
            routers: Some((source.clone(), routers)),
            bindings: Some((source, bindings)),
            steered: self.steered,
            observed: self
                .status
                .need
                .into_iter()
                .map(|(bridge, need)| (bridge, need.observed))
                .collect(),
            ..Node::default()
        };
        if !self.names.contains(BINDINGS) || !manifest.bindings_left_out.is_empty() {
            node.add_note("its bundle lacks MAC bindings, so some routers were not compared");
        }
        node.add_note("`neighsteer audit --from` counts the resubmits from its bundle's traces");
        Ok((manifest.node, node))
    }
}

//! `check --from`: finds OVN's databases, logs, flows and our bundles among the files of a must-gather or a sosreport.
//!
//! The files arrive one by one, in any order. Each is reduced at once to the little that a verdict needs. A database is
//! recognised by its content, and its gateway routers name its node.

mod bundle;
mod names;
pub(crate) mod northbound;
pub(crate) mod southbound;
pub(crate) mod text;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use neighsteer_bundles::Error;
use neighsteer_ovn::rows::Database;
use neighsteer_ovsdb::file::{Contents, DatabaseFile, is_database};

use self::{names::Names, northbound::Routers, southbound::Bindings, text::Logged};
use crate::text::Text;

/// The most nodes, and the most entries of each other list: twice the nodes that Kubernetes supports.
const MAX_ITEMS: usize = 10_000;
/// The most notes of one node.
const MAX_NOTES: usize = 20;
/// The bytes by which a file is recognised.
const HEAD_BYTES: u64 = 64;
/// The folder of a sosreport with the output of commands. Its files are named after the commands' arguments.
const SOS_COMMANDS: &str = "sos_commands";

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
    pub(crate) notes: BTreeSet<Text>,
}

/// What all files show.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) nodes: BTreeMap<Text, Node>,
    /// The lines about the resubmit limit, each with its node or host if that is known, and its file.
    pub(crate) logs: Vec<(Option<Text>, PathBuf, Logged)>,
    /// Why a database, bundle or archive was not read, by its path.
    pub(crate) unread: BTreeMap<Text, Text>,
    /// Why any other file was not searched, by its path.
    pub(crate) unsearched: BTreeMap<Text, Text>,
}

/// Reads files, and keeps what they show.
#[derive(Default)]
pub(crate) struct Collector {
    found: Found,
    names: Names,
    /// The bundles of which parts are still to come, by folder.
    bundles: BTreeMap<PathBuf, bundle::Parts>,
    /// Each dump of flows in a sosreport, with its bridge and whether that is steered.
    dumps: Vec<(PathBuf, String, bool)>,
}

impl Node {
    fn add_note(&mut self, note: impl AsRef<str>) {
        (self.notes).extend((self.notes.len() < MAX_NOTES).then(|| Text::new(note)));
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = &Source> {
        let northbound = self.routers.iter().map(|(source, _)| source);
        northbound.chain(self.bindings.iter().map(|(source, _)| source))
    }

    /// Adds what another file shows of this node. Of two copies of a database, the newer one counts.
    fn merge(&mut self, other: Self) {
        let newest = |node: &Self| node.sources().map(|source| source.at_ms).max();
        if newest(&other) >= newest(self) {
            self.steered.extend(other.steered);
        }
        other.notes.iter().for_each(|note| self.add_note(&**note));
        let older = [
            keep_newer(&mut self.routers, other.routers),
            keep_newer(&mut self.bindings, other.bindings),
        ];
        for path in older.into_iter().flatten() {
            self.add_note(format!(
                "{} is ignored: another copy is newer",
                path.display()
            ));
        }
    }
}

/// Returns the path of the copy that is dropped, unless both are of the same time.
fn keep_newer<T>(
    kept: &mut Option<(Source, T)>,
    mut other: Option<(Source, T)>,
) -> Option<PathBuf> {
    let time = |copy: &Option<(Source, T)>| copy.as_ref().map(|(source, _)| source.at_ms);
    if time(&other) > time(kept) {
        std::mem::swap(kept, &mut other);
    }
    let is_older = time(&other) < time(kept);
    other.filter(|_| is_older).map(|(source, _)| source.path)
}

impl Collector {
    /// Reads a file that is no archive. `is_named` says that the user has named this very file.
    pub(crate) fn read(&mut self, path: &Path, content: &mut dyn Read, is_named: bool) {
        let mut head = Vec::new();
        if let Err(error) = content.take(HEAD_BYTES).read_to_end(&mut head) {
            return self.failed(path, &error.into(), is_named);
        }
        let mut content = head.as_slice().chain(content);
        if is_database(&head) || is_named_like_database(path) || (is_named && head.is_empty()) {
            if let Err(error) = self.read_database(path, &mut content) {
                add_reason(&mut self.found.unread, path, error);
            }
        } else if let Some((folder, part)) = bundle::part(path) {
            let mut parts = self.bundles.remove(folder).unwrap_or_default();
            parts.add(part, content);
            if parts.is_whole() {
                self.finish_bundle(folder, parts);
            } else if parts.is_bundle() && self.bundles.len() < MAX_ITEMS {
                self.bundles.insert(folder.to_owned(), parts);
            }
        } else if let Some(bridge) = dumped_bridge(path) {
            let is_steered = text::is_steered(content).ok().flatten();
            let dump =
                is_steered.map(|is_steered| (path.to_owned(), bridge.to_owned(), is_steered));
            (self.dumps).extend(dump.filter(|_| self.dumps.len() < MAX_ITEMS));
        } else if is_named_like_archive(path) {
            self.failed(path, &Error::Damaged, is_named);
        } else {
            let mut hosts = BTreeMap::new();
            if let Err(error) = text::read_log(content, &mut hosts) {
                self.failed(path, &error.into(), is_named);
            }
            let logs = hosts
                .into_iter()
                .map(|(host, logged)| (host, path.to_owned(), logged));
            (self.found.logs).extend(logs.take(MAX_ITEMS.saturating_sub(self.found.logs.len())));
        }
    }

    /// Notes a file, folder or archive that could not be read to its end.
    pub(crate) fn failed(&mut self, path: &Path, error: &Error, is_named: bool) {
        if is_named || is_named_like_database(path) || is_named_like_archive(path) {
            add_reason(&mut self.found.unread, path, error);
        } else if !matches!(error, Error::Link) {
            // A sosreport has many links to the machine that it is unpacked on.
            add_reason(&mut self.found.unsearched, path, error);
        }
    }

    /// Notes a folder or archive that the user has named, and that has no file.
    pub(crate) fn has_no_files(&mut self, path: &Path) {
        add_reason(&mut self.found.unread, path, "it has no files");
    }

    fn read_database(&mut self, path: &Path, content: &mut dyn Read) -> anyhow::Result<()> {
        let file = DatabaseFile::open(content)?;
        let source = |contents: &Contents| Source {
            path: path.to_owned(),
            at_ms: contents.at_ms,
            is_cut_off: contents.is_cut_off,
        };
        let mut nodes = BTreeMap::<String, Node>::new();
        if file.name() == Database::Northbound.name() {
            let contents = file.read(&northbound::request())?;
            for (node, routers) in
                northbound::by_node(&contents.snapshot, &contents.snapshot, &mut self.names)
            {
                nodes.entry(node).or_default().routers = Some((source(&contents), routers));
            }
        } else if file.name() == Database::Southbound.name() {
            let contents = file.read(&southbound::request())?;
            for (node, bindings) in southbound::by_node(&contents.snapshot, &mut self.names) {
                nodes.entry(node).or_default().bindings = Some((source(&contents), bindings));
            }
        } else {
            return Ok(());
        }
        ensure!(
            !nodes.is_empty(),
            "it has no gateway router of OVN-Kubernetes"
        );
        (nodes.into_iter()).try_for_each(|(name, node)| self.add_node(&name, node))
    }

    fn add_node(&mut self, name: &str, node: Node) -> anyhow::Result<()> {
        let (nodes, name) = (&mut self.found.nodes, Text::new(name));
        let has_room = nodes.len() < MAX_ITEMS || nodes.contains_key(&name);
        ensure!(has_room, "the files have more than {MAX_ITEMS} nodes");
        nodes.entry(name).or_default().merge(node);
        Ok(())
    }

    fn finish_bundle(&mut self, folder: &Path, parts: bundle::Parts) {
        let node = parts.finish(folder, &mut self.names);
        if let Err(error) = node.and_then(|(name, node)| self.add_node(&name, node)) {
            add_reason(&mut self.found.unread, folder, error);
        }
    }

    /// Gives each log and dump of flows to its node.
    pub(crate) fn finish(mut self) -> Found {
        for (folder, parts) in std::mem::take(&mut self.bundles) {
            self.finish_bundle(&folder, parts);
        }
        let Found { nodes, logs, .. } = &mut self.found;
        for (path, bridge, is_steered) in self.dumps {
            if let Some(node) = owner(nodes, &path).and_then(|name| nodes.get_mut(&name)) {
                *node.steered.entry(bridge).or_default() |= is_steered;
            }
        }
        for (host, path, _) in logs.iter_mut() {
            // A journal has the host's name with or without its domain.
            let is_host = |node: &&Text| {
                host.as_ref().is_some_and(|host| {
                    node.split('.').next() == Some(host) || host.split('.').next() == Some(node)
                })
            };
            let exact = host.clone().filter(|host| nodes.contains_key(host));
            let node = exact.or_else(|| only(nodes.keys().filter(is_host)).cloned());
            let in_sosreport = || sosreport(path).and_then(|_| owner(nodes, path));
            *host = node
                .or_else(in_sosreport)
                .or(host.take())
                .or_else(|| owner(nodes, path));
        }
        logs.sort_by(|one, other| one.1.cmp(&other.1));
        self.found
    }
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// The top folder of the sosreport that has this log or output of a command.
fn sosreport(path: &Path) -> Option<&Path> {
    path.ancestors().find_map(|folder| match folder.parent() {
        Some(top) if folder.ends_with(SOS_COMMANDS) => Some(top),
        Some(var) if folder.ends_with("var/log") => var.parent(),
        _ => None,
    })
}

/// The one node whose databases are in the same sosreport as `path`, or else in the same folder.
fn owner(nodes: &BTreeMap<Text, Node>, path: &Path) -> Option<Text> {
    let top = sosreport(path);
    let is_beside = |source: &Source| match top {
        Some(top) => source.path.starts_with(top),
        None => source.path.parent() == path.parent(),
    };
    let owners = nodes
        .iter()
        .filter(|(_, node)| node.sources().any(is_beside));
    only(owners).map(|(name, _)| name.clone())
}

/// Keeps the first reason for each path.
fn add_reason(reasons: &mut BTreeMap<Text, Text>, path: &Path, reason: impl Display) {
    if reasons.len() < MAX_ITEMS {
        let entry = reasons.entry(Text::new(path.to_string_lossy()));
        entry.or_insert_with(|| Text::new(reason.to_string()));
    }
}

/// Whether the name of the file has one of these endings, apart from that of a compression.
fn has_ending(path: &Path, endings: &[&str]) -> bool {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    let compressions = [".gz", ".xz", ".zst", ".bz2"].iter();
    let name = compressions.fold(&*name, |name, ending| name.trim_end_matches(ending));
    let is_output = path.iter().any(|folder| folder == SOS_COMMANDS);
    !is_output && endings.iter().any(|ending| name.ends_with(ending))
}

fn is_named_like_database(path: &Path) -> bool {
    has_ending(
        path,
        &["_nbdb", "_sbdb", "nb_db.db", "sb_db.db", "nb.db", "sb.db"],
    )
}

fn is_named_like_archive(path: &Path) -> bool {
    has_ending(path, &[".tar", ".tgz", ".txz", ".zip", ".7z", ".rar"])
}

/// The bridge of a sosreport's file such as `ovs-ofctl_-O_OpenFlow13_dump-flows_br-ex`.
fn dumped_bridge(path: &Path) -> Option<&str> {
    let command = path.file_name()?.to_str()?.strip_prefix("ovs-ofctl_")?;
    let (_, bridge) = command.split_once("dump-flows_")?;
    // The flows of OVN are many, and say nothing of steering.
    (bridge != neighsteer_ovn::constants::DEFAULT_INTEGRATION_BRIDGE).then_some(bridge)
}

//! Scans a must-gather or sosreport for the inputs to `check --from`: OVN databases, logs, flow
//! dumps and neighsteer bundles.
//!
//! Files are streamed in arbitrary order, and only the data needed for the verdict is kept from
//! each. Databases are detected by content and attributed to a node using their gateway router
//! names.

mod bundle;
mod names;
mod node;
pub(crate) mod northbound;
mod obfuscation;
mod paths;
pub(crate) mod southbound;
pub(crate) mod text;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use neighsteer_bundles::{error::Error, integrity::DAMAGE_ADVICE};
use neighsteer_common::plain_file::text::{NotText, decoder};
use neighsteer_contract::text::Text;
use neighsteer_diagnosis::node_checks::Meters;
use neighsteer_ovn::model::rows::monitored::Database;
use neighsteer_ovsdb::file::{Contents, DatabaseFile, FileError, is_database};

pub(crate) use self::node::{Node, Source};
use self::{
    names::Interner,
    paths::{SOS_COMMANDS, dumped_bridge, is_named_like_archive, is_named_like_database},
    text::LogSummary,
};

/// Cap on the number of nodes and on every other collection. This is twice the node count
/// Kubernetes supports.
const MAX_ITEMS: usize = 10_000;
/// Number of leading bytes used to detect the file type.
const HEAD_BYTES: u64 = 512;

/// The resubmit limit messages that one host wrote to one log file.
pub(crate) struct HostLog {
    /// The node or host name, if known.
    pub(crate) host: Option<Text>,
    pub(crate) path: PathBuf,
    pub(crate) summary: LogSummary,
}

/// A bridge's flow dump in a sosreport.
struct FlowDump {
    path: PathBuf,
    bridge: String,
    is_steered: bool,
}

/// The data collected from all files.
#[derive(Default)]
pub(crate) struct CollectedData {
    pub(crate) nodes: BTreeMap<Text, Node>,
    pub(crate) logs: Vec<HostLog>,
    /// Errors for databases, bundles and archives that could not be read, keyed by path.
    pub(crate) read_errors: BTreeMap<Text, Text>,
    /// Errors for all other files that could not be searched, keyed by path.
    pub(crate) read_warnings: BTreeMap<Text, Text>,
}

/// Accumulates node data from a stream of files.
#[derive(Default)]
pub(crate) struct Collector {
    collected: CollectedData,
    /// Shares one copy of each name between all nodes.
    names: Interner,
    /// Partially read bundles, keyed by directory.
    bundles: BTreeMap<PathBuf, bundle::Parts>,
    dumps: Vec<FlowDump>,
    /// Nodes that have a Node object in a must-gather.
    node_object_names: BTreeSet<Text>,
    /// The most recent database in which an anonymising tool has replaced values with placeholders.
    /// Such obfuscation also corrupts any archives that contain the database.
    last_obfuscated: PathBuf,
    /// Unreadable archives, excluding any passed directly on the command line.
    unread_archives: BTreeSet<Text>,
}

impl Collector {
    /// How many nodes the files have described so far.
    pub(crate) fn node_count(&self) -> usize {
        self.collected.nodes.len()
    }

    /// Reads a non-archive file. `is_explicit` is set if the file was passed directly on the
    /// command line.
    pub(crate) fn add_file(&mut self, path: &Path, content: &mut dyn Read, is_explicit: bool) {
        let mut content = decoder(content);
        let mut head = Vec::new();
        if let Err(error) = content.by_ref().take(HEAD_BYTES).read_to_end(&mut head) {
            return self.record_failure(path, &error.into(), is_explicit);
        }

        // Reports have many binary files. Only one that should be text is worth a message.
        let must_be_text =
            is_explicit || is_named_like_database(path) || paths::listed_node(path).is_some();
        if must_be_text
            && text::is_binary(&head)
            && !is_database(&head)
            && !is_named_like_archive(path)
        {
            return add_reason(&mut self.collected.read_errors, path, NotText);
        }

        let mut content = head.as_slice().chain(content);
        if is_database(&head) || is_named_like_database(path) || (is_explicit && head.is_empty()) {
            self.add_database(path, &mut content, is_explicit);
        } else if let Some(node) = paths::listed_node(path) {
            if self.node_object_names.len() < MAX_ITEMS && !text::is_windows_node(content) {
                self.node_object_names.insert(Text::new(node));
            }
        } else if let Some((dir, part)) = bundle::split_part_path(path) {
            self.add_bundle_part(dir, part, content);
        } else if let Some(bridge) = dumped_bridge(path) {
            self.add_flow_dump(path, bridge, content);
        } else if is_named_like_archive(path) {
            let reason = if head.is_empty() {
                "it is empty; copy it again"
            } else {
                "it is not an archive: the download failed, or a shell's `>` corrupted it; copy \
                 it with `kubectl cp` or scp"
            };
            self.add_unread_archive(path, reason, is_explicit);
        } else {
            // Any other file may be a log.
            self.add_log(path, content, is_explicit);
        }
    }

    /// Adds one file to the bundle in `dir`, and processes the bundle once it is complete.
    fn add_bundle_part(&mut self, dir: &Path, part: String, content: impl Read) {
        let mut parts = self.bundles.remove(dir).unwrap_or_default();
        parts.add(part, content);
        if parts.is_complete() {
            self.finish_bundle(dir, parts);
        } else if !parts.is_empty() && self.bundles.len() < MAX_ITEMS {
            self.bundles.insert(dir.to_owned(), parts);
        }
    }

    fn add_flow_dump(&mut self, path: &Path, bridge: &str, content: impl Read) {
        match text::is_steered(content) {
            Ok(Some(is_steered)) if self.dumps.len() < MAX_ITEMS => self.dumps.push(FlowDump {
                path: path.to_owned(),
                bridge: bridge.to_owned(),
                is_steered,
            }),
            Err(error) if text::is_not_text(&error) => {
                add_reason(&mut self.collected.read_errors, path, NotText)
            }
            _ => {}
        }
    }

    fn add_log(&mut self, path: &Path, content: impl Read, is_explicit: bool) {
        let mut hosts = BTreeMap::new();
        match text::tally_log_messages(content, &mut hosts) {
            Err(error) if text::is_not_text(&error) => {
                add_reason(&mut self.collected.read_errors, path, NotText)
            }
            Err(error) => self.record_failure(path, &error.into(), is_explicit),
            Ok(()) => {}
        }
        let logs = hosts.into_iter().map(|(host, summary)| HostLog {
            host,
            path: path.to_owned(),
            summary,
        });
        let remaining = MAX_ITEMS.saturating_sub(self.collected.logs.len());
        self.collected.logs.extend(logs.take(remaining));
    }

    /// Records a file, directory or archive that could not be read completely.
    pub(crate) fn record_failure(&mut self, path: &Path, error: &Error, is_explicit: bool) {
        // Sosreports contain many symlinks that point into whichever machine they are extracted on.
        let is_sosreport = |dir: &Path| dir.join(SOS_COMMANDS).is_dir();
        if matches!(error, Error::Link) && path.ancestors().skip(1).any(is_sosreport) {
            return;
        }
        let is_archive_error =
            matches!(error, Error::CutOff | Error::NoEndMarker | Error::LargeZip);
        let sources = || self.collected.nodes.values().flat_map(Node::sources);
        let contains_node_data = || sources().any(|source| source.path.starts_with(path));
        let may_link_to_databases = || {
            matches!(error, Error::Link)
                && (path.is_dir() || (!path.exists() && paths::may_have_databases(path)))
        };

        // A failure that may hide a node's data is an error. Any other is a warning.
        if self.last_obfuscated.starts_with(path) {
            add_reason(&mut self.collected.read_errors, path, obfuscation::REASON);
        } else if is_named_like_archive(path) || is_archive_error {
            // Copying through a TTY rewrites line endings, which looks like any other corruption.
            let reason = match error {
                Error::Damaged | Error::CutOff => format!(
                    "it is damaged or cut off; {DAMAGE_ADVICE}, and run `kubectl exec` or ssh without -t"
                ),
                _ => error.to_string(),
            };
            self.add_unread_archive(path, reason, is_explicit);
        } else if is_explicit
            || is_named_like_database(path)
            || may_link_to_databases()
            || contains_node_data()
        {
            add_reason(&mut self.collected.read_errors, path, error);
        } else {
            add_reason(&mut self.collected.read_warnings, path, error);
        }
    }

    fn add_unread_archive(&mut self, path: &Path, reason: impl Display, is_explicit: bool) {
        add_reason(&mut self.collected.read_errors, path, reason);
        if !is_explicit && self.unread_archives.len() < MAX_ITEMS {
            self.unread_archives
                .insert(Text::new(path.to_string_lossy()));
        }
    }

    /// Records that a directory or archive passed on the command line is empty.
    pub(crate) fn record_empty(&mut self, path: &Path) {
        add_reason(&mut self.collected.read_errors, path, "it has no files");
    }

    fn add_database(&mut self, path: &Path, content: &mut dyn Read, is_explicit: bool) {
        // An unreadable backup or unrelated database is only a warning.
        let is_needed = is_explicit
            || is_named_like_database(path)
            || !(paths::is_named_like_backup_or_temp(path)
                || paths::is_named_like_other_database(path));
        // Keep the start of the file, to check it for obfuscation if parsing fails.
        let start = match obfuscation::read_start(content) {
            Ok(start) => start,
            // Report a needed database as if it had been passed explicitly.
            Err(error) => return self.record_failure(path, &error.into(), is_needed),
        };
        let file = DatabaseFile::open(start.as_slice().chain(content));
        let result = file
            .map_err(Into::into)
            .and_then(|file| self.read_database(path, file));
        let Err(error) = result else {
            return;
        };
        if !is_needed {
            add_reason(&mut self.collected.read_warnings, path, error);
        } else if obfuscation::has_placeholders(&start) {
            path.clone_into(&mut self.last_obfuscated);
            add_reason(&mut self.collected.read_errors, path, obfuscation::REASON);
        } else {
            // Other cleaning tools leave no placeholders, only wrong lengths and checksums.
            let reason = match error.downcast_ref() {
                Some(FileError::Damaged(record)) => {
                    format!("record {record} is damaged; {DAMAGE_ADVICE}")
                }
                Some(FileError::CutOff) => format!(
                    "it is cut off before the end of its first transaction; {DAMAGE_ADVICE}"
                ),
                _ => error.to_string(),
            };
            add_reason(&mut self.collected.read_errors, path, reason);
        }
    }

    fn read_database(&mut self, path: &Path, file: DatabaseFile<impl Read>) -> anyhow::Result<()> {
        let source = |contents: &Contents| Source {
            path: path.to_owned(),
            changed_at_ms: contents.at_ms,
            is_truncated: contents.is_cut_off,
        };
        let mut nodes = BTreeMap::<String, Node>::new();
        let is_cut_off = if file.name() == Database::Northbound.name() {
            let contents = file.read(&northbound::request())?;
            for (node, routers) in northbound::routers_by_node(
                &contents.snapshot,
                &Meters::from_snapshot(&contents.snapshot),
                &mut self.names,
            ) {
                nodes.entry(node).or_default().routers = Some((source(&contents), routers));
            }
            contents.is_cut_off
        } else if file.name() == Database::Southbound.name() {
            let contents = file.read(&southbound::request())?;
            for (node, bindings) in
                southbound::bindings_by_node(&contents.snapshot, &mut self.names)
            {
                nodes.entry(node).or_default().bindings = Some((source(&contents), bindings));
            }
            contents.is_cut_off
        } else {
            return Ok(());
        };
        let is_cut_off_early = nodes.is_empty() && is_cut_off;
        ensure!(
            !is_cut_off_early,
            "it is cut off before its first gateway router; copy it again"
        );
        ensure!(
            !nodes.is_empty(),
            "it contains no OVN-Kubernetes gateway router"
        );
        for (name, node) in nodes {
            self.add_node(&name, node)?;
        }
        Ok(())
    }

    fn add_node(&mut self, name: &str, node: Node) -> anyhow::Result<()> {
        let nodes = &mut self.collected.nodes;
        let name = Text::new(name);
        let has_room = nodes.len() < MAX_ITEMS || nodes.contains_key(&name);
        ensure!(has_room, "the files describe more than {MAX_ITEMS} nodes");
        nodes.entry(name).or_default().merge(node);
        Ok(())
    }

    fn finish_bundle(&mut self, dir: &Path, parts: bundle::Parts) {
        let node = parts.finish(dir, &mut self.names);
        if let Err(error) = node.and_then(|(name, node)| self.add_node(&name, node)) {
            add_reason(&mut self.collected.read_errors, dir, error);
        }
    }

    /// Attributes each log and flow dump to a node and returns the results.
    pub(crate) fn finish(mut self) -> CollectedData {
        for (dir, parts) in std::mem::take(&mut self.bundles) {
            if parts.is_bundle() {
                self.finish_bundle(&dir, parts);
            }
        }
        self.collected
            .downgrade_unrelated_failures(&self.unread_archives);
        // Add the nodes that have no databases, so that the report shows them as missing.
        if !self.collected.nodes.is_empty() {
            for node in self.node_object_names {
                self.collected.nodes.entry(node).or_default();
            }
        }

        let CollectedData { nodes, logs, .. } = &mut self.collected;
        for FlowDump {
            path,
            bridge,
            is_steered,
        } in self.dumps
        {
            if let Some(node) = colocated_node(nodes, &path).and_then(|name| nodes.get_mut(&name)) {
                *node.steered_by_bridge.entry(bridge).or_default() |= is_steered;
            }
        }

        for HostLog { host, path, .. } in logs.iter_mut() {
            *host = log_owner(nodes, host.take(), path);
        }
        logs.sort_by(|one, other| one.path.cmp(&other.path));
        self.collected
    }
}

impl CollectedData {
    /// Moves unrelated archives and obsolete databases from `read_errors` to `read_warnings`,
    /// since they don't contain node data.
    fn downgrade_unrelated_failures(&mut self, archives: &BTreeSet<Text>) {
        let sources = || {
            self.nodes
                .values()
                .flat_map(Node::sources)
                .map(|source| &*source.path)
        };
        // The roots of the must-gathers and sosreports that have yielded node data.
        let reports: BTreeSet<_> = sources().filter_map(paths::report_root).collect();
        let unrelated = self.read_errors.extract_if(.., |path, _| {
            let is_archive = archives.contains(path);
            let path = Path::new(&**path);
            if !is_archive {
                return sources().any(|source| paths::is_replaced_by(path, source));
            }
            // An archive is unrelated if it merely accompanies a report and shows no sign of
            // holding databases.
            let is_in_report = path.ancestors().any(|dir| reports.contains(dir));
            (is_in_report || paths::is_named_like_attachment(path))
                && !paths::may_have_databases(path)
                && !sources().any(|source| source.starts_with(path))
        });
        self.read_warnings.extend(unrelated);
    }
}

/// Returns the node that wrote a log, or the journal's hostname if no node matches.
fn log_owner(nodes: &BTreeMap<Text, Node>, host: Option<Text>, log: &Path) -> Option<Text> {
    let Some(host) = host else {
        return colocated_node(nodes, log).or_else(|| nearest_node(nodes, log));
    };
    if nodes.contains_key(&host) {
        return Some(host);
    }
    // Hostnames in the journal may or may not be fully qualified.
    let is_short_form = |short: &str, full: &str| full.split('.').next() == Some(short);
    let matching_nodes = nodes
        .keys()
        .filter(|node| is_short_form(&host, node) || is_short_form(node, &host));
    if let Some(node) = exactly_one(matching_nodes) {
        return Some(node.clone());
    }
    // In a sosreport, the log belongs to that report's node, whatever the hostname.
    if sosreport_root(log).is_some()
        && let Some(node) = colocated_node(nodes, log)
    {
        return Some(node);
    }
    Some(host)
}

fn exactly_one<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    if items.next().is_some() {
        return None;
    }
    Some(first)
}

/// Returns the root of the sosreport containing this log or command output.
fn sosreport_root(path: &Path) -> Option<&Path> {
    path.ancestors().find_map(|dir| match dir.parent() {
        Some(root) if dir.ends_with(SOS_COMMANDS) => Some(root),
        Some(var) if dir.ends_with("var/log") => var.parent(),
        _ => None,
    })
}

/// Returns the node whose databases are in the same sosreport as `path` (or, outside a sosreport,
/// the same directory), provided there is exactly one.
fn colocated_node(nodes: &BTreeMap<Text, Node>, path: &Path) -> Option<Text> {
    let root = sosreport_root(path);
    let is_in_same_place = |source: &Source| match root {
        Some(root) => source.path.starts_with(root),
        None => source.path.parent() == path.parent(),
    };
    let owners = nodes
        .iter()
        .filter(|(_, node)| node.sources().any(is_in_same_place));
    exactly_one(owners).map(|(name, _)| name.clone())
}

/// Attributes a log outside a sosreport to a node, using the closest ancestor directory that is
/// named after a node or contains databases.
fn nearest_node(nodes: &BTreeMap<Text, Node>, log: &Path) -> Option<Text> {
    if sosreport_root(log).is_some() {
        return None;
    }
    for dir in log.ancestors() {
        let mut owners = nodes
            .iter()
            .filter(|(name, node)| {
                let name: &str = name;
                dir.ends_with(name) || node.sources().any(|source| source.path.starts_with(dir))
            })
            .peekable();
        if owners.peek().is_some() {
            return exactly_one(owners).map(|(name, _)| name.clone());
        }
    }
    None
}

/// Records `reason` for `path` unless it already has one.
fn add_reason(reasons: &mut BTreeMap<Text, Text>, path: &Path, reason: impl Display) {
    if reasons.len() < MAX_ITEMS {
        let entry = reasons.entry(Text::new(path.to_string_lossy()));
        entry.or_insert_with(|| Text::new(reason.to_string()));
    }
}

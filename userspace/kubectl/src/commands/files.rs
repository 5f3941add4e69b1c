//! Implements `check --from`, which assesses nodes offline using a must-gather, a sosreport,
//! database files or bundles.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _, Read},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use neighsteer_bundles::{error::Error, input::Input, plain_files::PlainFiles};
use neighsteer_contract::{
    text::Text,
    words::{count, names as short_list},
};

use crate::{
    args::{Args, Format},
    files::{CollectedData, Collector, Node},
    merge::files::FilesReport,
    output::print,
};

/// Maximum number of paths listed in a warning, unless `-o wide` is used.
const MAX_PATHS: usize = 5;
/// A terminal that cannot show the spinner gets a line for the first node, and then at this step.
const NODES_PER_LINE: usize = 10;

/// Feeds the files under one input path to the collector, showing progress on the terminal.
struct PathReader<'a> {
    collector: &'a mut Collector,
    /// The `--from` path being read, or `-` for a pipe.
    root: &'a Path,
    /// All input paths, with symlinks resolved.
    canonical_inputs: &'a [PathBuf],
    progress: &'a ProgressBar,
    has_files: bool,
}

impl PlainFiles for PathReader<'_> {
    fn read(&mut self, path: &Path, content: &mut dyn Read) {
        self.has_files = true;
        let name = Text::new(path.file_name().unwrap_or_default().to_string_lossy());
        let nodes_before = self.collector.node_count();
        self.progress
            .set_message(format!("{}, {name}", count(nodes_before, "node")));
        let mut content = self.progress.wrap_read(content);
        let is_explicit = path == self.root;
        self.collector.add_file(path, &mut content, is_explicit);

        // indicatif draws nothing if TERM is `dumb` or not set.
        let nodes = self.collector.node_count();
        if nodes.div_ceil(NODES_PER_LINE) > nodes_before.div_ceil(NODES_PER_LINE)
            && self.progress.is_hidden()
            && io::stderr().is_terminal()
        {
            eprintln!("reading: {} so far", count(nodes, "node"));
        }
    }

    fn failed(&mut self, path: &Path, error: Error) {
        self.has_files = true;
        let is_under_input = |target: PathBuf| {
            self.canonical_inputs
                .iter()
                .any(|input| target.starts_with(input))
        };
        // A symlink to another input is harmless, because its target is read anyway.
        let is_link_to_input =
            matches!(error, Error::Link) && path.canonicalize().is_ok_and(is_under_input);
        if !is_link_to_input {
            let is_explicit = path == self.root;
            self.collector.record_failure(path, &error, is_explicit);
        }
    }
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    ensure!(
        args.selection.node_selector.is_none(),
        "a database has no labels: choose nodes with --node"
    );
    let mut collected = collect_files(args)?;
    print_skipped_paths("warning: not searched", &collected.read_warnings, args);
    if collected.nodes.is_empty() {
        // Before failing, list the logs that were found and the files that could not be read.
        let (report, _) = FilesReport::new(collected);
        let is_wide = true;
        for line in report.other_logs_and_unread_sections(is_wide) {
            eprintln!("{line}");
        }
        let paths = short_list(args.from.iter().map(|path| path.display()));
        bail!(
            "no node can be assessed: {paths} contains no readable OVN database or bundle. \
             Pass a must-gather with network_logs, a sosreport, or a node's ovnnb_db.db and \
             ovnsb_db.db"
        );
    }

    retain_selected_nodes(&mut collected, args)?;
    print(args.output, FilesReport::new(collected))
}

/// Reads every `--from` path, showing progress on the terminal.
fn collect_files(args: &Args) -> anyhow::Result<CollectedData> {
    let inputs = args
        .from
        .iter()
        .map(|path| {
            let input =
                Input::open(path).with_context(|| format!("cannot read {}", path.display()));
            Ok((path, input?))
        })
        .collect::<anyhow::Result<Vec<_>>>()?;

    let style = ProgressStyle::with_template("{spinner} {bytes} read ({elapsed}) {wide_msg}")?;
    let progress = &ProgressBar::new_spinner().with_style(style);
    progress.enable_steady_tick(Duration::from_millis(120));
    let mut collector = Collector::default();
    let canonical_inputs = &args
        .from
        .iter()
        .filter_map(|path| path.canonicalize().ok())
        .collect::<Vec<_>>();
    for (path, input) in inputs {
        let mut reader = PathReader {
            collector: &mut collector,
            root: if input.piped_bytes().is_some() {
                Path::new("-")
            } else {
                path
            },
            canonical_inputs,
            progress,
            has_files: false,
        };
        input.each_file(&mut reader);
        if !reader.has_files {
            collector.record_empty(path);
        }
    }
    progress.finish_and_clear();

    Ok(collector.finish())
}

/// Drops everything unrelated to the nodes selected with `--node`, if any.
fn retain_selected_nodes(collected: &mut CollectedData, args: &Args) -> anyhow::Result<()> {
    let selected_nodes: Vec<_> = args.selection.nodes.iter().map(Text::new).collect();
    if selected_nodes.is_empty() {
        return Ok(());
    }

    let missing = selected_nodes
        .iter()
        .filter(|node| !collected.nodes.contains_key(node));
    let missing = short_list(missing);
    if !missing.is_empty() {
        print_skipped_paths("not read", &collected.read_errors, args);
        bail!("the files contain no readable database for {missing}");
    }
    collected
        .nodes
        .retain(|node, _| selected_nodes.contains(node));
    // Keep logs whose node is unknown: they may belong to a selected node.
    collected.logs.retain(|log| {
        log.host
            .as_ref()
            .is_none_or(|node| selected_nodes.contains(node))
    });
    // Unreadable files can't be attributed to a node. If the selected nodes are complete, only
    // report the archives their databases came from, since those may also have contained their
    // logs.
    if collected
        .nodes
        .values()
        .all(|node| node.database_problem().is_none())
    {
        let sources = || collected.nodes.values().flat_map(Node::sources);
        collected
            .read_errors
            .retain(|path, _| sources().any(|source| source.path.starts_with(&**path)));
    }
    Ok(())
}

fn print_skipped_paths(label: &str, reasons: &BTreeMap<Text, Text>, args: &Args) {
    let limit = if matches!(args.output, Some(Format::Wide)) {
        usize::MAX
    } else {
        MAX_PATHS
    };
    for (path, reason) in reasons.iter().take(limit) {
        eprintln!("{label}: {path}: {reason}");
    }
    let more = reasons.len().saturating_sub(limit);
    if more > 0 {
        eprintln!("{label}: {more} more, which `-o wide` lists");
    }
}

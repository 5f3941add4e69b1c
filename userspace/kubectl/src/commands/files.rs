//! Implements `check --from`, which assesses nodes offline using a must-gather, a sosreport,
//! database files or bundles.

use std::{
    collections::BTreeMap,
    io::Read,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use neighsteer_bundles::{Error, Input, PlainFiles};

use crate::{
    args::{Args, Format},
    files::{CollectedData, Collector, Node},
    merge::files::FilesReport,
    output::print,
    text::{Text, names},
};

/// Maximum number of paths listed in a warning, unless `-o wide` is used.
const MAX_PATHS: usize = 5;

/// Feeds the files under one input path to the collector, showing progress on the terminal.
struct PathReader<'a> {
    collector: &'a mut Collector,
    root: &'a Path,
    /// All input paths, with symlinks resolved.
    roots: &'a [PathBuf],
    progress: &'a ProgressBar,
    has_files: bool,
}

impl PlainFiles for PathReader<'_> {
    fn read(&mut self, path: &Path, content: &mut dyn Read) {
        self.has_files = true;
        let name = Text::new(path.file_name().unwrap_or_default().to_string_lossy());
        self.progress.set_message(name.to_string());
        let mut content = self.progress.wrap_read(content);
        self.collector
            .add_file(path, &mut content, path == self.root);
    }

    fn failed(&mut self, path: &Path, error: Error) {
        self.has_files = true;
        let is_under_root =
            |target: PathBuf| self.roots.iter().any(|root| target.starts_with(root));
        if !(matches!(error, Error::Link) && path.canonicalize().is_ok_and(is_under_root)) {
            self.collector
                .record_failure(path, &error, path == self.root);
        }
    }
}

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    ensure!(
        args.selection.node_selector.is_none(),
        "a database has no labels: choose nodes with --node"
    );
    let mut found = collect_files(args)?;
    print_skipped_paths("warning: not searched", &found.unsearched_paths, args);
    if found.nodes.is_empty() {
        let (report, _) = FilesReport::new(found);
        for line in report.other_logs_and_unread_sections(true) {
            eprintln!("{line}");
        }
        let paths = names(args.from.iter().map(|path| path.display()), false);
        bail!(
            "no node can be judged: {paths} contains no readable OVN database or bundle. Pass \
             a must-gather with network_logs, a sosreport, or a node's ovnnb_db.db and \
             ovnsb_db.db"
        );
    }

    retain_selected_nodes(&mut found, args)?;
    print(args.output, FilesReport::new(found))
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
    let roots = &args
        .from
        .iter()
        .flat_map(|path| path.canonicalize())
        .collect::<Vec<_>>();
    for (path, input) in inputs {
        let mut reader = PathReader {
            collector: &mut collector,
            root: if input.piped_bytes().is_some() {
                Path::new("-")
            } else {
                path
            },
            roots,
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
fn retain_selected_nodes(found: &mut CollectedData, args: &Args) -> anyhow::Result<()> {
    let selected_nodes: Vec<_> = args.selection.nodes.iter().map(Text::new).collect();
    if selected_nodes.is_empty() {
        return Ok(());
    }

    let missing = selected_nodes
        .iter()
        .filter(|node| !found.nodes.contains_key(node));
    let missing = names(missing, false);
    if !missing.is_empty() {
        print_skipped_paths("not read", &found.unread_paths, args);
        bail!("the files have no readable database for {missing}");
    }
    found.nodes.retain(|node, _| selected_nodes.contains(node));
    // Keep logs whose node is unknown: they may belong to a selected node.
    found.logs.retain(|log| {
        log.host
            .as_ref()
            .is_none_or(|node| selected_nodes.contains(node))
    });
    // Unreadable files can't be attributed to a node. If the selected nodes are complete, only
    // report the archives their databases came from, since those may also have contained their
    // logs.
    if found
        .nodes
        .values()
        .all(|node| node.database_problem().is_none())
    {
        let sources = || found.nodes.values().flat_map(Node::sources);
        found
            .unread_paths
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

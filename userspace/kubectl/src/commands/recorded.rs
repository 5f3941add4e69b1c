//! Implements `--from`, which runs commands against saved bundles in a directory or archive instead
//! of a live cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    ffi::OsString,
    io::Write as _,
    path::{Path, PathBuf},
    process::{self, ExitCode, Stdio},
};

use anyhow::{Context as _, bail, ensure};
use neighsteer_bundles::{format::FORMAT, input::Input, search::BundleInfo};
use neighsteer_contract::{
    audit::Audit,
    bindings::Bindings,
    incidents::Incidents,
    lists::List,
    neighbors::{AddressOrMac, Neighbor},
    text::Text,
    why as contract,
    words::names as short_list,
};
use serde::de::DeserializeOwned;

use super::neighbors::MAX_ADDRESSES;
use crate::{
    api::{Error, Exit, invalid_response},
    args::{Args, Command, Why},
    clock::now_ms,
    merge::{
        Coverage, Report,
        audit::AuditReport,
        bindings::BindingsReport,
        caveats, incidents, neighbors,
        owners::Owners,
        status::{NodeStatus, StatusReport},
        why::WhyReport,
    },
    node_health::StatusAnswer,
    output::print,
    text::{age, full_list},
};

/// The exit code of a command that has failed.
const EXIT_ERROR: u8 = 2;

/// The selected bundles, one per node.
struct BundleSet {
    input: Input,
    bundles: BTreeMap<Text, BundleInfo>,
    /// Errors for bundles that are too damaged to identify their node, keyed by path. Empty if the
    /// user selected specific nodes.
    unidentified_bundles: BTreeMap<Text, Text>,
}

pub(super) fn run(args: &Args, path: &Path) -> anyhow::Result<ExitCode> {
    ensure!(
        args.selection.node_selector.is_none(),
        "a bundle has no labels: choose nodes with --node"
    );
    let open_bundles = || {
        BundleSet::open(path, &args.selection.nodes)
            .with_context(|| format!("cannot read {}", path.display()))
    };
    let format = args.output;
    match &args.command {
        Command::Status { wait: Some(_) } => bail!("a bundle does not change: remove --wait"),
        Command::Status { wait: None } => print(format, open_bundles()?.status()),
        Command::Incidents { all } => print(format, open_bundles()?.incidents(*all)),
        Command::Neighbors { wanted } => print(format, open_bundles()?.neighbors(*wanted)),
        Command::Audit(audit) => print(format, open_bundles()?.audit(&audit.arguments("audit"))?),
        Command::Bindings(flags) => print(
            format,
            open_bundles()?.bindings(&flags.arguments("bindings"))?,
        ),
        Command::Why(why) => print(format, open_bundles()?.why(why, args.pod_namespace())?),
        _ => bail!("--from supports status, incidents, neighbors, check, audit, bindings and why"),
    }
}

impl BundleSet {
    fn open(path: &Path, nodes: &[String]) -> anyhow::Result<Self> {
        let input = Input::open(path)?;
        let search = input.search()?;
        for failure in search.failures {
            let failure = Text::new(failure.to_string());
            eprintln!("warning: cannot search for bundles: {failure}");
        }

        let mut bundles = BTreeMap::<Text, BundleInfo>::new();
        for bundle in search.bundles {
            if !nodes.is_empty() && !nodes.contains(&bundle.node) {
                continue;
            }
            let node = Text::new(&bundle.node);
            if let Some(other) = bundles.get(&node) {
                let paths = full_list([other, &bundle].map(|bundle| bundle.path.display()));
                bail!(
                    "there are several bundles for {node}: choose one with --from, such as {paths}"
                );
            }
            bundles.insert(node, bundle);
        }
        let missing = nodes.iter().map(Text::new);
        let missing = short_list(missing.filter(|node| !bundles.contains_key(node)));
        ensure!(missing.is_empty(), "there is no bundle for {missing}");

        let mut unidentified_bundles = BTreeMap::new();
        if nodes.is_empty() {
            let damaged_bundles = search.lost;
            for (path, reason) in damaged_bundles {
                unidentified_bundles.insert(Text::new(path.to_string_lossy()), Text::new(reason));
            }
        }
        Ok(Self {
            input,
            bundles,
            unidentified_bundles,
        })
    }

    /// Returns the initial coverage, in which each unidentifiable bundle is treated as an
    /// unresponsive node.
    fn initial_coverage(&self) -> Coverage {
        Coverage {
            unanswered: self.unidentified_bundles.clone(),
            ..Coverage::default()
        }
    }

    /// Returns the newest bundle's timestamp in ms since the epoch. Ages are reported relative to
    /// it.
    fn newest_at_ms(&self) -> i64 {
        self.bundles
            .values()
            .map(|bundle| bundle.at_ms)
            .max()
            .unwrap_or_default()
    }

    /// Parses the JSON file `part` from each bundle and passes it to `merge`, which returns any
    /// caveats for that node.
    fn parse_each<T: DeserializeOwned>(
        &self,
        part: &str,
        mut merge: impl FnMut(&Text, T) -> Vec<Text>,
    ) -> Coverage {
        let mut coverage = self.initial_coverage();
        let is_readable = |bundle: &&BundleInfo| bundle.format <= FORMAT && !bundle.is_damaged;
        // Start with every node marked as unanswered, and clear the mark once its part is parsed.
        for (node, bundle) in &self.bundles {
            let reason = if is_readable(&bundle) {
                format!("its bundle lacks {part}: no agent answered when it was recorded")
            } else if bundle.is_damaged {
                "its bundle is damaged or cut off; copy it again".to_owned()
            } else {
                format!(
                    "its bundle has format {}: use a newer plugin",
                    bundle.format
                )
            };
            coverage.unanswered.insert(node.clone(), Text::new(reason));
        }

        let readable = self.bundles.values().filter(is_readable);
        let now_ms = now_ms();
        self.input.read_part(readable, part, |bundle, bytes| {
            let node = Text::new(&bundle.node);
            let bytes =
                bytes.map_err(|error| Error::other(format!("its bundle was rejected: {error}")));
            match bytes.and_then(|bytes| serde_json::from_slice(&bytes).map_err(invalid_response)) {
                Ok(answer) => {
                    let ago = age(now_ms, bundle.at_ms);
                    let caveat =
                        format!("recorded {ago}; a bundle cannot show what has changed since");
                    coverage.add_caveats(&node, [Text::new(caveat)]);
                    coverage.add_caveats(&node, merge(&node, answer));
                    coverage.unanswered.remove(&node);
                    coverage.answered += 1;
                }
                Err(error) => {
                    coverage
                        .unanswered
                        .insert(node, Text::new(error.to_string()));
                }
            }
        });
        coverage
    }

    fn status(&self) -> (StatusReport, Coverage) {
        let mut report = StatusReport::default();
        let coverage = self.parse_each("agent/status.json", |node, answer: StatusAnswer| {
            let caveats = caveats::for_status(&answer.status);
            // A bundle records neither the agent's pod nor its image.
            let status = NodeStatus::new(node, answer, Text::new("-"), Text::new("-"));
            report.nodes.insert(node.clone(), status);
            caveats
        });
        (report, coverage)
    }

    fn incidents(&self, include_resolved: bool) -> (impl Report + use<>, Coverage) {
        let mut merger = incidents::Merger::new(include_resolved);
        let coverage = self.parse_each("agent/incidents.json", |node, answer: Incidents| {
            let caveats = caveats::for_incidents(&answer);
            merger.add(node, answer);
            caveats
        });
        (merger.finish(self.newest_at_ms()), coverage)
    }

    fn neighbors(&self, wanted: AddressOrMac) -> (impl Report + use<>, Coverage) {
        const PART: &str = "agent/neighbors.json";
        // The first pass finds the matching addresses. The second compares them across nodes.
        let mut addresses = BTreeSet::new();
        self.parse_each(PART, |_, entries: Vec<Neighbor>| {
            let entries = entries.iter().filter(|entry| wanted.matches(entry));
            addresses.extend(entries.map(|entry| entry.address));
            Vec::new()
        });
        let mut addresses = addresses.into_iter();
        let targets: Vec<_> = addresses.by_ref().take(MAX_ADDRESSES).collect();

        let mut merger = neighbors::Merger::default();
        let coverage = self.parse_each(PART, |node, mut entries: Vec<Neighbor>| {
            entries.retain(|entry| targets.contains(&entry.address));
            let caveats = entries.iter().filter_map(caveats::for_neighbor).collect();
            merger.add(node, entries);
            caveats
        });
        let mut report = merger.finish(wanted, &Owners::default(), self.newest_at_ms());
        // The addresses beyond the limit are listed, but not compared.
        report.more_addresses = addresses.collect();
        (report, coverage)
    }

    fn audit(&self, arguments: &[&str]) -> anyhow::Result<(AuditReport, Coverage)> {
        let mut report = AuditReport::default();
        let coverage = self.run_on_each(
            arguments,
            |node, List(audits): List<Audit>, code, coverage| {
                coverage.add_caveats(node, audits.iter().filter_map(caveats::for_audit));
                report.add(node, audits, code);
            },
        )?;
        Ok((report, coverage))
    }

    fn bindings(&self, arguments: &[&str]) -> anyhow::Result<(BindingsReport, Coverage)> {
        let mut report = BindingsReport::default();
        let coverage =
            self.run_on_each(arguments, |node, List(bridges): List<Bindings>, code, _| {
                report.add(node, bridges, code);
            })?;
        Ok((report, coverage))
    }

    /// Runs `neighsteer` on each bundle and passes the output and exit code to `merge`.
    fn run_on_each<T: DeserializeOwned>(
        &self,
        arguments: &[&str],
        mut merge: impl FnMut(&Text, T, u8, &mut Coverage),
    ) -> anyhow::Result<Coverage> {
        let mut coverage = self.initial_coverage();
        for (node, bundle) in &self.bundles {
            let (stdout, exit) = run_neighsteer(arguments, &self.input, bundle)?;
            coverage.add_caveats(node, exit.warnings());
            match exit.with_output(serde_json::from_slice(&stdout)) {
                Ok((answer, code)) => {
                    coverage.answered += 1;
                    merge(node, answer, code, &mut coverage);
                }
                Err(error) => {
                    let reason = Text::new(error.to_string());
                    coverage.unanswered.insert(node.clone(), reason);
                }
            }
        }
        Ok(coverage)
    }

    fn why(&self, args: &Why, namespace: Option<&str>) -> anyhow::Result<(WhyReport, Coverage)> {
        let bundles: Vec<_> = self.bundles.iter().collect();
        let [(node, bundle)] = bundles[..] else {
            let nodes = full_list(self.bundles.keys());
            bail!("there are bundles for {nodes}: name the pod's node with --node");
        };
        let pod = match namespace {
            Some(namespace) if !args.pod.contains('/') => format!("{namespace}/{}", args.pod),
            _ => args.pod.clone(),
        };
        let (stdout, exit) = run_neighsteer(
            &["why", &pod, &args.address.to_string()],
            &self.input,
            bundle,
        )?;
        let (why, _) = exit.with_output::<contract::Why>(serde_json::from_slice(&stdout))?;
        let mut coverage = Coverage {
            answered: 1,
            ..Coverage::default()
        };
        coverage.add_caveats(node, exit.warnings());
        // Nothing can be probed from a bundle, and no other nodes are compared.
        let passive_args = Why {
            passive: true,
            ..args.clone()
        };
        let report = WhyReport::new(
            &passive_args,
            Text::new(pod),
            node.clone(),
            why.into(),
            BTreeMap::new(),
        );
        Ok((report, coverage))
    }
}

/// Runs the local `neighsteer` binary with `--from` on one bundle and returns its JSON output and
/// exit status. This is needed because the plugin cannot analyse rows and flows itself.
fn run_neighsteer(
    arguments: &[&str],
    input: &Input,
    bundle: &BundleInfo,
) -> anyhow::Result<(Vec<u8>, Exit)> {
    // Prefer the binary next to the plugin, and fall back to PATH.
    let program = env::current_exe()
        .map(|plugin| plugin.with_file_name("neighsteer"))
        .ok()
        .filter(|program| program.is_file());
    let mut command = process::Command::new(program.unwrap_or_else(|| PathBuf::from("neighsteer")));
    let mut from = OsString::from("--from=");
    from.push(&bundle.path);
    command.args(arguments).args(["--output", "json"]).arg(from);
    // If we consumed a pipe, replay its bytes to the child. Otherwise inherit stdin, since the path
    // may be /dev/stdin redirected from a file.
    command.stdin(if input.piped_bytes().is_some() {
        Stdio::piped()
    } else {
        Stdio::inherit()
    });
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("with --from, this command needs the Linux-only program `neighsteer` in PATH")?;
    if let Some(mut stdin) = child.stdin.take()
        && let Some(bytes) = input.piped_bytes()
    {
        // The child reads all its input before printing, so this can't deadlock. If it exits early,
        // its exit code and stderr will explain why.
        let _ = stdin.write_all(bytes);
    }
    let output = child.wait_with_output()?;
    let code = output.status.code().and_then(|code| code.try_into().ok());
    // A child that was killed by a signal has no code.
    Ok((
        output.stdout,
        Exit::new(code.unwrap_or(EXIT_ERROR), output.stderr),
    ))
}

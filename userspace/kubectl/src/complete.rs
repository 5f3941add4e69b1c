//! Shell completion. kubectl runs `kubectl_complete-neighsteer` with the words typed so far and
//! expects output in Cobra's format: one candidate per line, followed by a numeric directive for
//! the shell.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use clap::{Arg, Command, CommandFactory as _, Parser as _};
use neighsteer_contract::text::Text;
use tokio::time::timeout;

use crate::{
    api::{
        Api, Query, kubeconfig,
        objects::{NODES, Object},
    },
    args::{Args, is_kubernetes_name},
    line::CommandLine,
};

/// Passed as the first argument when `kubectl_complete-neighsteer` invokes the plugin.
pub(crate) const SUBCOMMAND: &str = "__complete";
// Cobra directives that control whether the shell also completes file names.
const DIRECTIVE_COMPLETE_FILES: u8 = 0;
const DIRECTIVE_NO_FILES: u8 = 4;
/// API server timeout, kept short because the user is waiting at a prompt.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prints the candidates for the last word.
pub(crate) async fn run(words: &[String]) {
    let mut root = Args::command();
    root.build();
    let (word, preceding_words) = match words.split_last() {
        Some((last, preceding)) => (last.as_str(), preceding),
        None => ("", words),
    };
    let line = CommandLine::scan(&root, preceding_words);

    // Work out which argument the word is a value for, if any, and how much of it has been typed.
    let pending_argument = if let Some(flag) = line.pending_flag {
        // `--flag val`
        Some((flag, word))
    } else if let Some((flag, Some(value))) = line.parse_flag(word) {
        // `--flag=val`
        Some((flag, value))
    } else if word.starts_with('-') {
        None
    } else {
        line.command
            .get_positionals()
            .nth(line.positional_count)
            .map(|argument| (argument, word))
    };
    let (candidates, partial_word) = match pending_argument {
        Some((argument, partial_word)) => {
            let values = timeout(
                TIMEOUT,
                value_candidates(argument, partial_word, &line.globals),
            )
            .await;
            // Offer nothing if the lookup timed out or failed.
            (values.ok().flatten().unwrap_or_default(), partial_word)
        }
        None if word.starts_with('-') => (flag_candidates(line.command), word),
        None => (subcommand_candidates(line.command), word),
    };

    let value_names = pending_argument.and_then(|(argument, _)| argument.get_value_names());
    let is_path = |name: &clap::builder::Str| ["FILE", "FOLDER", "PATH"].contains(&name.as_str());
    let directive = if value_names.is_some_and(|value_names| value_names.iter().any(is_path)) {
        DIRECTIVE_COMPLETE_FILES
    } else {
        DIRECTIVE_NO_FILES
    };
    let mut lines: Vec<_> = candidates
        .into_iter()
        .filter(|text| text.starts_with(partial_word))
        .collect();
    lines.push(format!(":{directive}\n"));
    // Ignore write errors, as the shell may have stopped reading.
    let _ = io::stdout().write_all(lines.join("\n").as_bytes());
}

/// Returns the visible flags, each followed by a tab and its help text.
fn flag_candidates(command: &Command) -> Vec<String> {
    command
        .get_arguments()
        .filter(|flag| !flag.is_hide_set())
        .filter_map(|flag| {
            let help = flag.get_help().map(ToString::to_string);
            Some(format!(
                "--{}\t{}",
                flag.get_long()?,
                help.unwrap_or_default()
            ))
        })
        .collect()
}

/// Returns the subcommands, each followed by a tab and its help text.
fn subcommand_candidates(command: &Command) -> Vec<String> {
    command
        .get_subcommands()
        .map(|subcommand| {
            let help = subcommand.get_about().map(ToString::to_string);
            format!("{}\t{}", subcommand.get_name(), help.unwrap_or_default())
        })
        .collect()
}

/// Returns candidate values for an argument, or `None` if the kubeconfig or cluster lookup fails.
/// `partial_word` is only used to extract a pod's `NAMESPACE/` prefix, not to filter the results.
async fn value_candidates(
    argument: &Arg,
    partial_word: &str,
    globals: &[String],
) -> Option<Vec<String>> {
    // Parse the global flags with a placeholder program name and subcommand.
    let words = ["", "status"]
        .into_iter()
        .chain(globals.iter().map(String::as_str));
    let mut args = Args::try_parse_from(words).ok()?;
    args.access.treat_empty_flags_as_unset();
    let read_kubeconfig = || kubeconfig::read(&args.access).ok();
    let api = || Api::new(&args.access, TIMEOUT).ok();
    let names: Vec<String> = match argument.get_id().as_str() {
        "context" => read_kubeconfig()?
            .contexts
            .into_iter()
            .map(|entry| entry.name)
            .collect::<Vec<_>>(),
        "cluster" => read_kubeconfig()?
            .clusters
            .into_iter()
            .map(|entry| entry.name)
            .collect::<Vec<_>>(),
        "user" => read_kubeconfig()?
            .auth_infos
            .into_iter()
            .map(|entry| entry.name)
            .collect::<Vec<_>>(),
        "nodes" => list_names(&api()?, NODES).await?,
        "namespace" | "agent_namespace" => list_names(&api()?, "/api/v1/namespaces").await?,
        "pod" => {
            let api = api()?;
            let typed_namespace = partial_word.split_once('/').map(|(namespace, _)| namespace);
            let namespace = typed_namespace
                .or(args.pod_namespace())
                .unwrap_or(api.default_namespace());
            if !is_kubernetes_name(namespace) {
                return None;
            }
            let pods = list_names(&api, &format!("/api/v1/namespaces/{namespace}/pods")).await?;
            let prefix = typed_namespace
                .map(|namespace| format!("{namespace}/"))
                .unwrap_or_default();
            pods.iter()
                .map(|pod| format!("{prefix}{pod}"))
                .collect::<Vec<_>>()
        }
        _ => {
            let values = argument.get_possible_values();
            values
                .iter()
                .map(|value| value.get_name().to_owned())
                .collect::<Vec<_>>()
        }
    };
    // `Text` makes the names safe to print on a terminal.
    Some(
        names
            .iter()
            .map(|name| Text::new(name).to_string())
            .collect(),
    )
}

async fn list_names(api: &Api, path: &str) -> Option<Vec<String>> {
    let query = Query {
        path,
        selector: None,
        only_metadata: true,
    };
    let mut names = Vec::new();
    api.list(query, |object: Object| {
        names.push(object.metadata.name.to_string());
    })
    .await
    .ok()?;
    // Some shells evaluate candidates, so drop anything that isn't a plain name.
    names.retain(|name| is_kubernetes_name(name));
    Some(names)
}

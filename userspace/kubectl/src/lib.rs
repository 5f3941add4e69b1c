//! The `kubectl neighsteer` plugin, which runs agent commands on every node and merges their
//! output.
//!
//! `api` talks to the API server, `fleet` queries agents concurrently, and `files` reads
//! must-gathers. `merge` builds reports without doing any I/O, and `commands` ties everything
//! together. The agents' JSON types live in the `neighsteer-contract` crate.

mod api;
mod args;
mod clock;
mod commands;
mod complete;
mod files;
mod fleet;
mod line;
mod merge;
mod node_health;
mod output;
mod text;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

/// Runs the plugin with the current process's arguments. `commit` is the one it was built from.
#[must_use]
pub fn run(commit: Option<&str>) -> ExitCode {
    let words: Vec<_> = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let command = async {
        match words.split_first() {
            Some((first, words)) if first == complete::SUBCOMMAND => {
                complete::run(words).await;
                Ok(ExitCode::SUCCESS)
            }
            _ => commands::run(&parse(commit, &words), commit).await,
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(anyhow::Error::from);
    let result = runtime.and_then(|runtime| {
        let result = runtime.block_on(command);
        // Don't let a hung DNS lookup keep the process alive past the deadline.
        runtime.shutdown_background();
        result
    });
    result.unwrap_or_else(|error| {
        eprintln!(
            "error: {}",
            neighsteer_contract::text::Text::new(format!("{error:#}"))
        );
        ExitCode::from(2)
    })
}

/// Parses the process arguments, which are also passed in as `words`. Exits on `--help`,
/// `--version` or a usage error.
fn parse(commit: Option<&str>, words: &[String]) -> args::Args {
    let mut root = args::Args::command().version(commands::version::short(commit));
    root.build();
    let mut arguments: Vec<_> = std::env::args_os().collect();
    // If a repeatable flag appears on both sides of the subcommand, clap drops the earlier values.
    // Work around this by moving the subcommand to the front.
    let line = line::CommandLine::scan(&root, words);
    if let Some(index) = line.command_index {
        let follows_only_global_flags = words.get(..index) == line.globals.get(..index);
        // Unlike `words`, `arguments` starts with the program name.
        if follows_only_global_flags
            && let Some(flags_and_command) = arguments.get_mut(1..=index + 1)
        {
            flags_and_command.rotate_right(1);
        }
    }
    let matches = root.get_matches_from(arguments);
    let mut args = args::Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    args.access.treat_empty_flags_as_unset();
    args
}

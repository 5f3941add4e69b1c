//! `kubectl neighsteer`: runs the agent's commands in the pods of all nodes, and merges their output.
//!
//! `api` sends requests to the API server, `fleet` queries many agents at once, and `files` reads a must-gather.
//! `merge` builds the reports without any I/O, and `commands` connects these modules. The crate `neighsteer-contract`
//! declares the agents' JSON.

mod api;
mod args;
mod clock;
mod commands;
mod complete;
mod files;
mod fleet;
mod line;
mod merge;
mod older_agents;
mod output;
mod text;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

/// Runs the command line of this process.
#[must_use]
pub fn run() -> ExitCode {
    run_of(None)
}

/// [`run`], for a program that knows the commit that it was built from.
#[doc(hidden)]
#[must_use]
pub fn run_of(commit: Option<&str>) -> ExitCode {
    let words = std::env::args_os().skip(1);
    let words: Vec<_> = words
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    let command = async {
        match words.split_first() {
            Some((first, words)) if first == complete::WORD => {
                complete::run(words).await;
                Ok(ExitCode::SUCCESS)
            }
            _ => commands::run(&parse(commit, &words), commit).await,
        }
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().map_err(anyhow::Error::from);
    let result = runtime.and_then(|runtime| {
        let result = runtime.block_on(command);
        // A name lookup that hangs must not outlast the deadline.
        runtime.shutdown_background();
        result
    });
    result.unwrap_or_else(|error| {
        eprintln!("error: {}", text::Text::new(format!("{error:#}")));
        ExitCode::from(2)
    })
}

/// Parses the command line of this process, whose arguments are `words`. Exits after `--help`, `--version` or an error.
fn parse(commit: Option<&str>, words: &[String]) -> args::Args {
    let mut root = args::Args::command().version(commands::version::short(commit));
    root.build();
    let mut arguments: Vec<_> = std::env::args_os().collect();
    // clap drops the values that a repeatable flag has before the subcommand if it also has some after it.
    let line = line::Line::read(&root, words);
    if let Some(index) = line.command_index
        && words.get(..index) == line.globals.get(..index)
        && let Some(start) = arguments.get_mut(1..=index + 1)
    {
        start.rotate_right(1);
    }
    let matches = root.get_matches_from(arguments);
    let mut args = args::Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    args.access.unset_empty();
    args
}

//! `bench`: what the tests crate measures, one report.

use std::{
    ffi::OsString,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Map, Value};

use crate::{exec, lab, setup::trees, workspace::Workspace};

/// The binary that measures; each bench is a subcommand of it.
const BINARY: &str = "neighsteer-bench";
const BENCHES: [&str; 8] = [
    "asking", "bpf", "mirror", "nodes", "ovsdb", "steering", "versions", "wire",
];
/// The cargo profile of what is shipped: that is what is measured.
const PROFILE: &str = "release";

/// Arguments of `bench`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only benches whose name contains this text
    #[arg(value_name = "TEXT")]
    filter: Option<String>,
    /// The form of the report
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    /// Measure everything side by side, and write one page with charts. Takes options: --quick ends within 10
    /// minutes, --help lists all
    #[arg(
        long,
        value_name = "OPTIONS",
        num_args = 0..,
        allow_hyphen_values = true,
        conflicts_with_all = ["filter", "output"]
    )]
    report: Option<Vec<OsString>>,
    /// Options of the bench, where it is one: `--help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// The form of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Output {
    /// Tables
    Text,
    /// One object with a member for each bench
    Json,
}

/// Runs the verb: every bench, even after one has failed.
///
/// # Errors
/// When the set-up or a build fails, or no bench matches; a bench that fails or misses its target
/// is in the exit code.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    if let Some(options) = &args.report {
        return report(workspace, options);
    }
    let wanted = args.filter.as_deref().unwrap_or_default();
    let mut names = BENCHES.to_vec();
    names.retain(|name| name.contains(wanted));
    ensure!(
        !names.is_empty(),
        "no bench has a name that contains {wanted:?}; there are: {}",
        BENCHES.join(", ")
    );
    ensure!(
        args.arguments.is_empty() || names.len() == 1,
        "options are one bench's: {} have a name that contains {wanted:?}",
        names.join(", ")
    );
    lab::build(workspace, PROFILE, BINARY)?;
    lab::fetch_chosen(workspace, &args.arguments)?;
    if names.contains(&"bpf") {
        trees::CLANG.ensure(workspace)?;
    }

    let mut report = Map::new();
    let mut failed = Vec::new();
    for name in names {
        let mut bench = Command::new(workspace.target.join(PROFILE).join(BINARY));
        bench.arg(name).args(&args.arguments);
        let result = match args.output {
            Output::Text => {
                println!("\n== {name} ==");
                exec::inherit(&mut bench)
            }
            Output::Json => measured(&mut bench).map(|value| {
                report.insert(name.to_owned(), value);
            }),
        };
        if let Err(error) = result {
            eprintln!("error: {error:#}");
            failed.push(name);
        }
    }
    if args.output == Output::Json {
        println!("{}", Value::Object(report));
    }
    if !failed.is_empty() {
        bail!("failed: {}", failed.join(", "));
    }
    Ok(ExitCode::SUCCESS)
}

/// The report of all benches, which draws its own progress.
fn report(workspace: &Workspace, options: &[OsString]) -> anyhow::Result<ExitCode> {
    lab::build(workspace, PROFILE, BINARY)?;
    lab::fetch_chosen(workspace, options)?;
    trees::CLANG.ensure(workspace)?;
    let mut report = Command::new(workspace.target.join(PROFILE).join(BINARY));
    report.current_dir(&workspace.root);
    exec::inherit(report.arg("report").args(options))?;
    Ok(ExitCode::SUCCESS)
}

/// What a bench prints as JSON.
fn measured(bench: &mut Command) -> anyhow::Result<Value> {
    let text = exec::stdout(bench.args(["--output", "json"]))?;
    serde_json::from_str(&text).with_context(|| format!("{} printed no JSON", exec::shown(bench)))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn options_that_are_not_ours_go_to_the_bench_in_their_order() {
        let line = "xtask nodes --output json --only plan,static --followers 20 --full";
        let args = Cli::parse_from(line.split(' ')).args;
        assert_eq!(args.filter.as_deref(), Some("nodes"));
        assert_eq!(args.output, Output::Json);
        let wanted = ["--only", "plan,static", "--followers", "20", "--full"];
        assert_eq!(args.arguments, wanted);
    }

    #[test]
    fn all_that_follows_report_is_for_the_report() {
        let line = "xtask --report --quick --only frames --docs";
        let args = Cli::parse_from(line.split(' ')).args;
        let wanted = ["--quick", "--only", "frames", "--docs"];
        assert_eq!(args.report.unwrap(), wanted);
        let args = Cli::parse_from(["xtask", "--report"]).args;
        assert_eq!(args.report.unwrap(), [""; 0]);
    }
}

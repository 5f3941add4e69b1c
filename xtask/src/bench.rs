//! `bench`: builds and runs the benchmark suite of the tests crate.

use std::{
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use anyhow::anyhow;

use crate::{exec, lab, setup::trees, workspace::Workspace};

const BINARY: &str = "neighsteer-bench";
/// The cargo profile that is shipped, and therefore measured.
const PROFILE: &str = "release";

/// Arguments of `bench`.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Args {
    /// Scenarios and options of the suite: `--help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Args {
    /// Returns `true` if `flag` was passed, with or without `=value`.
    fn has_flag(&self, flag: &str) -> bool {
        self.arguments
            .iter()
            .filter_map(|argument| argument.to_str())
            .any(|word| word.split('=').next() == Some(flag))
    }
}

/// Replaces this process with the suite, so that the terminal's signals reach the suite.
/// Returns only on an error.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let binary = workspace.target.join(PROFILE).join(BINARY);
    let wants_help = args.has_flag("--help") || args.has_flag("-h");
    if wants_help && !binary.exists() {
        eprintln!("building the benchmark suite first, because it provides the help text");
    }
    if !wants_help || !binary.exists() {
        build(workspace)?;
    }

    // `--from` reads a saved run, which needs neither OVN nor clang.
    if !wants_help && !args.has_flag("--from") {
        if args.has_flag("--ovn") {
            lab::fetch_selected_ovn(workspace, &args.arguments)?;
        } else {
            trees::ensure_ovn(workspace, "newest")?;
        }
        trees::CLANG.ensure(workspace)?;
    }

    let mut bench = Command::new(binary);
    bench.current_dir(&workspace.root).args(&args.arguments);
    Err(anyhow!(bench.exec()).context(format!("cannot run {}", exec::command_line(&bench))))
}

/// Builds the agent and the benchmark suite.
fn build(workspace: &Workspace) -> anyhow::Result<()> {
    lab::prepare(workspace)?;
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--locked", "--profile", PROFILE]);
    cargo.args(["--package", "neighsteer", "--package", "neighsteer-tests"]);
    cargo.args(["--bin", "neighsteer", "--bin", BINARY]);
    exec::run_step("building neighsteer and its benchmarks", &mut cargo)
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
    fn forwards_arguments_in_order() {
        for line in ["nodes --output json", "--report --quick", "--help"] {
            let words: Vec<_> = line.split(' ').collect();
            let args = Cli::parse_from(["xtask"].iter().chain(&words)).args;
            assert_eq!(args.arguments, words);
        }
    }

    #[test]
    fn finds_flags_with_inline_or_separate_values() {
        let args = Cli::parse_from(["xtask", "--ovn=25.03", "--from", "run.json"]).args;
        assert!(args.has_flag("--ovn") && args.has_flag("--from") && !args.has_flag("--help"));
    }
}

//! The `lab`, `demo` and `twins` subcommands. Each downloads the required tools, then builds and
//! runs the lab binary.

use std::{
    env,
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use anyhow::anyhow;

use crate::{build_ebpf, exec, setup::trees, workspace::Workspace};

/// The name of the lab's binary in the tests crate.
pub(crate) const BINARY: &str = "neighsteer-lab";
/// Environment variable that sets the default for `--ovn`.
pub(crate) const VERSION_VARIABLE: &str = "NEIGHSTEER_LAB_OVN";

/// Runs the lab's binary with these arguments. Returns only on an error.
pub(crate) fn run(workspace: &Workspace, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    let binary = workspace.target.join("debug").join(BINARY);
    // Skip the build for `--help` if the binary that prints the help already exists.
    let wants_help = arguments
        .iter()
        .any(|argument| argument == "--help" || argument == "-h");
    if !(wants_help && binary.exists()) {
        if wants_help {
            eprintln!("building the lab binary first, because it provides the help text");
        }
        build(workspace)?;
    }
    fetch_selected_ovn(workspace, arguments)?;

    let mut lab = Command::new(&binary);
    lab.args(arguments);
    // Replace this process, so that the terminal's signals reach the lab and it can clean up.
    Err(anyhow!(lab.exec()).context(format!("cannot run {}", exec::command_line(&lab))))
}

/// Downloads each OVN release in the comma-separated list from `--ovn` or the environment.
pub(crate) fn fetch_selected_ovn(
    workspace: &Workspace,
    arguments: &[OsString],
) -> anyhow::Result<()> {
    let Some(releases) = ovn_option(arguments).or_else(|| env::var(VERSION_VARIABLE).ok()) else {
        return Ok(());
    };
    for release in releases.split(',') {
        trees::ensure_ovn(workspace, release)?;
    }
    Ok(())
}

/// Returns the value of `--ovn`. Arguments after `--` belong to another command and are ignored.
fn ovn_option(arguments: &[OsString]) -> Option<String> {
    let mut words = arguments
        .iter()
        .filter_map(|argument| argument.to_str())
        .take_while(|word| *word != "--")
        .flat_map(|word| word.splitn(2, '='));
    words.find(|word| *word == "--ovn")?;
    words.next().map(str::to_owned)
}

/// Downloads the default lab tools and rebuilds the eBPF objects if they are stale.
pub(crate) fn prepare(workspace: &Workspace) -> anyhow::Result<()> {
    trees::LAB_TOOLS.ensure(workspace)?;
    trees::OVN_TRIXIE.ensure(workspace)?;
    build_ebpf::rebuild_if_stale(workspace)
}

/// Downloads the default lab tools, and builds all binaries.
pub(crate) fn build(workspace: &Workspace) -> anyhow::Result<()> {
    prepare(workspace)?;
    build_programs(workspace)
}

/// Builds all binaries with the same features as the tests, so the artifacts can be reused.
pub(crate) fn build_programs(workspace: &Workspace) -> anyhow::Result<()> {
    let mut cargo = workspace.cargo();
    // `--examples` turns on the features of the dev-dependencies. Without these, the tests would
    // compile tokio and everything that depends on it a second time.
    cargo.args(["build", "--locked", "--workspace", "--bins", "--examples"]);
    exec::run_step("building neighsteer, its plugin and its lab", &mut cargo)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ovn_option() {
        let parse = |line: &str| {
            let arguments: Vec<_> = line.split(' ').map(OsString::from).collect();
            ovn_option(&arguments)
        };
        assert_eq!(parse("demo --ovn 26.03").as_deref(), Some("26.03"));
        assert_eq!(parse("up --ovn=newest --udns 2").as_deref(), Some("newest"));
        assert_eq!(parse("shell -- echo --ovn 26.03"), None);
    }
}

//! `lab`, `demo` and `twins`: download the tools, build, and run the lab's binary.

use std::{
    env,
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use anyhow::anyhow;

use crate::{build_ebpf, exec, setup::trees, workspace::Workspace};

/// The lab's binary, of the tests crate.
pub(crate) const LAB: &str = "neighsteer-lab";
/// The environment variable with the default of `--ovn`.
pub(crate) const VERSION_VARIABLE: &str = "NEIGHSTEER_LAB_OVN";

/// Runs the lab's binary with these arguments; returns only with an error.
pub(crate) fn run(workspace: &Workspace, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    let binary = workspace.target.join("debug").join(LAB);
    // Help needs no set-up; without the binary nothing could print it yet.
    let wants_help = arguments
        .iter()
        .any(|argument| argument == "--help" || argument == "-h");
    if !(wants_help && binary.exists()) {
        if wants_help {
            eprintln!("the lab's own program prints this help; it is built first, once");
        }
        build(workspace)?;
    }
    fetch_chosen(workspace, arguments)?;
    let mut lab = Command::new(&binary);
    lab.args(arguments);
    // In this process's place: the terminal's signals are for the lab, which cleans up after itself.
    Err(anyhow!(lab.exec()).context(format!("cannot run {}", exec::shown(&lab))))
}

/// Fetches the trees of the releases that the arguments or the environment choose; benches take a list.
pub(crate) fn fetch_chosen(workspace: &Workspace, arguments: &[OsString]) -> anyhow::Result<()> {
    let releases = chosen(arguments).or_else(|| env::var(VERSION_VARIABLE).ok());
    let mut releases = releases.iter().flat_map(|list| list.split(','));
    releases.try_for_each(|release| trees::ensure_ovn(workspace, release))
}

/// What follows `--ovn` or `--ovn=`, but for a command after `--`.
fn chosen(arguments: &[OsString]) -> Option<String> {
    let words = arguments.iter().filter_map(|argument| argument.to_str());
    let mut words = words
        .take_while(|word| *word != "--")
        .flat_map(|word| word.splitn(2, '='));
    words.find(|word| *word == "--ovn")?;
    words.next().map(str::to_owned)
}

/// Downloads the default tools of a lab, and makes sure that the eBPF objects are current.
pub(crate) fn prepare(workspace: &Workspace) -> anyhow::Result<()> {
    trees::LAB.ensure(workspace)?;
    trees::NEWER.ensure(workspace)?;
    build_ebpf::ensure(workspace)
}

/// Builds all programs in a way that the tests reuse.
pub(crate) fn build(workspace: &Workspace) -> anyhow::Result<()> {
    prepare(workspace)?;
    let mut cargo = workspace.cargo();
    // `--examples` turns on the features of the dev-dependencies. Without these, the tests would
    // compile tokio and everything that depends on it a second time.
    cargo.args(["build", "--locked", "--workspace", "--bins", "--examples"]);
    exec::step("building neighsteer, its plugin and its lab", &mut cargo)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_is_what_follows_the_flag_in_either_form() {
        let of = |line: &str| chosen(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert_eq!(of("demo --ovn 26.03").as_deref(), Some("26.03"));
        assert_eq!(of("up --ovn=newest --udns 2").as_deref(), Some("newest"));
        assert_eq!(of("shell -- echo --ovn 26.03"), None);
    }
}

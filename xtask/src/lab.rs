//! `lab` and `demo`: make the machine ready, build, and hand over to the lab's own binary.

use std::{
    env,
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use anyhow::anyhow;

use crate::{build_ebpf, exec, setup::trees, workspace::Workspace};

/// The agent's binary.
const AGENT: &str = "neighsteer";
/// The lab's binary, of the tests crate.
const LAB: &str = "neighsteer-lab";
/// The cargo profile that is there within minutes; benches take `release`.
const PROFILE: &str = "lab";
/// What it takes for `--ovn` where that is not given.
const VERSION_VARIABLE: &str = "NEIGHSTEER_LAB_OVN";
/// The newer of its versions.
const NEWER: &str = "25.03";

/// Runs the lab's binary with these arguments; returns only with an error.
pub(crate) fn run(workspace: &Workspace, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    let binary = workspace.target.join(PROFILE).join(LAB);
    // Help needs no set-up; without the binary nothing could print it yet.
    let asks_for_help = arguments.iter().any(|it| it == "--help" || it == "-h");
    if !(asks_for_help && binary.exists()) {
        if asks_for_help {
            eprintln!("the lab's own program prints this help; it is built first, once");
        }
        build(workspace, PROFILE, LAB)?;
    }
    // Its tree is fetched only where it is asked for.
    let by_environment = env::var_os(VERSION_VARIABLE);
    let mut said = arguments.iter().chain(&by_environment);
    if said.any(names_newer) {
        trees::NEWER.ensure(workspace)?;
    }
    let mut lab = Command::new(&binary);
    lab.args(arguments);
    // In this process's place: the terminal's signals are for the lab, which cleans up after itself.
    Err(anyhow!(lab.exec()).context(format!("cannot run {}", exec::shown(&lab))))
}

/// Whether an argument asks for the newer version: `25.03` after `--ovn`, or `--ovn=25.03`.
fn names_newer(argument: &OsString) -> bool {
    let text = argument.to_str().unwrap_or_default();
    text.strip_prefix("--ovn=").unwrap_or(text) == NEWER
}

/// Builds the agent and a binary of the tests crate.
pub(crate) fn build(workspace: &Workspace, profile: &str, binary: &str) -> anyhow::Result<()> {
    trees::LAB.ensure(workspace)?;
    build_ebpf::ensure(workspace)?;
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--locked", "--profile", profile]);
    cargo.args(["--package", "neighsteer", "--package", "neighsteer-tests"]);
    cargo.args(["--bin", AGENT, "--bin", binary]);
    exec::step("building neighsteer and its lab", &mut cargo)
}

//! Builds the binaries that run in the VMs and stages them in the shared directory.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::ensure;
use serde::Deserialize;

use crate::{
    arm64, exec, files,
    harness::Tier,
    lab, progress,
    workspace::{Target, Workspace},
};

/// The agent binary, which the tests launch.
const AGENT: &str = "neighsteer";

/// An artifact message in cargo's JSON output.
#[derive(Deserialize)]
struct Artifact {
    target: Target,
    executable: Option<PathBuf>,
}

/// Builds the VM test binaries (restricted to `only` if non-empty), copies them and the agent to
/// `share`, and returns their names. Symbols are stripped because they take a second to read under
/// emulation.
pub(super) fn stage_tests(
    workspace: &Workspace,
    only: &[String],
    share: &Path,
) -> anyhow::Result<Vec<String>> {
    let step = progress::step("building the VM tests");
    let tests: Vec<_> = workspace
        .targets
        .iter()
        .filter(|target| runs_in_vm(target))
        .filter(|target| only.is_empty() || only.contains(&target.name))
        .map(|target| format!("--test={}", target.name))
        .collect();
    // Without a `--test` option, cargo would not build the intended targets.
    ensure!(!tests.is_empty(), "no matching VM test binary");
    let mut cargo = workspace.cargo();
    // Build the agent with the tests. A separate build would resolve different features and
    // recompile its dependencies.
    cargo
        .args(["build", "--workspace", "--locked", "--quiet"])
        .args(["--message-format=json", "--bin", AGENT])
        .args(tests);
    let output = exec::capture(&mut cargo)?;

    // Tests look for the agent relative to their own executable.
    copy_agent(workspace, share)?;
    let mut names = Vec::new();
    for (target, program) in executables(&output) {
        if runs_in_vm(&target) {
            let name = target.name;
            files::copy_stripped("strip", &program, &share.join("deps").join(&name))?;
            names.push(name);
        }
    }
    names.sort();
    step.done();
    Ok(names)
}

/// Like [`stage_tests`], but cross-compiles the agent and one test binary for arm64.
pub(super) fn stage_arm64_test(
    workspace: &Workspace,
    test: &str,
    share: &Path,
) -> anyhow::Result<()> {
    let mut cargo = arm64::build_command(workspace)?;
    let step = progress::step("building the agent and its VM tests for arm64");
    cargo
        .args(["--package=neighsteer", "--package=neighsteer-tests"])
        .args(["--quiet", "--message-format=json-render-diagnostics"])
        .args(["--bin", AGENT, "--test", test]);
    for (target, program) in executables(&exec::capture(&mut cargo)?) {
        if target.name == AGENT {
            files::copy_stripped(arm64::STRIP, &program, &share.join(AGENT))?;
        } else if target.name == test {
            files::copy_stripped(arm64::STRIP, &program, &share.join("deps").join(test))?;
        }
    }
    step.done();
    Ok(())
}

/// Lists the programs in cargo's JSON output.
fn executables(output: &str) -> impl Iterator<Item = (Target, PathBuf)> {
    output.lines().filter_map(|line| {
        let artifact: Artifact = serde_json::from_str(line).ok()?;
        Some((artifact.target, artifact.executable?))
    })
}

/// Builds the lab binary and the agent, and writes stripped copies to `share`.
pub(super) fn stage_lab(workspace: &Workspace, share: &Path) -> anyhow::Result<()> {
    lab::build(workspace)?;
    let artifact = workspace.target.join("debug").join(lab::BINARY);
    files::copy_stripped("strip", &artifact, &share.join(lab::BINARY))?;
    copy_agent(workspace, share)
}

/// Copies the agent to `share`. As with labs on the host, `NEIGHSTEER_BIN` overrides the debug
/// build.
fn copy_agent(workspace: &Workspace, share: &Path) -> anyhow::Result<()> {
    let artifact = workspace.target.join("debug").join(AGENT);
    let agent = env::var_os("NEIGHSTEER_BIN").map_or(artifact, PathBuf::from);
    files::copy_stripped("strip", &agent, &share.join(AGENT))
}

/// Returns whether a test binary in `share` has a test whose name contains `filter`.
pub(super) fn has_test(share: &Path, name: &str, filter: &str) -> bool {
    let mut list = Command::new(share.join("deps").join(name));
    let listing = exec::capture(list.args(["--list", "--format=terse", filter]));
    // A binary that fails on the host may still run in the VM.
    listing.map_or(true, |names| !names.trim().is_empty())
}

/// Returns `true` for test binaries in the `kernel` and `vm` tiers.
fn runs_in_vm(target: &Target) -> bool {
    target.has_kind("test") && matches!(Tier::for_binary(&target.name), Tier::Kernel | Tier::Vm)
}

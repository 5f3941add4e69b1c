//! The programs that run in the virtual machine, as cargo has built them.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::ensure;
use serde::Deserialize;

use crate::{
    exec, files,
    harness::Tier,
    lab, progress,
    workspace::{Target, Workspace},
};

/// The binary that tests start.
const AGENT: &str = "neighsteer";

/// An artifact message in cargo's JSON output.
#[derive(Deserialize)]
struct Artifact {
    target: Target,
    executable: Option<PathBuf>,
}

/// Builds the machines' test binaries, or only the named ones, and copies them and the agent to `share`. The copies have no
/// symbols, which an emulated machine would take a second to read. Returns the binaries' names.
pub(super) fn lay_out(
    workspace: &Workspace,
    only: &[String],
    share: &Path,
) -> anyhow::Result<Vec<String>> {
    let step = progress::step("building the tests of the virtual machines");
    let tests: Vec<_> = workspace
        .targets
        .iter()
        .filter(|target| runs_in_vm(target))
        .filter(|target| only.is_empty() || only.contains(&target.name))
        .map(|target| format!("--test={}", target.name))
        .collect();
    // Without a `--test` option, cargo would not build the intended targets.
    ensure!(
        !tests.is_empty(),
        "there is no such test of the virtual machines"
    );
    let mut cargo = workspace.cargo();
    // Build the agent together with the tests. Alone, its dependencies would get other features and
    // be compiled again.
    cargo
        .args(["build", "--workspace", "--locked", "--quiet"])
        .args(["--message-format=json", "--bin", AGENT])
        .args(tests);
    let output = exec::stdout(&mut cargo)?;

    // Tests look for the agent relative to their own executable.
    copy_agent(workspace, share)?;
    let mut names = Vec::new();
    for line in output.lines() {
        let Ok(built) = serde_json::from_str::<Artifact>(line) else {
            continue;
        };
        if runs_in_vm(&built.target)
            && let Some(program) = built.executable
        {
            let name = built.target.name;
            files::copy_stripped("strip", &program, &share.join("deps").join(&name))?;
            names.push(name);
        }
    }
    names.sort();
    step.done();
    Ok(names)
}

/// Builds the lab's program and the agent, and copies them to `share` without symbols.
pub(super) fn lay_out_lab(workspace: &Workspace, share: &Path) -> anyhow::Result<()> {
    lab::build(workspace)?;
    let built = workspace.target.join("debug").join(lab::BINARY);
    files::copy_stripped("strip", &built, &share.join(lab::BINARY))?;
    copy_agent(workspace, share)
}

/// Copies the agent that was built, or the one that `NEIGHSTEER_BIN` names, as for labs on this machine.
fn copy_agent(workspace: &Workspace, share: &Path) -> anyhow::Result<()> {
    let built = workspace.target.join("debug").join(AGENT);
    let agent = env::var_os("NEIGHSTEER_BIN").map_or(built, PathBuf::from);
    files::copy_stripped("strip", &agent, &share.join(AGENT))
}

/// Returns whether a test binary in `share` has a test whose name contains `filter`.
pub(super) fn has_test(share: &Path, name: &str, filter: &str) -> bool {
    let mut list = Command::new(share.join("deps").join(name));
    let listed = exec::stdout(list.args(["--list", "--format=terse", filter]));
    // A binary that fails on the host may still run in the VM.
    listed.map_or(true, |names| !names.trim().is_empty())
}

/// Returns whether a test runs in the machines: those of the tiers `kernel` and `vm` do.
fn runs_in_vm(target: &Target) -> bool {
    target.has_kind("test") && matches!(Tier::for_binary(&target.name), Tier::Kernel | Tier::Vm)
}

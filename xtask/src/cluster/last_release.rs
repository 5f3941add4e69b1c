//! Prepares the chart and the image of the last release, which `cluster test` upgrades from.

use std::path::Path;

use crate::{exec, files, package::image, progress, workspace::Workspace};

const VERSION: &str = "0.8.0";
const COMMIT: &str = "4aba3bd3";

/// Unpacks the release into the directory `VERSION-COMMIT`, and builds an image with the same tag.
/// Without a prebuilt `agent`, builds one from source.
pub(super) fn write(workspace: &Workspace, agent: Option<&Path>, dir: &Path) -> anyhow::Result<()> {
    let tag = format!("{VERSION}-{COMMIT}");
    let source = dir.join(&tag);
    workspace.extract_commit(COMMIT, &source)?;

    let agent = if let Some(agent) = agent {
        agent.to_owned()
    } else {
        let target = dir.join(format!("{COMMIT}-target"));
        let mut cargo = workspace.cargo();
        cargo.args(["build", "--locked", "--package=neighsteer"]);
        cargo.arg("--manifest-path").arg(source.join("Cargo.toml"));
        cargo.arg("--target-dir").arg(&target);
        exec::run_step(format!("building the agent of {VERSION}"), &mut cargo)?;
        target.join("debug/neighsteer")
    };

    let step = progress::step(format!("building the image of {VERSION}"));
    let scratch = dir.join("image");
    let archive = dir.join(format!("images/{tag}.tar"));
    image::write_minimal(&agent, &format!("neighsteer:{tag}"), &scratch, &archive)?;
    files::remove_dir(&scratch)?;
    step.done();
    Ok(())
}

//! Populates the cluster directory with the binaries and container images it needs.

use std::{
    os::unix::fs::symlink,
    path::{self, Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use super::shape::ClusterOptions;
use crate::{
    files,
    package::image,
    progress,
    setup::{conda::HELM, kubernetes, trees::CONTAINERS},
    workspace::Workspace,
};

/// Links the programs that the nodes and the user need into `bin`.
pub(super) fn write_programs(
    workspace: &Workspace,
    options: &ClusterOptions,
    dir: &Path,
) -> anyhow::Result<()> {
    for user_path in options
        .agent
        .iter()
        .chain(&options.plugin)
        .chain(&options.image)
    {
        ensure!(user_path.is_file(), "{} is not a file", user_path.display());
    }
    let mut programs = kubernetes::ensure(workspace)?;
    programs.push(HELM.ensure(workspace)?);
    CONTAINERS.ensure(workspace)?;
    for name in ["containerd", "containerd-shim-runc-v2", "ctr", "runc"] {
        programs.push(CONTAINERS.binary_path(workspace, name)?);
    }

    let own_programs = [
        ("neighsteer", &options.agent),
        ("kubectl-neighsteer", &options.plugin),
    ];
    let own_links = own_programs.map(|(name, user_path)| {
        let program = path_or_debug_build(workspace, user_path, name);
        (name.to_owned(), program)
    });

    let bin = dir.join("bin");
    files::remove_dir(&bin)?;
    files::create_dir(&bin)?;
    let fetched_links = programs
        .into_iter()
        .map(|program| (files::name(&program), program));
    for (name, program) in fetched_links.chain(own_links) {
        path::absolute(&program)
            .and_then(|absolute| symlink(absolute, bin.join(name)))
            .with_context(|| format!("cannot link {} into {}", program.display(), bin.display()))?;
    }
    Ok(())
}

/// Writes the agent and pod sandbox images to `images`.
pub(super) fn write_images(
    workspace: &Workspace,
    options: &ClusterOptions,
    dir: &Path,
) -> anyhow::Result<()> {
    let step = progress::step("building the container images");
    let images = dir.join("images");
    let scratch = dir.join("image");
    files::remove_dir(&images)?;
    files::create_dir(&images)?;
    let archive = images.join("agent.tar");
    if let Some(user_path) = &options.image {
        files::copy(user_path, &archive)?;
    } else {
        let agent = path_or_debug_build(workspace, &options.agent, "neighsteer");
        image::write_minimal(&agent, "neighsteer:built", &scratch, &archive)?;
    }

    files::remove_dir(&scratch)?;
    files::create_dir(&scratch.join("root"))?;
    let busybox = CONTAINERS.binary_path(workspace, "busybox")?;
    files::copy(&busybox, &scratch.join("root/busybox"))?;
    // The sandbox container only keeps a pod's namespaces alive, so sleeping is enough.
    let pause_entrypoint = ["/busybox", "sleep", "inf"];
    image::write_archive(
        &scratch,
        "pause:lab",
        "amd64",
        &pause_entrypoint,
        &images.join("pause.tar"),
    )?;
    files::remove_dir(&scratch)?;
    step.done();
    Ok(())
}

/// Returns the path from the command line, or else the debug build of the program `name`.
fn path_or_debug_build(workspace: &Workspace, user_path: &Option<PathBuf>, name: &str) -> PathBuf {
    let built = || workspace.target.join("debug").join(name);
    user_path.clone().unwrap_or_else(built)
}

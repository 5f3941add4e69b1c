//! Populates the cluster directory with the binaries and container images it needs.

use std::{
    os::unix::fs::symlink,
    path::{self, Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use super::shape::Shape;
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
    shape: &Shape,
    dir: &Path,
) -> anyhow::Result<()> {
    for user_path in shape.agent.iter().chain(&shape.plugin).chain(&shape.image) {
        ensure!(user_path.is_file(), "{} is not a file", user_path.display());
    }
    let mut programs = kubernetes::ensure(workspace)?;
    programs.push(HELM.ensure(workspace)?);
    CONTAINERS.ensure(workspace)?;
    for name in ["containerd", "containerd-shim-runc-v2", "ctr", "runc"] {
        programs.push(CONTAINERS.binary_path(workspace, name)?);
    }
    let ours = [
        ("neighsteer", &shape.agent),
        ("kubectl-neighsteer", &shape.plugin),
    ];
    let ours = ours.map(|(name, user_path)| {
        (
            name.to_owned(),
            path_or_debug_build(workspace, user_path, name),
        )
    });

    let bin = dir.join("bin");
    files::remove(&bin)?;
    files::make_folder(&bin)?;
    let fetched = programs
        .into_iter()
        .map(|program| (files::name(&program), program));
    for (name, program) in fetched.chain(ours) {
        path::absolute(&program)
            .and_then(|absolute| symlink(absolute, bin.join(name)))
            .with_context(|| format!("cannot link {} into {}", program.display(), bin.display()))?;
    }
    Ok(())
}

/// Writes the agent and pod sandbox images to `images`.
pub(super) fn write_images(workspace: &Workspace, shape: &Shape, dir: &Path) -> anyhow::Result<()> {
    let step = progress::step("making the images");
    let images = dir.join("images");
    let scratch = dir.join("image");
    files::remove(&images)?;
    files::make_folder(&images)?;
    let archive = images.join("agent.tar");
    if let Some(user_path) = &shape.image {
        files::copy(user_path, &archive)?;
    } else {
        let agent = path_or_debug_build(workspace, &shape.agent, "neighsteer");
        image::write_bare(&agent, "neighsteer:built", &scratch, &archive)?;
    }

    files::remove(&scratch)?;
    files::make_folder(&scratch.join("root"))?;
    let busybox = CONTAINERS.binary_path(workspace, "busybox")?;
    files::copy(&busybox, &scratch.join("root/busybox"))?;
    let pause = ["/busybox", "sleep", "inf"];
    image::archive(
        &scratch,
        "pause:lab",
        "amd64",
        &pause,
        &images.join("pause.tar"),
    )?;
    files::remove(&scratch)?;
    step.done();
    Ok(())
}

fn path_or_debug_build(workspace: &Workspace, user_path: &Option<PathBuf>, name: &str) -> PathBuf {
    let built = || workspace.target.join("debug").join(name);
    user_path.clone().unwrap_or_else(built)
}

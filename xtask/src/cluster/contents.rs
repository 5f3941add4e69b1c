//! The programs and images in a cluster's folder.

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
    folder: &Path,
) -> anyhow::Result<()> {
    for given in shape.agent.iter().chain(&shape.plugin).chain(&shape.image) {
        ensure!(given.is_file(), "{} is not a file", given.display());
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
    let ours = ours.map(|(name, given)| {
        (
            name.to_owned(),
            given_or_debug_build(workspace, given, name),
        )
    });

    let bin = folder.join("bin");
    files::remove(&bin)?;
    files::make_folder(&bin)?;
    let fetched = programs
        .into_iter()
        .map(|program| (files::name(&program), program));
    for (name, program) in fetched.chain(ours) {
        let linked =
            path::absolute(&program).and_then(|absolute| symlink(absolute, bin.join(name)));
        linked
            .with_context(|| format!("cannot link {} into {}", program.display(), bin.display()))?;
    }
    Ok(())
}

/// Writes the images of the agent and of the pod sandbox into `images`.
pub(super) fn write_images(
    workspace: &Workspace,
    shape: &Shape,
    folder: &Path,
) -> anyhow::Result<()> {
    let step = progress::step("making the images");
    let images = folder.join("images");
    let scratch = folder.join("image");
    files::remove(&images)?;
    files::make_folder(&images)?;
    let archive = images.join("agent.tar");
    if let Some(given) = &shape.image {
        files::copy(given, &archive)?;
    } else {
        let agent = given_or_debug_build(workspace, &shape.agent, "neighsteer");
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

fn given_or_debug_build(workspace: &Workspace, given: &Option<PathBuf>, name: &str) -> PathBuf {
    let built = || workspace.target.join("debug").join(name);
    given.clone().unwrap_or_else(built)
}

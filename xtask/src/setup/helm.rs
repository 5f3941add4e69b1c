//! Helm: a pinned build of conda-forge, since Debian has none.

use std::{path::PathBuf, process::Command};

use anyhow::Context as _;

use super::tools;
use crate::{exec, files, progress, workspace::Workspace};

const VERSION: &str = "4.2.0";

/// The path of `helm`, installed by micromamba if it is missing. Without micromamba, the one in `PATH`.
pub(crate) fn ensure(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let (folder, _lock) = tools::folder(workspace, &format!("helm-{VERSION}"))?;
    let program = folder.join("helm");
    if program.is_file() {
        return Ok(program);
    }
    let Some(micromamba) = exec::find_program("micromamba") else {
        return exec::find_program("helm")
            .context("missing: helm; install Helm 4 or micromamba in PATH");
    };
    let step = progress::step("fetching Helm");
    let prefix = folder.join("prefix");
    files::remove(&prefix)?;
    let mut create = Command::new(micromamba);
    create.args(["create", "--yes", "--prefix"]).arg(&prefix);
    create.args(["--override-channels", "--channel", "conda-forge"]);
    create.arg(format!("kubernetes-helm={VERSION}"));
    exec::watched(&mut create, &step).context("cannot fetch Helm")?;
    // The program is static. It is moved last, so that an interrupted run leaves no part of it.
    files::rename(&prefix.join("bin/helm"), &program)?;
    files::remove(&prefix)?;
    step.done();
    Ok(program)
}

//! Fetches pinned static binaries from conda-forge for tools that Debian doesn't package.

use std::{path::PathBuf, process::Command};

use anyhow::Context as _;

use super::tools;
use crate::{exec, files, progress, workspace::Workspace};

/// A tool that ships as a single binary.
pub(crate) struct Program {
    name: &'static str,
    /// The conda-forge package that provides it.
    package: &'static str,
    version: &'static str,
}

/// Renders and packages the chart.
pub(crate) const HELM: Program = Program {
    name: "helm",
    package: "kubernetes-helm",
    version: "4.2.0",
};

/// Lints GitHub workflows.
pub(crate) const ACTIONLINT: Program = Program {
    name: "actionlint",
    package: "actionlint",
    version: "1.7.12",
};

impl Program {
    /// Copies the binary into `target/trees`, where `.cargo/run` makes it available to tests, even
    /// under a different root file system.
    pub(crate) fn provide_to_tests(&self, workspace: &Workspace) -> anyhow::Result<()> {
        let folder = workspace.target.join("trees/conda/wrappers");
        files::create_dir(&folder)?;
        // Copy via a temporary file: the destination may be running, or may itself be the source
        // found in `PATH`.
        let part = folder.join("part");
        files::copy(&self.ensure(workspace)?, &part)?;
        files::rename(&part, &folder.join(self.name))
    }

    /// Returns the binary's path, installing it with micromamba if needed. Falls back to `PATH` if
    /// micromamba is unavailable.
    pub(crate) fn ensure(&self, workspace: &Workspace) -> anyhow::Result<PathBuf> {
        let Self {
            name,
            package,
            version,
        } = self;
        let (folder, _lock) = tools::lock_cache_dir(workspace, &format!("{name}-{version}"))?;
        let program = folder.join(name);
        if program.is_file() {
            return Ok(program);
        }
        let Some(micromamba) = exec::find_program("micromamba") else {
            return exec::find_program(name).with_context(|| {
                format!("missing: {name}; install {name} {version} or micromamba in PATH")
            });
        };
        let step = progress::step(format!("fetching {name}"));
        let prefix = folder.join("prefix");
        files::remove_dir(&prefix)?;
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--prefix"]).arg(&prefix);
        create.args(["--override-channels", "--channel", "conda-forge"]);
        create.arg(format!("{package}={version}"));
        exec::run_with_progress(&mut create, &step)
            .with_context(|| format!("cannot fetch {name}"))?;
        // Move the binary into place last, so an interrupted run can't leave a partial file.
        files::rename(&prefix.join("bin").join(name), &program)?;
        files::remove_dir(&prefix)?;
        step.done();
        Ok(program)
    }
}

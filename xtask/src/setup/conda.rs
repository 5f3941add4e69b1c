//! Static programs that Debian does not have: pinned builds of conda-forge.

use std::{path::PathBuf, process::Command};

use anyhow::Context as _;

use super::tools;
use crate::{exec, files, progress, workspace::Workspace};

/// A program that is one file.
pub(crate) struct Program {
    name: &'static str,
    /// The package of conda-forge that has the program.
    package: &'static str,
    version: &'static str,
}

/// Renders and packages the chart.
pub(crate) const HELM: Program = Program {
    name: "helm",
    package: "kubernetes-helm",
    version: "4.2.0",
};

/// Checks GitHub's workflows.
pub(crate) const ACTIONLINT: Program = Program {
    name: "actionlint",
    package: "actionlint",
    version: "1.7.12",
};

impl Program {
    /// Copies the program into `target/trees`, so that `.cargo/run` gives it to the tests, also in another root.
    pub(crate) fn provide_to_tests(&self, workspace: &Workspace) -> anyhow::Result<()> {
        let folder = workspace.target.join("trees/conda/wrappers");
        files::make_folder(&folder)?;
        // The copy may be the program in `PATH`, or be running.
        let part = folder.join("part");
        files::copy(&self.ensure(workspace)?, &part)?;
        files::rename(&part, &folder.join(self.name))
    }

    /// Returns the program's path. micromamba installs a missing program; without micromamba, the one in `PATH` is taken.
    pub(crate) fn ensure(&self, workspace: &Workspace) -> anyhow::Result<PathBuf> {
        let Self {
            name,
            package,
            version,
        } = self;
        let (folder, _lock) = tools::folder(workspace, &format!("{name}-{version}"))?;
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
        files::remove(&prefix)?;
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--prefix"]).arg(&prefix);
        create.args(["--override-channels", "--channel", "conda-forge"]);
        create.arg(format!("{package}={version}"));
        exec::with_progress(&mut create, &step).with_context(|| format!("cannot fetch {name}"))?;
        // The program is moved last, so that an interrupted run leaves no part of it.
        files::rename(&prefix.join("bin").join(name), &program)?;
        files::remove(&prefix)?;
        step.done();
        Ok(program)
    }
}

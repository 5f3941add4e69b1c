//! Fetches pinned tools that Debian doesn't package from conda-forge.

use std::{
    env::consts::ARCH,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use super::tools;
use crate::{exec, files, workspace::Workspace};

/// The compiler for other operating systems.
const RUST_VERSION: &str = "1.96.0";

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
        if exec::find_program("micromamba").is_none() {
            return exec::find_program(name).with_context(|| {
                format!("missing: {name}; install {name} {version} or micromamba in PATH")
            });
        }
        let prefix = folder.join("prefix");
        install(name, &prefix, &[format!("{package}={version}")])?;
        // Move the binary into place last, so an interrupted run can't leave a partial file.
        files::rename(&prefix.join("bin").join(name), &program)?;
        files::remove_dir(&prefix)?;
        Ok(program)
    }
}

/// Returns a rustc that has the standard library of `target`. Without micromamba, that is rustup's.
pub(crate) fn rustc_for(workspace: &Workspace, target: &str) -> anyhow::Result<PathBuf> {
    if exec::find_program("micromamba").is_none() {
        exec::capture(Command::new("rustup").args(["target", "add", target]))?;
        return Ok("rustc".into());
    }
    let name = format!("rust-{RUST_VERSION}-{target}");
    let (folder, _lock) = tools::lock_cache_dir(workspace, &name)?;
    if !folder.is_dir() {
        let host = format!("rust-std-{ARCH}-unknown-linux-gnu");
        let packages = ["rust", &host, &format!("rust-std-{target}")];
        let packages = packages.map(|package| format!("{package}={RUST_VERSION}"));
        let part = folder.with_file_name(format!("{name}.part"));
        install(&name, &part, &packages)?;
        files::rename(&part, &folder)?;
    }
    Ok(folder.join("bin/rustc"))
}

/// Replaces `prefix` with these packages. The programs run without the packages' dependencies.
fn install(name: &str, prefix: &Path, packages: &[String]) -> anyhow::Result<()> {
    files::remove_dir(prefix)?;
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--no-deps", "--override-channels"]);
    create.args(["--channel", "conda-forge", "--prefix"]);
    let step = format!("fetching {name}");
    exec::run_step(step, create.arg(prefix).args(packages))
}

//! Helm: a pinned build of conda-forge, since Debian has none.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

use super::{packages, tools};
use crate::{
    exec, files,
    progress::{self, Step},
    workspace::Workspace,
};

/// A static program for Linux on x86-64.
const PACKAGE: &str = "kubernetes-helm-4.2.0-h519d9b9_0";
const SHA256: &str = "3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b";
/// conda's own variable for a mirror of its channels, and its default.
const MIRROR: (&str, &str) = ("CONDA_CHANNEL_ALIAS", "https://conda.anaconda.org");
/// Programs that fetch and unpack the package. Debian's packages have the same names.
const UNPACKERS: [&str; 3] = ["curl", "unzip", "zstd"];

/// The path of `helm`, fetched if it is missing. Other architectures use the one in `PATH`.
pub(crate) fn ensure(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    if (env::consts::OS, env::consts::ARCH) != ("linux", "x86_64") {
        return exec::find_program("helm").context("missing: helm; install it in PATH");
    }
    let (folder, _lock) = tools::folder(workspace, PACKAGE)?;
    let program = folder.join("helm");
    if program.is_file() {
        return Ok(program);
    }
    let mut missing = UNPACKERS.to_vec();
    missing.retain(|name| exec::find_program(name).is_none());
    if !missing.is_empty() {
        packages::install(&missing)?;
    }
    let step = progress::step("fetching Helm");
    let download = folder.join("download");
    files::remove(&download)?;
    files::make_folder(&download)?;
    fetch(&download, &step).context("cannot fetch Helm")?;
    // Last, so that an interrupted run leaves no part of the program.
    files::rename(&download.join("bin/helm"), &program)?;
    files::remove(&download)?;
    step.done();
    Ok(program)
}

/// Downloads the package into a folder, checks it, and unpacks `bin/helm`.
fn fetch(folder: &Path, step: &Step) -> anyhow::Result<()> {
    let run = |program, arguments: &[&str]| {
        let mut command = Command::new(program);
        exec::watched(command.current_dir(folder).args(arguments), step)
    };
    let mirror = env::var(MIRROR.0).unwrap_or_else(|_| MIRROR.1.to_owned());
    let mirror = mirror.trim_end_matches('/');
    let file = format!("{PACKAGE}.conda");
    let url = format!("{mirror}/conda-forge/linux-64/{file}");
    let download = ["-fsSL", "--retry", "3", "--max-time", "600", "-O", &url];
    run("curl", &download)?;
    let digest = files::sha256(&folder.join(&file))?;
    ensure!(
        digest == SHA256,
        "{file} has the SHA-256 {digest}, and must have {SHA256}"
    );
    // A conda package is a zip file with a tar file in it.
    let content = format!("pkg-{PACKAGE}.tar.zst");
    run("unzip", &["-q", &file, &content])?;
    run("tar", &["--no-same-owner", "-xf", &content, "bin/helm"])
}

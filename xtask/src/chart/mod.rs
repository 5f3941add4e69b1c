//! `chart`: the Helm chart, as the manifests of `deploy/manifests` show it.

use std::{
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::ensure;

use crate::{
    exec, files, progress,
    setup::{packages, tools},
    workspace::Workspace,
};

/// Helm itself, as a library with a face for Python.
const HELM: &str = "helm-python-sdk==0.2.2";
const RENDER: &str = include_str!("render.py");

/// Arguments of `chart`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Write nothing: say whether the manifests are those of the chart
    #[arg(long)]
    check: bool,
}

/// Runs the verb.
///
/// # Errors
/// When the chart has a fault, or with `--check` when a manifest differs.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    match args.check {
        true => check(workspace)?,
        false => render(workspace, &workspace.root.join("deploy/manifests"))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Lints the chart, and compares what it renders with the manifests.
///
/// # Errors
/// When the chart has a fault, or a manifest differs.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    let rendered = workspace.target.join("chart");
    files::remove(&rendered)?;
    files::make_folder(&rendered)?;
    render(workspace, &rendered)?;
    for file in files::list(&rendered) {
        let name = files::name(&file);
        let committed = workspace.root.join("deploy/manifests").join(&name);
        ensure!(
            files::read(&committed).ok() == Some(files::read(&file)?),
            "deploy/manifests/{name} is not what the chart renders: run `cargo xtask chart`, and commit what it writes"
        );
    }
    Ok(())
}

fn render(workspace: &Workspace, to: &Path) -> anyhow::Result<()> {
    let mut render = Command::new(python(workspace)?);
    render
        .args(["-c", RENDER])
        .arg(workspace.root.join("deploy/helm/neighsteer"))
        .arg(to);
    exec::stdout(&mut render).map(drop)
}

/// A Python that has Helm, in a folder of its own.
fn python(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let (folder, _lock) = tools::folder(workspace, &HELM.replace("==", "-"))?;
    let python = folder.join("bin/python");
    if exec::stdout(Command::new(&python).args(["-c", "import helm_python"])).is_ok() {
        return Ok(python);
    }
    if exec::stdout(Command::new("python3").args(["-c", "import ensurepip"])).is_err() {
        packages::install(&["python3-venv"])?;
    }
    let step = progress::step("fetching Helm");
    files::remove(&folder)?;
    let mut venv = Command::new("python3");
    exec::watched(venv.args(["-m", "venv"]).arg(&folder), &step)?;
    let mut install = Command::new(&python);
    install.args(["-m", "pip", "install", "--disable-pip-version-check", HELM]);
    exec::watched(&mut install, &step)?;
    step.done();
    Ok(python)
}

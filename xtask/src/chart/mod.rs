//! `chart`: checks the Helm chart, and renders it into `deploy/manifests`.

mod checks;
mod conventions;
pub(crate) mod helm;
mod pitfalls;
mod platforms;
mod profiles;
mod version;

use std::{path::Path, process::ExitCode};

use anyhow::ensure;

use self::helm::Helm;
use crate::{files, workspace::Workspace};

/// The chart directory, relative to the repository root.
pub(crate) const PATH: &str = "deploy/helm/neighsteer";

/// Arguments of `chart`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only check that the chart's version and the rendered manifests are up to date
    #[arg(long)]
    check: bool,
}

/// Runs the subcommand.
///
/// # Errors
/// Fails if a chart check fails or, with `--check`, if a manifest is out of date.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    if args.check {
        check(workspace)?;
    } else {
        version::write(&workspace.root)?;
        check_and_render(workspace, &workspace.root.join("deploy/manifests"))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Lints the chart and checks that its version and the committed manifests are up to date.
///
/// # Errors
/// Fails if a chart check fails or a manifest is out of date.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    version::check(&workspace.root)?;
    let rendered = workspace.target.join("chart/manifests");
    files::remove_dir(&rendered)?;
    files::create_dir(&rendered)?;
    check_and_render(workspace, &rendered)?;
    for file in files::list(&rendered) {
        let name = files::name(&file);
        let committed = workspace.root.join("deploy/manifests").join(&name);
        ensure!(
            files::read(&committed).ok() == Some(files::read(&file)?),
            "deploy/manifests/{name} is not what the chart renders: run `cargo xtask chart`, \
             and commit what it writes"
        );
    }
    Ok(())
}

/// Checks the chart and renders one manifest per profile into `out_dir`.
fn check_and_render(workspace: &Workspace, out_dir: &Path) -> anyhow::Result<()> {
    let helm = Helm::new(workspace)?;
    let chart = workspace.root.join(PATH);
    helm.lint(&chart)?;
    for profile in profiles::all(&chart) {
        let manifest = helm.render_matching(&chart, &profile.values, profile.template)?;
        files::write(&out_dir.join(format!("{}.yaml", profile.name)), manifest)?;
    }
    let scratch = workspace.target.join("chart");
    checks::works_as_subchart(&helm, &chart, &scratch)?;
    checks::rejects_invalid_values(&helm, &chart)?;
    checks::renders_values_outside_profiles(&helm, &chart)?;
    let chart_under_test = conventions::Chart {
        helm: &helm,
        path: &chart,
    };
    pitfalls::check(&chart_under_test)?;
    platforms::check(&chart_under_test)?;
    conventions::check(&helm, &chart, &scratch)
}

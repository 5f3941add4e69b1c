//! `release`: builds all release artifacts and collects them in one directory with their checksums.

use std::{
    path::Path,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, ensure};

use crate::{
    arm64, build_ebpf,
    chart::{self, helm::Helm},
    exec, files,
    package::{self, agent::Agent, format::Format, glibc, plugin},
    workspace::Workspace,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Arguments of `release`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Cargo profile to build with. Anything other than `release` is a trial run, which allows
    /// uncommitted changes
    #[arg(long, default_value = "release")]
    profile: String,
    /// Also build packages and an image for arm64 nodes and DPUs
    #[arg(long)]
    arm64: bool,
    /// Build the plugin for this Rust target too, such as aarch64-apple-darwin. With FOLDER, use
    /// the prebuilt binaries in that folder instead. This option can be repeated
    #[arg(long, value_name = "TARGET[=FOLDER]")]
    plugin_target: Vec<String>,
    /// The repository that the image will be pushed to. The packaged chart uses it by default
    #[arg(long, value_name = "NAME")]
    image_repository: Option<String>,
}

/// Runs the subcommand.
///
/// # Errors
/// Fails if the checkout is not ready for release or an artifact cannot be built.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    // Clean up first, so a failed run doesn't leave stale artifacts behind.
    let dir = workspace.target.join("release-files");
    files::remove_dir(&dir)?;
    for format in Format::ALL {
        format.check_host_support()?;
    }
    ensure!(
        args.profile != "release" || git(workspace, &["status", "--porcelain"])?.is_empty(),
        "the checkout has uncommitted changes, so the binaries would not match the commit that \
         they report; commit the changes, or use --profile dev for a trial run"
    );
    let changelog = files::read(&workspace.root.join("CHANGELOG.md"))?;
    ensure!(
        newest_version(&changelog) == Some(VERSION),
        "the first section of CHANGELOG.md is not `## {VERSION}`"
    );
    ensure!(
        build_ebpf::stale_reasons(workspace)?.is_empty(),
        "the eBPF objects are out of date: run `cargo xtask build-ebpf` and commit the result"
    );
    chart::check(workspace)?;

    let mut artifacts = plugin::write(
        workspace,
        &args.profile,
        &args.plugin_target,
        glibc::check_for_release,
    )?;
    let with_lab = false;
    let native_agent = package::build(workspace, &args.profile, with_lab)?;
    check_version_output(workspace, &native_agent)?;
    if !plugin::replaces_host_build(&args.plugin_target)? {
        check_version_output(
            workspace,
            &native_agent.with_file_name("kubectl-neighsteer"),
        )?;
    }

    let mut agents = vec![Agent::from_path(native_agent.clone())?];
    if args.arm64 {
        arm64::run(workspace, &arm64::Args { release: true })?;
        agents.push(Agent::from_arm64_build(workspace)?);
    }
    for agent in &agents {
        glibc::check_for_release(&agent.binary)?;
        artifacts.extend(package::pack(
            workspace,
            &args.profile,
            agent,
            &native_agent,
            &Format::ALL,
        )?);
    }

    files::create_dir(&dir)?;
    for file in artifacts {
        files::copy(&file, &dir.join(files::name(&file)))?;
    }

    let helm = Helm::new(workspace)?;
    let source = workspace.target.join("package/chart");
    copy_chart(workspace, &source, args.image_repository.as_deref())?;
    helm.package(&source, &dir)?;
    let chart_archive = dir.join(format!("neighsteer-{VERSION}.tgz"));
    ensure!(
        helm.render(&chart_archive, &[])? == helm.render(&source, &[])?,
        "the packaged chart renders differently from its source"
    );
    write_checksums(&dir)?;
    Ok(ExitCode::SUCCESS)
}

/// Copies the chart and sets its default image repository. This patches the template, because a
/// default in `values.yaml` would override `global.image`.
fn copy_chart(workspace: &Workspace, to: &Path, repository: Option<&str>) -> anyhow::Result<()> {
    files::remove_dir(to)?;
    files::copy_dir(&workspace.root.join(chart::PATH), to)?;
    let Some(repository) = repository else {
        return Ok(());
    };
    let file = to.join("templates/_pod.tpl");
    let old = r#""repository" "neighsteer""#;
    let new = format!("\"repository\" {repository:?}");
    let text = files::read(&file)?;
    ensure!(
        text.contains(old),
        "{} does not contain {old}",
        file.display()
    );
    files::write(&file, text.replace(old, &new))
}

/// Returns the version from the changelog's first section heading.
fn newest_version(changelog: &str) -> Option<&str> {
    let heading = changelog
        .lines()
        .find_map(|line| line.strip_prefix("## "))?;
    heading.split(' ').next()
}

/// Checks that `program --version` reports the workspace version and the current commit.
fn check_version_output(workspace: &Workspace, program: &Path) -> anyhow::Result<()> {
    let head = git(workspace, &["rev-parse", "HEAD"])?;
    let wanted = format!("{VERSION} (commit {head:.12})");
    let version_output = exec::capture(Command::new(program).arg("--version"))?;
    ensure!(
        version_output.contains(&wanted),
        "expected {} to report {wanted}, but got {version_output:?}",
        program.display()
    );
    Ok(())
}

/// Writes `SHA256SUMS` in `sha256sum --check` format and lists the artifacts.
fn write_checksums(dir: &Path) -> anyhow::Result<()> {
    let mut all: Vec<_> = files::list(dir).collect();
    all.sort();
    let mut sums = String::new();
    for file in &all {
        sums += &format!("{}  {}\n", files::sha256(file)?, files::name(file));
        package::print_artifact(file)?;
    }
    let file = dir.join("SHA256SUMS");
    files::write(&file, sums)?;
    package::print_artifact(&file)
}

fn git(workspace: &Workspace, arguments: &[&str]) -> anyhow::Result<String> {
    let mut git = Command::new("git");
    let output = exec::capture(git.current_dir(&workspace.root).args(arguments));
    output.context("releases must be built from a git checkout")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_chart_defaults_to_published_image() {
        let workspace = Workspace::discover().unwrap();
        let dir = tempfile::tempdir().unwrap();
        copy_chart(&workspace, dir.path(), Some("example.org/agent")).unwrap();
        let template = files::read(&dir.path().join("templates/_pod.tpl")).unwrap();
        assert!(template.contains(r#""repository" "example.org/agent""#));
    }

    #[test]
    fn changelog_matches_workspace_version() {
        let changelog = include_str!("../../CHANGELOG.md").replacen("## Unreleased\n", "", 1);
        assert_eq!(newest_version(&changelog), Some(VERSION));
    }
}

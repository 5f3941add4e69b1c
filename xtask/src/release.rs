//! `release`: all files of a release in one folder, with their checksums.

use std::{
    path::Path,
    process::{Command, ExitCode},
};

use anyhow::{Context as _, ensure};

use crate::{
    arm64, build_ebpf,
    chart::{self, helm::Helm},
    exec, files,
    package::{self, agent::Agent, format::Format, plugin},
    workspace::Workspace,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Arguments of `release`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The profile that the programs are built with. Any other than `release` is a trial, which allows uncommitted changes
    #[arg(long, default_value = "release")]
    profile: String,
    /// Add the packages and the image for nodes and DPUs of arm64
    #[arg(long)]
    arm64: bool,
    /// Build the plugin for this Rust target too, such as aarch64-apple-darwin, or take its programs from FOLDER. Repeatable
    #[arg(long, value_name = "TARGET[=FOLDER]")]
    plugin_target: Vec<String>,
    /// The repository to which the image will be pushed, as the packaged chart's default
    #[arg(long, value_name = "NAME")]
    image_repository: Option<String>,
}

/// Runs the subcommand.
///
/// # Errors
/// If the clone is not ready for a release, or a file cannot be made.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    // A run that fails must not leave the files of an earlier one.
    let folder = workspace.target.join("release-files");
    files::remove(&folder)?;
    for format in Format::ALL {
        format.check()?;
    }
    ensure!(
        args.profile != "release" || git(workspace, &["status", "--porcelain"])?.is_empty(),
        "the clone has uncommitted changes, so the programs would print a commit that is not \
         their source: commit the changes, or try with --profile dev"
    );
    let changelog = files::read(&workspace.root.join("CHANGELOG.md"))?;
    ensure!(
        newest_version(&changelog) == Some(VERSION),
        "the first section of CHANGELOG.md is not `## {VERSION}`"
    );
    ensure!(
        build_ebpf::changed(workspace)?.is_empty(),
        "the eBPF objects are not those of their sources: run `cargo xtask build-ebpf`, and \
         commit what it writes"
    );
    chart::check(workspace)?;

    let mut artifacts = plugin::write(workspace, &args.profile, &args.plugin_target)?;
    let host_agent = package::build(workspace, &args.profile, false)?;
    for program in [
        &host_agent,
        &host_agent.with_file_name("kubectl-neighsteer"),
    ] {
        // `--plugin-target` may have replaced this machine's plugin.
        if program == &host_agent || args.plugin_target.is_empty() {
            ensure_names_commit(workspace, program)?;
        }
    }
    let mut agents = vec![Agent::read(host_agent.clone())?];
    if args.arm64 {
        arm64::run(workspace, &arm64::Args { release: true })?;
        agents.push(Agent::arm64(workspace)?);
    }
    for agent in &agents {
        artifacts.extend(package::pack(
            workspace,
            &args.profile,
            agent,
            &host_agent,
            &Format::ALL,
        )?);
    }

    files::make_folder(&folder)?;
    for file in artifacts {
        files::copy(&file, &folder.join(files::name(&file)))?;
    }
    let helm = Helm::new(workspace)?;
    let source = workspace.target.join("package/chart");
    copy_chart(workspace, &source, args.image_repository.as_deref())?;
    helm.package(&source, &folder)?;
    let packed = folder.join(format!("neighsteer-{VERSION}.tgz"));
    ensure!(
        helm.template(&packed, &[], "")? == helm.template(&source, &[], "")?,
        "the packaged chart renders other objects than its source"
    );
    write_checksums(&folder)?;
    Ok(ExitCode::SUCCESS)
}

/// Copies the chart. The repository goes into the template, because one in `values.yaml` would override `global.image`.
fn copy_chart(workspace: &Workspace, to: &Path, repository: Option<&str>) -> anyhow::Result<()> {
    files::remove(to)?;
    files::copy_folder(&workspace.root.join(chart::PATH), to)?;
    let Some(repository) = repository else {
        return Ok(());
    };
    let file = to.join("templates/_pod.tpl");
    let old = r#""repository" "neighsteer""#;
    let new = format!("\"repository\" {repository:?}");
    let text = files::read(&file)?;
    ensure!(text.contains(old), "{} has no {old}", file.display());
    files::write(&file, text.replace(old, &new))
}

/// Returns the first word of the changelog's first section.
fn newest_version(changelog: &str) -> Option<&str> {
    let heading = changelog
        .lines()
        .find_map(|line| line.strip_prefix("## "))?;
    heading.split(' ').next()
}

/// Fails unless `--version` of a program prints the workspace's version and the clone's commit.
fn ensure_names_commit(workspace: &Workspace, program: &Path) -> anyhow::Result<()> {
    let head = git(workspace, &["rev-parse", "HEAD"])?;
    let wanted = format!("{VERSION} (commit {head:.12})");
    let printed = exec::stdout(Command::new(program).arg("--version"))?;
    ensure!(
        printed.contains(&wanted),
        "{} prints {printed:?}, not {wanted}",
        program.display()
    );
    Ok(())
}

/// Writes `SHA256SUMS` for `sha256sum --check`, and prints all files of the folder.
fn write_checksums(folder: &Path) -> anyhow::Result<()> {
    let mut all: Vec<_> = files::list(folder).collect();
    all.sort();
    let mut sums = String::new();
    for file in &all {
        sums += &format!("{}  {}\n", files::sha256(file)?, files::name(file));
        package::announce(file)?;
    }
    let file = folder.join("SHA256SUMS");
    files::write(&file, sums)?;
    package::announce(&file)
}

fn git(workspace: &Workspace, arguments: &[&str]) -> anyhow::Result<String> {
    let mut git = Command::new("git");
    let output = exec::stdout(git.current_dir(&workspace.root).args(arguments));
    output.context("a release is made from a clone")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_chart_defaults_to_the_published_image() {
        let workspace = Workspace::discover().unwrap();
        let folder = tempfile::tempdir().unwrap();
        copy_chart(&workspace, folder.path(), Some("example.org/agent")).unwrap();
        let template = files::read(&folder.path().join("templates/_pod.tpl")).unwrap();
        assert!(template.contains(r#""repository" "example.org/agent""#));
    }

    #[test]
    fn the_newest_version_of_the_changelog_is_that_of_the_workspace() {
        let changelog = include_str!("../../CHANGELOG.md").replacen("## Unreleased\n", "", 1);
        assert_eq!(newest_version(&changelog), Some(VERSION));
    }
}

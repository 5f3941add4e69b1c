//! `package`: builds the agent's Debian package, RPM and container image, each with an SBOM, and
//! the kubectl plugin archives.

pub(crate) mod agent;
mod contents;
pub(crate) mod crates;
pub(crate) mod format;
pub(crate) mod glibc;
mod host_files;
pub(crate) mod image;
mod install;
mod notices;
mod pages;
pub(crate) mod plugin;
mod rpm;
mod sbom;

use std::{
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::Context as _;

use self::{agent::Agent, format::Format};
use crate::{exec, files, progress, setup::fresh::Release, workspace::Workspace};

/// Arguments of `package`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The profile that the agent is built with
    #[arg(long, default_value = "release")]
    profile: String,
    /// Package for arm64 nodes and DPUs, after `cargo xtask arm64 --release`
    #[arg(long)]
    arm64: bool,
    /// Test the packages and the image against a lab, on this Debian release with systemd. Covers
    /// installation, steering, upgrade, a crash, rollback and removal
    #[arg(long, value_name = "RELEASE", conflicts_with = "arm64")]
    install: Option<Release>,
    /// The Debian package to upgrade from [default: this build under an older version]
    #[arg(long, value_name = "FILE", requires = "install")]
    former: Option<PathBuf>,
    /// Package only the kubectl plugin
    #[arg(long, conflicts_with_all = ["arm64", "install"])]
    plugin: bool,
    /// Build only the image
    #[arg(long, conflicts_with_all = ["install", "plugin", "plugin_target"])]
    image: bool,
    /// Put this build of the agent into the image, for amd64 or arm64
    #[arg(long, value_name = "FILE", requires = "image", conflicts_with_all = ["arm64", "profile"])]
    agent: Option<PathBuf>,
    /// Build the plugin for this Rust target too, such as aarch64-apple-darwin. With FOLDER, use
    /// the prebuilt binaries in that folder instead. This option can be repeated
    #[arg(long, value_name = "TARGET[=FOLDER]")]
    plugin_target: Vec<String>,
}

/// Runs the subcommand.
///
/// # Errors
/// If a file cannot be built or written, or the agent does not start in its own image.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let formats = possible_formats(args)?;
    let prebuilt = match &args.agent {
        Some(binary) => Some(Agent::from_path(binary.clone())?),
        None if args.arm64 => Some(Agent::from_arm64_build(workspace)?),
        None => None,
    };
    if !args.image {
        for file in plugin::write(workspace, &args.profile, &args.plugin_target, |_| Ok(()))? {
            print_artifact(&file)?;
        }
    }
    if formats.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }

    let with_lab = args.install.is_some();
    let native_agent = match &prebuilt {
        // A native build is only needed to generate man pages, which the image doesn't include.
        Some(agent) if args.image => agent.binary.clone(),
        _ => build(workspace, &args.profile, with_lab)?,
    };
    let agent = match prebuilt {
        Some(agent) => agent,
        None => Agent::from_path(native_agent.clone())?,
    };
    let packages = pack(workspace, &args.profile, &agent, &native_agent, &formats)?;
    for file in &packages {
        print_artifact(file)?;
    }

    if let (Some(release), [deb, rpm, image]) = (args.install, packages.as_slice()) {
        let lab = native_agent.with_file_name("neighsteer-lab");
        let root = staging_dir(workspace, &agent);
        let previous_deb = args.former.as_deref();
        let artifacts = install::Artifacts { deb, rpm, image };
        install::run(workspace, release, &root, &artifacts, previous_deb, &lab)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the selected formats that the host can build. Unsupported formats produce a warning, or
/// an error if an option requires them.
fn possible_formats(args: &Args) -> anyhow::Result<Vec<Format>> {
    let only_plugin = args.plugin;
    let only_image = args.image;
    let is_selected = |format: &Format| !only_plugin && (!only_image || *format == Format::Image);
    let mut possible = Vec::new();
    for format in Format::ALL.into_iter().filter(is_selected) {
        match format.check_host_support() {
            Ok(()) => possible.push(format),
            Err(error) if only_image || args.install.is_some() => return Err(error),
            Err(error) => eprintln!("warning: {error}"),
        }
    }
    Ok(possible)
}

/// Returns the staging directory for the Debian package.
fn staging_dir(workspace: &Workspace, agent: &Agent) -> PathBuf {
    workspace.target.join("package").join(agent.architecture)
}

/// Builds one package per format and returns their paths. `native_agent` must be able to run on the
/// host.
pub(crate) fn pack(
    workspace: &Workspace,
    profile: &str,
    agent: &Agent,
    native_agent: &Path,
    formats: &[Format],
) -> anyhow::Result<Vec<PathBuf>> {
    let step = progress::step(format!("packing the agent for {}", agent.architecture));
    let dir = workspace.target.join("package");
    let root = staging_dir(workspace, agent);
    let crates = crates::agent_dependencies(workspace)?;
    if formats != [Format::Image] {
        files::remove_dir(&root)?;
        contents::write(workspace, agent, native_agent, &root, &crates)?;
    }

    let version = env!("CARGO_PKG_VERSION");
    let name = format!("neighsteer_{version}_{}", agent.architecture);
    // The best compression takes half a minute, so only releases use it.
    let best_compression = profile == "release";
    let write = |format: &Format| match format {
        Format::Deb => write_deb(&root, dir.join(format!("{name}.deb")), best_compression),
        Format::Rpm => rpm::write(
            workspace,
            agent,
            &root,
            &notices::spdx_expression(&crates),
            best_compression,
        ),
        Format::Image => {
            let image = dir.join(format!("{name}.oci.tar"));
            image::write(workspace, agent, &dir.join("image"), &image, &crates)?;
            Ok(image)
        }
    };
    let packages = formats.iter().map(write).collect::<anyhow::Result<_>>()?;
    step.done();
    Ok(packages)
}

fn write_deb(root: &Path, package: PathBuf, best_compression: bool) -> anyhow::Result<PathBuf> {
    let compression = if best_compression {
        ["-Zxz", "-z9"]
    } else {
        ["-Zgzip", "-z1"]
    };
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.arg("--root-owner-group")
        .args(compression)
        .arg("--build");
    exec::capture(dpkg.arg(root).arg(&package))?;
    Ok(package)
}

/// Prints the path and the size of a file.
pub(crate) fn print_artifact(file: &Path) -> anyhow::Result<()> {
    let metadata =
        std::fs::metadata(file).with_context(|| format!("cannot read {}", file.display()))?;
    let size = metadata.len();
    println!("{} ({:.1} MB)", file.display(), size as f64 / 1e6);
    Ok(())
}

/// Builds the agent for the host. This binary is also used to generate the man pages.
pub(crate) fn build(
    workspace: &Workspace,
    profile: &str,
    with_lab: bool,
) -> anyhow::Result<PathBuf> {
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--locked", "--profile", profile]);
    if profile == "dev" {
        // Match the test build. A different feature set would compile every crate twice.
        cargo.args(["--workspace", "--all-targets"]);
    } else {
        cargo.arg("--package=neighsteer");
        if with_lab {
            cargo.args([
                "--package=neighsteer-tests",
                "--bin=neighsteer",
                "--bin=neighsteer-lab",
            ]);
        }
        crates::remap_source_paths(workspace, &mut cargo)?;
    }
    exec::run_step("building the agent", &mut cargo)?;
    let dir = if profile == "dev" { "debug" } else { profile };
    Ok(workspace.target.join(dir).join("neighsteer"))
}

//! `package`: the agent as a Debian package, as an RPM and as an image, with a list of what is in them; and the
//! plugin of kubectl.

pub(crate) mod agent;
mod contents;
pub(crate) mod crates;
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

use self::agent::Agent;
use crate::{exec, files, progress, setup::fresh::Release, workspace::Workspace};

/// Arguments of `package`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The profile that the agent is built with
    #[arg(long, default_value = "release")]
    profile: String,
    /// For nodes and DPUs of arm64, after `cargo xtask arm64 --release`
    #[arg(long)]
    arm64: bool,
    /// Then install the packages on this Debian with systemd beside a lab: steer, upgrade, kill, roll back, remove. Run the image, too
    #[arg(long, value_name = "RELEASE", conflicts_with = "arm64")]
    install: Option<Release>,
    /// The Debian package to upgrade from [default: this build under an older version]
    #[arg(long, value_name = "FILE", requires = "install")]
    former: Option<PathBuf>,
    /// Only the plugin of kubectl
    #[arg(long, conflicts_with_all = ["arm64", "install"])]
    plugin: bool,
    /// Build the plugin for this Rust target too, such as aarch64-apple-darwin. It needs that target's C compiler. Repeatable
    #[arg(long, value_name = "TARGET")]
    plugin_target: Vec<String>,
}

/// Runs the verb.
///
/// # Errors
/// If a file cannot be built or written, or the agent does not start in its own image.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    for file in plugin::write(workspace, &args.profile, &args.plugin_target)? {
        announce(&file)?;
    }
    if args.plugin {
        return Ok(ExitCode::SUCCESS);
    }
    let own = build(workspace, &args.profile, args.install.is_some())?;
    let agent = if args.arm64 {
        Agent::arm64(workspace)
    } else {
        Agent::own(own.clone())
    };
    let made = pack(workspace, &args.profile, &agent, &own)?;
    for file in &made {
        announce(file)?;
    }
    if let Some(release) = args.install {
        let lab = own.with_file_name("neighsteer-lab");
        let (root, former) = (root(workspace, &agent), args.former.as_deref());
        let made = made.each_ref().map(PathBuf::as_path);
        install::run(workspace, release, &root, made, former, &lab)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The folder with the unpacked Debian package of an agent.
fn root(workspace: &Workspace, agent: &Agent) -> PathBuf {
    workspace.target.join("package").join(agent.architecture)
}

/// Writes the Debian package, the RPM and the image, and returns their paths. `own` is the agent for this machine.
pub(crate) fn pack(
    workspace: &Workspace,
    profile: &str,
    agent: &Agent,
    own: &Path,
) -> anyhow::Result<[PathBuf; 3]> {
    let step = progress::step(format!("packing the agent for {}", agent.architecture));
    let (folder, root) = (workspace.target.join("package"), root(workspace, agent));
    files::remove(&root)?;
    let crates = crates::of_agent(workspace)?;
    contents::write(workspace, agent, own, &root, &crates)?;
    let version = env!("CARGO_PKG_VERSION");
    let name = format!("neighsteer_{version}_{}", agent.architecture);
    let package = folder.join(format!("{name}.deb"));
    // The best compression takes half a minute, which a trial is not worth.
    let is_small = profile == "release";
    let compression = if is_small {
        ["-Zxz", "-z9"]
    } else {
        ["-Zgzip", "-z1"]
    };
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.arg("--root-owner-group")
        .args(compression)
        .arg("--build");
    exec::stdout(dpkg.arg(&root).arg(&package))?;
    let licences = notices::expression(&crates);
    let rpm = rpm::write(workspace, agent, &root, &licences, is_small)?;
    let image = folder.join(format!("{name}.oci.tar"));
    image::write(agent, &root, &folder.join("image"), &image, &crates)?;
    step.done();
    Ok([package, rpm, image])
}

/// Prints the path and the size of a file.
pub(crate) fn announce(file: &Path) -> anyhow::Result<()> {
    let metadata =
        std::fs::metadata(file).with_context(|| format!("cannot read {}", file.display()));
    let size = metadata?.len();
    println!("{} ({:.1} MB)", file.display(), size as f64 / 1e6);
    Ok(())
}

/// Builds the agent for this machine, which also writes its manual.
pub(crate) fn build(
    workspace: &Workspace,
    profile: &str,
    with_lab: bool,
) -> anyhow::Result<PathBuf> {
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--locked", "--profile", profile]);
    cargo.args(match profile {
        // As for the tests: with other features, every crate would be built twice.
        "dev" => &["--workspace", "--all-targets"][..],
        _ if with_lab => &[
            "--package=neighsteer",
            "--package=neighsteer-tests",
            "--bin=neighsteer",
            "--bin=neighsteer-lab",
        ],
        _ => &["--package=neighsteer"],
    });
    if profile != "dev" {
        crates::hide_source_folders(workspace, &mut cargo)?;
    }
    exec::step("building the agent", &mut cargo)?;
    let folder = if profile == "dev" { "debug" } else { profile };
    Ok(workspace.target.join(folder).join("neighsteer"))
}

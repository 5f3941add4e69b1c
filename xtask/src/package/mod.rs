//! `package`: the agent as a Debian package, as an RPM and as an image, with a list of what is in them; and the
//! plugin of kubectl.

mod agent;
mod contents;
mod host_files;
pub(crate) mod image;
mod install;
mod plugin;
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
    /// Then install them on this Debian with systemd beside a lab: steer, upgrade, kill, roll back, remove. Run the image, too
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
/// If something cannot be built or written, or when the agent does not start in its own image.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    for file in plugin::write(workspace, &args.profile, &args.plugin_target)? {
        announce(&file)?;
    }
    if args.plugin {
        return Ok(ExitCode::SUCCESS);
    }
    let own = build(workspace, &args.profile, args.install.is_some())?;
    let agent = match args.arm64 {
        true => Agent {
            architecture: "arm64",
            binary: workspace
                .target
                .join("arm64/aarch64-unknown-linux-gnu/release/neighsteer"),
            libraries: "/usr/aarch64-linux-gnu/lib".into(),
            strip: "aarch64-linux-gnu-strip",
        },
        false => Agent::own(own.clone()),
    };
    let folder = workspace.target.join("package");
    let step = progress::step("packing it");
    let root = folder.join(agent.architecture);
    files::remove(&root)?;
    let crates = sbom::crates(workspace)?;
    contents::write(workspace, &agent, &own, &root, &sbom::document(&crates)?)?;
    let version = env!("CARGO_PKG_VERSION");
    let name = format!("neighsteer_{version}_{}", agent.architecture);
    let package = folder.join(format!("{name}.deb"));
    let mut pack = Command::new("dpkg-deb");
    // What is only tried is not worth half a minute.
    let packing = match args.profile == "release" {
        true => ["-Zxz", "-z9"],
        false => ["-Zgzip", "-z1"],
    };
    pack.arg("--root-owner-group").args(packing).arg("--build");
    exec::stdout(pack.arg(&root).arg(&package))?;
    let rpm = rpm::write(workspace, &agent, &root, args.profile == "release")?;
    let image = folder.join(format!("{name}.oci.tar"));
    image::write(&agent, &root, &folder.join("image"), &image, &crates)?;
    step.done();
    let made = [&*package, &rpm, &image];
    for file in made {
        announce(file)?;
    }
    if let Some(release) = args.install {
        let lab = own.with_file_name("neighsteer-lab");
        let former = args.former.as_deref();
        install::run(workspace, release, &root, made, former, &lab)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn announce(file: &Path) -> anyhow::Result<()> {
    let size = std::fs::metadata(file).context("it is gone already")?.len();
    println!("{} ({:.1} MB)", file.display(), size as f64 / 1e6);
    Ok(())
}

/// Builds the agent for this machine, which also writes its manual.
fn build(workspace: &Workspace, profile: &str, with_lab: bool) -> anyhow::Result<PathBuf> {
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
    exec::step("building the agent", &mut cargo)?;
    let folder = if profile == "dev" { "debug" } else { profile };
    Ok(workspace.target.join(folder).join("neighsteer"))
}

//! `fresh`: runs the README's commands on a minimal system, to find hidden dependencies on the
//! developer's machine.
//!
//! The system is a plain Debian in the target directory, used as the root of a mount namespace. It
//! shares only a clone of the committed files, rustup and cargo's downloads with the host.

use std::{
    env,
    ffi::OsString,
    fmt,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::Context as _;

use super::{
    archive::{self, Suite},
    cached_folder::CachedFolder,
};
use crate::{exec, files, workspace::Workspace};

/// Increment this to invalidate the systems that an older xtask has cached.
const CACHE_VERSION: u32 = 1;
/// The base system, apt, and the certificates for cargo's downloads.
const PACKAGES: [&str; 5] = [
    "?essential",
    "usr-is-merged",
    "mount",
    "apt",
    "ca-certificates",
];
/// The base system with systemd, rpm and podman.
const WITH_SYSTEMD: [&str; 6] = [
    "?essential",
    "usr-is-merged",
    "mount",
    "systemd-sysv",
    "rpm",
    "podman",
];
/// The script that bootstraps the system from packages.
const INSTALL_SCRIPT: &str = include_str!("install.sh");
/// The script that runs a command in the system. `.cargo/run` uses it too.
const ENTER_SCRIPT: &str = include_str!("enter.sh");
/// The script that installs potentially conflicting versions of QEMU and Open vSwitch.
const INSTALL_NEWER_SCRIPT: &str = include_str!("newer.sh");

/// Arguments of `fresh`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The Debian release to run on
    #[arg(long, value_enum, default_value_t = Release::Bookworm)]
    release: Release,
    /// Install newer versions of QEMU and Open vSwitch first. This is meant for bookworm
    #[arg(long)]
    with_newer: bool,
    /// Reuse the previous run's clone and build artifacts, but download the packages again
    #[arg(long)]
    again: bool,
    /// What to run in the clone [default: cargo xtask demo --udns 5]
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// A supported Debian release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Release {
    /// Debian 12
    Bookworm,
    /// Debian 13
    Trixie,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Bookworm => "bookworm",
            Self::Trixie => "trixie",
        })
    }
}

/// Runs the subcommand.
///
/// # Errors
/// Fails if the system cannot be created or the command fails inside it.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let base_rootfs = minimal_rootfs(workspace, args.release)?;
    let folder = workspace.target.join("fresh");
    // Binaries built on one release may not run on the other.
    let clone = folder.join(format!("clone-{}", args.release));
    let rootfs = folder.join("machine");
    let _lock = files::lock(&folder.join("lock"))?;
    files::remove_dir(&rootfs)?;
    if args.again {
        for download_dir in ["apt", "kernels", "trees"] {
            files::remove_dir(&clone.join("target").join(download_dir))?;
        }
    } else {
        files::remove_dir(&clone)?;
    }

    files::copy_dir(&base_rootfs, &rootfs)?;
    // Networking needs the host's DNS configuration and CA certificates.
    for file in ["etc/resolv.conf", "etc/ssl/certs/ca-certificates.crt"] {
        files::copy(&Path::new("/").join(file), &rootfs.join(file))?;
    }
    let sources = archive::sources(&args.release.to_string())?;
    files::write(&rootfs.join("etc/apt/sources.list"), sources)?;

    let mut git = Command::new("git");
    if args.again {
        git.arg("-C").arg(&clone).args(["pull", "--quiet"]);
    } else {
        git.args(["clone", "--quiet"])
            .args([&workspace.root, &clone]);
    }
    exec::capture(&mut git)?;

    let home = PathBuf::from(env::var_os("HOME").context("HOME is not set")?);
    let cargo = env::var_os("CARGO_HOME").map_or_else(|| home.join(".cargo"), PathBuf::from);
    let rustup = env::var_os("RUSTUP_HOME").map_or_else(|| home.join(".rustup"), PathBuf::from);
    let path = format!("{}/bin:/usr/sbin:/usr/bin", cargo.display());
    let command_in_rootfs = || {
        let mut command = Command::new("unshare");
        command
            .current_dir(&clone)
            .args(["--mount", "sh", "-c", ENTER_SCRIPT, "sh"])
            .args([&rootfs, &clone, &cargo, &rustup])
            .arg("--")
            .env_clear()
            .envs(env::vars_os().filter(|(name, _)| name == "TERM" || name == "CI"))
            .env("HOME", &home)
            .env("CARGO_HOME", &cargo)
            .env("RUSTUP_HOME", &rustup)
            .env("PATH", &path);
        command
    };

    if args.with_newer {
        let text = "installing newer versions of QEMU and Open vSwitch";
        exec::run_step(
            text,
            command_in_rootfs().args(["sh", "-c", INSTALL_NEWER_SCRIPT]),
        )?;
    }
    let mut command = command_in_rootfs();
    match args.command.as_slice() {
        [] => command.args(["cargo", "xtask", "demo", "--udns", "5"]),
        user_command => command.args(user_command),
    };
    exec::run(&mut command)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns a minimal Debian root file system, creating it if needed.
pub(crate) fn minimal_rootfs(workspace: &Workspace, release: Release) -> anyhow::Result<PathBuf> {
    let description = format!("a minimal Debian system ({release})");
    ensure_rootfs(
        workspace,
        release,
        &release.to_string(),
        &description,
        &PACKAGES,
    )
}

/// Returns a Debian root file system with systemd, rpm and podman, creating it if needed.
pub(crate) fn systemd_rootfs(workspace: &Workspace, release: Release) -> anyhow::Result<PathBuf> {
    let name = format!("{release}-systemd");
    let description = format!("a Debian system ({name})");
    ensure_rootfs(workspace, release, &name, &description, &WITH_SYSTEMD)
}

fn ensure_rootfs(
    workspace: &Workspace,
    release: Release,
    name: &str,
    description: &str,
    packages: &[&str],
) -> anyhow::Result<PathBuf> {
    let cache = CachedFolder {
        folder: workspace.target.join(format!("fresh/{name}")),
        cache_key: format!("{CACHE_VERSION} {}\n", packages.join(" ")),
    };
    cache.ensure(workspace, description, |root, step| {
        let suite = Suite::open(workspace, &release.to_string())?;
        let no_skipped_packages = &[];
        let download_dir = suite.fetch(packages, no_skipped_packages, step)?;
        let mut install = Command::new("sh");
        install
            .args(["-c", INSTALL_SCRIPT, "sh"])
            .args([root, &download_dir]);
        exec::run_with_progress(&mut install, step)?;
        files::remove_dir(&download_dir)
    })?;
    Ok(cache.folder)
}

//! Installs Debian packages, such as compilers. Needs root.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    process::Command,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, ensure};

use crate::{exec, progress};

/// Debian's Rust toolchain packages, including the matching `core` sources.
pub(crate) const COMPILER: [&str; 3] = ["rustc-web", "cargo-web", "rust-web-src"];

/// Whether `apt-get update` has been attempted. The lock is held for the whole installation so that
/// no other thread installs before the package lists are ready.
static HAS_UPDATED: Mutex<bool> = Mutex::new(false);

/// Returns whether this process runs as root.
pub(crate) fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Installs packages and their dependencies without removing anything. Use `PACKAGE:ARCHITECTURE`
/// for a foreign architecture.
///
/// # Errors
/// Fails if not run as root, or if apt is missing or fails. The error lists the packages.
pub(crate) fn install(packages: &[&str]) -> anyhow::Result<()> {
    let names = packages.join(" ");
    ensure!(
        is_root() && exec::find_program("apt-get").is_some(),
        "these Debian packages are missing: {names}. To install them, run the same command again \
         as root on Debian 12 or 13"
    );
    let mut has_updated = HAS_UPDATED.lock().unwrap_or_else(PoisonError::into_inner);
    for package in packages {
        if let Some((_, architecture)) = package.split_once(':') {
            exec::capture(Command::new("dpkg").args(["--add-architecture", architecture]))?;
            *has_updated = false;
        }
    }

    let step = progress::step(format!("installing {names}"));
    // Download the package lists without rebuilding apt's binary cache.
    let update = ["-opkgCacheFile::Generate=false", "update"];
    if !*has_updated {
        *has_updated = true;
        // A failed update is only a warning, since the cached lists may be good enough offline.
        if let Err(error) = exec::run_with_progress(Command::new("apt-get").args(update), &step) {
            eprintln!("warning: {error:#}");
        }
    }

    let mut command = Command::new("apt-get");
    command
        .args(["install", "--yes", "--no-install-recommends", "--no-remove"])
        .args(["-o", "DPkg::Lock::Timeout=300", "-o", "Dpkg::Use-Pty=0"])
        .args(packages)
        .env("DEBIAN_FRONTEND", "noninteractive")
        .env("LC_ALL", "C.UTF-8");
    exec::run_with_progress(&mut command, &step)
        .with_context(|| format!("cannot install {names}"))?;
    step.done();
    Ok(())
}

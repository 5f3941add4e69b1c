//! `build-ebpf`: the eBPF crate's binaries as object files in `ebpf/objects`. They are committed, so that
//! other builds do not need the eBPF compilers.

mod compile;
mod stamp;

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::ensure;

pub(crate) use self::compile::cargo;
use crate::{
    files,
    setup::{self, Toolchain},
    workspace::Workspace,
};

/// The binary that the agent embeds.
pub(crate) const SHIPPED: &str = "neighsteer";
/// All that are committed; the second serves tests and benches.
const COMMITTED: [&str; 2] = [SHIPPED, "neighsteer-bench"];
/// The feature of the object that speaks through aya-log.
const LOG: &str = "log";

/// Arguments of `build-ebpf`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Build neighsteer-log.bpf.o into target/bpf instead, which `--features log` embeds
    #[arg(long, value_parser = [LOG])]
    features: Option<String>,
    /// Write nothing: fail if the sources give other objects than the committed ones
    #[arg(long, conflicts_with = "features")]
    check: bool,
}

/// Runs the verb.
///
/// # Errors
/// If the tools are missing, the build fails, or `--check` finds a difference.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    if args.check {
        return check(workspace);
    }
    let objects = match args.features {
        Some(_) => vec![build_log(workspace)?],
        None => build(workspace)?,
    };
    for object in objects {
        let shown = object.strip_prefix(&workspace.root).unwrap_or(&object);
        println!("{}", shown.display());
    }
    Ok(ExitCode::SUCCESS)
}

/// Builds the committed objects again if their sources have changed since: what is run, tested and
/// measured is what the sources say. Needs no compiler of eBPF if they have not.
pub(crate) fn ensure(workspace: &Workspace) -> anyhow::Result<()> {
    if changed(workspace)?.is_empty() {
        Ok(())
    } else {
        build(workspace).map(drop)
    }
}

/// Why the committed objects are not what the sources say: one line for each file that has changed.
pub(crate) fn changed(workspace: &Workspace) -> anyhow::Result<Vec<String>> {
    let flags = compile::FLAGS.join(" ");
    stamp::changed(&workspace.root, &stamp(workspace), &flags)
}

/// Builds the object that logs; returns its path.
fn build_log(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let toolchain = setup::toolchain(workspace)?;
    let build = compile::build(workspace, &toolchain, &[SHIPPED], Some(LOG))?;
    // Not below CARGO_TARGET_DIR: here is where the datapath's build script looks.
    let object = workspace.root.join("target/bpf");
    let object = object.join(format!("{SHIPPED}-{LOG}.bpf.o"));
    for bytes in build.objects {
        write_if_different(&object, &bytes)?;
    }
    Ok(object)
}

/// Builds the committed objects and their stamp; returns the objects' paths.
fn build(workspace: &Workspace) -> anyhow::Result<Vec<PathBuf>> {
    let toolchain = setup::toolchain(workspace)?;
    let mut build = compile::build(workspace, &toolchain, &COMMITTED, None)?;
    let paths = COMMITTED.map(|name| object(workspace, name)).to_vec();
    for (path, bytes) in paths.iter().zip(&build.objects) {
        write_if_different(path, bytes)?;
    }
    build.sources.extend(paths.iter().cloned());
    stamp::write(
        &workspace.root,
        &stamp(workspace),
        &compile::compilers(&toolchain)?,
        &compile::FLAGS.join(" "),
        &build.sources,
    )?;
    Ok(paths)
}

/// Builds the sources, and compares the result with what is committed. Another compiler gives other bytes. If
/// the stamp's compiler is not available, a message says so: that is no fault of the change.
fn check(workspace: &Workspace) -> anyhow::Result<ExitCode> {
    let changed = changed(workspace)?;
    ensure!(changed.is_empty(), "{}", changed.join("\n"));
    let toolchain = match stamped_toolchain(workspace) {
        Ok(toolchain) => toolchain,
        Err(other) => {
            eprintln!(
                "the committed eBPF objects are of these sources by their stamp; their bytes are not compared: {other:#}"
            );
            return Ok(ExitCode::SUCCESS);
        }
    };
    let build = compile::build(workspace, &toolchain, &COMMITTED, None)?;
    for (name, bytes) in COMMITTED.iter().zip(&build.objects) {
        let path = object(workspace, name);
        ensure!(
            files::read_bytes(&path)? == *bytes,
            "{} is not what the sources give: run `cargo xtask build-ebpf` and commit it",
            path.display()
        );
    }
    eprintln!("✓ the committed eBPF objects are what the sources give");
    Ok(ExitCode::SUCCESS)
}

/// The compilers that the committed objects were built with.
///
/// # Errors
/// If they are not to be had, or have moved on.
pub(crate) fn stamped_toolchain(workspace: &Workspace) -> anyhow::Result<Toolchain> {
    let toolchain = setup::toolchain(workspace)?;
    let stamped = stamp::compilers(&stamp(workspace))?;
    let here = compile::compilers(&toolchain)?;
    ensure!(
        here == stamped,
        "the objects were built with {stamped}; this machine has {here}"
    );
    Ok(toolchain)
}

/// Where a committed object lies.
pub(crate) fn object(workspace: &Workspace, name: &str) -> PathBuf {
    workspace.root.join(format!("ebpf/objects/{name}.bpf.o"))
}

/// Where their stamp lies.
fn stamp(workspace: &Workspace) -> PathBuf {
    workspace.root.join("ebpf/objects/STAMP")
}

/// A file that is the same already keeps its time, so that the agent that embeds it is not built again.
fn write_if_different(path: &Path, new: &[u8]) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|old| old == new) {
        return Ok(());
    }
    // A build or a loader that runs at this moment sees the old object or the new one.
    let half = path.with_extension("part");
    files::write(&half, new)?;
    files::rename(&half, path)
}

//! `build-ebpf`: compiles the eBPF programs into `ebpf/objects`. The objects are committed so that
//! regular builds don't need the eBPF toolchain.
//!
//! A stamp file next to the objects records the compiler versions and the checksums of the sources,
//! so that stale objects can be detected without compiling.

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
pub(crate) const AGENT_OBJECT: &str = "neighsteer";
/// The committed objects. The second one is for tests and benchmarks.
const COMMITTED_OBJECTS: [&str; 2] = [AGENT_OBJECT, "neighsteer-bench"];
/// The feature that enables logging through aya-log.
const LOG_FEATURE: &str = "log";

/// Arguments of `build-ebpf`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Build neighsteer-log.bpf.o into target/bpf instead, which `--features log` embeds
    #[arg(long, value_parser = [LOG_FEATURE])]
    features: Option<String>,
    /// Only check that the sources compile to the committed objects
    #[arg(long, conflicts_with = "features")]
    check: bool,
}

/// Runs the subcommand.
///
/// # Errors
/// If the tools are missing, the build fails, or `--check` finds a difference.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    if args.check {
        return check(workspace);
    }
    let objects = match args.features {
        Some(_) => vec![build_with_logging(workspace)?],
        None => build(workspace)?,
    };
    for object in objects {
        let relative_path = object.strip_prefix(&workspace.root).unwrap_or(&object);
        println!("{}", relative_path.display());
    }
    Ok(ExitCode::SUCCESS)
}

/// Rebuilds the committed objects if their sources have changed, so that tests and benchmarks never
/// use stale objects. Otherwise no eBPF compiler is needed.
pub(crate) fn rebuild_if_stale(workspace: &Workspace) -> anyhow::Result<()> {
    if stale_reasons(workspace)?.is_empty() {
        Ok(())
    } else {
        build(workspace).map(drop)
    }
}

/// Lists the reasons why the committed objects are stale: one line for each changed file.
pub(crate) fn stale_reasons(workspace: &Workspace) -> anyhow::Result<Vec<String>> {
    let flags = compile::FLAGS.join(" ");
    stamp::differences(&workspace.root, &stamp_path(workspace), &flags)
}

/// Builds the object with logging enabled and returns its path.
fn build_with_logging(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let toolchain = setup::toolchain(workspace)?;
    let build = compile::build(workspace, &toolchain, &[AGENT_OBJECT], Some(LOG_FEATURE))?;
    // The datapath's build script uses this path, regardless of CARGO_TARGET_DIR.
    let object = workspace.root.join("target/bpf");
    let object = object.join(format!("{AGENT_OBJECT}-{LOG_FEATURE}.bpf.o"));
    for bytes in build.objects {
        write_if_different(&object, &bytes)?;
    }
    Ok(object)
}

/// Builds the committed objects and their stamp; returns the objects' paths.
fn build(workspace: &Workspace) -> anyhow::Result<Vec<PathBuf>> {
    let toolchain = setup::toolchain(workspace)?;
    let mut build = compile::build(workspace, &toolchain, &COMMITTED_OBJECTS, None)?;
    let paths = COMMITTED_OBJECTS
        .map(|name| object_path(workspace, name))
        .to_vec();
    for (path, bytes) in paths.iter().zip(&build.objects) {
        write_if_different(path, bytes)?;
    }
    build.sources.extend(paths.iter().cloned());
    stamp::write(
        &workspace.root,
        &stamp_path(workspace),
        &compile::compiler_versions(&toolchain)?,
        &compile::FLAGS.join(" "),
        &build.sources,
    )?;
    Ok(paths)
}

/// Rebuilds the objects and compares them with the committed ones. The output depends on the
/// compiler, so if the version recorded in the stamp is unavailable, this prints a note and passes.
fn check(workspace: &Workspace) -> anyhow::Result<ExitCode> {
    let changed = stale_reasons(workspace)?;
    ensure!(changed.is_empty(), "{}", changed.join("\n"));
    let toolchain = match stamped_toolchain(workspace) {
        Ok(toolchain) => toolchain,
        Err(error) => {
            eprintln!(
                "the committed eBPF objects are up to date according to the stamp, but they \
                 could not be rebuilt for comparison: {error:#}"
            );
            return Ok(ExitCode::SUCCESS);
        }
    };
    let build = compile::build(workspace, &toolchain, &COMMITTED_OBJECTS, None)?;
    for (name, bytes) in COMMITTED_OBJECTS.iter().zip(&build.objects) {
        let path = object_path(workspace, name);
        ensure!(
            files::read_bytes(&path)? == *bytes,
            "{} does not match the sources: run `cargo xtask build-ebpf` and commit it",
            path.display()
        );
    }
    eprintln!("✓ the committed eBPF objects match the sources");
    Ok(ExitCode::SUCCESS)
}

/// Returns the compilers that the committed objects were built with.
///
/// # Errors
/// If the compilers are unavailable, or their versions differ from the stamp.
pub(crate) fn stamped_toolchain(workspace: &Workspace) -> anyhow::Result<Toolchain> {
    let toolchain = setup::toolchain(workspace)?;
    let stamped = stamp::read_compiler_versions(&stamp_path(workspace))?;
    let installed = compile::compiler_versions(&toolchain)?;
    ensure!(
        installed == stamped,
        "the objects were built with {stamped}; this machine has {installed}"
    );
    Ok(toolchain)
}

/// Returns the path of a committed object.
pub(crate) fn object_path(workspace: &Workspace, name: &str) -> PathBuf {
    workspace.root.join(format!("ebpf/objects/{name}.bpf.o"))
}

/// Returns the path of the objects' stamp.
fn stamp_path(workspace: &Workspace) -> PathBuf {
    workspace.root.join("ebpf/objects/STAMP")
}

/// Writes a file only if its content differs. A new mtime would rebuild the agent that embeds it.
fn write_if_different(path: &Path, new: &[u8]) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|old| old == new) {
        return Ok(());
    }
    // Replace the file atomically, so a concurrent build or loader never sees a partial object.
    let partial = path.with_extension("part");
    files::write(&partial, new)?;
    files::rename(&partial, path)
}

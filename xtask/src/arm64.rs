//! `arm64`: cross-compiles the agent for arm64 nodes and DPUs.

use std::{
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::Context as _;

use crate::{
    build_ebpf,
    compiler::{self, Compiler},
    exec, files,
    package::crates,
    progress,
    setup::{packages, trees},
    workspace::{Workspace, remove_package_variables},
};

/// The target triple for BlueField DPUs and arm64 nodes.
const TARGET: &str = "aarch64-unknown-linux-gnu";
/// The linker and C compiler for arm64.
const LINKER: &str = "aarch64-linux-gnu-gcc";
/// The `strip` for arm64, which comes with [`LINKER`].
pub(crate) const STRIP: &str = "aarch64-linux-gnu-strip";
/// The example program that runs the frame classifier.
const CLASSIFIER_EXAMPLE: &str = "judge";
/// The C library for arm64.
const LIBC: &str = "/usr/aarch64-linux-gnu/lib/libc.so.6";
/// The packages that provide the linker, the C library, and the standard library that matches
/// [`packages::COMPILER`].
const PACKAGES: [&str; 3] = [
    "gcc-aarch64-linux-gnu",
    "libc6-dev-arm64-cross",
    "libstd-rust-web-dev:arm64",
];

/// Arguments of `arm64`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Make a release build instead of a test build
    #[arg(long)]
    pub(crate) release: bool,
}

/// Runs the subcommand.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    build_ebpf::rebuild_if_stale(workspace)?;
    let compiler = ensure_compiler()?;
    let mut cargo = cargo(workspace, &compiler, "build");
    cargo.args(["--package=neighsteer", "--bin", "neighsteer"]);
    if args.release {
        crates::remap_source_paths(workspace, &mut cargo)?;
        cargo.arg("--release");
    }
    let message = format!("building the agent for arm64 with {}", compiler.origin);
    exec::run_step(message, &mut cargo)?;
    let profile = if args.release { "release" } else { "debug" };
    let binary = target_dir(workspace).join(format!("{TARGET}/{profile}/neighsteer"));
    let relative_path = binary.strip_prefix(&workspace.root).unwrap_or(&binary);
    println!("{}", relative_path.display());
    Ok(ExitCode::SUCCESS)
}

/// Returns a `cargo build` for arm64, and installs missing packages.
pub(crate) fn build_command(workspace: &Workspace) -> anyhow::Result<Command> {
    Ok(cargo(workspace, &ensure_compiler()?, "build"))
}

/// Checks the architecture-specific datapath crate, and builds the classifier for its arm64 test.
/// The whole agent would take four CPU minutes. If a tool is missing, this prints a warning and the
/// test skips itself.
pub(crate) fn build_for_tests(workspace: &Workspace) -> anyhow::Result<()> {
    let compiler = match ensure_compiler() {
        Ok(compiler) => compiler,
        Err(missing) => {
            eprintln!("warning: skipping arm64 tests: {missing:#}");
            return Ok(());
        }
    };
    trees::ARM64_EMULATOR.ensure(workspace)?;
    let origin = &compiler.origin;
    let step = progress::step(format!("checking arm64-specific code with {origin}"));
    let mut check = cargo(workspace, &compiler, "check");
    exec::run_with_progress(check.arg("--package=neighsteer-datapath"), &step)?;
    let mut build = cargo(workspace, &compiler, "build");
    build.args([
        "--package=neighsteer-common",
        "--example",
        CLASSIFIER_EXAMPLE,
    ]);
    exec::run_with_progress(&mut build, &step)?;
    step.done();
    Ok(())
}

/// Finds a compiler with arm64's standard library, and installs missing packages.
fn ensure_compiler() -> anyhow::Result<Compiler> {
    if let Some(compiler) = find_compiler() {
        return Ok(compiler);
    }
    let all = [&packages::COMPILER[..], &PACKAGES].concat();
    packages::install(&all)?;
    find_compiler().context("packages for arm64 are installed, but something is still missing")
}

fn find_compiler() -> Option<Compiler> {
    if exec::find_program(LINKER).is_none() || !Path::new(LIBC).exists() {
        return None;
    }

    let has_library = |compiler: &Compiler| {
        let mut rustc = Command::new(&compiler.rustc);
        rustc.args(["--print=target-libdir", "--target", TARGET]);
        let dir = exec::capture(&mut rustc).unwrap_or_default();
        let mut files = files::list(Path::new(dir.trim()));
        files.any(|file| files::name(&file).starts_with("libstd-"))
    };
    compiler::find().into_iter().find(has_library)
}

/// Returns a separate target directory, so that two compilers do not invalidate each other's
/// builds.
fn target_dir(workspace: &Workspace) -> PathBuf {
    workspace.target.join("arm64")
}

/// Builds a cargo command for arm64. The committed eBPF object works on both architectures.
fn cargo(workspace: &Workspace, compiler: &Compiler, subcommand: &str) -> Command {
    let mut cargo = compiler.cargo();
    remove_package_variables(&mut cargo);
    cargo
        .current_dir(&workspace.root)
        // No nightly feature is needed, and dependencies would try to use them.
        .env_remove("RUSTC_BOOTSTRAP")
        .env("CARGO_TARGET_DIR", target_dir(workspace))
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", LINKER)
        .env("CC_aarch64_unknown_linux_gnu", LINKER)
        // Debug information is not needed, and takes a third of the time.
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env("CARGO_INCREMENTAL", "0")
        .args([subcommand, "--locked", "--target", TARGET]);
    cargo
}

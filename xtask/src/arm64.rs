//! `arm64`: the agent for nodes and DPUs of that architecture.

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
    workspace::Workspace,
};

/// The target of BlueField DPUs and of arm64 nodes.
const TARGET: &str = "aarch64-unknown-linux-gnu";
/// Links for it, and compiles C for it.
const LINKER: &str = "aarch64-linux-gnu-gcc";
/// The C library for it.
const LIBRARY: &str = "/usr/aarch64-linux-gnu/lib/libc.so.6";
/// The packages that bring these two, and the standard library that matches [`packages::COMPILER`].
const PACKAGES: [&str; 3] = [
    "gcc-aarch64-linux-gnu",
    "libc6-dev-arm64-cross",
    "libstd-rust-web-dev:arm64",
];

/// Arguments of `arm64`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Build for use, and not for tests
    #[arg(long)]
    pub(crate) release: bool,
}

/// Runs the verb.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    build_ebpf::ensure(workspace)?;
    let compiler = compiler()?;
    let mut cargo = cargo(workspace, &compiler, "build");
    cargo.args(["--package=neighsteer", "--bin", "neighsteer"]);
    if args.release {
        crates::hide_source_folders(workspace, &mut cargo)?;
        cargo.arg("--release");
    }
    let text = format!("building the agent for arm64 with {}", compiler.origin);
    exec::step(text, &mut cargo)?;
    let profile = if args.release { "release" } else { "debug" };
    let binary = folder(workspace).join(format!("{TARGET}/{profile}/neighsteer"));
    let shown = binary.strip_prefix(&workspace.root).unwrap_or(&binary);
    println!("{}", shown.display());
    Ok(ExitCode::SUCCESS)
}

/// Checks what deals with the kernel, where architectures differ, and builds the classifier for the test that runs
/// it there: all of the agent takes four minutes of a processor. If something is missing for that, a message says so, and the test skips itself.
pub(crate) fn build_for_tests(workspace: &Workspace) -> anyhow::Result<()> {
    let compiler = match compiler() {
        Ok(compiler) => compiler,
        Err(missing) => {
            eprintln!("warning: no tests of arm64: {missing:#}");
            return Ok(());
        }
    };
    trees::ARM64.ensure(workspace)?;
    let origin = &compiler.origin;
    let step = progress::step(format!("checking what is arm64's own with {origin}"));
    let mut check = cargo(workspace, &compiler, "check");
    exec::watched(check.arg("--package=neighsteer-datapath"), &step)?;
    let mut build = cargo(workspace, &compiler, "build");
    build.args(["--package=neighsteer-common", "--example", "judge"]);
    exec::watched(&mut build, &step)?;
    step.done();
    Ok(())
}

/// The compiler that has arm64's standard library, the machine made ready for it.
fn compiler() -> anyhow::Result<Compiler> {
    if let Some(compiler) = look() {
        return Ok(compiler);
    }
    let all = [&packages::COMPILER[..], &PACKAGES].concat();
    packages::install(&all)?;
    look().context("packages for arm64 are installed, but something is still missing")
}

fn look() -> Option<Compiler> {
    let is_ready = exec::find_program(LINKER).is_some() && Path::new(LIBRARY).exists();
    let has_library = |compiler: &Compiler| {
        let mut rustc = Command::new(&compiler.rustc);
        rustc.args(["--print=target-libdir", "--target", TARGET]);
        let folder = exec::stdout(&mut rustc).unwrap_or_default();
        let mut files = files::list(Path::new(folder.trim()));
        files.any(|file| files::name(&file).starts_with("libstd-"))
    };
    let compilers = if is_ready { compiler::find() } else { vec![] };
    compilers.into_iter().find(has_library)
}

/// Apart from what another compiler builds for this machine: each would undo the other's work.
fn folder(workspace: &Workspace) -> PathBuf {
    workspace.target.join("arm64")
}

/// A call of cargo for arm64. The eBPF object that is there is of both architectures.
fn cargo(workspace: &Workspace, compiler: &Compiler, verb: &str) -> Command {
    let mut cargo = compiler.cargo();
    cargo
        .current_dir(&workspace.root)
        // Nothing of a nightly compiler is needed, and dependencies would try to use it.
        .env_remove("RUSTC_BOOTSTRAP")
        .env("CARGO_TARGET_DIR", folder(workspace))
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", LINKER)
        .env("CC_aarch64_unknown_linux_gnu", LINKER)
        // Debug information is not needed, and takes a third of the time.
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env("CARGO_INCREMENTAL", "0")
        .args([verb, "--locked", "--target", TARGET]);
    cargo
}

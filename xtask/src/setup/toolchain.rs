//! Finds or installs the eBPF toolchain: a Rust compiler, the matching LLVM and bpf-linker.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

use super::{packages, tools};
use crate::{
    compiler::{self, Compiler},
    exec,
    workspace::Workspace,
};

/// The tools that build the eBPF crate.
pub(crate) struct Toolchain {
    /// The compiler and its cargo.
    pub(crate) compiler: Compiler,
    /// The path of bpf-linker.
    pub(crate) linker: PathBuf,
    /// Installation prefix for the LLVM that bpf-linker was built against.
    pub(crate) llvm: PathBuf,
}

/// Finds the toolchain, and installs any missing part.
pub(crate) fn toolchain(workspace: &Workspace) -> anyhow::Result<Toolchain> {
    let (compiler, llvm) = match find_installed() {
        Some(found) => found,
        None => install()?,
    };
    let feature = format!("llvm-{}", compiler.llvm_major);
    let linker_llvm = Some(tools::Llvm {
        feature: &feature,
        prefix: &llvm,
    });
    Ok(Toolchain {
        linker: tools::install(
            workspace,
            "bpf-linker",
            tools::BPF_LINKER_VERSION,
            linker_llvm,
        )?,
        compiler,
        llvm,
    })
}

/// Finds a compiler whose matching LLVM headers are installed. Returns it with the LLVM prefix.
fn find_installed() -> Option<(Compiler, PathBuf)> {
    compiler::find().into_iter().find_map(|compiler| {
        let config = format!("llvm-config-{}", compiler.llvm_major);
        let output = exec::capture(Command::new(config).arg("--prefix")).ok()?;
        let llvm_prefix = Path::new(output.trim());
        let has_headers = llvm_prefix.join("include/llvm-c").is_dir();
        has_headers.then(|| (compiler, llvm_prefix.to_owned()))
    })
}

/// Installs Debian's compiler, and the matching LLVM.
fn install() -> anyhow::Result<(Compiler, PathBuf)> {
    packages::install(&packages::COMPILER)?;
    let compiler = compiler::find()
        .into_iter()
        .find(Compiler::is_from_distribution);
    let major = compiler
        .context("bpf-linker does not support Debian's compiler")?
        .llvm_major;
    let llvm = format!("llvm-{major}-dev");
    let polly = format!("libpolly-{major}-dev");
    packages::install(&[&llvm, &polly])?;
    find_installed().context("Debian's LLVM is installed, but not found")
}

/// Returns a `cargo clippy` command for `compiler`, installing Debian's clippy if needed.
pub(crate) fn clippy(compiler: &Compiler) -> anyhow::Result<Command> {
    if !compiler.has_program("clippy-driver") {
        let is_packaged = compiler.is_from_distribution();
        ensure!(is_packaged, "missing: clippy for {}", compiler.origin);
        packages::install(&["rust-web-clippy"])?;
    }
    let mut cargo = compiler.cargo();
    cargo.arg("clippy");
    Ok(cargo)
}

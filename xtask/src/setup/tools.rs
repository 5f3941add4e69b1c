//! Pinned linters and build tools. They are cached per user, because building them takes minutes
//! and does not depend on the clone.

use std::{
    env,
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{exec, files, progress, workspace::Workspace};

/// The release of bpf-linker that is known to work.
pub(crate) const BPF_LINKER_VERSION: &str = "0.13.0";
/// The cargo-deny version to install. Any existing version from the same series is also accepted.
const CARGO_DENY_VERSION: &str = "0.22.2";
const CARGO_DENY_SERIES: &str = "cargo-deny 0.22.";

/// Returns the path to cargo-deny, building it unless a compatible version is installed.
pub(crate) fn cargo_deny(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let found = exec::capture(Command::new("cargo-deny").arg("--version"));
    if found.is_ok_and(|version| version.starts_with(CARGO_DENY_SERIES)) {
        return Ok(PathBuf::from("cargo-deny"));
    }
    install(workspace, "cargo-deny", CARGO_DENY_VERSION, None)
}

/// Locks and returns a tool's directory in the XDG cache, falling back to the target directory.
/// Other checkouts block until the lock is dropped.
pub(crate) fn lock_cache_dir(workspace: &Workspace, name: &str) -> anyhow::Result<(PathBuf, File)> {
    let absolute_path_from = |variable| {
        env::var_os(variable)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let cache = absolute_path_from("XDG_CACHE_HOME")
        .or_else(|| absolute_path_from("HOME").map(|home| home.join(".cache")));
    let lock_in = |tools: PathBuf| {
        files::create_dir(&tools)?;
        let lock = files::lock(&tools.join(format!("{name}.lock")))?;
        anyhow::Ok((tools.join(name), lock))
    };
    if let Some(cache) = cache
        && let Ok(locked) = lock_in(cache.join("neighsteer"))
    {
        return Ok(locked);
    }
    lock_in(workspace.target.join("tools"))
}

/// The LLVM installation to build a tool against.
#[derive(Clone, Copy)]
pub(super) struct Llvm<'a> {
    /// The cargo feature that selects this version, such as `llvm-22`.
    pub(super) feature: &'a str,
    pub(super) prefix: &'a Path,
}

/// Builds a tool if it is missing.
pub(super) fn install(
    workspace: &Workspace,
    name: &str,
    version: &str,
    llvm: Option<Llvm<'_>>,
) -> anyhow::Result<PathBuf> {
    let llvm_suffix = llvm.map_or_else(String::new, |llvm| format!("-{}", llvm.feature));
    let (folder, _lock) = lock_cache_dir(workspace, &format!("{name}-{version}{llvm_suffix}"))?;
    let program = folder.join("bin").join(name);
    // Check that it still runs, since an LLVM upgrade may have removed its shared library.
    if exec::capture(Command::new(&program).arg("--version")).is_ok() {
        return Ok(program);
    }
    let step = progress::step(format!("building {name} {version}"));
    let mut cargo = workspace.cargo();
    // A debug build takes half the time, and is fast enough.
    cargo
        .args(["install", name, "--version", version])
        .args(["--locked", "--force", "--debug", "--root"])
        .arg(&folder)
        .args([
            "--config",
            r#"profile.dev.package."*".debug-assertions=false"#,
        ])
        .env("CARGO_TARGET_DIR", folder.join("build"))
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS");
    if let Some(Llvm { feature, prefix }) = llvm {
        cargo
            .args(["--no-default-features", "--features", feature])
            .env("LLVM_PREFIX", prefix);
    }
    exec::run_with_progress(&mut cargo, &step)?;
    // The build directory takes several hundred megabytes, and is not needed again.
    files::remove_dir(&folder.join("build"))?;
    step.done();
    Ok(program)
}

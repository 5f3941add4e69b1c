//! Compiles the eBPF crate and `core` reproducibly, so the output doesn't depend on the machine or
//! checkout path.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    ffi::OsString,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

use crate::{
    exec, files, progress,
    setup::{Toolchain, tools},
    workspace::{self, Workspace},
};

/// Every platform the agent supports is little-endian.
const TARGET: &str = "bpfel-unknown-none";

/// Flags for rustc. Debug info is enabled here rather than in a profile so that it also applies to
/// `core`. The kernel rejects BTF with missing function types.
pub(super) const FLAGS: [&str; 3] = ["-Cdebuginfo=2", "-Clink-arg=--btf", "-Cmetadata=neighsteer"];

/// A wrapper that drops cargo's `-C metadata` for our crates, which leaves the one in [`FLAGS`].
///
/// Cargo hashes the absolute path of `common` into that value, because `common` is in another
/// workspace. The value ends up in symbol names, and LLVM's output depends on their order.
const RUSTC_WRAPPER: &str = r#"#!/usr/bin/env bash
command=()
while (($#)); do
    if [[ $CARGO_PKG_NAME == neighsteer-* && $1 == -C && $2 == metadata=* ]]; then
        shift
    else
        command+=("$1")
    fi
    shift
done
exec "${command[@]}"
"#;

/// A wrapper that runs the linker in a directory where the remapped source paths resolve. The
/// linker copies source lines into the BTF, for the verifier and bpftool.
const LINKER_WRAPPER: &str = "#!/bin/sh\ncd \"${0%/*}\" && exec \"$BPF_LINKER\" \"$@\"\n";

/// The result of a build.
pub(super) struct Build {
    /// The objects, in the order in which they were requested.
    pub(super) objects: Vec<Vec<u8>>,
    /// The source files in this repository that the build read.
    pub(super) sources: BTreeSet<PathBuf>,
}

/// Builds binaries of the eBPF crate.
pub(super) fn build(
    workspace: &Workspace,
    toolchain: &Toolchain,
    binaries: &[&str],
    feature: Option<&str>,
) -> anyhow::Result<Build> {
    let origin = &toolchain.compiler.origin;
    let step = progress::step(format!("building the eBPF objects with {origin}"));
    let mut command = toolchain.compiler.cargo();
    command.arg("build");
    let mut cargo = cargo(workspace, toolchain, command)?;
    for binary in binaries {
        cargo.args(["--bin", binary]);
    }
    if let Some(feature) = feature {
        cargo.args(["--features", feature]);
    }
    exec::run_with_progress(&mut cargo, &step)?;

    let manifests = ["ebpf/Cargo.toml", "ebpf/Cargo.lock", "common/Cargo.toml"];
    let mut build = Build {
        objects: Vec::new(),
        sources: manifests.map(|name| workspace.root.join(name)).into(),
    };
    for binary in binaries {
        let built = target_dir(workspace)
            .join(TARGET)
            .join("release")
            .join(binary);
        build.objects.push(strip_debug_info(toolchain, &built)?);
        let dependencies = files::read(&built.with_extension("d"))?;
        build.sources.extend(parse_dep_info(&dependencies));
    }
    step.done();
    Ok(build)
}

/// Configures a cargo command (`build` or `clippy`) to compile the eBPF crate and `core`.
pub(crate) fn cargo(
    workspace: &Workspace,
    toolchain: &Toolchain,
    mut cargo: Command,
) -> anyhow::Result<Command> {
    // Holds the linker wrapper, and a symlink from each remapped prefix to the real sources.
    let link_dir = target_dir(workspace).join("names");
    let linker = link_dir.join("bpf-linker");
    files::write_executable(&linker, LINKER_WRAPPER)?;
    let rustc_wrapper = target_dir(workspace).join("rustc-wrapper");
    files::write_executable(&rustc_wrapper, RUSTC_WRAPPER)?;

    let mut flags = FLAGS.map(OsString::from).to_vec();
    let mut linker_flag = OsString::from("-Clinker=");
    linker_flag.push(&linker);
    flags.push(linker_flag);
    for (prefix, dir) in source_dirs_by_prefix(workspace, toolchain)? {
        let mut remap_flag = OsString::from("--remap-path-prefix=");
        remap_flag.push(&dir);
        remap_flag.push("=");
        remap_flag.push(&prefix);
        flags.push(remap_flag);
        ensure_symlink(&dir, &link_dir.join(prefix))?;
    }

    cargo
        .args(["--release", "--locked", "-Zbuild-std=core"])
        .args(["--target", TARGET, "--manifest-path"])
        .arg(workspace.manifest("ebpf"))
        // A separate target directory, because the compiler differs from the workspace's.
        .env("CARGO_TARGET_DIR", target_dir(workspace))
        // Incremental compilation changes the objects' bytes.
        .env("CARGO_INCREMENTAL", "0")
        .env("BPF_LINKER", &toolchain.linker)
        .env("RUSTC_WRAPPER", rustc_wrapper)
        // Cargo splits this variable at the ASCII unit separator.
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f".as_ref()));
    Ok(cargo)
}

/// Maps the path prefix embedded in the object for each crate to its source directory. Real paths
/// would differ between machines.
fn source_dirs_by_prefix(
    workspace: &Workspace,
    toolchain: &Toolchain,
) -> anyhow::Result<BTreeMap<OsString, PathBuf>> {
    let metadata = workspace::metadata(&workspace.manifest("ebpf"), &["--locked"])?;
    let crates = metadata
        .packages
        .iter()
        .filter_map(|package| Some(package.manifest_path.parent()?.to_owned()));
    Ok(crates
        .chain([toolchain.compiler.library.clone()])
        .filter_map(|dir| Some((dir.file_name()?.to_owned(), dir)))
        .collect())
}

fn ensure_symlink(target: &Path, link: &Path) -> anyhow::Result<()> {
    if fs::read_link(link).is_ok_and(|old| old == target) {
        return Ok(());
    }
    // Remove a stale link to another version of the crate or compiler.
    let _ = fs::remove_file(link);
    symlink(target, link).with_context(|| format!("cannot create {}", link.display()))
}

/// Strips DWARF from an object. It is six times as large as the sections that the kernel and its
/// tools read.
fn strip_debug_info(toolchain: &Toolchain, built: &Path) -> anyhow::Result<Vec<u8>> {
    let stripped = built.with_extension("stripped");
    let mut objcopy = Command::new(toolchain.llvm.join("bin/llvm-objcopy"));
    let symbols = |demangling: &str| {
        let mut nm = Command::new(toolchain.llvm.join("bin/llvm-nm"));
        exec::capture(
            nm.args(["--format=just-symbols", "--no-sort", demangling])
                .arg(built),
        )
    };
    // Rename non-inlined functions, so that profiles and disassemblies show plain names.
    let mangled_symbols = symbols("--no-demangle")?;
    let demangled_symbols = symbols("--demangle")?;
    for (mangled, demangled) in mangled_symbols.lines().zip(demangled_symbols.lines()) {
        if let Some((_, name)) = demangled.rsplit_once("::") {
            objcopy.arg(format!("--redefine-sym={mangled}={name}"));
        }
    }
    exec::capture(objcopy.arg("--strip-debug").arg(built).arg(&stripped))?;
    let object = files::read_bytes(&stripped)?;
    ensure!(!object.is_empty(), "{} is empty", stripped.display());
    Ok(object)
}

/// Describes the tool versions and the host architecture, which affect the objects' bytes.
pub(super) fn compiler_versions(toolchain: &Toolchain) -> anyhow::Result<String> {
    let rustc = exec::capture(Command::new(&toolchain.compiler.rustc).arg("--version"))?;
    let llvm =
        exec::capture(Command::new(toolchain.llvm.join("bin/llvm-config")).arg("--version"))?;
    let linker = tools::BPF_LINKER_VERSION;
    // aya selects its bindings based on the host architecture.
    let machine = env::consts::ARCH;
    let rustc = rustc.trim();
    let llvm = llvm.trim();
    Ok(format!(
        "{rustc}, LLVM {llvm}, bpf-linker {linker}, on {machine}"
    ))
}

/// Parses the source paths from a cargo dep-info file (`BINARY: FILE FILE…`).
fn parse_dep_info(dependencies: &str) -> BTreeSet<PathBuf> {
    let (_, files) = dependencies.split_once(": ").unwrap_or_default();
    // Spaces in file names are backslash-escaped. Replace them with NUL while splitting.
    let files = files.trim().replace("\\ ", "\0");
    files
        .split(' ')
        .map(|file| PathBuf::from(file.replace('\0', " ")))
        .collect()
}

fn target_dir(workspace: &Workspace) -> PathBuf {
    workspace.target.join("ebpf")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_crates_lose_cargos_path_dependent_metadata() {
        let arguments = |package| {
            let mut bash = Command::new("bash");
            bash.env("CARGO_PKG_NAME", package)
                .args(["-c", RUSTC_WRAPPER, "wrapper", "printf", "%s,"])
                .args(["my clone", "-C", "metadata=1f", "-C", "lto"]);
            exec::capture(&mut bash).unwrap()
        };
        assert_eq!(arguments("neighsteer-common"), "my clone,-C,lto,");
        assert_eq!(arguments("core"), "my clone,-C,metadata=1f,-C,lto,");
    }

    #[test]
    fn parses_dep_info_with_escaped_spaces() {
        let list = "/a/ebpf/neighsteer: /a/common/src/arp.rs /a/my\\ clone/main.rs\n";
        let wanted = ["/a/common/src/arp.rs", "/a/my clone/main.rs"].map(PathBuf::from);
        assert_eq!(parse_dep_info(list), BTreeSet::from(wanted));
    }
}

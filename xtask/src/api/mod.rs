//! The check `api` of `lint`: code that compiled against the library crates of the last release still compiles.
//!
//! cargo-semver-checks compares rustdoc's JSON of the release with today's. Left to itself, it would skip crates with
//! `publish = false`, and compile all dependencies twice for each crate. So the JSON is made here.

mod exports;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

use crate::{
    exec, files,
    setup::tools,
    workspace::{self, Workspace},
};

/// The commit of the last release. Its API includes all that remains of earlier releases.
const BASELINE: &str = "ca3b8118";

/// The folders of the product's crates. Test and tool crates have no stable API.
const PRODUCT: [&str; 2] = ["common", "userspace"];

/// rustdoc with the unstable JSON output. Only rustdoc gets `RUSTC_BOOTSTRAP`: build scripts watch that variable, and
/// all dependencies would be compiled again.
const RUSTDOC: &str = "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n";

/// The flags that cargo-semver-checks itself gives to rustdoc.
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-private-items \
                             --document-hidden-items --cap-lints=allow";

/// Compares each library crate of the release with today's.
///
/// # Errors
/// If a change breaks users of a crate, or a crate does not compile with or without its module `released`.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    check_without_released(workspace)?;
    let program = tools::cargo_semver_checks(workspace)?;
    let baseline = baseline(workspace)?;
    let current = document(workspace, &workspace.root, workspace.cargo(), "current")?;
    let mut released: Vec<_> = files::list(&baseline).collect();
    ensure!(!released.is_empty(), "{} is empty", baseline.display());
    released.sort();

    let mut broken = Vec::new();
    for former in released {
        let file = files::name(&former);
        let name = file.trim_end_matches(".json");
        if !is_compatible(&program, name, &former, &current.join(&file))? {
            broken.push(name.to_owned());
        }
    }
    ensure!(
        broken.is_empty(),
        "changes since {BASELINE} break users of {}; see docs/contributing/compatibility.md",
        broken.join(", ")
    );
    Ok(())
}

/// Compares two JSON files of a crate, and prints what breaks.
fn is_compatible(
    program: &Path,
    name: &str,
    former: &Path,
    current: &Path,
) -> anyhow::Result<bool> {
    if !current.exists() {
        eprintln!("the crate {name} is gone");
        return Ok(false);
    }
    let former_text = files::read(former)?;
    let text = files::read(current)?;
    if former_text == text {
        return Ok(true);
    }
    let lost = exports::lost(&former_text, &text)
        .with_context(|| format!("cannot read rustdoc's JSON of {name}"))?;
    for export in &lost {
        eprintln!("gone: {export}");
    }

    // Below 1.0, SemVer would let a new minor version break anything. Ours may only add and deprecate.
    let mut compare = Command::new(program);
    compare.args(["semver-checks", "--release-type=minor"]);
    compare.arg("--baseline-rustdoc").arg(former);
    compare.arg("--current-rustdoc").arg(current);
    let mut report = String::new();
    let status = exec::each_line(&mut compare, |line| report.extend([line, "\n"]))?;
    // Warnings, such as for reordered variants that `PartialOrd` compares, do not fail it.
    if !status.success() || report.contains("--- warning") {
        eprint!("cargo-semver-checks on {name}:\n{report}");
    }
    Ok(status.success() && lost.is_empty())
}

/// Returns the folder with the JSON of the release. It is made once for each version of rustdoc, whose format changes.
fn baseline(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let rustdoc = exec::stdout(Command::new("rustdoc").arg("--version"))?;
    let version = rustdoc.split(' ').nth(1).unwrap_or_default();
    let (cached, _lock) = tools::folder(workspace, &format!("api-{BASELINE}-rustdoc-{version}"))?;
    if cached.exists() {
        return Ok(cached);
    }

    let source = workspace.target.join("api/source");
    workspace.unpack(BASELINE, &source)?;
    // The old crates have the same names and versions as the current ones, so cargo would mix up
    // their artifacts. It keeps separate artifacts per rustc wrapper, so a no-op wrapper prevents
    // that.
    let wrapper = workspace.target.join(format!("api/rustc-{BASELINE}"));
    files::write_program(&wrapper, "#!/bin/sh\nexec \"$@\"\n")?;
    let mut cargo = workspace.cargo();
    cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    let generated = document(workspace, &source, cargo, BASELINE)?;

    // An interrupted copy must not count as a release with fewer crates.
    let partial = cached.with_added_extension("partial");
    files::remove(&partial)?;
    files::make_folder(&partial)?;
    for file in files::list(&generated) {
        if file
            .extension()
            .is_some_and(|extension| extension == "json")
        {
            files::copy(&file, &partial.join(files::name(&file)))?;
        }
    }
    files::rename(&partial, &cached)?;
    files::remove(&source)?;
    Ok(cached)
}

/// Writes the JSON of each library crate below `root`, with the features that the product has. Returns its folder.
fn document(
    workspace: &Workspace,
    root: &Path,
    mut cargo: Command,
    name: &str,
) -> anyhow::Result<PathBuf> {
    let rustdoc = workspace.target.join("api/rustdoc");
    files::write_program(&rustdoc, RUSTDOC)?;
    let output = workspace.target.join("api").join(name);
    // Remove stale JSON, which would hide a deleted crate.
    files::remove(&output)?;
    let manifest = root.join("Cargo.toml");
    cargo.args(["doc", "--lib", "--no-deps", "--locked", "--manifest-path"]);
    cargo.arg(&manifest).arg("--target-dir").arg(&output);
    select_product(root, &mut cargo)?;
    cargo
        // Dependencies that clippy has checked are not checked again.
        .env("CARGO_BUILD_BUILD_DIR", &workspace.target)
        .env("RUSTDOC", rustdoc)
        .env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    exec::step(format!("listing the public items ({name})"), &mut cargo)?;
    Ok(output.join("doc"))
}

/// Compiles the product's libraries without their modules `released`, which fails if other code uses one.
fn check_without_released(workspace: &Workspace) -> anyhow::Result<()> {
    // `RUSTFLAGS` would compile all dependencies again.
    let wrapper = workspace.target.join("api/rustc-without-released");
    let script = "#!/bin/sh\nexec \"$@\" --cfg without_released -A warnings\n";
    files::write_program(&wrapper, script)?;
    let mut cargo = workspace.cargo();
    cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    select_product(&workspace.root, cargo.args(["check", "--lib", "--locked"]))?;
    exec::step("compiling without the modules `released`", &mut cargo)
}

fn select_product(root: &Path, cargo: &mut Command) -> anyhow::Result<()> {
    for package in workspace::metadata(&root.join("Cargo.toml"), &["--no-deps"])?.packages {
        let is_in = |folder: &&str| package.manifest_path.starts_with(root.join(folder));
        if PRODUCT.iter().any(is_in) {
            cargo.args(["--package", &package.name]);
        }
    }
    Ok(())
}

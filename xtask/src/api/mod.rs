//! The `api` lint, which checks that the library crates are backwards compatible with the last
//! release.
//!
//! cargo-semver-checks compares the rustdoc JSON for both versions. We generate the JSON ourselves,
//! because the tool would skip `publish = false` crates and compile all dependencies twice per
//! crate.
//!
//! A crate's `released` module holds items that remain only for compatibility.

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

/// The last release's commit. It also covers every API still supported from earlier releases.
const BASELINE: &str = "6474b6a3";

/// Directories containing the product crates. Test and tool crates have no stable API.
const PRODUCT_DIRS: [&str; 2] = ["common", "userspace"];

/// A rustdoc wrapper that unlocks the unstable JSON output. Setting `RUSTC_BOOTSTRAP` globally
/// would rebuild all dependencies, because build scripts watch it.
const RUSTDOC_WRAPPER: &str = "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n";

/// The same flags that cargo-semver-checks passes to rustdoc.
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-private-items \
                             --document-hidden-items --cap-lints=allow";

/// Compares each library crate against the last release.
///
/// # Errors
/// Fails on a breaking change, or if a crate does not compile with or without its `released`
/// module.
pub(crate) fn check(workspace: &Workspace) -> anyhow::Result<()> {
    check_without_released(workspace)?;
    let semver_checks = tools::cargo_semver_checks(workspace)?;
    let baseline = baseline(workspace)?;
    let current = generate_json(workspace, &workspace.root, workspace.cargo(), "current")?;
    let mut baseline_files: Vec<_> = files::list(&baseline).collect();
    ensure!(
        !baseline_files.is_empty(),
        "{} is empty",
        baseline.display()
    );
    baseline_files.sort();

    let mut broken = Vec::new();
    for old in baseline_files {
        let file = files::name(&old);
        let name = file.trim_end_matches(".json");
        if !is_compatible(&semver_checks, name, &old, &current.join(&file))? {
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

/// Compares a crate's old and new rustdoc JSON and prints any breaking changes.
fn is_compatible(
    semver_checks: &Path,
    name: &str,
    old: &Path,
    current: &Path,
) -> anyhow::Result<bool> {
    if !current.exists() {
        eprintln!("the crate {name} was removed");
        return Ok(false);
    }
    let old_json = files::read(old)?;
    let new_json = files::read(current)?;
    if old_json == new_json {
        return Ok(true);
    }
    let removed = exports::removed(&old_json, &new_json)
        .with_context(|| format!("cannot read the rustdoc JSON for {name}"))?;
    for export in &removed {
        eprintln!("removed from the public API: {export}");
    }

    // SemVer allows breaking changes in 0.x minor releases, but we only allow additions and
    // deprecations.
    let mut compare = Command::new(semver_checks);
    compare.args(["semver-checks", "--release-type=minor"]);
    compare.arg("--baseline-rustdoc").arg(old);
    compare.arg("--current-rustdoc").arg(current);
    let mut report = String::new();
    let status = exec::for_each_line(&mut compare, |line| report.extend([line, "\n"]))?;
    // Warnings (e.g. for reordered variants in a `PartialOrd` enum) are printed but don't fail the
    // check.
    if !status.success() || report.contains("--- warning") {
        eprint!("cargo-semver-checks on {name}:\n{report}");
    }
    Ok(status.success() && removed.is_empty())
}

/// Returns the directory holding the last release's JSON. It is cached per rustdoc version, since
/// the format is unstable.
fn baseline(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let version_line = exec::capture(Command::new("rustdoc").arg("--version"))?;
    let version = version_line.split(' ').nth(1).unwrap_or_default();
    let (cached, _lock) =
        tools::lock_cache_dir(workspace, &format!("api-{BASELINE}-rustdoc-{version}"))?;
    if cached.exists() {
        return Ok(cached);
    }

    let source = workspace.target.join("api/source");
    workspace.extract_commit(BASELINE, &source)?;
    // The old crates have the same names and versions as the current ones, so cargo would mix up
    // their artifacts. It keeps separate artifacts per rustc wrapper, so a no-op wrapper prevents
    // that.
    let wrapper = workspace.target.join(format!("api/rustc-{BASELINE}"));
    files::write_executable(&wrapper, "#!/bin/sh\nexec \"$@\"\n")?;
    let mut cargo = workspace.cargo();
    cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    let generated = generate_json(workspace, &source, cargo, BASELINE)?;

    // Copy and then rename, so an interrupted run can't leave an incomplete baseline.
    let partial = cached.with_added_extension("partial");
    files::remove_dir(&partial)?;
    files::create_dir(&partial)?;
    for file in files::list(&generated) {
        if file
            .extension()
            .is_some_and(|extension| extension == "json")
        {
            files::copy(&file, &partial.join(files::name(&file)))?;
        }
    }
    files::rename(&partial, &cached)?;
    files::remove_dir(&source)?;
    Ok(cached)
}

/// Generates rustdoc JSON for the library crates under `root`, using the product's feature set.
/// Returns the output directory.
fn generate_json(
    workspace: &Workspace,
    root: &Path,
    mut cargo: Command,
    name: &str,
) -> anyhow::Result<PathBuf> {
    let rustdoc = workspace.target.join("api/rustdoc");
    files::write_executable(&rustdoc, RUSTDOC_WRAPPER)?;
    let output = workspace.target.join("api").join(name);
    // Remove stale JSON, which would hide a deleted crate.
    files::remove_dir(&output)?;
    let manifest = root.join("Cargo.toml");
    cargo.args(["doc", "--lib", "--no-deps", "--locked", "--manifest-path"]);
    cargo.arg(&manifest).arg("--target-dir").arg(&output);
    add_product_package_flags(root, &mut cargo)?;
    cargo
        // Reuse the dependency artifacts from clippy.
        .env("CARGO_BUILD_BUILD_DIR", &workspace.target)
        .env("RUSTDOC", rustdoc)
        .env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    exec::run_step(format!("listing the public items ({name})"), &mut cargo)?;
    Ok(output.join("doc"))
}

/// Compiles the libraries without their `released` modules to verify that nothing else depends on
/// them.
fn check_without_released(workspace: &Workspace) -> anyhow::Result<()> {
    // Use a wrapper, since changing `RUSTFLAGS` would rebuild all dependencies.
    let wrapper = workspace.target.join("api/rustc-without-released");
    let script = "#!/bin/sh\nexec \"$@\" --cfg without_released -A warnings\n";
    files::write_executable(&wrapper, script)?;
    let mut cargo = workspace.cargo();
    cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    add_product_package_flags(&workspace.root, cargo.args(["check", "--lib", "--locked"]))?;
    exec::run_step("compiling without the `released` modules", &mut cargo)
}

fn add_product_package_flags(root: &Path, cargo: &mut Command) -> anyhow::Result<()> {
    for package in workspace::metadata(&root.join("Cargo.toml"), &["--no-deps"])?.packages {
        let is_in = |folder: &&str| package.manifest_path.starts_with(root.join(folder));
        if PRODUCT_DIRS.iter().any(is_in) {
            cargo.args(["--package", &package.name]);
        }
    }
    Ok(())
}

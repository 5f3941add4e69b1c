//! `lint`: runs the static checks, from formatting and clippy to links and dependencies.

use std::{
    panic,
    process::{Command, ExitCode},
    thread,
};

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;

use crate::{build_ebpf, chart, exec, files, links, setup, setup::tools, workspace::Workspace};

/// Directories that are specific to one developer or build machine.
const LOCAL_FOLDERS: [&str; 4] = ["/home/", "/root/", "/Users/", "/registry/src/"];
/// Directories that exist everywhere. Scripts may refer to them even if one is the checkout's
/// parent.
const STANDARD_FOLDERS: [&str; 2] = ["/tmp/", "/opt/"];

/// Arguments of `lint`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only these checks
    #[arg(value_enum)]
    check: Vec<Check>,
}

/// The available checks in execution order, fastest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Check {
    /// Run rustfmt, including on the eBPF crate and the fuzz targets
    Fmt,
    /// Search for machine-specific paths, including inside the eBPF objects
    Paths,
    /// Check that the committed eBPF objects are up to date
    Objects,
    /// Check Markdown links and anchors, and references to docs/ pages from other files
    Links,
    /// Check the Helm chart and the manifests that it renders
    Chart,
    /// Run actionlint on the GitHub workflows
    Workflows,
    /// Check the licences, sources and advisories of all dependencies against deny.toml
    Deny,
    /// Run clippy on the eBPF crate, treating warnings as errors
    Ebpf,
    /// Type-check the kubectl plugin for Windows and macOS
    Plugin,
    /// Run clippy on everything else, treating warnings as errors
    Clippy,
    /// Run rustdoc, treating warnings as errors
    Docs,
}

/// Runs the selected checks, continuing after failures.
///
/// # Errors
/// Failed checks are reported through the exit code rather than as an error.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let selected = match args.check.as_slice() {
        [] => Check::value_variants(),
        selected => selected,
    };
    // These checks use separate target directories, so they can run in parallel with the others.
    let (background_checks, foreground_checks) = selected
        .iter()
        .partition(|check| matches!(check, Check::Deny | Check::Ebpf | Check::Plugin));
    let failed = thread::scope(|scope| {
        let background = scope.spawn(|| run_checks(workspace, background_checks));
        let mut failed = run_checks(workspace, foreground_checks);
        let result = background.join();
        failed.extend(result.unwrap_or_else(|panic| panic::resume_unwind(panic)));
        failed
    });
    if failed.is_empty() {
        eprintln!("✓ {} checks passed", selected.len());
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("✗ failed: {}", failed.join(", "));
    Ok(ExitCode::FAILURE)
}

/// Runs checks sequentially and returns the names of any that failed.
fn run_checks(workspace: &Workspace, checks: Vec<Check>) -> Vec<String> {
    let mut failed = Vec::new();
    for check in checks {
        let name = format!("{check:?}").to_lowercase();
        eprintln!("… {name}");
        let result = match check {
            Check::Fmt => check_fmt(workspace),
            Check::Paths => check_paths(workspace),
            Check::Objects => check_objects(workspace),
            Check::Links => links::check(workspace),
            Check::Chart => chart::check(workspace),
            Check::Workflows => check_workflows(workspace),
            Check::Deny => check_dependencies(workspace),
            Check::Ebpf => run_clippy_on_ebpf(workspace),
            Check::Plugin => check_plugin(workspace),
            Check::Clippy => run_clippy(workspace),
            Check::Docs => check_docs(workspace),
        };
        if let Err(error) = result {
            eprintln!("{name}: {error:#}");
            failed.push(name);
        }
    }
    failed
}

fn check_fmt(workspace: &Workspace) -> anyhow::Result<()> {
    require_component("cargo-fmt", "rustfmt")?;
    exec::run(workspace.cargo().args(["fmt", "--all", "--check"]))?;
    for dir in ["ebpf", "fuzz"] {
        let mut cargo = workspace.cargo();
        cargo.args(["fmt", "--check", "--manifest-path"]);
        exec::run(cargo.arg(workspace.manifest(dir)))?;
    }
    Ok(())
}

/// Lints all targets with the `log` feature, then the crates as shipped.
fn run_clippy(workspace: &Workspace) -> anyhow::Result<()> {
    let mut all_targets = cargo_with_clippy(workspace, "check")?;
    // Nothing is executed, so the shipped object can replace the one with logging.
    let object = build_ebpf::object_path(workspace, build_ebpf::AGENT_OBJECT);
    all_targets
        .args(["--all-targets", "--features=neighsteer/log"])
        .env("NEIGHSTEER_BPF_OBJECT", object);
    exec::run(&mut all_targets)?;
    exec::run(&mut cargo_with_clippy(workspace, "check")?)
}

/// Builds a workspace-wide cargo command with clippy as the rustc wrapper, like `cargo clippy`.
/// This lets rustdoc reuse clippy's artifacts.
fn cargo_with_clippy(workspace: &Workspace, subcommand: &str) -> anyhow::Result<Command> {
    require_component("clippy-driver", "clippy")?;
    let mut cargo = workspace.cargo();
    cargo
        .args([subcommand, "--workspace", "--locked"])
        .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        .env("CLIPPY_ARGS", "--deny=warnings");
    Ok(cargo)
}

fn run_clippy_on_ebpf(workspace: &Workspace) -> anyhow::Result<()> {
    // Lints differ between versions, so use the compiler that built the committed objects.
    let toolchain = match build_ebpf::stamped_toolchain(workspace) {
        Ok(toolchain) => toolchain,
        Err(error) => {
            eprintln!("skipping clippy on the eBPF crate: {error:#}");
            return Ok(());
        }
    };
    let clippy = setup::clippy(&toolchain.compiler)?;
    let mut ebpf = build_ebpf::cargo(workspace, &toolchain, clippy)?;
    ebpf.args(["--bins", "--all-features", "--", "--deny=warnings"]);
    exec::run(&mut ebpf)
}

/// Checks one target of each operating system in the release workflow. Clippy covers Linux.
fn check_plugin(workspace: &Workspace) -> anyhow::Result<()> {
    let no_cc = workspace.root.join(".cargo/no-cc");
    for target in ["x86_64-pc-windows-msvc", "aarch64-apple-darwin"] {
        let mut cargo = workspace.cargo();
        cargo
            .args(["check", "--locked", "--package=neighsteer-kubectl"])
            .args(["--target", target])
            .env("RUSTC", setup::conda::rustc_for(workspace, target)?)
            .env("CARGO_TARGET_DIR", workspace.target.join("platforms"))
            .envs([("TARGET_CC", &no_cc), ("TARGET_AR", &no_cc)]);
        exec::run(&mut cargo)?;
    }
    Ok(())
}

fn check_docs(workspace: &Workspace) -> anyhow::Result<()> {
    let mut cargo = cargo_with_clippy(workspace, "doc")?;
    cargo
        .args(["--no-deps", "--document-private-items"])
        .env("RUSTDOCFLAGS", "--deny=warnings");
    exec::run(&mut cargo)
}

/// Compares the eBPF sources with the checksums recorded when the objects were built.
/// `cargo xtask build-ebpf --check` also rebuilds the objects and compares their bytes.
fn check_objects(workspace: &Workspace) -> anyhow::Result<()> {
    let changed = build_ebpf::stale_reasons(workspace)?;
    ensure!(
        changed.is_empty(),
        "{}\nrun `cargo xtask build-ebpf` and commit the result",
        changed.join("\n")
    );
    Ok(())
}

/// Checks that no tracked or new file contains a machine-specific path.
fn check_paths(workspace: &Workspace) -> anyhow::Result<()> {
    // Also reject paths in the clone's parent directory, unless that is `/` or a standard one.
    let parent_folder = workspace
        .root
        .parent()
        .filter(|parent| parent.parent().is_some())
        .map(|parent| format!("{}/", parent.display()))
        .filter(|parent| !STANDARD_FOLDERS.contains(&parent.as_str()));
    let mut grep = Command::new("git");
    grep.current_dir(&workspace.root)
        .args(["grep", "--untracked", "--text", "--fixed-strings"])
        .args(["--line-number", "--only-matching"]);
    for dir in LOCAL_FOLDERS.into_iter().chain(parent_folder.as_deref()) {
        grep.args(["-e", dir]);
    }
    grep.args(["--", ".", ":!xtask/src/lint.rs"]);
    let found = grep.output().context("cannot run git")?;
    match found.status.code() {
        // git grep exits with 1 if nothing matches.
        Some(1) => Ok(()),
        Some(0) => bail!(
            "these lines contain machine-specific paths:\n{}",
            String::from_utf8_lossy(&found.stdout).trim_end()
        ),
        _ => bail!("git grep: {}", String::from_utf8_lossy(&found.stderr)),
    }
}

/// Runs actionlint with external linters disabled, so results don't depend on what is in `PATH`.
fn check_workflows(workspace: &Workspace) -> anyhow::Result<()> {
    let mut actionlint = Command::new(setup::conda::ACTIONLINT.ensure(workspace)?);
    actionlint.args(["-shellcheck=", "-pyflakes="]);
    exec::run(actionlint.args(files::list(&workspace.root.join(".github/workflows"))))
}

/// Checks all dependencies against deny.toml, including those of the eBPF crate and the fuzz
/// targets.
fn check_dependencies(workspace: &Workspace) -> anyhow::Result<()> {
    let program = tools::cargo_deny(workspace)?;
    let deny_command = || {
        let mut deny = Command::new(&program);
        deny.current_dir(&workspace.root)
            .args(["--log-level", "error", "--locked"]);
        deny
    };
    let mut checks = vec!["bans", "licenses", "sources"];
    match exec::capture(deny_command().args(["fetch", "db"])) {
        Ok(_) => checks.push("advisories"),
        Err(_) => eprintln!(
            "advisories are NOT checked: the RustSec database cannot be fetched from here"
        ),
    }
    for manifest in [
        workspace.root_manifest(),
        workspace.manifest("ebpf"),
        workspace.manifest("fuzz"),
    ] {
        let mut deny = deny_command();
        deny.arg("--manifest-path").arg(manifest).arg("check");
        exec::run(deny.args(&checks))?;
    }
    Ok(())
}

fn require_component(program: &str, component: &str) -> anyhow::Result<()> {
    let found = exec::capture(Command::new(program).arg("--version"));
    found
        .map(drop)
        .with_context(|| format!("{component} is missing; run `rustup component add {component}`"))
}

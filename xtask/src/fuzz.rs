//! `fuzz`: runs the fuzz targets with cargo-fuzz and a nightly compiler. New inputs go to the
//! target directory; the corpus in the repository is only read.

use std::process::{Command, ExitCode};

use anyhow::ensure;

use crate::{exec, files, workspace::Workspace};

/// The rustup toolchain to fuzz with.
const TOOLCHAIN: &str = "nightly";

/// Arguments of `fuzz`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only this target (a file in fuzz/fuzz_targets) [default: each in turn]
    target: Option<String>,
    /// How long to run each target
    #[arg(long, default_value_t = 10, value_name = "MINUTES", value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
}

/// Runs the selected targets, continuing after failures.
///
/// # Errors
/// Fails if a tool is missing or the target is unknown. A target that panics or fails to build only
/// affects the exit code.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let targets = targets(workspace);
    let wanted: Vec<&String> = targets
        .iter()
        .filter(|name| args.target.as_ref().is_none_or(|target| target == *name))
        .collect();
    ensure!(
        !wanted.is_empty(),
        "unknown fuzz target; the available targets are: {}",
        targets.join(", ")
    );
    let missing = missing_tools();
    ensure!(
        missing.is_empty(),
        "install these tools first: {}",
        missing.join("; ")
    );

    let mut failed = Vec::new();
    for name in wanted {
        println!("\n== {name}, {} min ==", args.minutes);
        if let Err(error) = run_target(workspace, name, args.minutes) {
            eprintln!("error: {error:#}");
            failed.push(name.as_str());
        }
    }
    if failed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!(
        "✗ failed: {}; any failing inputs are in {}. Add them to fuzz/corpus once the bug is fixed",
        failed.join(", "),
        workspace.target.join("fuzz/artifacts").display()
    );
    Ok(ExitCode::FAILURE)
}

/// Returns the names of all targets, sorted.
fn targets(workspace: &Workspace) -> Vec<String> {
    let files = files::list(&workspace.root.join("fuzz/fuzz_targets"));
    let mut names: Vec<_> = files
        .filter_map(|file| Some(files::name(&file).strip_suffix(".rs")?.to_owned()))
        .collect();
    names.sort();
    names
}

/// Lists the missing tools, each with its install command.
fn missing_tools() -> Vec<String> {
    let toolchains = exec::capture(Command::new("rustup").args(["toolchain", "list"]));
    let is_nightly = |line: &str| line.starts_with(TOOLCHAIN);
    let mut missing = Vec::new();
    if !toolchains.is_ok_and(|list| list.lines().any(is_nightly)) {
        missing.push(format!(
            "a nightly compiler (rustup toolchain install {TOOLCHAIN})"
        ));
    }
    if exec::find_program("cargo-fuzz").is_none() {
        missing.push("cargo-fuzz (cargo install cargo-fuzz --locked)".to_owned());
    }
    if exec::find_program("c++").is_none() {
        missing.push("a C++ compiler, which builds libFuzzer (apt-get install g++)".to_owned());
    }
    missing
}

fn run_target(workspace: &Workspace, name: &str, minutes: u32) -> anyhow::Result<()> {
    let fuzz = workspace.target.join("fuzz");
    let new_inputs = fuzz.join("corpus").join(name);
    let artifacts = fuzz.join("artifacts").join(name);
    for dir in [&new_inputs, &artifacts] {
        files::create_dir(dir)?;
    }
    let mut command = Command::new("rustup");
    command
        .current_dir(&workspace.root)
        .args(["run", TOOLCHAIN, "cargo", "fuzz", "run", "--target-dir"])
        .arg(&fuzz)
        .arg(name)
        // libFuzzer saves new inputs in the first corpus directory.
        .arg(&new_inputs)
        .arg(workspace.root.join("fuzz/corpus").join(name))
        .arg("--")
        .arg(format!("-artifact_prefix={}/", artifacts.display()))
        .arg(format!("-max_total_time={}", u64::from(minutes) * 60))
        .args(["-max_len=65536", "-timeout=10"]);
    // Don't inherit settings from the toolchain running xtask.
    for variable in ["RUSTUP_TOOLCHAIN", "CARGO", "RUSTC", "RUSTDOC", "RUSTFLAGS"] {
        command.env_remove(variable);
    }
    exec::run(&mut command)
}

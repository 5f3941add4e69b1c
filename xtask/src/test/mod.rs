//! `test`: the chosen tiers, one summary.

mod selection;

use std::{
    env, panic,
    path::Path,
    process::ExitCode,
    thread,
    time::{Duration, Instant},
};

use anyhow::ensure;
use clap::ValueEnum as _;

use self::selection::Selection;
use crate::{
    arm64, build_ebpf, exec,
    harness::{
        Counts, Reader, Tier, seed,
        tiers::{self, Run},
        verdict,
    },
    lab,
    setup::{
        conda::HELM,
        fresh::{self, Release},
        kernels::Kernel,
        trees,
    },
    vm::Machines,
    workspace::Workspace,
};

/// The name of the test that runs the classifier on arm64. The arm64 build is made only if this test is selected.
const ARM64: &str = "the_classifier_says_on_arm64_of_the_corpus_what_it_says_here";

/// The variable in which the launcher names the privileges that this process lacks.
const MISSING_PRIVILEGES: &str = "XTASK_MISSING_PRIVILEGES";

/// How many tests run at once on a machine of two cores. Labs mostly wait, for OVN to follow.
const THREADS: usize = 2;
/// How many tests of the binaries that wait for timers run at once. With fewer, these binaries would end last.
const WAITING_THREADS: usize = 3;

/// Arguments of `test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only these tiers [default: unit, doc, pure, and with root also kernel and lab]
    #[arg(long, value_enum, value_delimiter = ',')]
    tier: Vec<Tier>,
    /// Run every tier, and the classifier on arm64. This installs a second compiler and emulates virtual machines
    #[arg(long, conflicts_with = "tier")]
    all_tiers: bool,
    /// Run only tests whose name contains this text
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Run integration tests on a plain Debian 12, so that they find no program of this machine
    #[arg(long)]
    plain: bool,
    /// The seed of the property tests instead of the fixed one: a number, or `new` to draw one
    #[arg(long, value_parser = seed::parse)]
    seed: Option<u64>,
}

/// The result of one tier.
struct Row {
    tier: Tier,
    counts: Counts,
    took: Duration,
}

impl Row {
    fn of(tier: Tier, run: impl FnOnce() -> anyhow::Result<Counts>) -> anyhow::Result<Self> {
        let started = Instant::now();
        Ok(Self {
            tier,
            counts: run()?,
            took: started.elapsed(),
        })
    }
}

/// Runs `cargo xtask test`.
///
/// # Errors
/// If the set-up or a build fails; failed tests are in the exit code.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let seed = args.seed.map_or_else(seed::inherited, Ok)?;
    println!("property tests have the seed {seed}; `--seed {seed}` repeats their cases");
    for tree in [trees::LAB, trees::NEWER, trees::OTHERS, trees::BROWSER] {
        tree.ensure(workspace)?;
    }
    let missing = env::var(MISSING_PRIVILEGES).ok();
    let Selection {
        mut tiers,
        left_out,
    } = Selection::new(&args.tier, args.all_tiers, missing.as_deref());
    left_out.iter().for_each(|line| println!("{line}"));
    if !cfg!(target_arch = "x86_64") && tiers.contains(&Tier::Vm) {
        eprintln!("warning: the tier vm does not run: it needs x86-64");
        tiers.retain(|tier| *tier != Tier::Vm);
    }
    if tiers.contains(&Tier::Lab) || tiers.contains(&Tier::Newest) {
        trees::NEWEST.ensure(workspace)?;
        println!(
            "the newest OVN is {}",
            trees::NEWEST.ovn_version(workspace)?
        );
    }
    if tiers.contains(&Tier::Lab)
        && let Err(error) = HELM.provide_to_tests(workspace)
    {
        eprintln!("warning: the tests of the chart's values will be skipped: {error:#}");
    }
    build_ebpf::ensure(workspace)?;
    // Every target in one build: binaries built apart would get other features of the dependencies,
    // and so most of these twice.
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--workspace", "--all-targets", "--locked"]);
    exec::step("building every binary and test", &mut cargo)?;
    let filter = args.filter.as_deref();
    let machines = tiers.contains(&Tier::Vm);
    // The tier `kernel` has run on this machine's kernel.
    let runs = |kernel: Kernel, test: &str| test.starts_with("vm_") || !kernel.is_like_ours();
    let kernels = Kernel::value_variants();
    let machines = machines.then(|| Machines::prepare(workspace, kernels, &[], filter, seed, runs));
    let machines = machines.transpose()?;
    let mut rows = Vec::new();
    let mut runs = tiers::plan(&workspace.targets, &tiers);
    let [waiting, timed] = [&tiers::WAITING[..], &tiers::TIMED].map(|binaries| {
        runs.iter_mut()
            .filter_map(|run| run.take(binaries))
            .collect::<Vec<_>>()
    });
    // Without a selection cargo would run all tests.
    runs.retain(|run| !run.selection.is_empty());
    // Many tests mostly wait: the virtual machines have the processors meanwhile.
    thread::scope(|scope| {
        let emulated =
            machines.map(|machines| scope.spawn(|| Row::of(Tier::Vm, || machines.run())));
        let runs_arm64 = args.all_tiers && filter.is_none_or(|filter| ARM64.contains(filter));
        let set_up = || {
            if runs_arm64 {
                arm64::build_for_tests(workspace)?;
            }
            let plain = args.plain.then_some(Release::Bookworm);
            plain
                .map(|release| fresh::plain(workspace, release))
                .transpose()
        };
        // The virtual machines go on, and this ends after them.
        let plain = set_up().inspect_err(|error| eprintln!("{error:#}"))?;
        let row_of = move |run: Run, threads| {
            Row::of(run.tier, || {
                run_tier(workspace, &run, args, seed, plain.as_deref(), threads)
            })
        };
        let beside = row_of.clone();
        let beside = move |run| beside(run, WAITING_THREADS);
        let waiting = scope.spawn(move || waiting.into_iter().map(beside).collect::<Vec<_>>());
        for run in runs.into_iter().chain(timed) {
            rows.push(row_of(run, THREADS)?);
        }
        if let Some(emulated) = emulated {
            let ended = emulated.join();
            rows.push(ended.unwrap_or_else(|panic| panic::resume_unwind(panic))?);
        }
        for row in waiting
            .join()
            .unwrap_or_else(|panic| panic::resume_unwind(panic))
        {
            rows.push(row?);
        }
        anyhow::Ok(())
    })?;
    ensure!(!rows.is_empty(), "the selected tiers have no test");
    Ok(sum_up(&rows, &left_out))
}

/// Runs one tier's tests and prints their results.
fn run_tier(
    workspace: &Workspace,
    run: &Run,
    args: &Args,
    seed: u64,
    plain: Option<&Path>,
    threads: usize,
) -> anyhow::Result<Counts> {
    println!("\n== {} ==", run.tier);
    let mut cargo = workspace.cargo();
    cargo
        .args(["test", "--workspace", "--locked", "--no-fail-fast"])
        .args(["--quiet", "--color", "never"])
        .args(&run.selection)
        .arg("--")
        .args(["--show-output", "--format", "pretty"])
        .arg(format!("--test-threads={threads}"))
        .args(&args.filter)
        .env("XTASK_COUNTS_SKIPS", "true")
        .env(seed::VARIABLE, seed.to_string());
    if run.tier == Tier::Pure && !args.all_tiers {
        cargo.arg(format!("--skip={ARM64}"));
    }
    if run.tier == Tier::Newest {
        cargo.env(lab::VERSION_VARIABLE, "newest");
        cargo.args(tiers::NOT_ON_NEWEST.map(|module| format!("--skip={module}")));
    }
    if let (Some(root), Tier::Pure | Tier::Kernel | Tier::Lab | Tier::Newest) = (plain, run.tier) {
        // `.cargo/run` goes in there, where no cargo says where snapshots are.
        cargo.env("NEIGHSTEER_ROOT", root);
        cargo.env("INSTA_WORKSPACE_ROOT", &workspace.root);
    }
    let mut reader = Reader::default();
    let status = exec::each_line(&mut cargo, |line| {
        if let Some(shown) = reader.read(line) {
            println!("{shown}");
        }
    })?;
    if !status.success() && reader.counts.failed == 0 {
        // A test program that died took its own summary with it.
        reader.counts.failed += 1;
        let cargo = exec::shown(&cargo);
        println!("{cargo} ended with {status} and no test failure of its own");
    }
    Ok(reader.counts)
}

/// Prints the table, what was left out, and the sum.
fn sum_up(rows: &[Row], left_out: &[String]) -> ExitCode {
    let mut sum = Counts::default();
    println!(
        "\n{:<8} {:>7} {:>7} {:>8} {:>9}",
        "tier", "passed", "failed", "skipped", "seconds"
    );
    for Row { tier, counts, took } in rows {
        println!(
            "{tier:<8} {:>7} {:>7} {:>8} {:>9.1}",
            counts.passed,
            counts.failed,
            counts.skipped,
            took.as_secs_f64(),
        );
        sum += *counts;
    }
    left_out.iter().for_each(|line| println!("{line}"));
    verdict(sum)
}

//! `cargo xtask test`: runs the selected tiers (groups of tests), and prints one summary.

mod downloads;
mod plan;
mod runner;
mod selection;
mod smoke;
mod summary;

use std::{
    collections::BTreeSet,
    env, panic,
    path::PathBuf,
    process::ExitCode,
    sync::Mutex,
    thread::{self, ScopedJoinHandle},
    time::Instant,
};

use anyhow::ensure;

use self::{runner::Runner, selection::Selection, summary::TierResult};
use crate::{
    arm64, build_ebpf, exec,
    harness::{Counts, Tier, seed},
    lab,
    setup::{
        self,
        fresh::{self, Release},
        kernels::Kernel,
    },
    vm::Machines,
    workspace::Workspace,
};

/// The test that runs the classifier on arm64. We only cross-compile when it is selected.
const ARM64_TEST: &str = "corpus_verdicts_match_on_arm64";

/// Environment variable set by the launcher to describe any missing privileges.
const MISSING_PRIVILEGES: &str = "XTASK_MISSING_PRIVILEGES";

/// Arguments of `test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only these tiers [default: unit, doc, pure, and with root also kernel and smoke]
    #[arg(long, value_enum, value_delimiter = ',')]
    tier: Vec<Tier>,
    /// Run every tier, on every OVN and on Linux 6.1 and 6.12, and the classifier on arm64. This
    /// installs a second compiler and emulates virtual machines
    #[arg(long, conflicts_with = "tier")]
    all_tiers: bool,
    /// Run only tests whose name contains this text. Without --tier, this searches all lab tests
    /// too
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Run integration tests on a minimal Debian 12 system, isolated from the host's programs
    #[arg(long)]
    plain: bool,
    /// Override the property test seed: a number, or `new` for a random one
    #[arg(long, value_parser = seed::parse)]
    seed: Option<u64>,
}

impl Args {
    /// Returns parts of the names of the tests that `tier` leaves to `--all-tiers` or `--filter`.
    fn left_out(&self, tier: Tier) -> &'static [&'static str] {
        match tier {
            Tier::Newest => &plan::DEFAULT_OVN_ONLY_MODULES,
            _ if self.all_tiers => &[],
            Tier::Pure => &[ARM64_TEST],
            _ if self.filter.is_some() => &[],
            // Each of these repeats a test that runs on the default OVN.
            Tier::Lab => &["ovn_newest::", "_on_newest_ovn"],
            // These are slow to emulate, and the lab tier tests the same features.
            Tier::Vm => &[
                "costs::",
                "dpu::",
                "shared_lookup::",
                "twins::",
                "during_flow_churn",
                "healed_behind_bond",
            ],
            _ => &[],
        }
    }
}

/// Runs `cargo xtask test`.
///
/// # Errors
/// Fails if setup or a build fails. Test failures only affect the exit code.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let seed = args.seed.map_or_else(seed::from_env, Ok)?;
    println!("property tests use seed {seed}; pass `--seed {seed}` to repeat the same cases");
    let missing_privileges = env::var(MISSING_PRIVILEGES).ok();
    let Selection {
        mut tiers,
        skip_notices,
    } = Selection::new(args, missing_privileges.as_deref(), setup::has_debian_apt());
    for line in &skip_notices {
        println!("{line}");
    }
    if !cfg!(target_arch = "x86_64") && tiers.contains(&Tier::Vm) {
        eprintln!("warning: skipping the vm tier, which needs x86-64");
        tiers.retain(|tier| *tier != Tier::Vm);
    }

    downloads::ensure(workspace, &tiers)?;
    build_ebpf::rebuild_if_stale(workspace)?;
    build(workspace, &tiers)?;

    let results = run_tiers(workspace, args, &tiers, seed)?;
    ensure!(
        results
            .iter()
            .any(|result| result.counts != Counts::default()),
        "no matching tests in the selected tiers; check --tier and --filter"
    );
    Ok(summary::print(&results, &skip_notices))
}

/// Builds only the test binaries that `tiers` run.
fn build(workspace: &Workspace, tiers: &[Tier]) -> anyhow::Result<()> {
    let mut cargo = workspace.cargo();
    if tiers.contains(&Tier::Lab) || tiers.contains(&Tier::Vm) {
        // That is nearly all of them, and one build keeps the cores busier than two.
        cargo.args(["build", "--all-targets"]);
    } else {
        if tiers
            .iter()
            .any(|tier| !matches!(tier, Tier::Unit | Tier::Doc))
        {
            lab::build_programs(workspace)?;
        }
        let runs = plan::plan(&workspace.targets, tiers).into_iter();
        let mut flags: BTreeSet<_> = runs.flat_map(|run| run.target_flags).collect();
        // Doc tests cannot be built ahead, but their libraries can.
        if flags.remove("--doc") {
            flags.insert("--lib".to_owned());
        }
        cargo.args(["test", "--no-run"]).args(flags);
    }
    exec::run_step(
        "building the tests",
        cargo.args(["--workspace", "--locked"]),
    )
}

/// Runs three groups concurrently: the VMs, the mostly idle tests, and everything else, which also
/// takes the VMs' place when they end. The tests that measure times start when all have ended.
fn run_tiers(
    workspace: &Workspace,
    args: &Args,
    tiers: &[Tier],
    seed: u64,
) -> anyhow::Result<Vec<TierResult>> {
    let has_vm = tiers.contains(&Tier::Vm);
    let machines = has_vm.then(|| prepare_machines(workspace, args, seed));
    let machines = machines.transpose()?;
    let (last_runs, runs): (Vec<_>, Vec<_>) = plan::plan(&workspace.targets, tiers)
        .into_iter()
        .partition(plan::Invocation::is_timing_sensitive);
    let (idle_runs, busy_runs): (Vec<_>, Vec<_>) =
        runs.into_iter().partition(|run| run.is_mostly_idle);
    let queue = |runs: Vec<_>| Mutex::new(runs.into_iter());
    let (idle_runs, busy_runs) = (queue(idle_runs), queue(busy_runs));
    let last_runs: Vec<_> = last_runs.into_iter().map(|run| queue(vec![run])).collect();

    thread::scope(|scope| {
        let vm_thread = machines.map(|machines| scope.spawn(|| run_machines(machines)));
        // Print errors immediately, since the scope won't return until the VMs exit.
        let plain_root =
            prepare_host(workspace, args).inspect_err(|error| eprintln!("{error:#}"))?;
        let runner = Runner {
            workspace,
            args,
            seed,
            plain_root,
        };
        let start = |queue| {
            let runner = runner.clone();
            scope.spawn(move || runner.drain(queue))
        };
        let threads = [&busy_runs, &idle_runs].map(start);
        let mut results: Vec<_> = vm_thread.map(join).into_iter().collect();
        if has_vm {
            results.extend(runner.drain(&busy_runs));
        }
        results.extend(threads.into_iter().flat_map(join));
        let threads: Vec<_> = last_runs.iter().map(start).collect();
        results.extend(threads.into_iter().flat_map(join));
        results.into_iter().collect()
    })
}

fn prepare_machines(workspace: &Workspace, args: &Args, seed: u64) -> anyhow::Result<Machines> {
    // The oldest kernel differs most from the host's, which the kernel tier covers.
    let kernels = if args.all_tiers {
        Kernel::DEFAULT.as_slice()
    } else {
        &[Kernel::V6_1]
    };
    Machines::prepare(
        workspace,
        kernels,
        /* tests */ &[],
        args.filter.as_deref(),
        seed,
        args.left_out(Tier::Vm),
    )
}

fn run_machines(machines: Machines) -> anyhow::Result<TierResult> {
    let started = Instant::now();
    Ok(TierResult {
        tier: Tier::Vm,
        counts: machines.run()?,
        duration: started.elapsed(),
        panics: Vec::new(),
        times: Vec::new(),
    })
}

/// Builds the arm64 test if it is selected. With `--plain`, returns the root file system to use.
fn prepare_host(workspace: &Workspace, args: &Args) -> anyhow::Result<Option<PathBuf>> {
    let filter = args.filter.as_deref();
    if args.all_tiers && filter.is_none_or(|filter| ARM64_TEST.contains(filter)) {
        arm64::build_for_tests(workspace)?;
    }
    if !args.plain {
        return Ok(None);
    }
    fresh::minimal_rootfs(workspace, Release::Bookworm).map(Some)
}

/// Joins a thread, propagating any panic.
fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| panic::resume_unwind(panic))
}

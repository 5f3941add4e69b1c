//! `vm`: runs the kernel-dependent tests in VMs to cover kernels other than the host's.
//!
//! Each QEMU guest boots a kernel from `setup::kernels` and mounts the host file system read-only
//! under an in-memory overlay. It runs test binaries built on the host and writes their output to a
//! serial port.

mod initramfs;
mod machine;
mod programs;
mod selection;

use std::{
    fs::{self, File},
    num::NonZero,
    panic,
    path::PathBuf,
    process::ExitCode,
    slice,
    sync::{Mutex, PoisonError},
    thread,
};

use anyhow::ensure;

use self::{
    machine::{Job, MEMORY_MIB, Machine},
    selection::AGENT_TEST_BINARY,
};
use crate::{
    build_ebpf, files,
    harness::{self, Counts},
    setup::{kernels::Kernel, trees},
    workspace::Workspace,
};

/// The memory that each QEMU process needs on top of its guest's.
const QEMU_OVERHEAD_MIB: usize = 512;

#[derive(clap::Subcommand)]
pub(crate) enum Subcommand {
    /// Run the kernel tests on other kernels, in parallel if resources allow
    Run {
        /// The kernels to boot
        #[arg(long, value_enum, value_delimiter = ',', default_values_t = Kernel::DEFAULT)]
        kernel: Vec<Kernel>,
        /// Run only these test binaries
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        test: Vec<String>,
        /// Run only tests whose name contains this text
        #[arg(long, value_name = "TEXT")]
        filter: Option<String>,
    },
    /// Compare labs with and without the agent (`cargo xtask twins`) on the kernel datapath, using
    /// the newest OVN
    Twins {
        /// The kernel to boot
        #[arg(long, value_enum, default_value = "6.12")]
        kernel: Kernel,
        /// Options to pass to `cargo xtask twins`, which runs 20 seeds by default
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
}

/// Runs `cargo xtask vm`.
///
/// # Errors
/// If the set-up or a build fails, or QEMU cannot be run; failed tests only affect the exit code.
pub(crate) fn run(workspace: &Workspace, subcommand: &Subcommand) -> anyhow::Result<ExitCode> {
    trees::LAB_TOOLS.ensure(workspace)?;
    build_ebpf::rebuild_if_stale(workspace)?;
    let seed = harness::seed::from_env()?;
    match subcommand {
        Subcommand::Run {
            kernel,
            test,
            filter,
        } => {
            let machines =
                Machines::prepare(workspace, kernel, test, filter.as_deref(), seed, &[])?;
            ensure!(!machines.pending.is_empty(), "no matching tests");
            Ok(harness::report_totals(machines.run()?))
        }
        Subcommand::Twins { kernel, options } => {
            ensure!(
                *kernel != Kernel::Arm64,
                "the twin labs need an x86-64 kernel"
            );
            let (dir, _lock) = fetch_ovn_and_lock_dir(workspace)?;
            programs::stage_lab(workspace, &dir.join("share"))?;
            let counts =
                Machine::prepare(workspace, *kernel, &dir, seed, &Job::for_twins(options))?
                    .run()?;
            Ok(if counts.failed > 0 {
                ExitCode::FAILURE
            } else {
                ExitCode::SUCCESS
            })
        }
    }
}

/// Downloads OVN for the VMs and locks their working directory.
fn fetch_ovn_and_lock_dir(workspace: &Workspace) -> anyhow::Result<(PathBuf, File)> {
    trees::OVN_NEWEST.ensure(workspace)?;
    let dir = workspace.target.join("vm");
    files::create_dir(&dir)?;
    let lock = files::lock(&dir.join("lock"))?;
    Ok((dir, lock))
}

/// VMs that are ready to boot.
pub(crate) struct Machines {
    pending: Vec<Machine>,
    /// Keeps another xtask from overwriting the files that the machines read.
    _lock: File,
}

impl Machines {
    /// Builds the binaries in `tests` (or all VM tests if empty) and prepares a VM for each
    /// kernel and binary. Tests whose name contains one of `left_out` do not run.
    pub(crate) fn prepare(
        workspace: &Workspace,
        kernels: &[Kernel],
        tests: &[String],
        filter: Option<&str>,
        seed: u64,
        left_out: &[&str],
    ) -> anyhow::Result<Self> {
        let (dir, lock) = fetch_ovn_and_lock_dir(workspace)?;
        let mut native_tests = Vec::new();
        if kernels != [Kernel::Arm64] {
            native_tests = programs::stage_tests(workspace, tests, &dir.join("share"))?;
        }
        if let Some(filter) = filter {
            native_tests.retain(|test| programs::has_test(&dir.join("share"), test, filter));
        }
        let mut machines = Vec::new();
        for &kernel in kernels {
            let (dir, binaries) = if kernel != Kernel::Arm64 {
                (dir.clone(), native_tests.clone())
            } else if tests.is_empty() || tests.iter().any(|test| test == AGENT_TEST_BINARY) {
                let dir = dir.join("arm64");
                programs::stage_arm64_test(workspace, AGENT_TEST_BINARY, &dir.join("share"))?;
                (dir, vec![AGENT_TEST_BINARY.to_owned()])
            } else {
                continue;
            };
            // Each VM uses one host thread. One VM per test binary keeps all cores busy to the end.
            for binary in &binaries {
                let Some(usual) = selection::filters(kernel, binary) else {
                    continue;
                };
                let filters = filter.as_ref().map_or(usual, slice::from_ref);
                let job = Job::for_test(binary, filters, left_out);
                machines.push(Machine::prepare(workspace, kernel, &dir, seed, &job)?);
            }
        }
        // The longest jobs start first, so that none of them runs alone at the end.
        machines.sort_by_key(|machine| !machine.has_agent);
        Ok(Self {
            pending: machines,
            _lock: lock,
        })
    }

    /// Runs all VMs, with as many in parallel as the host's cores and memory allow.
    pub(crate) fn run(self) -> anyhow::Result<Counts> {
        let queue = Mutex::new(self.pending.into_iter());
        let next_machine = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let drain_queue = || {
            let mut sum = Counts::default();
            while let Some(machine) = next_machine() {
                sum += machine.run()?;
            }
            anyhow::Ok(sum)
        };
        thread::scope(|scope| {
            let mut sum = Counts::default();
            let workers: Vec<_> = (0..max_parallel())
                .map(|_| scope.spawn(drain_queue))
                .collect();
            for worker in workers {
                let result = worker.join();
                sum += result.unwrap_or_else(|panic| panic::resume_unwind(panic))?;
            }
            anyhow::Ok(sum)
        })
    }
}

/// Returns how many VMs can run in parallel. Each gets its own core, because a VM that has to
/// share one uses more CPU time in total.
fn max_parallel() -> usize {
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    let memory_mib = fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| available_mib(&text))
        .unwrap_or(0);
    processors
        .min(memory_mib / (MEMORY_MIB + QEMU_OVERHEAD_MIB))
        .max(1)
}

/// Parses the available memory from `/proc/meminfo`, in MiB.
fn available_mib(meminfo: &str) -> Option<usize> {
    let line = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kibibytes: usize = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes / 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_available_memory_as_mib() {
        let meminfo = "MemTotal:       24576000 kB\nMemAvailable:    5242880 kB\n";
        assert_eq!(available_mib(meminfo), Some(5120));
        assert_eq!(available_mib("MemTotal: 1 kB"), None);
    }
}

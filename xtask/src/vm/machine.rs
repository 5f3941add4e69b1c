//! Runs one virtual machine in QEMU, and collects its test results.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use super::{initramfs, selection::AGENT_TEST_BINARY};
use crate::{
    exec,
    harness::{Counts, OutputParser},
    lab,
    setup::kernels::{self, Kernel},
    workspace::Workspace,
};

/// The number of vCPUs, which is also the number of test threads for most jobs.
const PROCESSORS: &str = "2";
/// Emulates all vCPUs in one thread. With a thread each, one vCPU can run code that another has
/// only half patched (jump labels, ftrace). Linux 6.12 then crashes on a stale breakpoint.
const ACCELERATOR: &str = "tcg,thread=single";
/// The emulated CPU. `erms` and `fsrm` are off because they make the kernel use `rep movsb`, which
/// is emulated byte by byte. `la57` would add a page table level.
const CPU_MODEL: &str = "max,-erms,-fsrm,-la57";
/// The emulated arm64 CPU. It has all page sizes, and no pointer authentication, which is slow.
const ARM64_CPU_MODEL: &str = "neoverse-n1";
/// Advances the guest clock by 1 ns per instruction, and in real time while idle. Otherwise tests
/// would mistake emulation overhead and host load for agent latency.
const ICOUNT_OPTIONS: &str = "shift=0";
/// Memory per VM, in MiB.
pub(super) const MEMORY_MIB: usize = 2048;
/// Time limit per VM. VMs have lower priority than labs, so on two cores they may have to wait for
/// every lab to finish.
const TIMEOUT_SECONDS: &str = "4500";
/// Number of kernel log lines to show when a VM fails.
const TAIL_LINES: usize = 40;
/// The kernel's command line. An oops stops the VM at once. The timer check is off, because on a
/// busy host the first ticks come too late and cause a panic. The other options avoid work that is
/// slow to emulate:
///
/// - `tsc`: reading clocks other than the TSC
/// - `init_on_alloc`: zeroing memory twice
/// - `clearcpuid`: `rep` string instructions
/// - `nokaslr`, `norandmaps`: translating code again at randomised addresses
/// - `cryptomgr.notests`: cipher self-tests
/// - `loglevel`: serial output below warning level
const KERNEL_COMMAND_LINE: &str = "panic=-1 oops=panic mitigations=off nokaslr \
    no_timer_check tsc=reliable init_on_alloc=0 clearcpuid=rep_good norandmaps \
    cryptomgr.notests loglevel=5";

/// A VM that is ready to boot.
pub(super) struct Machine {
    name: String,
    pub(super) has_agent: bool,
    qemu: Command,
    log: PathBuf,
}

/// The program that a VM runs.
pub(super) struct Job {
    name: String,
    /// The binary's path, relative to the shared directory.
    program: String,
    arguments: Vec<String>,
    /// Whether the job runs an agent. Such a job needs OVN and takes longest, so its machine keeps
    /// the normal priority.
    has_agent: bool,
}

impl Job {
    /// Creates a job that runs a test binary with optional name filters, except for the tests whose
    /// name contains one of `left_out`.
    pub(super) fn for_test(name: &str, filters: &[&str], left_out: &[&str]) -> Self {
        let has_agent = name == AGENT_TEST_BINARY;
        let threads = if has_agent { "1" } else { PROCESSORS };
        let arguments = [
            "--include-ignored",
            "--show-output",
            "--format=pretty",
            "--color=never",
            "--test-threads",
            threads,
        ];
        Self {
            name: name.to_owned(),
            program: format!("deps/{name}"),
            arguments: arguments
                .into_iter()
                .chain(filters.iter().copied())
                .map(str::to_owned)
                .chain(left_out.iter().map(|name| format!("--skip={name}")))
                .collect(),
            has_agent,
        }
    }

    /// Creates a job that runs `cargo xtask twins` with these arguments, without parallelism.
    pub(super) fn for_twins(arguments: &[String]) -> Self {
        let defaults = ["twins", "--ovn=newest", "--jobs=1"].map(str::to_owned);
        let is_overridden = |default: &str| {
            let option_name = default.split('=').next();
            arguments
                .iter()
                .any(|argument| argument.split('=').next() == option_name)
        };
        // Drop each default that the caller overrides.
        let defaults = defaults
            .into_iter()
            .filter(|argument| !is_overridden(argument));
        Self {
            name: "twins".to_owned(),
            program: lab::BINARY.to_owned(),
            arguments: defaults.chain(arguments.iter().cloned()).collect(),
            has_agent: true,
        }
    }

    /// Returns the job's command line, quoted for a shell.
    fn command(&self, share: &Path) -> String {
        let program = share.join(&self.program).display().to_string();
        [&program]
            .into_iter()
            .chain(&self.arguments)
            .map(|word| quoted(word))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

impl Machine {
    /// Builds the VM's initramfs in a subdirectory of `folder`. The job's program must be in
    /// `folder/share`.
    pub(super) fn prepare(
        workspace: &Workspace,
        kernel: Kernel,
        folder: &Path,
        seed: u64,
        job: &Job,
    ) -> anyhow::Result<Self> {
        let name = format!("{kernel}-{}", job.name);
        let unpacked = kernels::ensure(workspace, kernel)?;
        let path_text = |path: &Path| path.display().to_string();
        let share = folder.join("share");
        // The releases whose unpacked packages are copied into the VM. Debian bookworm provides
        // the network tools, and experimental the newest OVN.
        let debian_releases: &[&str] = if unpacked.root.is_some() {
            &[]
        } else if job.has_agent {
            &["bookworm", "experimental"]
        } else {
            &["bookworm"]
        };
        let nice = if job.has_agent { "0" } else { "10" };

        // Shell variables for the guest's scripts.
        let settings = [
            ("KERNEL", kernel.to_string()),
            ("KERNEL_DIR", path_text(&unpacked.folder)),
            ("TREES", debian_releases.join(" ")),
            ("SHARE", path_text(&share)),
            ("TARGET", path_text(&workspace.target)),
            ("TESTS", path_text(&workspace.root.join("tests"))),
            // `PATH` starts with the directories that `.cargo/run` has added.
            ("PROGRAMS", env::var("PATH").unwrap_or_default()),
            ("RESULTS", format!("/dev/{}1", serial_port_prefix(kernel))),
            ("SEED", seed.to_string()),
            (
                "LAB_SECONDS",
                env::var("NEIGHSTEER_LAB_SECONDS").unwrap_or_default(),
            ),
            ("TEST", job.name.clone()),
            ("COMMAND", job.command(&share)),
        ];
        let settings = settings.map(|(name, value)| format!("{name}={}\n", quoted(&value)));

        let copies: Vec<_> = debian_releases
            .iter()
            .map(|release| (*release, workspace.target.join("trees").join(release)))
            .chain([("share", share)])
            .chain(unpacked.root.clone().map(|root| ("root", root)))
            .collect();
        let vm_dir = folder.join(&name);
        let archive = vm_dir.join("initramfs.cpio");
        let log = vm_dir.join("log");
        initramfs::write(
            &archive,
            &vm_dir.join("initramfs"),
            &unpacked,
            &settings.concat(),
            &copies,
        )?;
        Ok(Self {
            name,
            has_agent: job.has_agent,
            qemu: qemu_command(kernel, &unpacked.folder.join("image"), &archive, &log, nice),
            log,
        })
    }

    /// Runs the VM until it exits, and prints its output with its name and run time on each line.
    pub(super) fn run(mut self) -> anyhow::Result<Counts> {
        let name = self.name;
        let started = Instant::now();
        let mut results = GuestOutput::default();
        let status = exec::for_each_line(&mut self.qemu, |line| {
            if let Some(shown) = results.parse_line(line) {
                println!("{name:>19} {:>4} s │ {shown}", started.elapsed().as_secs());
            }
        })?;

        if !results.done || !status.success() {
            // Tests interrupted by a VM crash print no result, so record one failure.
            results.parser.counts.failed += 1;
            let log = fs::read(&self.log).unwrap_or_default();
            println!(
                "{name}: the VM exited with {status} before its tests finished; {} ends with:{}",
                self.log.display(),
                exec::tail(&String::from_utf8_lossy(&log), TAIL_LINES)
            );
        }
        let counts = results.parser.counts;
        let seconds = started.elapsed().as_secs_f64();
        if counts == Counts::default() {
            println!("{name}: done in {seconds:.0} s")
        } else {
            println!("{name}: {counts} in {seconds:.0} s")
        }
        Ok(counts)
    }
}

fn serial_port_prefix(kernel: Kernel) -> &'static str {
    match kernel {
        Kernel::Arm64 => "ttyAMA",
        _ => "ttyS",
    }
}

fn qemu_command(kernel: Kernel, image: &Path, initramfs: &Path, log: &Path, nice: &str) -> Command {
    let (qemu, board, cpu) = match kernel {
        Kernel::Arm64 => ("qemu-system-aarch64", "virt", ARM64_CPU_MODEL),
        _ => ("qemu-system-x86_64", "pc", CPU_MODEL),
    };
    let console = serial_port_prefix(kernel);
    let command_line = format!("console={console}0 {KERNEL_COMMAND_LINE}");
    // Terminate QEMU when this process exits for any reason.
    let mut command = Command::new("setpriv");
    command
        .args(["--pdeathsig", "TERM", "--", "nice", "-n", nice])
        .args(["timeout", TIMEOUT_SECONDS, qemu, "-machine", board])
        .args(["-nodefaults", "-no-user-config", "-no-reboot"])
        .args(["-display", "none", "-m", &MEMORY_MIB.to_string()])
        // Always emulate, since /dev/kvm can be present but unusable.
        .args(["-accel", ACCELERATOR, "-cpu", cpu, "-smp", PROCESSORS])
        .args(["-icount", ICOUNT_OPTIONS])
        .arg("-kernel")
        .arg(image)
        .arg("-initrd")
        .arg(initramfs)
        .args(["-append", &command_line, "-virtfs"])
        .arg("local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap")
        .arg("-serial")
        .arg(format!("file:{}", log.display()))
        .args(["-chardev", "stdio,id=results,signal=off"])
        .args(["-serial", "chardev:results"]);
    command
}

/// Quotes a word for a shell.
fn quoted(value: &str) -> String {
    format!("'{}'", value.replace('\'', r"'\''"))
}

/// Parses the VM's second serial port: the tests' output, then the markers `[end]` and `[done]`.
#[derive(Default)]
struct GuestOutput {
    parser: OutputParser,
    /// Whether the guest has printed `[done]`, so it did not crash or time out.
    done: bool,
}

impl GuestOutput {
    /// Reads a line, and returns the text to show for it.
    fn parse_line(&mut self, line: &str) -> Option<String> {
        if let Some(status) = line.strip_prefix("[end] ") {
            if status == "0" || self.parser.counts.failed > 0 {
                return None;
            }
            // A crashed program prints no summary, so count one failure.
            self.parser.counts.failed += 1;
            return Some(format!(
                "the program exited with status {status} without reporting a failed test"
            ));
        }
        self.done |= line == "[done]";
        let shown = self.parser.parse_line(line)?;
        if self.done {
            return None;
        }
        Some(shown.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSED: &str = "test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; 0 filtered";
    const FAILED: &str = "test result: FAILED. 1 passed; 1 failed; 0 ignored; 0 measured";

    fn read(lines: &[&str]) -> GuestOutput {
        let mut results = GuestOutput::default();
        for line in lines {
            results.parse_line(line);
        }
        results
    }

    #[test]
    fn escapes_single_quotes() {
        assert_eq!(quoted("/it's here"), r"'/it'\''s here'");
    }

    #[test]
    fn twins_arguments_override_defaults_and_are_quoted() {
        let job =
            Job::for_twins(&["--ovn", "26.03", "--replay", "wait 1; wait 2"].map(str::to_owned));
        assert_eq!(
            job.command(Path::new("/share")),
            "'/share/neighsteer-lab' 'twins' '--jobs=1' '--ovn' '26.03' '--replay' 'wait 1; wait 2'"
        );
    }

    #[test]
    fn parses_counts_and_done_marker() {
        let results = read(&[FAILED, "[end] 101"]);
        assert!(!results.done);
        let counts = results.parser.counts;
        assert_eq!(counts.passed, 1);
        assert_eq!(counts.failed, 1);
        assert!(read(&[PASSED, "[end] 0", "[done]"]).done);
    }

    #[test]
    fn crash_is_reported_as_failure() {
        for status in ["134", "137", "127"] {
            let results = read(&[&format!("[end] {status}")]);
            assert_eq!(results.parser.counts.failed, 1, "{status}");
        }
    }
}

//! What the programs cost a frame, beside an empty program that returns the same code, and one in C that does the same.
//!
//! `BPF_PROG_TEST_RUN`, the programs by turns in short rounds. The least of the rounds counts: it is
//! the one that nothing else on the machine disturbed.

use std::{
    process::{Command, ExitCode},
    time::Duration,
};

use anyhow::Context as _;
use aya::{
    Ebpf, TestRun, TestRunOptions,
    programs::{ProgramError, ProgramInfo, SchedClassifier},
};
use neighsteer_common::{NodeAddresses, Policy, abi};
use neighsteer_tests::{
    frames::{self, BRIDGE_MAC},
    kernel::{self, BENCH, Programs, SHIPPED},
    report::Output,
};
use nix::time::{ClockId, clock_gettime};
use serde::Serialize;

const IN_C: &str = include_str!("program.c");
/// Everything is on: the program also tags frames, and looks for the node's addresses.
const TAG: u32 = 0x50;
/// Runs of a program in one round.
const ROUND: u32 = 100_000;
/// How often a missed target is measured again, for the case that the machine was busy all along.
const ATTEMPTS: u32 = 5;

/// What the programs cost a frame
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Runs of each program on each frame
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 2_000_000,
        value_parser = clap::value_parser!(u32).range(i64::from(ROUND)..)
    )]
    repeats: u32,
    /// The form of the report
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// One program on one kind of frame.
#[derive(Serialize)]
pub(crate) struct Row {
    pub(crate) hook: &'static str,
    pub(crate) frame: &'static str,
    /// ns per frame.
    pub(crate) empty_ns: f64,
    /// ns per frame.
    pub(crate) program_ns: f64,
    /// ns per frame; XDP has none.
    pub(crate) c_ns: Option<f64>,
    ratio: f64,
    /// The highest ratio that is wanted.
    target: f64,
}

impl Row {
    fn is_met(&self) -> bool {
        self.ratio <= self.target
    }
}

/// What a loaded program takes up.
#[derive(Serialize)]
struct Size {
    program: &'static str,
    instructions: u32,
    /// Of the instructions as the verifier left them.
    bytes: u32,
    /// How many instructions the verifier looked at.
    verified_instructions: Option<u32>,
}

#[derive(Serialize)]
pub(crate) struct Report {
    repeats: u32,
    pub(crate) rows: Vec<Row>,
    sizes: Vec<Size>,
    targets_met: bool,
}

/// Measures it.
///
/// # Errors
/// When something cannot be measured.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(reason) = kernel::missing() {
        anyhow::bail!("{reason}");
    }
    let report = measure(args.repeats)?;
    let missed = report.rows.iter().filter(|row| !row.is_met());
    let missed: Vec<_> = missed
        .map(|it| format!("{} {}", it.hook, it.frame))
        .collect();
    Ok(args.output.finish(&report, &missed, print)?)
}

/// Names, bytes, and the targets.
pub(crate) fn frames() -> [(&'static str, Vec<u8>, f64); 4] {
    use frames::{HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6, tcp};
    [
        (
            "TCP/IPv4",
            tcp::tcp_ipv4((HOST_MAC, HOST_IP), (BRIDGE_MAC, NODE_IP), 100),
            1.25,
        ),
        (
            "TCP/IPv6",
            tcp::tcp_ipv6((HOST_MAC, HOST_IP6), (BRIDGE_MAC, NODE_IP6), 100),
            1.6,
        ),
        (
            "ARP reply",
            frames::arp_reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP),
            8.0,
        ),
        (
            "NA",
            frames::neighbor_advertisement(HOST_MAC, HOST_IP6, BRIDGE_MAC, NODE_IP6),
            8.0,
        ),
    ]
}

/// Runs each program so often on each frame.
///
/// # Errors
/// When the kernel refuses one.
pub(crate) fn measure(repeats: u32) -> anyhow::Result<Report> {
    let policy = Policy {
        bridge_mac: BRIDGE_MAC.0,
        gateway_vlan: None,
        node_addresses: NodeAddresses::from_iter([frames::NODE_IP.into(), frames::NODE_IP6.into()]),
    };
    let mut shipped = Programs::open(SHIPPED, Some(&policy), Some(TAG))?;
    let mut empty = Programs::open(BENCH, Some(&policy), None)?;
    let mut rows = Vec::new();
    let mut sizes = Vec::new();

    let mut in_c = Ebpf::load(&compile(IN_C)?)?;
    let in_c = in_c.program_mut("in_c").context("no program in C")?;
    let in_c: &mut SchedClassifier = in_c.try_into()?;
    in_c.load()?;

    let tc_empty = &*empty.load_tc("tc_empty")?;
    let tc = &*shipped.load_tc(abi::TC_INGRESS)?;
    sizes.push(size(abi::TC_INGRESS, tc.info()?)?);
    sizes.push(size("the same in C", in_c.info()?)?);
    for (name, frame, target) in frames() {
        rows.push(row(
            "tc",
            name,
            &frame,
            &[tc_empty, tc, in_c],
            target,
            repeats,
        )?);
    }
    let xdp_empty = &*empty.load_xdp("xdp_empty")?;
    let xdp = &*shipped.load_xdp(abi::XDP_INGRESS)?;
    sizes.push(size(abi::XDP_INGRESS, xdp.info()?)?);
    for (name, frame, target) in frames() {
        rows.push(row(
            "XDP",
            name,
            &frame,
            &[xdp_empty, xdp],
            target,
            repeats,
        )?);
    }
    Ok(Report {
        repeats,
        targets_met: rows.iter().all(Row::is_met),
        rows,
        sizes,
    })
}

/// Compiles an eBPF program.
fn compile(source: &str) -> anyhow::Result<Vec<u8>> {
    let folder = tempfile::tempdir()?;
    let [from, to] = ["program.c", "program.o"].map(|name| folder.path().join(name));
    std::fs::write(&from, source)?;
    let mut clang = Command::new("clang-16");
    clang
        .args([
            "-target",
            "bpf",
            "-mcpu=v3",
            "-O2",
            "-g",
            "-nostdinc",
            "-c",
            "-o",
        ])
        .args([&to, &from]);
    let output = clang.output().context("cannot run clang-16")?;
    let said = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "clang-16: {said}");
    Ok(std::fs::read(to)?)
}

/// `programs`: the empty one, ours, and that in C if there is one.
fn row<P>(
    hook: &'static str,
    name: &'static str,
    frame: &[u8],
    programs: &[&P],
    target: f64,
    repeats: u32,
) -> anyhow::Result<Row>
where
    P: for<'a> TestRun<Opts<'a> = TestRunOptions<'a>>,
{
    // A `struct __sk_buff` up to `ingress_ifindex`: the frame has come in by the loopback interface, where it is run.
    let arriving = [&[0; 36][..], &1_u32.to_ne_bytes()].concat();
    let context = (hook == "tc").then_some(&arriving[..]);
    let mut best = vec![Duration::MAX; programs.len()];
    let mut attempts = 0;
    loop {
        for _ in 0..repeats.div_ceil(ROUND) {
            for (best, program) in best.iter_mut().zip(programs) {
                *best = (*best).min(round(*program, frame, context)?);
            }
        }
        attempts += 1;
        let ns = best
            .iter()
            .map(|time| time.as_secs_f64() * 1e9 / f64::from(ROUND));
        let ns: Vec<f64> = ns.collect();
        let (empty_ns, program_ns) = (ns[0], ns[1]);
        let row = Row {
            hook,
            frame: name,
            empty_ns,
            program_ns,
            c_ns: ns.get(2).copied(),
            ratio: program_ns / empty_ns,
            target,
        };
        if row.is_met() || attempts == ATTEMPTS {
            return Ok(row);
        }
    }
}

/// The processor time that one round takes: what others do meanwhile is not in it, nor is a wait.
/// What the kernel reports is a whole number of ns per run, too coarse beside an empty program's ten.
fn round<P>(program: &P, frame: &[u8], context: Option<&[u8]>) -> anyhow::Result<Duration>
where
    P: for<'a> TestRun<Opts<'a> = TestRunOptions<'a>>,
{
    let start = processor_time()?;
    program
        .test_run(TestRunOptions {
            data_in: Some(frame),
            ctx_in: context,
            repeat: ROUND,
            ..TestRunOptions::default()
        })
        .context("the kernel does not run the program")?;
    Ok(processor_time()?.saturating_sub(start))
}

/// What this thread has used so far.
///
/// # Errors
/// When the kernel has no such clock.
pub(crate) fn processor_time() -> nix::Result<Duration> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from)
}

fn size(program: &'static str, info: ProgramInfo) -> Result<Size, ProgramError> {
    let bytes = info.size_translated().unwrap_or(0);
    Ok(Size {
        program,
        instructions: bytes / 8,
        bytes,
        verified_instructions: info.verified_instruction_count(),
    })
}

fn print(report: &Report) {
    println!(
        "{:<5}{:<11}{:>10}{:>12}{:>8}{:>9}{:>9}",
        "HOOK", "FRAME", "EMPTY ns", "PROGRAM ns", "RATIO", "TARGET", "IN C ns"
    );
    for row in &report.rows {
        let target = format!("{} {}", if row.is_met() { "≤" } else { "!" }, row.target);
        println!(
            "{:<5}{:<11}{:>10.1}{:>12.1}{:>8.2}{:>9}{:>9}",
            row.hook,
            row.frame,
            row.empty_ns,
            row.program_ns,
            row.ratio,
            target,
            row.c_ns
                .map_or_else(|| "-".to_owned(), |ns| format!("{ns:.1}"))
        );
    }
    for size in &report.sizes {
        println!(
            "{}: {} instructions, {} bytes; the verifier looked at {}",
            size.program,
            size.instructions,
            size.bytes,
            size.verified_instructions
                .map_or_else(|| "an unknown number".to_owned(), |count| count.to_string())
        );
    }
}

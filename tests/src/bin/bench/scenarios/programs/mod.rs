//! Measures the per-frame cost of the eBPF programs against an empty program and an equivalent
//! written in C.
//!
//! The programs take turns in short batches of `BPF_PROG_TEST_RUN`, so that a change in the
//! machine's speed affects them alike.

mod clock;
mod veth;

use std::{process::Command, sync::Barrier, thread};

use anyhow::{Context as _, anyhow, ensure};
use aya::{
    Ebpf, EbpfLoader, TestRun as _, TestRunOptions,
    maps::ProgramArray,
    programs::{Program, SchedClassifier},
};
use clock::thread_cpu_time;
use etherparse::PacketBuilder;
use neighsteer_common::{
    abi::{self, Direction},
    policy::Policy,
    reachability::JIFFY_NS,
};
use neighsteer_tests::{
    demo::report_activity,
    frames::{self, BRIDGE_MAC, HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6, tcp},
    kernel::{self, BENCH, Programs, SHIPPED},
    performance::{Figure, variant},
};
use nix::{
    sched::{CpuSet, sched_getaffinity, sched_setaffinity},
    time::{ClockId, clock_getres},
    unistd::Pid,
};

use crate::plan::Plan;

/// The value with which the program tags frames. The benchmark enables every feature, including
/// tagging and node address matching.
const TAG: u32 = 0x50;
const PAYLOAD_LEN: usize = 100;
const GENEVE_PORT: u16 = 6081;
const FRAMES_PER_BATCH: u32 = 100_000;
/// A batch of many flows must last for more than a tick, because each flow takes the slow path once
/// in a tick.
const FRAMES_PER_LONG_BATCH: u32 = 3_000_000;
const LONG_BATCHES: u32 = 3;
/// The offset of `struct state` of flows.c in a frame.
const STATE_OFFSET: usize = 80;
/// The calling thread, for the affinity calls.
const THIS_THREAD: Pid = Pid::from_raw(0);

/// The programs of one hook, by the name of their variant.
type Variants<'a> = [(&'static str, &'a Program); 3];

pub(crate) fn measure(plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    if let Some(reason) = kernel::unsupported_reason() {
        anyhow::bail!("{reason}");
    }
    let policy = Policy {
        bridge_mac: BRIDGE_MAC.0,
        gateway_vlan: None,
        node_addresses: [NODE_IP.into(), NODE_IP6.into()].into_iter().collect(),
    };
    let mut shipped = Programs::open(SHIPPED, Some(&policy), Some(TAG))?;
    // Also enable path tracking, which matches incoming TCP packets with outgoing ones.
    shipped.track_reachability(NODE_IP, NODE_IP6)?;
    let mut empty = Programs::open(BENCH, Some(&policy), None)?;
    shipped.load_tc(abi::TC_INGRESS)?;
    shipped.load_xdp(abi::XDP_INGRESS)?;
    empty.load_tc("tc_empty")?;
    empty.load_xdp("xdp_empty")?;
    let mut in_c = load_c_programs()?;

    let batches = if plan.quick { 3 } else { 9 };
    let [_, ipv4, ipv6, _, _, arp, _] = test_frames()?;
    let next = in_c.take_map("tc_flows_next");
    let mut next = ProgramArray::try_from(next.context("flows.c lacks a map")?)?;
    let c_program = |name: &str| in_c.program(name).context("a C program is missing");
    for hook in ["tc", "xdp"] {
        let variants = [
            (variant::EMPTY, empty.program(&format!("{hook}_empty"))?),
            ("neighsteer", shipped.program(&format!("{hook}_ingress"))?),
            ("the same in C", c_program(&format!("{hook}_in_c"))?),
        ];
        let chart = format!("program-{hook}");
        for frame in test_frames()? {
            // XDP sees no frames that leave.
            if hook == "tc" || frame.direction == Direction::Ingress {
                figures.extend(compare(
                    &chart,
                    frame.name,
                    &variants,
                    batches,
                    |program| time_batch(program, &frame.bytes, frame.direction, FRAMES_PER_BATCH),
                )?);
            }
        }
        if hook == "tc" {
            for (label, flows, cpus) in loads()? {
                figures.extend(compare(
                    "program-tc-ipv4",
                    &label,
                    &variants,
                    LONG_BATCHES,
                    |program| {
                        next.set(0, program.fd()?, /* flags */ 0)?;
                        time_flows(c_program("tc_flows")?, &ipv4.bytes, flows, &cpus)
                    },
                )?);
            }
        }
    }
    for frame in [ipv4, ipv6, arp] {
        report_activity(format_args!("veth pair, {}", frame.name));
        figures.extend(veth::measure(frame.name, &frame.bytes, batches)?);
    }
    Ok(())
}

/// Returns the label, the number of flows and the CPUs of each load that this machine can run.
fn loads() -> anyhow::Result<Vec<(String, u64, Vec<usize>)>> {
    let allowed = sched_getaffinity(THIS_THREAD)?;
    let cpus: Vec<_> = (0..CpuSet::count())
        .filter(|cpu| allowed.is_set(*cpu) == Ok(true))
        .collect();
    let mut loads = Vec::new();
    for (label, flows) in [("1", 1), ("10,000", 10_000)] {
        for cpus in [cpus.get(..1), cpus.get(..2)].into_iter().flatten() {
            loads.push((format!("{label} × {}", cpus.len()), flows, cpus.to_vec()));
        }
    }
    Ok(loads)
}

struct TestFrame {
    name: &'static str,
    direction: Direction,
    bytes: Vec<u8>,
}

fn test_frames() -> anyhow::Result<[TestFrame; 7]> {
    let ipv4 = tcp::tcp_ipv4((HOST_MAC, HOST_IP), (BRIDGE_MAC, NODE_IP), PAYLOAD_LEN);
    let ipv6 = tcp::tcp_ipv6((HOST_MAC, HOST_IP6), (BRIDGE_MAC, NODE_IP6), PAYLOAD_LEN);
    let mut tagged = ipv4.clone();
    // A priority tag keeps the frame on the node's network.
    tagged.splice(12..12, [0x81, 0, 0x20, 0]);
    let mut geneve = Vec::new();
    let geneve_header = [0, 0, 0x65, 0x58, 0, 0, 1, 0];
    PacketBuilder::ethernet2(HOST_MAC.0, BRIDGE_MAC.0)
        .ipv4(
            HOST_IP.octets(),
            NODE_IP.octets(),
            /* time_to_live */ 64,
        )
        .udp(GENEVE_PORT, GENEVE_PORT)
        .write(&mut geneve, &[&geneve_header[..], &ipv4].concat())?;
    let received = |name, bytes| TestFrame {
        name,
        direction: Direction::Ingress,
        bytes,
    };
    Ok([
        // This packet comes first, to create the path that incoming packets look up.
        TestFrame {
            name: "sent",
            direction: Direction::Egress,
            bytes: tcp::tcp_ipv4((BRIDGE_MAC, NODE_IP), (HOST_MAC, HOST_IP), PAYLOAD_LEN),
        },
        received("IPv4", ipv4),
        received("IPv6", ipv6),
        received("VLAN", tagged),
        received("Geneve", geneve),
        received(
            "ARP",
            frames::arp_reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP),
        ),
        received(
            "NA",
            frames::neighbor_advertisement(HOST_MAC, HOST_IP6, BRIDGE_MAC, NODE_IP6),
        ),
    ])
}

fn load_c_programs() -> anyhow::Result<Ebpf> {
    let object = compile(concat!(include_str!("program.c"), include_str!("flows.c")))?;
    let jiffy_ns = clock_getres(ClockId::CLOCK_MONOTONIC_COARSE)?.tv_nsec();
    let mut ebpf = EbpfLoader::new()
        .override_global(JIFFY_NS, &jiffy_ns, /* must_exist */ true)
        .load(&object)?;
    for (_, program) in ebpf.programs_mut() {
        match program {
            Program::Xdp(program) => program.load()?,
            program => <&mut SchedClassifier>::try_from(program)?.load()?,
        }
    }
    Ok(ebpf)
}

fn compile(source: &str) -> anyhow::Result<Vec<u8>> {
    let directory = tempfile::tempdir()?;
    let source_file = directory.path().join("program.c");
    let object_file = directory.path().join("program.o");
    std::fs::write(&source_file, source)?;
    let mut clang = Command::new("clang-16");
    clang.args("-target bpf -mcpu=v3 -O2 -g -nostdinc -c -o".split(' '));
    let output = clang
        .args([&object_file, &source_file])
        .output()
        .context("cannot run clang-16, which `cargo xtask bench` fetches")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "clang-16 failed: {stderr}");
    Ok(std::fs::read(object_file)?)
}

/// Times each variant `batches` times, in turns.
fn compare(
    chart: &str,
    label: &str,
    variants: &Variants<'_>,
    batches: u32,
    mut time: impl FnMut(&Program) -> anyhow::Result<f64>,
) -> anyhow::Result<[Figure; 3]> {
    report_activity(format_args!("{chart}, {label}"));
    let mut results = variants.map(|(name, program)| (name, program, Vec::new()));
    for _ in 0..batches {
        for (_, program, samples) in &mut results {
            samples.push(time(program)?);
        }
    }
    Ok(results.map(|(name, _, samples)| Figure::new(chart, name, label, "ns", samples)))
}

/// Runs the program of flows.c on all `cpus` at once. Returns the slowest CPU's nanoseconds per frame.
fn time_flows(driver: &Program, frame: &[u8], flows: u64, cpus: &[usize]) -> anyhow::Result<f64> {
    let start = Barrier::new(cpus.len());
    let run_on = |cpu| {
        let mut frame = frame.to_vec();
        let state = [fastrand::u64(..), flows].map(u64::to_ne_bytes).concat();
        frame.splice(STATE_OFFSET..STATE_OFFSET + state.len(), state);
        let mut set = CpuSet::new();
        let pinned = set
            .set(cpu)
            .and_then(|()| sched_setaffinity(THIS_THREAD, &set));
        // An error must not leave the other thread waiting.
        start.wait();
        pinned?;
        time_batch(driver, &frame, Direction::Ingress, FRAMES_PER_LONG_BATCH)
    };
    thread::scope(|scope| {
        let threads: Vec<_> = cpus
            .iter()
            .map(|cpu| scope.spawn(|| run_on(*cpu)))
            .collect();
        let mut slowest = 0.0_f64;
        for thread in threads {
            slowest = slowest.max(thread.join().map_err(|_| anyhow!("a thread panicked"))??);
        }
        Ok(slowest)
    })
}

/// Returns the nanoseconds per frame. The kernel's own figure is a whole number, which is too coarse.
fn time_batch(
    program: &Program,
    frame: &[u8],
    direction: Direction,
    repeat: u32,
) -> anyhow::Result<f64> {
    let context = kernel::tc_context(direction);
    let options = TestRunOptions {
        data_in: Some(frame),
        repeat,
        ..TestRunOptions::default()
    };
    let start = thread_cpu_time()?;
    let result = match program {
        Program::Xdp(program) => program.test_run(options),
        program => <&SchedClassifier>::try_from(program)?.test_run(TestRunOptions {
            ctx_in: Some(&context),
            ..options
        }),
    };
    let time = thread_cpu_time()?.saturating_sub(start);
    let action = result.context("BPF_PROG_TEST_RUN failed")?.return_value;
    ensure!(action != 0, "flows.c has not reached the measured program");
    Ok(time.as_secs_f64() * 1e9 / f64::from(repeat))
}

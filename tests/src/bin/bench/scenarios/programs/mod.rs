//! Measures the per-frame cost of the eBPF programs against an empty program and an equivalent
//! written in C.
//!
//! The programs are interleaved in short rounds of `BPF_PROG_TEST_RUN`. We report the fastest
//! round, since it is the least affected by other activity on the machine.

mod clock;
mod veth;

use std::{process::Command, time::Duration};

use anyhow::Context as _;
use aya::{Ebpf, TestRun, TestRunOptions, programs::SchedClassifier};
use neighsteer_common::{Policy, abi};
use neighsteer_tests::{
    demo::report_activity,
    frames::{self, BRIDGE_MAC, HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6, tcp},
    kernel::{self, BENCH, Programs, SHIPPED},
    performance::{Figure, variant},
};

use crate::plan::Plan;
use clock::thread_cpu_time;

/// The value with which the program tags frames. The benchmark enables every feature, including
/// tagging and node address matching.
const TAG: u32 = 0x50;
const TCP_PAYLOAD_LEN: usize = 100;
const RUNS_PER_ROUND: u32 = 100_000;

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
    let mut c_object = Ebpf::load(&compile(include_str!("program.c"))?)?;
    let c_program: &mut SchedClassifier = c_object
        .program_mut("in_c")
        .context("program.c does not define the program `in_c`")?
        .try_into()?;
    c_program.load()?;

    let rounds = if plan.quick { 3 } else { 30 };
    let tc = [
        (variant::EMPTY, &*empty.load_tc("tc_empty")?),
        ("neighsteer", &*shipped.load_tc(abi::TC_INGRESS)?),
        ("the same in C", &*c_program),
    ];
    // A `struct __sk_buff` truncated after `ingress_ifindex` (offset 36). Index 1 marks the frame
    // as received on loopback, where the test runs.
    let ingress_context = [&[0; 36][..], &1_u32.to_ne_bytes()].concat();
    figures.extend(compare("program-tc", &tc, Some(&ingress_context), rounds)?);
    let xdp = [
        (variant::EMPTY, &*empty.load_xdp("xdp_empty")?),
        ("neighsteer", &*shipped.load_xdp(abi::XDP_INGRESS)?),
    ];
    figures.extend(compare("program-xdp", &xdp, None, rounds)?);
    for (name, frame) in test_frames() {
        report_activity(format_args!("veth pair, {name}"));
        let veth_rounds = if plan.quick { 3 } else { 7 };
        figures.extend(veth::measure(name, &frame, veth_rounds)?);
    }
    Ok(())
}

fn test_frames() -> [(&'static str, Vec<u8>); 6] {
    let sent_ipv4 = tcp::tcp_ipv4((BRIDGE_MAC, NODE_IP), (HOST_MAC, HOST_IP), TCP_PAYLOAD_LEN);
    let sent_ipv6 = tcp::tcp_ipv6(
        (BRIDGE_MAC, NODE_IP6),
        (HOST_MAC, HOST_IP6),
        TCP_PAYLOAD_LEN,
    );
    let received_ipv4 = tcp::tcp_ipv4((HOST_MAC, HOST_IP), (BRIDGE_MAC, NODE_IP), TCP_PAYLOAD_LEN);
    let received_ipv6 = tcp::tcp_ipv6(
        (HOST_MAC, HOST_IP6),
        (BRIDGE_MAC, NODE_IP6),
        TCP_PAYLOAD_LEN,
    );
    let arp = frames::arp_reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP);
    let ndp = frames::neighbor_advertisement(HOST_MAC, HOST_IP6, BRIDGE_MAC, NODE_IP6);
    [
        // Run outgoing packets first, to create the path entries that incoming packets look up.
        ("TCP/IPv4, sent", sent_ipv4),
        ("TCP/IPv6, sent", sent_ipv6),
        ("TCP/IPv4", received_ipv4),
        ("TCP/IPv6", received_ipv6),
        ("ARP reply", arp),
        ("NA", ndp),
    ]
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
    anyhow::ensure!(output.status.success(), "clang-16 failed: {stderr}");
    Ok(std::fs::read(object_file)?)
}

/// Measures each program's time on each frame.
fn compare<P>(
    chart: &str,
    programs: &[(&str, &P)],
    context: Option<&[u8]>,
    rounds: u32,
) -> anyhow::Result<Vec<Figure>>
where
    P: for<'a> TestRun<Opts<'a> = TestRunOptions<'a>>,
{
    let mut figures = Vec::new();
    for (name, frame) in test_frames() {
        report_activity(format_args!("{chart}, {name}"));
        let mut best_times = vec![Duration::MAX; programs.len()];
        for _ in 0..rounds {
            for (best, (_, program)) in best_times.iter_mut().zip(programs) {
                // The kernel reports whole nanoseconds per run, which is too coarse for an empty
                // program, so time the whole round here.
                let start = thread_cpu_time()?;
                let options = TestRunOptions {
                    data_in: Some(&frame),
                    ctx_in: context,
                    repeat: RUNS_PER_ROUND,
                    ..TestRunOptions::default()
                };
                program
                    .test_run(options)
                    .context("BPF_PROG_TEST_RUN failed")?;
                *best = thread_cpu_time()?.saturating_sub(start).min(*best);
            }
        }
        for (time, (variant, _)) in best_times.iter().zip(programs) {
            let ns = time.as_secs_f64() * 1e9 / f64::from(RUNS_PER_ROUND);
            figures.push(Figure::new(chart, variant, name, "ns", vec![ns]));
        }
    }
    Ok(figures)
}

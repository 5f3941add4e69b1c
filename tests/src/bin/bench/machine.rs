//! Collects the hardware and OS details that are recorded with each benchmark run.

use std::{fs, process::Command, thread, time::Duration};

use anyhow::Context as _;
use neighsteer_tests::{lab::Release, performance::Machine};

/// Describes the machine. The versions of Open vSwitch and OVN are filled in once a lab runs.
pub(crate) fn read(ovnkube: Release) -> anyhow::Result<Machine> {
    let read_file =
        |path: &str| fs::read_to_string(path).with_context(|| format!("cannot read {path}"));
    let memory = lookup(&read_file("/proc/meminfo")?, "MemTotal", ':');
    let kilobytes = memory.split(' ').next().unwrap_or_default();
    Ok(Machine {
        date: command_output("date", &["-u", "+%F"])?,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: command_output("git", &["describe", "--always", "--dirty"])
            .unwrap_or_else(|_| "unknown".to_owned()),
        processor: lookup(&read_file("/proc/cpuinfo")?, "model name", ':'),
        processors: thread::available_parallelism()?.get(),
        memory_gb: kilobytes.parse::<u64>().unwrap_or_default() / 1_000_000,
        system: lookup(&read_file("/etc/os-release")?, "PRETTY_NAME", '='),
        kernel: read_file("/proc/sys/kernel/osrelease")?.trim().to_owned(),
        open_vswitch: "–".to_owned(),
        ovn: "–".to_owned(),
        ovnkube: ovnkube.to_string(),
        busy: cpu_busy_percent()?,
    })
}

/// Looks up `name` in the contents of a key-value file from `/proc` or `/etc`.
fn lookup(text: &str, name: &str, separator: char) -> String {
    let value = text
        .lines()
        .filter_map(|line| line.split_once(separator))
        .find(|(key, _)| key.trim() == name)
        .map_or("unknown", |(_, value)| value);
    value.trim().trim_matches('"').to_owned()
}

/// The time that all CPUs together have spent since boot, in clock ticks.
struct CpuTicks {
    total: f64,
    /// Includes the time spent waiting for I/O.
    idle: f64,
}

fn read_cpu_ticks() -> anyhow::Result<CpuTicks> {
    let text = fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    let summary_line = text.lines().next().unwrap_or_default();
    // After the label, the columns are user, nice, system, idle, iowait, etc. See proc(5).
    let columns: Vec<f64> = summary_line
        .split_whitespace()
        .skip(1)
        .filter_map(|ticks| ticks.parse().ok())
        .collect();
    Ok(CpuTicks {
        total: columns.iter().sum(),
        idle: columns.iter().skip(3).take(2).sum(),
    })
}

/// Samples CPU utilisation for one second and returns it as a percentage.
fn cpu_busy_percent() -> anyhow::Result<f64> {
    let before = read_cpu_ticks()?;
    // Sampling window.
    thread::sleep(Duration::from_secs(1));
    let after = read_cpu_ticks()?;
    let busy = 1.0 - (after.idle - before.idle) / (after.total - before.total).max(1.0);
    Ok((busy * 100.0).round())
}

fn command_output(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .with_context(|| format!("cannot run {program}"))?;
    anyhow::ensure!(output.status.success(), "{program} failed");
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

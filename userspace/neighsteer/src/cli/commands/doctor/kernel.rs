//! Kernel checks for `doctor`. These report the kernel version, try loading the eBPF program and
//! verify that bpffs is mounted.

use std::path::Path;

use neighsteer_datapath::{bpffs, error::DatapathError, hook::Hook, load};

use super::report::Report;
use crate::{
    agent::errors::format_error_chain,
    cli::{args::agent::HookArg, commands::datapath::other_version_pins},
};

/// The oldest Linux version that the tests run on.
const OLDEST_TESTED: (u32, u32) = (5, 10);

pub(super) fn check(report: &mut Report, bpffs: &Path, datapath: HookArg) {
    check_release(
        report,
        &neighsteer_datapath::refusal::kernel_release(),
        load::has_tcx(),
    );
    match datapath {
        HookArg::Tc => check_program(report, Hook::Tc),
        HookArg::Xdp => check_program(report, Hook::Xdp),
        HookArg::None => report.ok(
            "datapath",
            "no eBPF program is attached with --datapath none, so no frame is counted",
        ),
    }
    for (interface, pins) in other_version_pins(bpffs).unwrap_or_default() {
        report.warn(
            "datapath",
            format!("{interface} has an eBPF program from another version, pinned at {pins}"),
            "no action is needed; the next agent will take it over and keep its counters",
        );
    }
    let path = bpffs.display();
    if bpffs::is_bpffs(bpffs) {
        report.ok("bpffs", format!("mounted at {path}"))
    } else {
        report.warn(
            "bpffs",
            format!("no BPF file system is mounted at {path}"),
            "in a pod, mount the node's bpffs, or the pins will be lost with the pod; outside a \
             pod, the agent mounts bpffs itself when it attaches",
        )
    }
}

fn check_program(report: &mut Report, hook: Hook) {
    let Err(error) = load::check_program(hook) else {
        return report.ok("datapath", format!("the kernel loads the {hook} program"));
    };
    let advice = match (&error, hook) {
        (DatapathError::Permission, _) => {
            "run `doctor` with the agent's privileges; if the agent lacks them too, use \
             --datapath none"
        }
        (DatapathError::NoBtf, _) => {
            "in a pod, set seccompProfile.type to Unconfined; otherwise use another kernel, or pass \
             --datapath none"
        }
        (_, Hook::Tc) => {
            "use another kernel, or pass --datapath none; the agent will still steer, but it will \
             see no frames and detect few incidents"
        }
        (_, Hook::Xdp) => "use another kernel, or pass --datapath tc",
    };
    report.error("datapath", format_error_chain(&error), advice);
}

pub(super) fn check_release(report: &mut Report, release: &str, has_tcx: Option<bool>) {
    let hook = match has_tcx {
        Some(true) => "TCX",
        Some(false) => "clsact instead of TCX",
        None => "cannot test for TCX without the agent's privileges",
    };
    let age = match neighsteer_datapath::refusal::kernel_version(release) {
        Some(version) if version < OLDEST_TESTED => "; older than any tested kernel",
        _ => "",
    };
    report.ok("kernel", format!("{release}: {hook}{age}"));
}

//! What the datapath needs of the kernel.

use std::path::Path;

use super::report::Report;
use crate::{
    agent::chain,
    cli::{args::agent::HookArg, commands::datapath::of_other_versions},
    datapath::{bpffs, load},
};

/// The first kernel with TCX.
const TCX: (u32, u32) = (6, 6);

pub(super) fn check(report: &mut Report, bpffs: &Path, datapath: HookArg) {
    let name = nix::sys::utsname::uname().ok();
    let release = name.as_ref().and_then(|name| name.release().to_str());
    kernel(report, release.unwrap_or_default());
    match load::check_preconditions() {
        _ if datapath == HookArg::None => report.ok("datapath", "no eBPF program is attached with --datapath none, so no frame is counted"),
        Ok(()) => report.ok(
            "datapath",
            "this process may load eBPF programs, and the kernel has BTF",
        ),
        Err(error) => report.error(
            "datapath",
            chain(&error),
            "run `doctor` with the privileges of the agent; an agent without them needs --datapath none",
        ),
    }
    for (interface, pins) in of_other_versions(bpffs).unwrap_or_default() {
        report.warn(
            "datapath",
            format!("{interface} has the program of another version: {pins}"),
            "nothing: an agent that starts takes it over with its counters",
        );
    }
    let path = bpffs.display();
    match bpffs::is_bpffs(bpffs) {
        true => report.ok("bpffs", format!("mounted at {path}")),
        false => report.warn(
            "bpffs",
            format!("no BPF file system is mounted at {path}"),
            "nothing on a node, where the agent mounts it when it attaches; in a pod, mount the node's bpffs, or the pins are lost with the pod",
        ),
    }
}

pub(super) fn kernel(report: &mut Report, release: &str) {
    match version(release) {
        Some(version) if version >= TCX => report.ok("kernel", format!("{release}: TCX")),
        Some(_) => report.ok("kernel", format!("{release}: clsact instead of TCX")),
        None => report.warn(
            "kernel",
            format!("its release is {release:?}"),
            "nothing: the attachment shows whether it has TCX",
        ),
    }
}

/// Major and minor of `6.1.0-18-amd64`.
fn version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|it: char| !it.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

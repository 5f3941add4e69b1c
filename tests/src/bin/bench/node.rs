//! Helpers shared by the benchmark scenarios for resetting the lab, starting agents and waiting for
//! them to converge.
//!
//! A row is a `MAC_Binding` row. The agent's mirror copies the rows of the source (the default
//! network's gateway router) to its followers (the routers of the UDNs).

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::Path,
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use neighsteer_datapath::{bpffs, pins::DEFAULT_BPFFS};
use neighsteer_tests::lab::{
    AgentProcess, BRIDGE, Daemon, FlowSet, Lab, Release, memory_bytes, wait_until,
};
use serde::Deserialize;
use serde_json::json;

/// How long the agent may take to converge.
const TIMEOUT: Duration = Duration::from_secs(300);
/// OVN-Kubernetes' `mac_binding_age_threshold`, in seconds.
pub(crate) const AGE_THRESHOLD_SECS: u32 = 300;
/// An age threshold high enough that rows never need refreshing during a scenario.
pub(crate) const LONG_AGE_THRESHOLD_SECS: u32 = 36_000;
/// How long newly created routers keep announcing their addresses.
pub(crate) const ANNOUNCEMENT_PERIOD: Duration = Duration::from_secs(35);

/// Returns a `--bpffs` flag pointing at the lab's private pin directory, to avoid touching programs
/// loaded by other agents.
fn bpffs_flag(lab: &Lab) -> String {
    format!("--bpffs={}", lab.pins().display())
}

/// Removes all agent state and MAC bindings from the node, then installs the given OVN-Kubernetes
/// flow set.
pub(crate) fn reset(lab: &Lab, flows: FlowSet) -> anyhow::Result<()> {
    let mut cleanup = lab.neighsteer(&["cleanup", &bpffs_flag(lab)])?;
    let output = cleanup.args(lab.agent_flags()).output()?;
    anyhow::ensure!(
        // Exit code 1 means that cleanup completed but reported findings.
        matches!(output.status.code(), Some(0 | 1)),
        "neighsteer cleanup failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    lab.clear_mac_bindings()?;
    if flows == FlowSet::Legacy && lab.state().release < Release::V1_4 {
        // Before v1.4, OVN-Kubernetes doesn't clear the no-flood flags set by
        // `FlowSet::Steering`.
        lab.clear_no_flood()?;
    }
    Ok(lab.set_flows(flows)?)
}

/// Sets the age threshold of all routers.
pub(crate) fn set_age_threshold(lab: &Lab, seconds: u32) -> anyhow::Result<()> {
    let key = "mac_binding_age_threshold";
    lab.with_database(Daemon::Northbound, |northbound| {
        northbound.transact(vec![json!({
            "op": "mutate", "table": "Logical_Router", "where": [],
            "mutations": [
                ["options", "delete", ["set", [key]]],
                ["options", "insert", ["map", [[key, seconds.to_string()]]]],
            ],
        })])
    })?;
    Ok(lab.sync_northd()?)
}

/// Runs `generate_load` in a thread while `measure` runs. `generate_load` must return when its
/// channel is closed.
pub(crate) fn measure_under_load<T>(
    generate_load: impl FnOnce(&Receiver<()>) -> anyhow::Result<()> + Send,
    measure: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    thread::scope(|scope| {
        let (stop, stop_rx) = channel();
        let load_thread = scope.spawn(move || generate_load(&stop_rx));
        let result = measure();
        drop(stop);
        let load_result = load_thread
            .join()
            .map_err(|_| anyhow!("the load generator panicked"))?;
        load_result.context("the load generator failed")?;
        result
    })
}

/// Returns the resident memory of a process in MB.
pub(crate) fn resident_mb(pid: u32) -> anyhow::Result<f64> {
    let kilobytes = memory_bytes(pid, "VmRSS")? / 1_000;
    Ok(f64::from(u32::try_from(kilobytes)?) / 1e3)
}

/// Starts an observe-only agent with the eBPF program enabled.
pub(crate) fn spawn_observer(lab: &Lab) -> anyhow::Result<AgentProcess> {
    bpffs::ensure(Path::new(DEFAULT_BPFFS))?;
    Ok(lab.agent([bpffs_flag(lab)])?)
}

/// Starts a steering agent with the eBPF program enabled.
pub(crate) fn spawn_agent(lab: &Lab, flags: &[&str]) -> anyhow::Result<AgentProcess> {
    bpffs::ensure(Path::new(DEFAULT_BPFFS))?;
    let steering_flags = [
        "--enable-network-segmentation",
        "--disable-udn-arp-ndp-flood",
        &bpffs_flag(lab),
    ];
    Ok(lab.agent(steering_flags.iter().chain(flags))?)
}

/// Starts a steering agent, and waits until it has converged.
pub(crate) fn start_agent(lab: &Lab, flags: &[&str]) -> anyhow::Result<AgentProcess> {
    let mut agent = spawn_agent(lab, flags)?;
    // Wait until the agent logs the bridge's group: the source and its followers.
    agent.wait_for_log("group", TIMEOUT)?;
    wait_until_settled(lab, |mirror| mirror.followers == lab.udns().count())?;
    Ok(agent)
}

/// The subset of the agent's status that the benchmarks use.
#[derive(Deserialize)]
struct Status {
    settled: bool,
    mirror_lock: Option<String>,
    mirror: BTreeMap<String, MirrorStatus>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct MirrorStatus {
    synced: bool,
    followers: usize,
    pub(crate) rows: usize,
    queued: BTreeMap<String, usize>,
    in_flight: usize,
}

fn status(lab: &Lab) -> anyhow::Result<Status> {
    serde_json::from_value(lab.status()?).context("cannot parse the agent's status")
}

/// Waits until every router has a MAC binding for `host`.
pub(crate) fn wait_for_copies(lab: &Lab, host: IpAddr) -> anyhow::Result<()> {
    wait_until(TIMEOUT, "every router to have a row for the host", || {
        // Retry only while rows are missing. A database error ends the wait, hence the `??`.
        match lab.mac_bindings(host) {
            Ok(rows) if rows.len() < lab.networks().count() => Err(rows.len()),
            result => Ok(result),
        }
    })??;
    Ok(())
}

/// Waits until the shared lookup is active. Returns immediately if it is disabled.
pub(crate) fn wait_for_shared_lookup(lab: &Lab) -> anyhow::Result<()> {
    Ok(wait_until(TIMEOUT, "the shared lookup", || {
        let status = lab.status().map_err(|error| error.to_string())?;
        let lookup = &status["shared_lookup"][BRIDGE];
        match lookup["state"].as_str() {
            Some("active" | "off") => Ok(()),
            _ => Err(lookup.to_string()),
        }
    })?)
}

/// Waits until the agent is idle and its mirror status satisfies `predicate`.
pub(crate) fn wait_until_settled(
    lab: &Lab,
    predicate: impl Fn(&MirrorStatus) -> bool,
) -> anyhow::Result<()> {
    wait_until(TIMEOUT, "the agent to converge", || {
        let mut status = status(lab).map_err(|error| format!("{error:#}"))?;
        let ready = status.settled && status.mirror_lock.as_deref() == Some("held");
        let mirror = status
            .mirror
            .remove(BRIDGE)
            .ok_or("the agent is not mirroring")?;
        let is_idle = mirror.in_flight == 0 && mirror.queued.values().all(|count| *count == 0);
        let has_converged = ready && mirror.synced && is_idle;
        if has_converged && predicate(&mirror) {
            Ok(())
        } else {
            Err(format!(
                "the agent is settled and holds the mirror lock: {ready}; mirror status: {mirror:?}"
            ))
        }
    })?;
    Ok(())
}

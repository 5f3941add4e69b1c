//! Helpers for running an agent in a lab that simulates a DPU.

use std::collections::BTreeSet;

use neighsteer_tests::lab::{AgentProcess, Lab};
use serde_json::Value;

use crate::rig::{Rig, bridge, eventually};

/// The expected number of steering flows on a DPU, which is IPv4-only and has an extra port for the
/// host.
pub const DPU_FLOWS: usize = 14;

/// Starts a lab that simulates a DPU whose host is behind `representor`.
pub fn dpu_with_udns(udns: u16, representor: &str) -> Rig {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(udns));
    rig.lab.become_dpu(representor).unwrap();
    rig
}

/// Starts an agent in DPU mode with extra flags. The long check interval fails any test that relies
/// on polling.
pub fn start_dpu_agent(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let sysfs = rig.lab.sysfs().display().to_string();
    let mode = [
        "--mode",
        "dpu",
        "--sysfs",
        &sysfs,
        "--check-interval",
        "3600",
    ];
    rig.agent(&[&mode, flags].concat())
}

/// Waits until steering has converged with `host` as the host port, and returns the agent's status.
pub fn wait_until_steered(rig: &Rig, host: &str) -> Value {
    rig.wait_for_status("the bridge to be steered", |status| {
        let group = status["groups"].as_array()?.first()?;
        let bridge = bridge(status, "br-ex")?;
        let is_steered = bridge["converged"] == true && bridge["flows"] == DPU_FLOWS;
        (group["host"] == host && is_steered).then(|| status.clone())
    })
}

/// Waits until the agent skips the bridge, and returns the reason.
pub fn wait_until_skipped(rig: &Rig) -> String {
    rig.wait_for_status("the bridge to be skipped", |status| {
        let steering = bridge(status, "br-ex")?;
        let skipped = status["skipped"].as_array()?;
        let skip_entry = skipped.iter().find(|skip| skip["object"] == "br-ex")?;

        let is_unsteered = status["groups"].as_array()?.is_empty() && steering["flows"] == 0;
        if is_unsteered {
            skip_entry["reason"].as_str().map(str::to_owned)
        } else {
            None
        }
    })
}

/// Waits until the static FDB entry for the bridge MAC points to the interface.
pub fn wait_for_fdb_entry(rig: &Rig, interface: &str) {
    eventually(
        format_args!("the static FDB entry to point to {interface}"),
        || {
            let ofport = rig
                .lab
                .ofport(interface)
                .map_err(|error| error.to_string())?;
            let entry = rig.lab.static_fdb_entry().unwrap();
            if entry == Some(ofport.to_string()) {
                Ok(())
            } else {
                Err(format!(
                    "the entry points to {entry:?} instead of port {ofport}"
                ))
            }
        },
    );
}

/// Waits until eBPF programs are attached to exactly the given interfaces.
pub fn wait_for_attachments(rig: &Rig, expected: &[&str]) {
    let expected: BTreeSet<String> = expected.iter().map(|name| (*name).to_owned()).collect();
    eventually(
        format_args!("programs to be attached to {expected:?}"),
        || {
            let attached = attached_interfaces(rig);
            if attached == expected {
                Ok(())
            } else {
                Err(format!("{attached:?}"))
            }
        },
    );
}

/// Returns the interfaces that have an eBPF program attached.
pub fn attached_interfaces(rig: &Rig) -> BTreeSet<String> {
    let stats = rig.stats().unwrap_or_default();
    stats
        .iter()
        .filter(|stats| stats["state"] == "attached")
        .filter_map(|stats| stats["interface"].as_str())
        .map(str::to_owned)
        .collect()
}

/// Returns `(direction, packets)` for each counter on `interface` that matches `kind`.
pub fn packet_counts(rig: &Rig, interface: &str, kind: &str) -> Vec<(String, u64)> {
    let stats = rig.stats().unwrap_or_default();
    stats
        .iter()
        .filter(|stats| stats["interface"] == interface)
        .filter_map(|stats| stats["counters"].as_array())
        .flatten()
        .filter(|counter| counter["kind"] == kind)
        .filter_map(|counter| {
            let direction = counter["direction"].as_str()?.to_owned();
            Some((direction, counter["packets"].as_u64()?))
        })
        .collect()
}

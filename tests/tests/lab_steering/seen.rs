//! What is on the bridges, waited for.

use std::collections::BTreeSet;

use neighsteer_tests::lab::{AgentProcess, Network};

use crate::rig::{FLOWS, Rig, STEER, bridge, eventually, is_planned};

/// The start of all our cookies, also those of learnt flows and fallback flows.
pub const OURS: &str = "cookie=0x6e656967";

/// An agent that finds out by events alone: its periodic check comes after the test.
pub fn watching_agent(rig: &Rig) -> AgentProcess {
    watching_agent_with(rig, &[])
}

/// The flag for flows that each `replace-flows` deletes, and that have no lease.
pub const ORDINARY: &str = "--no-lasting-flows";

pub fn watching_agent_with(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let agent = rig.agent(&[&STEER[..], &["--check-interval", "600"], flags].concat());
    rig.wait_for_status("a watched bridge that has all", |status| {
        let bridge = bridge(status, "br-ex")?;
        if status["settled"] == true && bridge["watched"] == true && bridge["flows"] != 0 {
            Some(())
        } else {
            None
        }
    });
    agent
}

/// A number of br-ex in the status.
pub fn number(rig: &Rig, key: &str) -> u64 {
    rig.wait_for_status(key, |status| bridge(status, "br-ex")?[key].as_u64())
}

/// Everything of ours on br-ex: flows for so many ingress ports, no-flood on exactly these networks' ports, static entry.
pub fn complete(rig: &Rig, ingress: usize, followers: &[u16]) -> Result<(), String> {
    let all = rig
        .lab
        .whole_flows("br-ex")
        .map_err(|error| error.to_string())?;
    let ours: Vec<_> = all.iter().filter(|flow| is_planned(flow)).collect();
    let wanted: BTreeSet<String> = followers
        .iter()
        .map(|id| Network(*id).patch_port())
        .collect();
    let no_flood = rig
        .lab
        .no_flood_ports()
        .map_err(|error| error.to_string())?;
    let no_flood: BTreeSet<String> = no_flood.into_iter().collect();
    let entry = rig
        .lab
        .has_static_fdb_entry()
        .map_err(|error| error.to_string())?;
    // A further ingress port has four flows that steer, two shadows and two exemptions.
    if ours.len() == FLOWS + 8 * (ingress - 1) && no_flood == wanted && entry {
        return Ok(());
    }
    Err(format!("{ours:?} {no_flood:?} {entry}"))
}

pub fn wait_complete(rig: &Rig, ingress: usize, followers: &[u16]) {
    eventually("flows, flags and entry", || {
        complete(rig, ingress, followers)
    });
}

/// Nothing of ours on br-ex.
pub fn wait_bare(rig: &Rig) {
    eventually("a bridge without anything of ours", || {
        let all = rig.lab.flows("br-ex").map_err(|error| error.to_string())?;
        let ours = all.iter().filter(|flow| flow.contains(OURS)).count();
        let no_flood = rig
            .lab
            .no_flood_ports()
            .map_err(|error| error.to_string())?;
        let entry = rig
            .lab
            .has_static_fdb_entry()
            .map_err(|error| error.to_string())?;
        if ours == 0 && no_flood.is_empty() && !entry {
            return Ok(());
        }
        Err(format!("{ours} {no_flood:?} {entry}"))
    });
}

/// A lab whose followers' flags are clear, so that all that is set is ours.
pub fn bare_rig(udns: u16) -> Rig {
    let rig = Rig::unmanaged(udns, &[]);
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }
    rig
}

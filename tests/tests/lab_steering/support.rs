//! Helpers for starting agents and waiting for br-ex to reach an expected state.

use std::collections::BTreeSet;

use neighsteer_tests::lab::{AgentProcess, Lab, Network};

use crate::rig::{FLOW_COUNT, Rig, STEER, bridge, eventually, has_agent_cookie};

/// Steering flows per ingress port: one each for ARP, RA, NS and NA.
pub const STEERING_FLOWS_PER_PORT: usize = 4;

/// Prefix shared by all our cookies, including the ones on learnt and fallback flows.
pub const COOKIE_PREFIX: &str = "cookie=0x6e656967";

/// Starts an agent whose periodic check never runs during a test, so it only reacts to events.
pub fn start_event_driven_agent(rig: &Rig) -> AgentProcess {
    start_event_driven_agent_with(rig, &[])
}

/// Makes the agent install ordinary flows, which are not leased and are deleted by every
/// `replace-flows`.
pub const NO_LASTING_FLOWS_FLAG: &str = "--no-lasting-flows";

pub fn start_event_driven_agent_with(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let agent = rig.agent(&[&STEER[..], &["--check-interval", "600"], flags].concat());
    rig.wait_until_status(
        "the agent to settle and monitor the flows on br-ex",
        |status| {
            let Some(bridge) = bridge(status, "br-ex") else {
                return false;
            };
            status["settled"] == true && bridge["watched"] == true && bridge["flows"] != 0
        },
    );
    agent
}

/// Returns a numeric field of br-ex's status.
pub fn bridge_counter(rig: &Rig, key: &str) -> u64 {
    rig.wait_for_status(key, |status| bridge(status, "br-ex")?[key].as_u64())
}

/// Checks that br-ex is fully steered: our flows cover `ingress_ports` ports, only the ports of
/// the UDNs in `followers` are no-flood, and the static FDB entry exists.
pub fn check_steering(rig: &Rig, ingress_ports: usize, followers: &[u16]) -> Result<(), String> {
    let all = rig
        .lab
        .normalised_flows("br-ex")
        .map_err(|error| error.to_string())?;
    let ours: Vec<_> = all.iter().filter(|flow| has_agent_cookie(flow)).collect();
    let follower_ports: BTreeSet<String> = followers
        .iter()
        .map(|id| Network(*id).patch_port())
        .collect();
    let no_flood = rig
        .lab
        .no_flood_ports()
        .map_err(|error| error.to_string())?;
    let no_flood: BTreeSet<String> = no_flood.into_iter().collect();
    let has_fdb_entry = rig
        .lab
        .has_static_fdb_entry()
        .map_err(|error| error.to_string())?;

    // Each additional ingress port adds four steering flows, two flows that override
    // OVN-Kubernetes' fan-out, and two that keep the port's requests away from the resolver.
    let expected_flow_count = FLOW_COUNT + 8 * (ingress_ports - 1);
    if ours.len() == expected_flow_count && no_flood == follower_ports && has_fdb_entry {
        return Ok(());
    }
    Err(format!(
        "our flows: {ours:?}, no-flood: {no_flood:?}, FDB entry: {has_fdb_entry}"
    ))
}

/// Waits until br-ex is fully steered for these UDNs, with the uplink as its only ingress port.
pub fn wait_for_steered_udns(rig: &Rig, followers: &[u16]) {
    let ingress_ports = 1;
    eventually("the bridge to be fully steered", || {
        check_steering(rig, ingress_ports, followers)
    });
}

/// Waits until our flows, all no-flood flags and the static FDB entry are gone from br-ex.
pub fn wait_for_unsteered_bridge(rig: &Rig) {
    eventually("our changes to be removed", || {
        let all = rig.lab.flows("br-ex").map_err(|error| error.to_string())?;
        let ours = all
            .iter()
            .filter(|flow| flow.contains(COOKIE_PREFIX))
            .count();
        let no_flood = rig
            .lab
            .no_flood_ports()
            .map_err(|error| error.to_string())?;
        let has_fdb_entry = rig
            .lab
            .has_static_fdb_entry()
            .map_err(|error| error.to_string())?;
        if ours == 0 && no_flood.is_empty() && !has_fdb_entry {
            return Ok(());
        }
        Err(format!(
            "our flows: {ours}, no-flood: {no_flood:?}, FDB entry: {has_fdb_entry}"
        ))
    });
}

/// Starts a lab without no-flood flags or a running manager (the stand-in for ovnkube-node), so
/// that any later flag comes from the agent.
pub fn unmanaged_rig_with_udns(udns: u16) -> Rig {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(udns));
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }
    rig
}

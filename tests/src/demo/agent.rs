//! Helpers that wait for the agent to become ready before the demo takes measurements.

use std::time::Duration;

use crate::frames::arp_reply;
use crate::lab::{
    AgentProcess, BRIDGE, BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_MAC, Lab, LabError, NODE_IPV4, Result,
    wait_until,
};

/// Timeout for the agent to start steering.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The priority of the steering flows.
const STEERING_PRIORITY: u16 = 52;

/// Waits until steering is active and the UDNs' patch ports are marked no-flood.
///
/// # Errors
/// If that takes more than a minute, or the agent exits.
pub fn wait_until_steered(lab: &Lab, agent: &mut AgentProcess) -> Result<()> {
    let frame = arp_reply(GATEWAY_MAC, GATEWAY_IPV4, BRIDGE_MAC, NODE_IPV4);
    let uplink = lab.uplink();
    let udn_count = lab.udns().count();
    // The wait yields `Some(exit status)` if the agent dies, and `None` once it steers.
    let early_exit = wait_until(TIMEOUT, "the agent to steer", || {
        if let Some(status) = agent.try_wait().map_err(|error| error.to_string())? {
            return Ok(Some(status));
        }
        let read_bridge = || -> Result<(Option<u16>, usize)> {
            Ok((
                lab.trace(&uplink, &frame)?.priority(),
                lab.no_flood_ports()?.len(),
            ))
        };
        match read_bridge().map_err(|error| error.to_string())? {
            (Some(STEERING_PRIORITY), no_flood) if no_flood == udn_count => Ok(None),
            (priority, no_flood) => Err(format!(
                "a unicast reply matches priority {priority:?}, {no_flood} of {udn_count} patch \
                 ports are no-flood; agent log: {}",
                agent.log()
            )),
        }
    })?;
    match early_exit {
        None => Ok(()),
        Some(status) => Err(LabError::Command {
            command: "neighsteer agent".to_owned(),
            status,
            stderr: agent.log(),
        }),
    }
}

/// Waits until the shared lookup is active, so that UDN routers can fall back to the default
/// network's MAC bindings.
pub(crate) fn wait_for_shared_lookup(lab: &Lab) -> Result<()> {
    wait_until(TIMEOUT, "the shared lookup", || {
        let status = lab.status().map_err(|error| error.to_string())?;
        let lookup = &status["shared_lookup"][BRIDGE];
        if lookup["state"] == "active" && status["settled"] == true {
            Ok(())
        } else {
            Err(lookup.to_string())
        }
    })
}

//! What the demo reads from the agent.

use std::time::Duration;

use crate::frames::arp_reply;
use crate::lab::{
    AgentProcess, BRIDGE, BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_MAC, Lab, LabError, NODE_IPV4, Result,
    wait_until,
};

/// How long the agent may take until it steers.
const CONVERGED: Duration = Duration::from_secs(60);
/// The priority of the steering flows.
const STEERING: u16 = 52;

/// Waits until the agent steers, and holds the other routers back from floods.
///
/// # Errors
/// When it has not after a minute, or ends.
pub fn wait_until_steered(lab: &Lab, agent: &mut AgentProcess) -> Result<()> {
    let frame = arp_reply(GATEWAY_MAC, GATEWAY_IPV4, BRIDGE_MAC, NODE_IPV4);
    let uplink = lab.uplink();
    let followers = lab.udns().count();
    wait_until(CONVERGED, "the agent to steer", || {
        if let Some(status) = agent.try_wait().map_err(|error| error.to_string())? {
            return Ok(Err(LabError::Command {
                command: "neighsteer agent".to_owned(),
                status,
                stderr: agent.log(),
            }));
        }
        let look = || -> Result<(Option<u16>, usize)> {
            Ok((
                lab.trace(&uplink, &frame)?.priority(),
                lab.no_flood_ports()?.len(),
            ))
        };
        match look().map_err(|error| error.to_string())? {
            (Some(STEERING), no_flood) if no_flood == followers => Ok(Ok(())),
            (priority, no_flood) => Err(format!(
                "a unicast reply takes priority {priority:?}, {no_flood} of {followers} patch \
                 ports are no-flood; the agent says: {}",
                agent.log()
            )),
        }
    })?
}

/// Waits until followers without a row use the source's bindings.
pub(crate) fn wait_for_shared_lookup(lab: &Lab) -> Result<()> {
    wait_until(CONVERGED, "the shared lookup", || {
        let status = lab.status().map_err(|error| error.to_string())?;
        let lookup = &status["shared_lookup"][BRIDGE];
        if lookup["state"] == "active" && status["settled"] == true {
            Ok(())
        } else {
            Err(lookup.to_string())
        }
    })
}

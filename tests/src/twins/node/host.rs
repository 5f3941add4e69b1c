//! Prepares the node's own network namespace, the *host*, for a history.

use anyhow::{Result, ensure};

use crate::lab::{BRIDGE, GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4, NODE_IPV6, wait_until};
use crate::rig::TIMEOUT;
use crate::twins::history::History;
use crate::twins::linux_host::forget_neighbours;

/// Linux's default for `delay_first_probe_time`, in seconds.
const DEFAULT_PROBE_DELAY: &str = "5";
const ONE_DAY: &str = "86400";

pub(super) fn add_default_routes(lab: &Lab) -> Result<()> {
    Ok(lab.node_netns().ip(&format!(
        "route add 0.0.0.0/0 via {GATEWAY_IPV4} src {NODE_IPV4}\n\
         route add ::/0 via {GATEWAY_IPV6} src {NODE_IPV6}\n"
    ))?)
}

/// Removes the host's dynamic neighbour entries, and sets the timers for the next ones.
pub(super) fn reset_neighbours(lab: &Lab, history: &History) -> Result<()> {
    // The reply to the host's probe also corrects the routers, which is how a node without the
    // agent recovers. A history without the host's traffic shows what happens without that help.
    let delay = if history.has_host_traffic() {
        DEFAULT_PROBE_DELAY
    } else {
        ONE_DAY
    };
    let host = lab.node_netns();
    for family in ["ipv4", "ipv6"] {
        let key = format!("net/{family}/neigh/{BRIDGE}/delay_first_probe_time");
        host.sysctl(&key, delay)?;
    }
    forget_neighbours(host, BRIDGE)
}

/// Waits until the host has resolved or given up each neighbour. A step of the agent takes time in
/// only one lab, so the next packet would otherwise start a new request only there.
pub(super) fn wait_for_resolutions(lab: &Lab) -> Result<()> {
    Ok(wait_until(TIMEOUT, "the host's requests to end", || {
        let mut command = lab.node_netns().command("ip");
        let output = command
            .args(["neigh", "show", "dev", BRIDGE, "nud", "incomplete"])
            .output()?;
        ensure!(
            output.status.success() && output.stdout.is_empty(),
            "{output:?}"
        );
        Ok(())
    })?)
}

//! What the driver derives from the configuration and the nodes.

use std::sync::Arc;

use crate::{
    agent::{
        AgentConfig, Connection, chain, node_bindings::NodeBindings, state::StateFile,
        static_rows::orphans::orphaned_ports,
    },
    mirror::GroupMembers,
    topology::BridgeGroup,
};

/// The routers of a group, and what is known of nodes on its bridge.
pub(super) fn members(
    group: &BridgeGroup,
    config: &AgentConfig,
    nodes: Option<&NodeBindings>,
) -> GroupMembers {
    let nodes = nodes.map(|nodes| nodes.node_ips(&group.bridge));
    let nodes = nodes.unwrap_or_default();
    let node_ips = &nodes.not_mirrored | &config.node_addresses;
    GroupMembers {
        nodes: Arc::new(nodes.asked),
        ..GroupMembers::of(group, Arc::new(node_ips))
    }
}

/// A first start, or one after the state file was lost: rows of ours may be left for ports that have
/// gone since.
pub(super) async fn remember_orphans(connection: &Connection, state: &StateFile) {
    match orphaned_ports(connection).await {
        Ok(ports) if ports.is_empty() => {}
        Ok(ports) => {
            tracing::warn!(
                ports = ports.len(),
                "static bindings are left for router ports that do not exist; deleting them"
            );
            if let Err(error) = state.set_static_ports(ports) {
                tracing::warn!(error = %chain(&error), "ports not kept");
            }
        }
        Err(error) => {
            tracing::warn!(error = %chain(&error), "static bindings of ports that are gone were not looked for");
        }
    }
}

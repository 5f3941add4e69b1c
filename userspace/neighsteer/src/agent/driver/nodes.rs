//! Node-related driver logic: checks node MACs, supplies node addresses to the mirrors, and finds
//! static bindings left by earlier runs.

use std::sync::Arc;

use super::Driver;
use crate::{
    agent::{
        bindings::{
            node_ips::NodeBindings,
            static_rows::{
                Inherited,
                survey::{Survey, gates, marked_ports},
            },
        },
        config::Config,
        errors::chain,
        model::Model,
        state::StateFile,
    },
    mirror::GroupMembers,
    topology::BridgeGroup,
};

impl Driver {
    /// Repeats the background search for an earlier release's static bindings if the last attempt
    /// was inconclusive.
    pub(super) fn retry_inherited_row_survey(&mut self) {
        if let Some(nodes) = &mut self.nodes {
            nodes.retry_inherited_row_survey(
                &self.config.connection,
                &self.model,
                self.state.static_ports(),
            );
        }
    }

    /// Checks node MACs against the host kernel, the source's bindings and the eBPF sender
    /// counters. The counters also cover frames that never caused a packet-in, because they arrived
    /// during a flood or before the agent started.
    pub(super) fn check_node_macs(&mut self) {
        let Some(nodes) = &mut self.nodes else { return };
        for group in &self.model.topology().groups {
            let mirror = self
                .mirrors
                .as_ref()
                .and_then(|mirrors| mirrors.of_bridge(&group.bridge));
            nodes.observe_macs(group, |ip| {
                let source = mirror
                    .into_iter()
                    .flat_map(|mirror| mirror.macs_by_router(ip))
                    .find(|(port, _)| **port == group.source.external_port);
                [
                    self.neighbours.host_mac(&group.bridge, ip),
                    source.map(|(_, mac)| mac),
                ]
            });
        }

        let failovers = &mut nodes.probes.failovers;
        for (bridge, ip) in failovers.addresses().cloned().collect::<Vec<_>>() {
            let Some(group) = self.model.topology().group(&bridge) else {
                continue;
            };
            for (mac, at) in self.neighbours.claims(group, ip) {
                failovers.claim(&bridge, ip, mac, at);
            }
        }
    }
}

/// Builds the membership for a group's mirror, including the node addresses on its bridge.
pub(super) fn members(
    group: &BridgeGroup,
    config: &Config,
    nodes: Option<&NodeBindings>,
) -> GroupMembers {
    let nodes = nodes
        .map(|nodes| nodes.node_ips(&group.bridge))
        .unwrap_or_default();
    let node_ips = &nodes.not_mirrored | &config.node_addresses;
    GroupMembers {
        nodes: Arc::new(nodes.asked),
        ..GroupMembers::of(group, Arc::new(node_ips))
    }
}

/// Finds static bindings left by earlier runs, even if their ports have been deleted. On failure,
/// logs the error and returns an empty result.
pub(super) async fn find_inherited_rows(
    config: &Config,
    model: &Model,
    state: &StateFile,
) -> Inherited {
    let connection = &config.connection;
    let recorded = state.static_ports();
    let found = if recorded.is_empty() {
        marked_ports(connection, model)
            .await
            .map(|ports| Inherited {
                ports,
                ..Inherited::default()
            })
    } else {
        let gates = gates(connection, model).await;
        let masquerade = &config.nodes.settings.masquerade;
        Survey::read(
            connection,
            model.local_routers(),
            gates,
            &recorded,
            masquerade,
        )
        .await
        .map(Inherited::from)
    };
    found.unwrap_or_else(|error| {
        tracing::warn!(error = %chain(&error), "cannot read the static bindings of earlier runs; `neighsteer doctor` shows any that need attention");
        Inherited::default()
    })
}

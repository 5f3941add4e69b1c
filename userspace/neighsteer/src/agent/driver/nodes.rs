//! Node-related driver logic: checks node MACs, supplies node addresses to the mirrors, and finds
//! static bindings left by earlier runs.

use std::sync::Arc;

use neighsteer_ovn::{
    mirroring::mirror::GroupMembers,
    model::topology::BridgeGroup,
    neighbours::{Event, Stray},
};

use super::Driver;
use crate::agent::{
    bindings::{
        node_ips::NodeBindings,
        static_rows::{
            InheritedRows,
            survey::{Survey, read_ovnkube_steering_gates, read_ports_with_marked_rows},
        },
    },
    config::Config,
    errors::format_error_chain,
    model::Model,
    state::StateFile,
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
                .and_then(|mirrors| mirrors.for_bridge(&group.bridge));
            nodes.observe_macs(group, |ip| {
                let source_binding = mirror
                    .into_iter()
                    .flat_map(|mirror| mirror.macs_by_router(ip))
                    .find(|(port, _)| **port == group.source.external_port);
                [
                    self.monitor.host_mac(&group.bridge, ip),
                    source_binding.map(|(_, mac)| mac),
                ]
            });
        }

        // The counters do not say in which kind of frame a MAC has used a node's address.
        let mut claims = Vec::new();
        for (bridge, ip) in nodes.macs.addresses().cloned().collect::<Vec<_>>() {
            let Some(group) = self.model.topology().group(&bridge) else {
                continue;
            };
            for (mac, seen_at) in self.monitor.claims(group, ip) {
                if nodes.macs.record_claim(&bridge, ip, mac, seen_at) {
                    claims.push((
                        Arc::clone(&bridge),
                        (ip, Event::Stray(mac, Stray::LearntBySource)),
                    ));
                }
            }
        }
        for (bridge, claim) in claims {
            self.feed_events(&bridge, [claim]);
        }
    }
}

/// Builds the membership for a group's mirror, including the node addresses on its bridge.
pub(super) fn members(
    group: &BridgeGroup,
    config: &Config,
    nodes: Option<&NodeBindings>,
) -> GroupMembers {
    let node_ips = nodes
        .map(|nodes| nodes.node_ips(&group.bridge))
        .unwrap_or_default();
    let unmirrored_ips = &node_ips.not_mirrored | &config.node_addresses;
    GroupMembers {
        nodes: Arc::new(node_ips.into_unconfirmed_static_ips()),
        ..GroupMembers::for_group(group, Arc::new(unmirrored_ips))
    }
}

/// Finds static bindings left by earlier runs, even if their ports have been deleted. On failure,
/// logs the error and returns an empty result.
pub(super) async fn find_inherited_rows(
    config: &Config,
    model: &Model,
    state: &StateFile,
) -> InheritedRows {
    let connection = &config.connection;
    let recorded_ports = state.static_ports();
    // Only an earlier release recorded ports. Its rows lack our UUID marker, so the database
    // must be scanned to work out which rows are ours.
    let inherited = if recorded_ports.is_empty() {
        read_ports_with_marked_rows(connection, model)
            .await
            .map(|ports| InheritedRows {
                ports,
                ..InheritedRows::default()
            })
    } else {
        let feature_gates = read_ovnkube_steering_gates(connection, model).await;
        let masquerade = &config.nodes.settings.masquerade;
        Survey::read(
            connection,
            model.local_routers(),
            feature_gates,
            &recorded_ports,
            masquerade,
        )
        .await
        .map(InheritedRows::from)
    };
    inherited.unwrap_or_else(|error| {
        tracing::warn!(error = %format_error_chain(&error), "cannot read the static bindings of earlier runs; `neighsteer doctor` shows any that need attention");
        InheritedRows::default()
    })
}

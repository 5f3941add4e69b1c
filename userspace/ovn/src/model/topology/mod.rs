//! Groups this node's gateway routers by the bridge they share (OKEP-6691). The topology is
//! computed from database rows, and from what the bridges say about the host's port.
//!
//! Relationships are never inferred by splitting names. Local gateway routers are identified by
//! `options:chassis`, and their network and role are read from `external_ids`. To find a router's
//! bridge, we follow its external port to the peer switch port (`options:router-port`), then to
//! that switch's localnet port, and finally to the bridge port with a matching
//! `external_ids:ovn-localnet-port`.
//!
//! A router with a second external port also joins the egress-gateway bridge's group.

mod age_threshold;
mod bridge_group;
mod bridge_ports;
mod build;
mod choose_host;
mod choose_source;
mod dpu;
mod external_ports;
pub mod host_endpoint;
mod host_evidence;
mod ingress_port;
mod local_routers;
mod mac_mismatch;
mod on_link;
mod pod_ports;
mod shared_blocks;
mod skip;
#[cfg(test)]
pub(crate) mod tests;
mod uplink;
mod uplink_path;

use std::{collections::BTreeMap, sync::Arc};

pub use age_threshold::AgeThreshold;
pub use bridge_group::{BridgeGroup, GatewayRouter};
pub use build::{build, build_with_answers, is_mapped};
pub use dpu::Dpu;
pub use external_ports::external_ports;
pub use host_evidence::{HostAnswers, HostEvidence, HostQuery, host_ports_in_flows};
pub use ingress_port::IngressPort;
pub use local_routers::{LocalRouter, local_routers};
pub use on_link::OnLink;
pub use pod_ports::apply_row;
pub use skip::{SkipReason, Skipped};
pub use uplink_path::UplinkPath;

/// The current source router for each bridge. [`build()`] keeps these while they remain usable,
/// although the default network's router always takes precedence.
pub type Incumbents = BTreeMap<Arc<str>, Arc<str>>;

/// This node's gateway routers on shared bridges.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Topology {
    /// This node's chassis name (`external_ids:system-id`).
    pub chassis: Option<Arc<str>>,
    /// Whether flows may be offloaded to hardware (`other_config:hw-offload`).
    pub hardware_offload: bool,
    /// One group for each bridge, sorted by bridge name.
    pub groups: Vec<BridgeGroup>,
    /// Objects excluded from the topology, with reasons.
    pub skipped: Vec<Skipped>,
}

impl Topology {
    /// Returns the current sources, to be passed to the next [`build()`].
    #[must_use]
    pub fn incumbents(&self) -> Incumbents {
        self.groups
            .iter()
            .map(|group| (Arc::clone(&group.bridge), Arc::clone(&group.source.name)))
            .collect()
    }

    /// Looks up the group for `bridge`.
    #[must_use]
    pub fn group(&self, bridge: &str) -> Option<&BridgeGroup> {
        self.groups.iter().find(|group| &*group.bridge == bridge)
    }
}

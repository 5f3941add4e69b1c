//! Which gateway routers share which bridge on this node (OKEP-6691). Pure: rows in, groups out.
//!
//! The agent never splits a name. A gateway router is one that `options:chassis` pins to this node's chassis.
//! Its network and role are in `external_ids`. The way from its external port to the bridge follows
//! references: router port → switch port (`options:router-port`) → the switch's localnet port → the bridge
//! port whose `external_ids:ovn-localnet-port` names it. A router with a second external port is also in the
//! group of the egress-gateway bridge.

mod age_threshold;
mod bridge_group;
mod bridge_ports;
mod build;
mod choose_source;
mod dpu;
mod external_ports;
pub(crate) mod host_endpoint;
mod ingress_port;
mod local_routers;
mod mac_mismatch;
mod on_link;
mod pod_ports;
mod skip;
#[cfg(test)]
pub(crate) mod tests;
mod uplink;
mod uplink_path;

use std::{collections::BTreeMap, sync::Arc};

pub use crate::model::prefix::{ParsePrefixError, Prefix};
#[cfg(not(without_released))]
pub use crate::released::topology::*;
pub use age_threshold::AgeThreshold;
pub use bridge_group::{BridgeGroup, GatewayRouter};
pub use build::{build, build_on_dpu, is_mapped};
pub use dpu::Dpu;
#[doc(hidden)]
pub use external_ports::{ExternalPort, external_ports};
pub use host_endpoint::HostEndpoint;
pub use ingress_port::IngressPort;
pub use local_routers::{LocalRouter, local_routers};
pub use on_link::OnLink;
#[doc(hidden)]
pub use pod_ports::apply_row;
pub use skip::{SkipReason, Skipped};
pub use uplink_path::{UplinkInterface, UplinkPath};

/// The name of each group's source, by bridge name. [`build()`] keeps a source that is still usable, unless the bridge
/// has the default network's router.
pub type Incumbents = BTreeMap<Arc<str>, Arc<str>>;

/// This node's gateway routers on shared bridges.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Topology {
    /// This node's chassis name (`external_ids:system-id`).
    pub chassis: Option<Arc<str>>,
    /// Whether the hardware may forward frames that Open vSwitch has a flow for
    /// (`other_config:hw-offload`).
    pub hardware_offload: bool,
    /// One group for each bridge, sorted by bridge name.
    pub groups: Vec<BridgeGroup>,
    /// The objects that were left out, and why.
    pub skipped: Vec<Skipped>,
}

impl Topology {
    /// The source of each group, for the next [`build()`].
    #[must_use]
    pub fn incumbents(&self) -> Incumbents {
        let sources = self.groups.iter();
        sources
            .map(|group| (Arc::clone(&group.bridge), Arc::clone(&group.source.name)))
            .collect()
    }

    /// The group of a bridge.
    #[must_use]
    pub fn group(&self, bridge: &str) -> Option<&BridgeGroup> {
        self.groups.iter().find(|group| &*group.bridge == bridge)
    }
}

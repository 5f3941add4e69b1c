//! Defines [`BridgePlan`], which describes the flows, port flags and static FDB entry that a bridge
//! should have.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{flow::Flow, unixctl::FdbEntry};

use super::{service_scope::ServiceScope, static_fdb::StaticFdb};

/// The desired state of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgePlan {
    /// The bridge name.
    pub bridge: Arc<str>,
    /// The desired flows, excluding [`BridgePlan::service_flows`]. Any installed flow with
    /// [`COOKIE`](super::COOKIE) that appears in neither list should be deleted.
    pub flows: Vec<Flow>,
    /// Ports that must have no-flood set. These are exactly the followers' patch ports.
    pub no_flood: BTreeSet<OfPort>,
    /// Ports that must have no-flood cleared. This is the source's patch port, which needs to
    /// receive flooded ARP and NDP.
    pub flood: BTreeSet<OfPort>,
    /// Whether OVN-Kubernetes, if it manages the bridge, sets no-flood on the followers' ports too.
    /// It does so only on bridges that carry the default network, which include the egress-gateway
    /// bridge.
    pub shares_no_flood: bool,
    /// The static FDB entry that makes `NORMAL` deliver frames for the shared MAC to the host.
    pub static_fdb: Option<StaticFdb>,
    /// The input for [`BridgePlan::service_flows`]; `None` without steering.
    pub services: Option<ServiceScope>,
}

impl BridgePlan {
    /// Whether the plan contains no flows, no-flood flags or FDB entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.flows.is_empty() && self.no_flood.is_empty() && self.static_fdb.is_none()
    }

    /// Creates an empty plan for `bridge`.
    #[must_use]
    pub fn empty(bridge: &Arc<str>) -> Self {
        Self {
            bridge: Arc::clone(bridge),
            ..Self::default()
        }
    }

    /// Returns the plan's static FDB entry if it is missing from `entries`. A dynamically learnt
    /// entry, or one that points to a different port, is not considered a match.
    #[must_use]
    pub fn missing_fdb(&self, entries: &[FdbEntry]) -> Option<&StaticFdb> {
        self.static_fdb.as_ref().filter(|planned| {
            !entries.iter().any(|entry| {
                entry.is_static
                    && entry.port == Some(planned.openflow_port)
                    && entry.vlan == planned.vlan
                    && entry.mac == planned.mac
            })
        })
    }
}

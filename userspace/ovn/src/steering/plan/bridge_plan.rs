//! The desired flows, port flags and FDB entry of one bridge.

use std::{collections::BTreeSet, sync::Arc};

use super::{service_scope::ServiceScope, static_fdb::StaticFdb};
use crate::{
    ids::OfPort,
    openflow::{Flow, unixctl::FdbEntry},
};

/// The desired state of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgePlan {
    /// The bridge.
    pub bridge: Arc<str>,
    /// The desired flows, without those of [`BridgePlan::service_flows`]. A flow with [`COOKIE`](super::COOKIE)
    /// that is in neither list is to be deleted.
    pub flows: Vec<Flow>,
    /// Ports that must have no-flood: the followers' patch ports, and no others.
    pub no_flood: BTreeSet<OfPort>,
    /// Ports that must not have no-flood: the source's patch port, which flooded ARP and NDP must
    /// reach.
    pub flood: BTreeSet<OfPort>,
    /// Whether OVN-Kubernetes, if it manages the bridge, sets no-flood on the followers' ports too.
    /// It does so only on bridges that carry the default network, which include the egress-gateway bridge.
    pub shares_no_flood: bool,
    /// The static FDB entry by which `NORMAL` delivers frames for the shared MAC to the host.
    pub static_fdb: Option<StaticFdb>,
    /// The input for [`BridgePlan::service_flows`]; `None` without steering.
    pub services: Option<ServiceScope>,
}

impl BridgePlan {
    /// Whether the plan has no flow, no no-flood flag and no FDB entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.flows.is_empty() && self.no_flood.is_empty() && self.static_fdb.is_none()
    }

    /// A plan without any flow, port flag or FDB entry.
    #[must_use]
    pub fn empty(bridge: &Arc<str>) -> Self {
        Self {
            bridge: Arc::clone(bridge),
            ..Self::default()
        }
    }

    /// The plan's static FDB entry, if `entries` lacks it. An entry for that MAC that was learnt,
    /// or that leads to another port, does not count.
    #[must_use]
    pub fn missing_fdb(&self, entries: &[FdbEntry]) -> Option<&StaticFdb> {
        self.static_fdb.as_ref().filter(|wanted| {
            !entries.iter().any(|entry| {
                entry.is_static
                    && entry.port == Some(wanted.leads_to)
                    && (entry.vlan, entry.mac) == (wanted.vlan, wanted.mac)
            })
        })
    }
}

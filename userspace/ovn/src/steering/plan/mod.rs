//! The desired state of a bridge, with the gate `disable-udn-arp-ndp-flood` of OKEP-6691 on or off.
//! Pure: a group and the gates in; flows, port flags and a static FDB entry out.

mod fan_out;
mod no_flood;
mod other_programs;
mod request_flows;
mod service_flows;
mod steering_flows;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt, sync::Arc};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

pub use no_flood::{PortChanges, StaticFdb, host_port, port_changes};
pub use other_programs::{
    MANAGER_COOKIE, awaits_manager, foreign_gate, is_steered_by_others, manager_flows,
};
pub use request_flows::CONTROLLER_ID;
#[doc(hidden)]
pub use request_flows::{BROADCAST_LEASE, RESOLVER_CONTROLLER_ID, RESOLVER_LEASE, renewal};
pub(crate) use service_flows::{BYPASS_PRIORITY, is_service_priority};
pub use service_flows::{MAX_SERVICE_ADDRESSES, ServiceFlows, ServiceScope};
pub use steering_flows::{INGRESS_CONTROLLER_ID, METERS, STEERING_PRIORITY};
pub(crate) use steering_flows::{REPLIES_TABLE, is_for_followers};

use crate::{
    ids::OfPort,
    model::topology::{BridgeGroup, IngressPort},
    openflow::{self, Cookie, Flow, FlowChanges, InstalledFlow},
};

/// The cookie of the planned flows: `neighstr` in ASCII. It differs from OVN-Kubernetes' cookies
/// (0xdeff105, 0x0304, 0x0305, 0xe745ecf105 and hashes of services), and a comparison with the plan
/// deletes no flow with another cookie.
pub const COOKIE: Cookie = Cookie(0x6e65_6967_6873_7472);

/// Which feature gates are on, named as OVN-Kubernetes names them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gates {
    disable_udn_arp_ndp_flood: bool,
}

/// The gate for steering is on, but network segmentation is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("disable-udn-arp-ndp-flood needs enable-network-segmentation: turn on both or neither")]
pub struct GateError;

impl Gates {
    /// Checks the values of `enable-network-segmentation` and `disable-udn-arp-ndp-flood`.
    ///
    /// # Errors
    /// If the second is on without the first.
    pub const fn new(
        network_segmentation: bool,
        disable_udn_arp_ndp_flood: bool,
    ) -> Result<Self, GateError> {
        if disable_udn_arp_ndp_flood && !network_segmentation {
            return Err(GateError);
        }
        Ok(Self {
            disable_udn_arp_ndp_flood,
        })
    }

    /// Whether unicast ARP and NDP are steered to the source and its bindings mirrored.
    #[must_use]
    pub const fn steering(self) -> bool {
        self.disable_udn_arp_ndp_flood
    }
}

/// Which flows are installed, always under our own cookie.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Install {
    /// Flows above those of a manager that keeps its own, as ovnkube-node does: the steering flows, and
    /// flows that shadow the fan-out of broadcast ARP and multicast NA, which is not ours to delete. With
    /// the gate off, nothing.
    #[default]
    Overlay,
    /// The whole ARP and NDP part of the design, for bridges without another manager: with the gate on
    /// steering, validation of what comes from OVN, and the catch-all; with the gate off today's fan-out.
    Complete,
}

impl fmt::Display for Install {
    /// The same name as in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The desired state of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgePlan {
    /// The bridge.
    pub bridge: Arc<str>,
    /// The desired flows, without those of [`BridgePlan::service_flows`]. A flow with [`COOKIE`]
    /// that is in neither list is to be deleted.
    pub flows: Vec<Flow>,
    /// Ports that must have no-flood: the followers' patch ports, and no others.
    pub no_flood: BTreeSet<OfPort>,
    /// Ports that must not have no-flood: the source's patch port, which flooded ARP and NDP must
    /// reach.
    pub flood: BTreeSet<OfPort>,
    /// Whether OVN-Kubernetes, if it manages the bridge, sets no-flood on the followers' ports too.
    /// It does so only on the default network's bridge.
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
}

/// Plans one bridge. The result does not depend on the order of the group's ports and addresses.
///
/// With the gate off and [`Install::Overlay`], the plan is empty.
#[must_use]
pub fn plan(group: &BridgeGroup, gates: Gates, install: Install) -> BridgePlan {
    let is_default = fan_out::is_default(group);
    let is_steered = gates.steering();
    let empty = BridgePlan {
        shares_no_flood: is_default,
        ..BridgePlan::empty(&group.bridge)
    };
    if !is_steered && install == Install::Overlay {
        return empty;
    }
    let followers: BTreeSet<OfPort> = group.followers.iter().map(|router| router.ofport).collect();
    let source = group.source.ofport;
    let ingress = ingress_ports(group);
    let ingress = || ingress.iter().copied();
    let mut flows: Vec<Flow> = if is_steered {
        let steering = ingress().flat_map(|ingress| steering_flows::steering(group, ingress));
        steering
            .chain(steering_flows::from_inside(group))
            .chain(request_flows::request_flows(group))
            .collect()
    } else {
        fan_out::fan_out(group, &followers)
    };
    if is_steered {
        flows.extend(ingress().flat_map(|ingress| steering_flows::shadows(group, ingress)));
    }
    if install == Install::Complete {
        let patch_ports = std::iter::once(source).chain(followers.iter().copied());
        flows.extend(steering_flows::egress_validation(group, patch_ports));
        flows.push(steering_flows::catch_all());
    }
    // Without steering, the routers of an uplink's own bridge get multicast by the flood.
    let (no_flood, flood) = if is_steered || is_default {
        (followers, BTreeSet::from([source]))
    } else {
        Default::default()
    };
    BridgePlan {
        flows,
        no_flood,
        flood,
        static_fdb: Some(static_fdb(group)),
        services: is_steered.then(|| ServiceScope::of(group)),
        ..empty
    }
}

/// The static FDB entry for the shared MAC, with the gate on or off. Without it, `NORMAL` would
/// learn that MAC on a router's port, and the host would not get its frames.
fn static_fdb(group: &BridgeGroup) -> StaticFdb {
    StaticFdb {
        port: Arc::clone(group.host.representor().unwrap_or(&group.bridge)),
        leads_to: host_port(&group.host),
        vlan: group.gateway_vlan.unwrap_or(0),
        mac: group.bridge_mac,
    }
}

/// The group's external-ingress ports: the uplink first, then the others by port number.
fn ingress_ports(group: &BridgeGroup) -> Vec<&IngressPort> {
    let mut ports: Vec<&IngressPort> = group.ingress_ports().collect();
    if let [_uplink, secondary @ ..] = ports.as_mut_slice() {
        secondary.sort_by_key(|port| port.ofport);
    }
    ports
}

/// The changes that turn the installed flows into the desired ones. Other programs' flows in
/// `installed` stay. Another program's catch-all flow serves as well as ours, so it is not listed
/// in [`FlowChanges::foreign`].
#[must_use]
pub fn diff(desired: &[Flow], installed: &[InstalledFlow]) -> FlowChanges {
    let mut changes = openflow::diff(COOKIE, desired, installed.iter().map(|entry| &entry.flow));
    // A new bridge has a catch-all.
    let catch_all = steering_flows::catch_all();
    let is_catch_all =
        |flow: &Flow| flow.key() == catch_all.key() && flow.actions == catch_all.actions;
    changes.foreign.retain(|flow| !is_catch_all(flow));
    changes
}

/// Whether a flow has the table and priority of steering flows, whatever its cookie.
#[must_use]
pub const fn is_steering(flow: &Flow) -> bool {
    flow.table == 0 && flow.priority == STEERING_PRIORITY
}

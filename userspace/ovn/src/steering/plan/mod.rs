//! Computes the flows, port flags and static FDB entry that a bridge should have. Planning is a
//! pure function of the bridge group and the feature gates, and covers both settings of the
//! OKEP-6691 `disable-udn-arp-ndp-flood` gate.
//!
//! That gate turns on steering: ARP and NDP go to one gateway router, the source, instead of also
//! being copied to all the others, its followers.

mod adapt;
mod bridge_plan;
mod cookies;
mod fallback_flows;
mod fan_out;
mod gates;
mod lease_flows;
mod manager_behaviours;
mod no_flood;
mod other_programs;
mod packet_in_meters;
mod request_flows;
mod service_flows;
mod service_scope;
mod static_fdb;
mod steering_flows;
mod steering_lease;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc};

pub use bridge_plan::BridgePlan;
pub use cookies::{COOKIE, FALLBACK_COOKIE, MANAGER_COOKIE, OVERRIDE_COOKIE};
pub use fallback_flows::fallback_diff;
pub use gates::{GateError, Gates, Install};
pub use lease_flows::{BROADCAST_LEASE, RESOLVER_LEASE, renewal};
pub use manager_behaviours::ManagerBehaviours;
use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    changes::FlowChanges,
    flow::{Flow, InstalledFlow},
};
#[cfg(test)]
pub(crate) use no_flood::PortChanges;
pub use no_flood::port_changes;
pub use other_programs::{awaits_manager, conflicting_flows, is_steered_by_others, manager_flows};
pub use packet_in_meters::{CONTROLLER_ID, INGRESS_CONTROLLER_ID, METERS, RESOLVER_CONTROLLER_ID};
pub use request_flows::{BYPASS_TIMEOUT, flood_bypass};
pub use service_flows::{MAX_SERVICE_ADDRESSES, ServiceFlows};
pub use service_scope::{BYPASS_PRIORITY, ServiceScope, is_service_priority};
pub use static_fdb::StaticFdb;
pub use steering_flows::STEERING_PRIORITY;
pub use steering_flows::{REPLIES_TABLE, is_neighsteer_extension};
pub use steering_lease::{
    LEASE_COOKIE, idle_timeout, lease_and_spacer, steering_lease_flow, steering_renewal,
};

pub use self::cookies::STARTUP_COOKIE;
use crate::model::topology::{BridgeGroup, IngressPort, host_endpoint::host_port};

/// Plans one bridge. The result does not depend on the order of the group's ports and addresses.
///
/// With steering off in `gates` and [`Install::Overlay`], the plan is empty.
#[must_use]
pub fn plan(group: &BridgeGroup, gates: Gates, install: Install) -> BridgePlan {
    let has_default_network = fan_out::has_default_network(group);
    let is_steered = gates.steering();
    let empty = BridgePlan {
        // On a bridge with the default network, OVN-Kubernetes sets no-flood on the followers too.
        shares_no_flood: has_default_network,
        ..BridgePlan::empty(&group.bridge)
    };
    if !is_steered && install == Install::Overlay {
        return empty;
    }

    let followers: BTreeSet<OfPort> = group.followers.iter().map(|router| router.ofport).collect();
    let source = group.source.ofport;
    let ingress = ingress_ports(group);

    let mut flows = Vec::new();
    if is_steered {
        for port in &ingress {
            flows.extend(steering_flows::unicast_flows(group, port));
        }
        flows.extend(steering_flows::host_arp_flow(group));
        flows.extend(request_flows::request_flows(group));
        for port in &ingress {
            flows.extend(steering_flows::fan_out_override_flows(group, port));
        }
    } else {
        flows.extend(fan_out::fan_out(group, &followers));
    }
    if install == Install::Complete {
        let patch_ports = std::iter::once(source).chain(followers.iter().copied());
        flows.extend(steering_flows::egress_validation(group, patch_ports));
        flows.push(steering_flows::catch_all());
    }

    // Without steering, routers on a dedicated uplink bridge rely on flooding to receive multicast.
    let (no_flood, flood) = if is_steered || has_default_network {
        (followers, BTreeSet::from([source]))
    } else {
        (BTreeSet::new(), BTreeSet::new())
    };
    BridgePlan {
        flows,
        no_flood,
        flood,
        static_fdb: Some(static_fdb(group)),
        services: is_steered.then(|| ServiceScope::from_group(group)),
        ..empty
    }
}

/// Builds the static FDB entry for the shared MAC, which is needed whether or not steering is on.
/// Otherwise `NORMAL` would learn the MAC on a router port and the host would stop receiving its
/// frames.
fn static_fdb(group: &BridgeGroup) -> StaticFdb {
    StaticFdb {
        port: Arc::clone(group.host.representor().unwrap_or(&group.bridge)),
        openflow_port: host_port(&group.host),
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

/// Computes the changes needed to turn `installed` into `desired`, leaving other programs' flows in
/// place. A foreign catch-all flow is equivalent to ours, so it is not reported in
/// [`FlowChanges::foreign`].
#[must_use]
pub fn diff(desired: &[Flow], installed: &[InstalledFlow]) -> FlowChanges {
    // Our lasting flows, which survive ovnkube-node's `replace-flows`, can coexist with a foreign
    // flow that has the same match. Of two such flows, `openflow::diff` only sees the one that
    // comes last in the list. Put the foreign flows last, so that they are reported.
    let mut installed: Vec<&Flow> = installed.iter().map(|entry| &entry.flow).collect();
    installed.sort_by_key(|flow| flow.cookie != COOKIE);
    let mut changes = neighsteer_openflow::changes::diff(COOKIE, desired, installed);
    // A newly created bridge already has a catch-all flow.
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

//! Reproduces the OVN-Kubernetes ARP and NDP fan-out flows that steering replaces. They are used
//! when the feature gate is off and nothing else manages the bridge.
//!
//! The output order matches newer releases, which deliver to the default network first, either
//! directly or through `NORMAL` or `FLOOD`.
//!
//! The source is the gateway router that learns neighbours from the wire, and followers are the
//! bridge's other routers. They all share one MAC.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    flow::{Action, Flow},
    matching::Match,
};

use super::steering_flows::{
    self, ARP_REQUEST, NEIGHBOR_ADVERTISEMENT, NEIGHBOR_SOLICITATION, ROUTER_ADVERTISEMENT, arp,
    flow, icmpv6,
};
use crate::model::topology::BridgeGroup;

/// The priority of the flow that sends all frames for the shared MAC to every router.
pub(super) const FAN_OUT_PRIORITY: u16 = 10;
/// The priority of the flows that send broadcast ARP and multicast NA from the uplink to every
/// router.
pub(super) const ANNOUNCEMENT_PRIORITY: u16 = 11;
/// The priority of the flows that stop requests for node addresses from reaching the followers.
pub(super) const NODE_ADDRESS_PRIORITY: u16 = 12;
/// The priority of the flows that send RA and NA to every router, since conntrack cannot track
/// them. They live in table 1, where ovnkube-node's priority 50 flow sends IPv6 traffic.
pub(super) const UNTRACKED_PRIORITY: u16 = 14;

/// The flows that copy ARP, NDP and all other frames for the shared MAC to every router.
///
/// A bridge for a separate uplink does not carry the default network. In that case the request and
/// announcement flows are omitted, and every router is treated as user-defined.
pub(super) fn fan_out(group: &BridgeGroup, followers: &BTreeSet<OfPort>) -> Vec<Flow> {
    let source = group.source.ofport;
    let user_defined_outputs: Vec<Action> = if has_default_network(group) {
        followers.iter().copied().map(output).collect()
    } else {
        output_to_all_routers(source, followers).collect()
    };
    let to_shared_mac = Match {
        dl_vlan: group.gateway_vlan,
        dl_dst: Some(group.bridge_mac),
        ..Match::default()
    };
    let outputs = output_to_all_routers(source, followers).chain([Action::Normal]);
    let mut flows = vec![flow(FAN_OUT_PRIORITY, to_shared_mac, outputs.collect())];
    if has_default_network(group) {
        flows.extend(announcement_flows(group, &user_defined_outputs));
        flows.extend(node_address_flows(group));
    }
    flows.extend(untracked_flows(group, &user_defined_outputs));
    flows
}

/// Whether the group's source is the default network's router.
pub(super) const fn has_default_network(group: &BridgeGroup) -> bool {
    group.source.network.is_none()
}

fn output(port: OfPort) -> Action {
    Action::Output(port.into())
}

fn output_to_all_routers(
    source: OfPort,
    followers: &BTreeSet<OfPort>,
) -> impl Iterator<Item = Action> {
    std::iter::once(source)
        .chain(followers.iter().copied())
        .map(output)
}

/// Builds the fan-out for broadcast ARP and multicast NA from the uplink. OVN-Kubernetes does not
/// do this for secondary localnet ports.
fn announcement_flows(group: &BridgeGroup, user_defined_outputs: &[Action]) -> Vec<Flow> {
    if user_defined_outputs.is_empty() {
        return Vec::new();
    }
    let actions = [&[Action::Normal], user_defined_outputs].concat();
    steering_flows::announcement_matches(group, &group.uplink)
        .map(|matches| flow(ANNOUNCEMENT_PRIORITY, matches, actions.clone()))
        .collect()
}

/// Builds flows that deliver ARP requests and NS for node addresses only to the source and
/// `NORMAL`, regardless of input port.
fn node_address_flows(group: &BridgeGroup) -> impl Iterator<Item = Flow> {
    let addresses: BTreeSet<IpAddr> = group.node_addresses.iter().copied().collect();
    let in_gateway_vlan = Match {
        dl_vlan: group.gateway_vlan,
        ..Match::default()
    };
    addresses.into_iter().filter_map(move |address| {
        let matches = match address {
            IpAddr::V4(address) if group.ipv4 => Match {
                arp_op: Some(ARP_REQUEST),
                arp_tpa: Some(address),
                ..arp(&in_gateway_vlan)
            },
            IpAddr::V6(address) if group.ipv6 => Match {
                nd_target: Some(address),
                ..icmpv6(&in_gateway_vlan, NEIGHBOR_SOLICITATION)
            },
            _ => return None,
        };
        let actions = vec![output(group.source.ofport), Action::Normal];
        Some(flow(NODE_ADDRESS_PRIORITY, matches, actions))
    })
}

/// Builds the table 1 flows that send RA and NA, which conntrack cannot track, to every router.
fn untracked_flows(group: &BridgeGroup, user_defined_outputs: &[Action]) -> Vec<Flow> {
    if !group.ipv6 {
        return Vec::new();
    }
    let actions = [&[Action::Flood], user_defined_outputs].concat();
    let mut flows = Vec::new();
    for icmpv6_type in [ROUTER_ADVERTISEMENT, NEIGHBOR_ADVERTISEMENT] {
        let matches = icmpv6(&Match::default(), icmpv6_type);
        flows.push(Flow {
            table: 1,
            ..flow(UNTRACKED_PRIORITY, matches, actions.clone())
        });
    }
    flows
}

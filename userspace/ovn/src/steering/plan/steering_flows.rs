//! Builds the OKEP-6691 steering flows, which deliver incoming ARP and NDP to the source instead of
//! every router when the feature gate is on.
//!
//! The source is the one gateway router that learns neighbours for a bridge, and the followers are
//! all the others. Ingress ports are the uplink and any secondary localnet ports.

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_openflow::{
    flow::{Action, Flow},
    matching::{Match, Protocol},
};

use super::{
    COOKIE,
    packet_in_meters::{BROADCAST_METER, UNICAST_METER, packet_in},
};
use crate::model::topology::{BridgeGroup, IngressPort};

/// The priority of steering flows. It sits between the OVN-Kubernetes flow that sends IPv6 to
/// conntrack (50) and the service ARP bypass flows (110).
pub const STEERING_PRIORITY: u16 = 52;

/// The priority of [`fan_out_override_flows`]. It is directly above OVN-Kubernetes' fan-out of broadcast ARP
/// and multicast NA (11) and its filter for the node's addresses (12), so that only these are
/// shadowed.
pub(super) const FAN_OUT_OVERRIDE_PRIORITY: u16 = 13;

/// The priority of [`host_arp_flow`]. It must be above the request flows, which would otherwise
/// stop the host's unicast requests from reaching the source.
const HOST_ARP_PRIORITY: u16 = 16;

/// The table for learnt flows that direct a reply back to the requesting router. OVN-Kubernetes
/// only uses tables up to 11.
pub const REPLIES_TABLE: u8 = 52;

/// The priority of the flows that allow router frames sent from the shared MAC.
const EGRESS_PRIORITY: u16 = 10;
/// The priority of the flows that drop a router's frames from any other MAC.
const EGRESS_DROP_PRIORITY: u16 = 9;
const CATCH_ALL_PRIORITY: u16 = 0;

/// The opcode of an ARP request (RFC 826).
pub(super) const ARP_REQUEST: u16 = 1;
/// ICMPv6 types (RFC 4861, 4.2–4.4).
pub(super) const ROUTER_ADVERTISEMENT: u8 = 134;
pub(super) const NEIGHBOR_SOLICITATION: u8 = 135;
pub(super) const NEIGHBOR_ADVERTISEMENT: u8 = 136;

const STEERED_ICMPV6_TYPES: [u8; 3] = [
    NEIGHBOR_SOLICITATION,
    NEIGHBOR_ADVERTISEMENT,
    ROUTER_ADVERTISEMENT,
];

/// A flow with our cookie in table 0.
pub(super) fn flow(priority: u16, matches: Match, actions: Vec<Action>) -> Flow {
    Flow {
        cookie: COOKIE,
        table: 0,
        priority,
        matches,
        actions,
    }
}

/// Narrows a match to ARP.
pub(super) fn arp(matches: &Match) -> Match {
    Match {
        protocol: Some(Protocol::Arp),
        ..matches.clone()
    }
}

/// Narrows a match to one ICMPv6 type.
pub(super) fn icmpv6(matches: &Match, icmpv6_type: u8) -> Match {
    Match {
        protocol: Some(Protocol::Icmp6),
        icmpv6_type: Some(icmpv6_type),
        ..matches.clone()
    }
}

/// Matches frames for `dl_dst` that arrive on an ingress port in the gateway VLAN.
pub(super) fn ingress_match(group: &BridgeGroup, ingress: &IngressPort, dl_dst: Mac) -> Match {
    Match {
        in_port: Some(ingress.ofport.into()),
        dl_vlan: group.gateway_vlan,
        dl_dst: Some(dl_dst),
        ..Match::default()
    }
}

/// Returns the actions that deliver a frame to waiting followers. The packet-in lets the agent
/// relay it to all of them, while the learnt flows still serve the most recent requester if the
/// agent is down.
fn to_followers(meter: u32) -> Vec<Action> {
    vec![packet_in(meter), Action::Resubmit(REPLIES_TABLE)]
}

/// Whether the action is a packet-in or a learnt flow lookup, which neighsteer adds on top of the
/// OKEP-6691 flows.
pub const fn is_neighsteer_extension(action: &Action) -> bool {
    matches!(
        action,
        Action::Controller { .. }
            | Action::MeteredController { .. }
            | Action::Resubmit(REPLIES_TABLE)
    )
}

/// Builds the flows that steer ARP, NS, NA and RA addressed to the shared MAC on one ingress port.
/// Frames are sent to the source and to `NORMAL`, which learns the sender and delivers to the host.
/// Everything except RAs is also sent to waiting followers.
pub(super) fn unicast_flows(
    group: &BridgeGroup,
    ingress: &IngressPort,
) -> impl Iterator<Item = Flow> {
    let to_shared_mac = ingress_match(group, ingress, group.bridge_mac);
    let source = Action::Output(group.source.ofport.into());
    let mut steered = Vec::new();
    if group.ipv4 {
        steered.push(arp(&to_shared_mac));
    }
    if group.ipv6 {
        for icmpv6_type in STEERED_ICMPV6_TYPES {
            steered.push(icmpv6(&to_shared_mac, icmpv6_type));
        }
    }

    steered.into_iter().map(move |matches| {
        let mut actions = match matches.icmpv6_type {
            // OVN does not learn bindings from RAs.
            Some(ROUTER_ADVERTISEMENT) => Vec::new(),
            _ => to_followers(UNICAST_METER),
        };
        actions.extend([source.clone(), Action::Normal]);
        flow(STEERING_PRIORITY, matches, actions)
    })
}

/// Steers ARP for the shared MAC that arrives on non-ingress ports, which is mostly replies from
/// the host. Returns `None` if IPv4 is disabled. NDP does not need an equivalent, because
/// ovnkube-node sends the host's NAs to `NORMAL`.
pub(super) fn host_arp_flow(group: &BridgeGroup) -> Option<Flow> {
    if !group.ipv4 {
        return None;
    }
    let to_shared_mac = Match {
        dl_vlan: group.gateway_vlan,
        dl_dst: Some(group.bridge_mac),
        ..Match::default()
    };
    let mut actions = to_followers(UNICAST_METER);
    actions.extend([Action::Output(group.source.ofport.into()), Action::Normal]);
    Some(flow(HOST_ARP_PRIORITY, arp(&to_shared_mac), actions))
}

/// Builds the flows that shadow the OVN-Kubernetes fan-out of broadcast ARP and multicast NA on one
/// ingress port. They output to `NORMAL`, which floods to the source but not the followers. The
/// agent relays the frame to any followers that are waiting for it.
///
/// A multicast NS for the node's address still hits the priority 12 flow, which outputs to the
/// source and `NORMAL`. As without neighsteer, one router receives two copies regardless of the
/// number of followers. All other multicast NDP falls through to the catch-all.
pub(super) fn fan_out_override_flows(
    group: &BridgeGroup,
    ingress: &IngressPort,
) -> impl Iterator<Item = Flow> {
    announcement_matches(group, ingress).map(|matches| {
        let mut actions = to_followers(BROADCAST_METER);
        actions.push(Action::Normal);
        flow(FAN_OUT_OVERRIDE_PRIORITY, matches, actions)
    })
}

/// The matches for broadcast ARP and multicast NA on one ingress port, for the group's IP families.
pub(super) fn announcement_matches(
    group: &BridgeGroup,
    ingress: &IngressPort,
) -> impl Iterator<Item = Match> + use<> {
    let addressed_to = |mac| ingress_match(group, ingress, mac);
    let mut matches = Vec::new();
    if group.ipv4 {
        matches.push(arp(&addressed_to(Mac::BROADCAST)));
    }
    if group.ipv6 {
        matches.push(icmpv6(
            &addressed_to(Mac::ALL_NODES),
            NEIGHBOR_ADVERTISEMENT,
        ));
    }
    matches.into_iter()
}

/// Builds flows that drop a gateway router's frames unless they are sent from the shared MAC. These
/// do not apply to secondary localnet networks, whose workloads use their own MACs.
pub(super) fn egress_validation(
    group: &BridgeGroup,
    patch_ports: impl IntoIterator<Item = OfPort>,
) -> impl Iterator<Item = Flow> {
    patch_ports.into_iter().flat_map(|patch_port| {
        let from_patch = Match {
            in_port: Some(patch_port.into()),
            ..Match::default()
        };
        let valid = Match {
            dl_src: Some(group.bridge_mac),
            ..from_patch.clone()
        };
        [
            flow(EGRESS_PRIORITY, valid, vec![Action::Normal]),
            flow(EGRESS_DROP_PRIORITY, from_patch, Vec::new()),
        ]
    })
}

/// Builds the priority 0 flow that sends all remaining frames to `NORMAL`.
pub(super) fn catch_all() -> Flow {
    flow(CATCH_ALL_PRIORITY, Match::default(), vec![Action::Normal])
}

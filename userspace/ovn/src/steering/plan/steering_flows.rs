//! The steering flows of OKEP-6691, for when the gate is on.

use super::{
    COOKIE,
    packet_in_meters::{BROADCAST_METER, UNICAST_METER, packet_in},
};
use crate::{
    ids::{Mac, OfPort},
    model::topology::{BridgeGroup, IngressPort},
    openflow::{Action, Flow, Match, Protocol},
};

/// The priority of steering flows. It is above OVN-Kubernetes' 50, which sends IPv6 to conntrack,
/// and below the services' ARP bypass at 110.
pub const STEERING_PRIORITY: u16 = 52;

/// The priority of [`shadows`]. It is directly above OVN-Kubernetes' fan-out of broadcast ARP and
/// multicast NA (11) and its filter for the node's addresses (12), so that only these are shadowed.
pub(super) const SHADOW_PRIORITY: u16 = 13;

/// The priority of [`from_inside`]. It is above the flows for requests, which would keep the host's
/// unicast requests from the source.
const INSIDE_PRIORITY: u16 = 16;

/// The table of the learnt flows, which lead a reply to the router that sent the request. OVN-Kubernetes uses no table beyond 11.
pub(crate) const REPLIES_TABLE: u8 = 52;

/// The priority of the flows that pass a router's frames from the shared MAC.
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

/// Matches frames to `dl_dst` that arrive by an ingress port, in the gateway VLAN.
pub(super) fn arriving(group: &BridgeGroup, ingress: &IngressPort, dl_dst: Mac) -> Match {
    Match {
        in_port: Some(ingress.ofport.into()),
        dl_vlan: group.gateway_vlan,
        dl_dst: Some(dl_dst),
        ..Match::default()
    }
}

/// The actions that bring a frame to the followers that wait for it: a packet-in, by which the
/// agent serves them all, and a lookup of the learnt flows, which serve the last requester while no
/// agent runs.
fn to_followers(meter: u32) -> Vec<Action> {
    vec![packet_in(meter), Action::Resubmit(REPLIES_TABLE)]
}

/// Whether an action is a packet-in or a lookup of the learnt flows. neighsteer adds these to the
/// flows of OKEP-6691.
pub(crate) const fn is_for_followers(action: &Action) -> bool {
    matches!(
        action,
        Action::Controller { .. }
            | Action::MeteredController { .. }
            | Action::Resubmit(REPLIES_TABLE)
    )
}

/// The flows that send one ingress port's ARP, NS, NA and RA for the shared MAC to the source, to `NORMAL` (which
/// learns the sender and delivers to the host) and, except RAs, to the waiting followers.
pub(super) fn steering(group: &BridgeGroup, ingress: &IngressPort) -> impl Iterator<Item = Flow> {
    let to_bridge = arriving(group, ingress, group.bridge_mac);
    let source = Action::Output(group.source.ofport.into());
    let mut steered = Vec::new();
    if group.ipv4 {
        steered.push(arp(&to_bridge));
    }
    if group.ipv6 {
        for icmpv6_type in STEERED_ICMPV6_TYPES {
            steered.push(icmpv6(&to_bridge, icmpv6_type));
        }
    }

    steered.into_iter().map(move |matches| {
        let mut actions = match matches.icmpv6_type {
            // OVN makes no binding from an RA.
            Some(ROUTER_ADVERTISEMENT) => Vec::new(),
            _ => to_followers(UNICAST_METER),
        };
        actions.extend([source.clone(), Action::Normal]);
        flow(STEERING_PRIORITY, matches, actions)
    })
}

/// Steers ARP to the shared MAC from all ports but the ingress ports, mainly the host's replies; `None` without IPv4.
/// NDP needs no such flow: ovnkube-node sends the host's NAs to `NORMAL`.
pub(super) fn from_inside(group: &BridgeGroup) -> Option<Flow> {
    if !group.ipv4 {
        return None;
    }
    let to_bridge = Match {
        dl_vlan: group.gateway_vlan,
        dl_dst: Some(group.bridge_mac),
        ..Match::default()
    };
    let mut actions = to_followers(UNICAST_METER);
    actions.extend([Action::Output(group.source.ofport.into()), Action::Normal]);
    Some(flow(INSIDE_PRIORITY, arp(&to_bridge), actions))
}

/// The flows that shadow OVN-Kubernetes' fan-out of broadcast ARP and multicast NA on one ingress
/// port. They output to `NORMAL`, whose flood reaches the source but no follower. Followers that
/// wait for the frame get it from the agent.
///
/// A multicast NS for the node's address still takes the flow of priority 12, which outputs to the source and
/// to `NORMAL`: two copies to one router, however many followers there are, as without neighsteer. All other
/// multicast NDP reaches the catch-all by itself.
pub(super) fn shadows(group: &BridgeGroup, ingress: &IngressPort) -> impl Iterator<Item = Flow> {
    announcements(group, ingress).map(|matches| {
        let mut actions = to_followers(BROADCAST_METER);
        actions.push(Action::Normal);
        flow(SHADOW_PRIORITY, matches, actions)
    })
}

/// The matches for broadcast ARP and multicast NA on one ingress port, for the group's IP families.
pub(super) fn announcements(
    group: &BridgeGroup,
    ingress: &IngressPort,
) -> impl Iterator<Item = Match> + use<> {
    let to_all = |mac| arriving(group, ingress, mac);
    let mut matches = Vec::new();
    if group.ipv4 {
        matches.push(arp(&to_all(Mac::BROADCAST)));
    }
    if group.ipv6 {
        matches.push(icmpv6(&to_all(Mac::ALL_NODES), NEIGHBOR_ADVERTISEMENT));
    }
    matches.into_iter()
}

/// The flows that drop a gateway router's frames unless they come from the shared MAC. They are not
/// for secondary localnet networks, whose workloads have MACs of their own.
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

/// The flow of priority 0, which sends all other frames to `NORMAL`.
pub(super) fn catch_all() -> Flow {
    flow(CATCH_ALL_PRIORITY, Match::default(), vec![Action::Normal])
}

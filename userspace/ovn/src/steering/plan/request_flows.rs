//! Builds the flows that handle ARP requests and NS, and divert them to the agent while it holds
//! the relevant lease.
//!
//! ```text
//! table 0   priority 16  broadcast ARP request from the uplink      tables 56 and 57, NORMAL
//!           priority 15  request from source, host or ingress       NORMAL
//!           priority 14  any other request from the shared MAC      tables 54 and 55
//! table 54  NS from a follower that sends too many                  packet-in, NORMAL, exit
//!           RESOLVER_LEASE, if it is held                           mark the frame
//! table 55  priority 2   the frame is marked                        packet-in only
//!           priority 1   otherwise                                  learn a flow for the reply,
//!                                                                   packet-in, NORMAL
//! table 56  BROADCAST_LEASE, if it is held                          mark the frame
//! table 57  the frame is marked                                     packet-in
//! table 58  packet-out from the agent                               learn a lease
//! ```
//!
//! A lease is a learnt flow that expires unless the agent renews it. It marks each frame that it
//! matches, so that the next table can check whether the lease is held.
//!
//! None of the planned flows refer to a specific follower, so the flow count is independent of the
//! number of networks.

use std::collections::BTreeSet;

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_openflow::{
    extra_action::ExtraAction,
    flow::{Action, Flow},
    ids::{Cookie, Port},
    learn::{LearnReply, Request},
    lease::Lease,
    matching::Match,
};

use super::{
    lease_flows::{BROADCAST_LEASE, RENEWAL_TABLE, RESOLVER_LEASE},
    packet_in_meters::{
        BROADCAST_METER, CONTROLLER_ID, RELAYED_BYTES, RESOLVER_CONTROLLER_ID, packet_in,
    },
    steering_flows::{
        ARP_REQUEST, NEIGHBOR_SOLICITATION, REPLIES_TABLE, arp, flow, icmpv6, ingress_match,
    },
};
use crate::model::topology::{BridgeGroup, host_endpoint::host_port};

/// The priority for follower requests, just above our flows that stop ovnkube-node's flows from
/// copying a frame to every router.
const FOLLOWER_PRIORITY: u16 = 14;
/// The priority for requests from [`exempt_ports`].
const EXEMPT_PRIORITY: u16 = 15;
/// The priority for broadcast ARP requests from the uplink.
const BROADCAST_PRIORITY: u16 = 16;

/// The priority in [`REQUESTS_TABLE`] for frames that the lease has marked.
const LEASE_HELD_PRIORITY: u16 = 2;
/// The priority of the other planned flows outside table 0.
const BASE_PRIORITY: u16 = 1;

/// The hard timeout for learnt reply flows, in seconds. It must exceed the datapath's `max-idle`
/// (10 s), because a repeated request only renews the flow once the previous request's datapath
/// entry has expired.
const REPLY_TIMEOUT: u16 = 12;
/// The cookie for learnt reply flows.
const REPLIES_COOKIE: Cookie = Cookie::own([0; 4]);

/// The hard timeout of a [`flood_bypass`], in seconds.
pub const BYPASS_TIMEOUT: u16 = 60;
/// One higher than the priority of a learnt flow.
const ABOVE_LEASE_PRIORITY: u16 = 0x8001;

pub(super) const REQUESTS_TABLE: u8 = 55;
pub(super) const BROADCASTS_TABLE: u8 = 57;

/// The flows for a group's ARP requests and NS, and for renewing the leases.
pub(super) fn request_flows(group: &BridgeGroup) -> Vec<Flow> {
    let mut flows = vec![renewal_flow(RESOLVER_LEASE)];
    if group.ipv4 {
        let request = Match {
            arp_op: Some(ARP_REQUEST),
            ..arp(&Match::default())
        };
        flows.extend(node_request_flows(group, Request::Arp, &request));
        flows.extend(broadcast_flows(group));
    }
    if group.ipv6 {
        let request = icmpv6(&Match::default(), NEIGHBOR_SOLICITATION);
        flows.extend(node_request_flows(group, Request::Ndp, &request));
    }
    flows
}

/// Builds the flows that send follower requests to the agent for one IP family. When the resolver
/// lease is not held, they also forward each request through `NORMAL` and learn a flow for the
/// reply.
///
/// Follower requests are recognised by having the shared MAC as their source address. Requests from
/// the source router, the host and the ingress ports are exempt and just use `NORMAL`. Ingress
/// ports need the exemption because external hosts can spoof the shared MAC.
fn node_request_flows(group: &BridgeGroup, request_kind: Request, matches: &Match) -> Vec<Flow> {
    let from_shared_mac = |in_port| Match {
        in_port,
        dl_src: Some(group.bridge_mac),
        ..matches.clone()
    };
    let to_tables = [RESOLVER_LEASE.table, REQUESTS_TABLE].map(Action::Resubmit);
    let to_agent = |controller_id| Action::Controller {
        id: controller_id,
        max_len: RELAYED_BYTES,
    };
    let learn = Action::Learn(LearnReply {
        request: request_kind,
        table: REPLIES_TABLE,
        cookie: REPLIES_COOKIE,
        hard_timeout: REPLY_TIMEOUT,
    });

    // The learnt flow only serves the most recent requester, so the agent still relays the reply to
    // all waiting followers even without the lease.
    let without_lease = vec![learn, to_agent(CONTROLLER_ID), Action::Normal];
    let mut flows = vec![
        flow(FOLLOWER_PRIORITY, from_shared_mac(None), to_tables.into()),
        flow_in_table(
            REQUESTS_TABLE,
            LEASE_HELD_PRIORITY,
            Lease::match_while_held(matches.clone()),
            vec![to_agent(RESOLVER_CONTROLLER_ID)],
        ),
        flow_in_table(
            REQUESTS_TABLE,
            BASE_PRIORITY,
            matches.clone(),
            without_lease,
        ),
    ];
    for port in exempt_ports(group) {
        flows.push(flow(
            EXEMPT_PRIORITY,
            from_shared_mac(Some(port)),
            vec![Action::Normal],
        ));
    }
    flows
}

/// Builds a flow that keeps one follower's NS flood out of the shared request queue. The bridge
/// forwards these requests directly and sends copies to the agent on a different queue. The flow is
/// deleted along with [`RESOLVER_LEASE`].
#[must_use]
pub fn flood_bypass(port: OfPort) -> Flow {
    let from_port = Match {
        in_port: Some(port.into()),
        ..Match::default()
    };
    let copy = Action::Controller {
        id: CONTROLLER_ID,
        max_len: RELAYED_BYTES,
    };
    Flow {
        cookie: RESOLVER_LEASE.cookie,
        table: RESOLVER_LEASE.table,
        priority: ABOVE_LEASE_PRIORITY,
        matches: icmpv6(&from_port, NEIGHBOR_SOLICITATION),
        actions: vec![copy, Action::Normal, ExtraAction::Exit.into()],
    }
}

/// Returns the ports whose ARP requests and NS bypass the resolver: the source, host, `LOCAL` and
/// ingress ports.
fn exempt_ports(group: &BridgeGroup) -> BTreeSet<Port> {
    let ingress = group.ingress_ports().map(|port| port.ofport.into());
    let node_ports = [
        group.source.ofport.into(),
        host_port(&group.host),
        Port::Local,
    ];
    ingress.chain(node_ports).collect()
}

/// Builds the flows for broadcast ARP requests from the uplink. Packet-ins are gated on
/// [`BROADCAST_LEASE`] because most requests are between other hosts and each costs an upcall.
fn broadcast_flows(group: &BridgeGroup) -> [Flow; 3] {
    let request = Match {
        arp_op: Some(ARP_REQUEST),
        ..arp(&ingress_match(group, &group.uplink, Mac::BROADCAST))
    };
    // `NORMAL` must be last. If its flood exhausts the resubmit limit, any further resubmit would
    // drop the frame for every receiver. Cloning stops the lease mark from leaking to those
    // receivers.
    let to_agent = ExtraAction::CloneResubmits([BROADCAST_LEASE.table, BROADCASTS_TABLE]);
    let actions = vec![to_agent.into(), Action::Normal];
    let arp_during_lease = Lease::match_while_held(arp(&Match::default()));
    [
        flow(BROADCAST_PRIORITY, request, actions),
        flow_in_table(
            BROADCASTS_TABLE,
            BASE_PRIORITY,
            arp_during_lease,
            vec![packet_in(BROADCAST_METER)],
        ),
        renewal_flow(BROADCAST_LEASE),
    ]
}

/// Builds the flow that learns `lease` from the agent's renewal frame, whose ARP opcode is the
/// lease's table number.
fn renewal_flow(lease: Lease) -> Flow {
    let matches = Match {
        arp_op: Some(lease.table.into()),
        ..arp(&Match::default())
    };
    flow_in_table(RENEWAL_TABLE, BASE_PRIORITY, matches, vec![lease.into()])
}

fn flow_in_table(table: u8, priority: u16, matches: Match, actions: Vec<Action>) -> Flow {
    Flow {
        table,
        ..flow(priority, matches, actions)
    }
}

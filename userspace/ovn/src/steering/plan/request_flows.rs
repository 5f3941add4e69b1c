//! The flows for ARP requests and NS, and the leases by which a running agent takes them over.
//!
//! ```text
//! table 0   priority 16  broadcast ARP request from the uplink      tables 56 and 57, NORMAL
//!           priority 15  request of the source, the host, outside   NORMAL
//!           priority 14  any other request from the shared MAC      tables 54 and 55
//! table 54  NS of a follower that floods                            packet-in, NORMAL, and nothing else
//!           RESOLVER_LEASE, if it is held                           set the mark
//! table 55  priority 2   the mark is set                            packet-in, and nothing else
//!           priority 1   all else                                   learn the reply's way, packet-in, NORMAL
//! table 56  BROADCAST_LEASE, if it is held                          set the mark
//! table 57  the mark is set                                         packet-in
//! table 58  a packet-out of the agent                               learn a lease
//! ```
//!
//! No flow names a follower, so their number does not depend on the networks.

use std::collections::BTreeSet;

use super::{
    lease_flows::{BROADCAST_LEASE, RENEWAL_TABLE, RESOLVER_LEASE},
    packet_in_meters::{
        BROADCAST_METER, CONTROLLER_ID, RELAYED_BYTES, RESOLVER_CONTROLLER_ID, packet_in,
    },
    steering_flows::{
        ARP_REQUEST, NEIGHBOR_SOLICITATION, REPLIES_TABLE, arp, arriving, flow, icmpv6,
    },
};
use crate::{
    ids::{Mac, OfPort},
    model::topology::{BridgeGroup, host_endpoint::host_port},
    openflow::{Action, Cookie, ExtraAction, Flow, LearnReply, Lease, Match, Port, Request},
};

/// The priority of the flows for the followers' requests: directly above the flows that shadow the
/// fan-out.
const FOLLOWER_PRIORITY: u16 = 14;
const EXEMPT_PRIORITY: u16 = 15;
const BROADCAST_PRIORITY: u16 = 16;

/// The hard timeout of a learnt flow for replies, in seconds. It exceeds the datapath's `max-idle`
/// (10 s), because a repeated request renews the flow only if the datapath has forgotten the last
/// request.
const REPLY_TIMEOUT: u16 = 12;
/// The cookie of the learnt flows for replies.
const REPLIES_COOKIE: Cookie = Cookie::own([0; 4]);

/// The hard timeout of a [`flood_bypass`], in seconds.
#[doc(hidden)]
pub const BYPASS_TIMEOUT: u16 = 60;
/// The priority directly above that of a learnt flow.
const ABOVE_LEASE: u16 = 0x8001;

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
        flows.extend(from_node(group, Request::Arp, &request));
        flows.extend(broadcasts(group));
    }
    if group.ipv6 {
        let request = icmpv6(&Match::default(), NEIGHBOR_SOLICITATION);
        flows.extend(from_node(group, Request::Ndp, &request));
    }
    flows
}

/// The flows that pass the followers' requests of one IP family to the agent. Without the resolver's lease, the flows
/// also send each request on through `NORMAL`, and learn a flow for the reply.
///
/// The flows match the routers' shared MAC as the source MAC. Requests from the source, the host and the ingress ports
/// only take `NORMAL`; the ingress ports are exempt because external hosts can forge the shared MAC.
fn from_node(group: &BridgeGroup, request: Request, matches: &Match) -> Vec<Flow> {
    let from = |in_port| Match {
        in_port,
        dl_src: Some(group.bridge_mac),
        ..matches.clone()
    };
    let to_tables = [RESOLVER_LEASE.table, REQUESTS_TABLE].map(Action::Resubmit);
    let to_agent = |id| Action::Controller {
        id,
        max_len: RELAYED_BYTES,
    };
    let learn = Action::Learn(LearnReply {
        request,
        table: REPLIES_TABLE,
        cookie: REPLIES_COOKIE,
        hard_timeout: REPLY_TIMEOUT,
    });
    // An agent without the lease still hands the reply to all waiting followers; the learnt flow
    // serves only the last one.
    let without_lease = vec![learn, to_agent(CONTROLLER_ID), Action::Normal];
    let mut flows = vec![
        flow(FOLLOWER_PRIORITY, from(None), to_tables.into()),
        in_table(
            REQUESTS_TABLE,
            2,
            Lease::held(matches.clone()),
            vec![to_agent(RESOLVER_CONTROLLER_ID)],
        ),
        in_table(REQUESTS_TABLE, 1, matches.clone(), without_lease),
    ];
    let exempt = exempt_ports(group).into_iter();
    flows.extend(exempt.map(|port| flow(EXEMPT_PRIORITY, from(Some(port)), vec![Action::Normal])));
    flows
}

/// The flow that keeps one follower's flood of NS out of the queue that all followers share. The bridge sends these
/// requests itself, and the agent gets copies in another queue. The flow is deleted together with [`RESOLVER_LEASE`].
#[doc(hidden)]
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
        priority: ABOVE_LEASE,
        matches: icmpv6(&from_port, NEIGHBOR_SOLICITATION),
        actions: vec![copy, Action::Normal, ExtraAction::Exit.into()],
    }
}

/// The ports whose ARP requests and NS bypass the resolver: the source's, the host's, `LOCAL` and the ingress ports.
fn exempt_ports(group: &BridgeGroup) -> BTreeSet<Port> {
    let ingress = group.ingress_ports().map(|port| port.ofport.into());
    let node = [
        group.source.ofport.into(),
        host_port(&group.host),
        Port::Local,
    ];
    ingress.chain(node).collect()
}

/// The flows for broadcast ARP requests from the uplink. These make packet-ins only under
/// [`BROADCAST_LEASE`]: most are between other hosts, and each packet-in is an upcall.
fn broadcasts(group: &BridgeGroup) -> [Flow; 3] {
    let request = Match {
        arp_op: Some(ARP_REQUEST),
        ..arp(&arriving(group, &group.uplink, Mac::BROADCAST))
    };
    // `NORMAL` comes last: if its flood uses up the resubmits, a later resubmit would drop the frame for all receivers.
    // The clone keeps the lease's mark from them.
    let to_agent = ExtraAction::CloneResubmits([BROADCAST_LEASE.table, BROADCASTS_TABLE]);
    let actions = vec![to_agent.into(), Action::Normal];
    let held = Lease::held(arp(&Match::default()));
    [
        flow(BROADCAST_PRIORITY, request, actions),
        in_table(BROADCASTS_TABLE, 1, held, vec![packet_in(BROADCAST_METER)]),
        renewal_flow(BROADCAST_LEASE),
    ]
}

fn renewal_flow(lease: Lease) -> Flow {
    let matches = Match {
        arp_op: Some(lease.table.into()),
        ..arp(&Match::default())
    };
    in_table(RENEWAL_TABLE, 1, matches, vec![lease.into()])
}

fn in_table(table: u8, priority: u16, matches: Match, actions: Vec<Action>) -> Flow {
    Flow {
        table,
        ..flow(priority, matches, actions)
    }
}

//! The flows that send a packet-in of a follower's ARP request or NS, and `learn` a flow for its reply.

use std::collections::BTreeSet;

use super::flows::{ARP_REQUEST, NEIGHBOR_SOLICITATION, REPLIES_TABLE, arp, flow, icmpv6};
use crate::{
    ids::OfPort,
    openflow::{Action, Cookie, Flow, LearnReply, Match, Request},
    topology::BridgeGroup,
};

/// Directly above the shadows.
const LEARN_PRIORITY: u16 = 14;
/// By this ID the agent gets packet-ins of the followers' ARP requests and NS.
pub const CONTROLLER_ID: u16 = 0x6e73;
/// An NS with a VLAN tag and its option has 90 bytes.
const COPIED_BYTES: u16 = 128;
/// Longer than Open vSwitch keeps an idle flow of the datapath (`max-idle`, 10 s): a repeated request makes a
/// flow only if the datapath has forgotten the last one.
const REPLY_TIMEOUT: u16 = 12;
/// Flows for replies have the port of the requesting router in their cookies, below `neig` in ASCII.
const REPLIES_COOKIE: u64 = 0x6e65_6967 << 32;

/// ARP requests and NS of followers go on as before. The agent gets a packet-in, and relays the reply. The
/// switch remembers the last sender for an address, so that followers resolve neighbours without an agent too.
/// OVN-Kubernetes has no other way for
/// such frames of user-defined networks.
pub(super) fn learn_flows(
    group: &BridgeGroup,
    followers: &BTreeSet<OfPort>,
) -> impl Iterator<Item = Flow> {
    followers.iter().flat_map(|follower| {
        let from = Match {
            in_port: Some((*follower).into()),
            dl_src: Some(group.bridge_mac),
            ..Match::default()
        };
        let learn_flow = |request, matches| {
            let learn = Action::Learn(LearnReply {
                request,
                table: REPLIES_TABLE,
                cookie: Cookie(REPLIES_COOKIE | u64::from(follower.get())),
                hard_timeout: REPLY_TIMEOUT,
            });
            let copy = Action::Controller {
                id: CONTROLLER_ID,
                max_len: COPIED_BYTES,
            };
            let actions = vec![learn, copy, Action::Normal];
            flow(LEARN_PRIORITY, matches, actions)
        };
        let arp = group.ipv4.then(|| Match {
            arp_op: Some(ARP_REQUEST),
            ..arp(&from)
        });
        let ndp = group.ipv6.then(|| icmpv6(&from, NEIGHBOR_SOLICITATION));
        let arp = arp.map(|matches| learn_flow(Request::Arp, matches));
        arp.into_iter()
            .chain(ndp.map(|matches| learn_flow(Request::Ndp, matches)))
    })
}

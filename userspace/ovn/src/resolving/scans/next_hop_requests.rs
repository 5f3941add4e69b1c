//! Keeps the next hops of a limited router resolved.
//!
//! A scan takes nearly every ARP request that the router's meter lets through, so once its gateway's row has aged, the
//! router would never get another one. The source's row ages too, if only that network has traffic. So the agent sends
//! the requests itself, past all meters. The reply makes the source's row, or keeps it from ageing, and the mirror gives
//! next hops to every follower.

use crate::model::{
    frames::{Message, Neighbour},
    masquerade::Masquerade,
    topology::BridgeGroup,
};

/// How many next hops of a bridge are resolved at most.
const MAX_NEXT_HOPS: usize = 16;

/// The ARP requests for up to 16 IPv4 next hops of a group, as its source would send them. The masquerade subnet's next
/// hop is left out: it has a static binding, and never answers.
#[must_use]
pub fn next_hop_requests(group: &BridgeGroup, masquerade: &Masquerade) -> Vec<Vec<u8>> {
    let next_hops = group
        .on_link
        .next_hops()
        .filter(|ip| ip.is_ipv4() && !masquerade.contains(*ip));
    let requests = next_hops.filter_map(|next_hop| {
        let request = Neighbour {
            message: Message::ArpRequest,
            mac: group.bridge_mac,
            ip: group.own_address(next_hop)?,
            node_mac: group.bridge_mac,
            to: next_hop,
            vlan: group.gateway_vlan,
        };
        request.to_frame().ok()
    });
    requests.take(MAX_NEXT_HOPS).collect()
}

//! Resolves next hops on behalf of rate-limited routers.
//!
//! A scan consumes nearly all the ARP requests that a router's meter allows, so the router could
//! never re-resolve its gateway once that row aged out. The source's row also ages out if no other
//! network has traffic. The agent therefore sends these requests itself, bypassing the meters. The
//! reply creates or refreshes the source's row, and the mirror copies next hops to every follower.

use crate::model::{
    frames::{Message, NeighbourMessage},
    masquerade::Masquerade,
    topology::BridgeGroup,
};

/// The maximum number of next hops to resolve per bridge.
const MAX_NEXT_HOPS: usize = 16;

/// Builds ARP requests for up to 16 of the group's IPv4 next hops, as the source would send them.
/// The masquerade subnet's next hop is skipped because it has a static binding and never replies.
#[must_use]
pub fn next_hop_requests(group: &BridgeGroup, masquerade: &Masquerade) -> Vec<Vec<u8>> {
    let next_hops = group
        .on_link
        .next_hops()
        .filter(|ip| ip.is_ipv4() && !masquerade.contains(*ip));
    let requests = next_hops.filter_map(|next_hop| {
        let request = NeighbourMessage {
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

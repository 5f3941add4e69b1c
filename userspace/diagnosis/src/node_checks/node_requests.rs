//! Measures how many resubmits an ARP or NDP request for the node's address consumes. This is the
//! worst case among ordinary frames, because every router that receives the request replies to it.
//!
//! Each flow table lookup in a trace counts as one resubmit.

use neighsteer_contract::need::Cost;
use neighsteer_ovn::model::{
    frames::{Message, NeighbourMessage},
    topology::BridgeGroup,
};

use crate::audit::{Delivery, Fields, PROBE_MAC, RESUBMIT_LIMIT, Translation, neighbour_of};

/// Builds two requests per address family: a neighbour's initial broadcast or multicast request,
/// and the unicast request that refreshes its cache.
#[must_use]
pub fn node_requests(group: &BridgeGroup) -> Vec<Fields> {
    let messages = [Message::ArpRequest, Message::NeighborSolicitation];
    let requests = messages.into_iter().filter_map(|message| {
        let is_ipv4 = matches!(message, Message::ArpRequest);
        let node = group
            .node_addresses
            .iter()
            .find(|address| address.is_ipv4() == is_ipv4)?;
        // A request to this node has the same sender and target as a reply to it.
        Some(NeighbourMessage {
            message,
            ..NeighbourMessage::answer(group, neighbour_of(*node), PROBE_MAC)
        })
    });
    requests
        .flat_map(|request| {
            [
                request.to_frame(),
                request.to_unicast_frame(group.bridge_mac),
            ]
        })
        .flatten()
        .map(|frame| Fields::from_frame(&frame))
        .collect()
}

/// A copy of the request that was output to a patch port.
struct RequestCopy {
    lookups: usize,
    is_for_router: bool,
    /// Whether the trace hit the resubmit limit while processing this copy.
    is_cut_off: bool,
}

/// Estimates the cost of a real request by analysing a traced [`node_requests`] frame.
///
/// The bridge doesn't learn the sender's MAC during a trace, so it floods every reply. Real traffic
/// wouldn't cause these floods, so they are excluded. If they pushed a copy over the resubmit
/// limit, that copy is assumed to cost as much as the most expensive router's copy.
#[must_use]
pub fn node_request_cost(translation: &Translation, deliveries: &[Delivery]) -> Cost {
    let mut bridge_lookups = 0;
    let mut copies: Vec<RequestCopy> = Vec::new();
    let mut deliveries = deliveries.iter();
    for visit in &translation.visits {
        let lookups = visit.steps.len();
        match visit.depth {
            // The request on the external bridge.
            0 => bridge_lookups += lookups,
            // A copy of the request on the integration bridge.
            1 => {
                // A copy that gets no further than its first lookup has no entry in `deliveries`.
                let delivery = if lookups > 1 { deliveries.next() } else { None };
                copies.push(RequestCopy {
                    lookups,
                    is_for_router: delivery.is_some_and(|delivery| delivery.router.is_some()),
                    is_cut_off: visit.cut_off,
                });
            }
            // That copy's reply, back on the external bridge.
            2 if let Some(copy) = copies.last_mut() => copy.lookups += lookups,
            // The flood of that reply.
            _ => {}
        }
    }

    let lookups_per_router = copies
        .iter()
        .filter(|copy| copy.is_for_router)
        .map(|copy| copy.lookups)
        .max()
        .unwrap_or_default();
    let copy_cost = |copy: &RequestCopy| {
        if copy.is_cut_off {
            lookups_per_router
        } else {
            copy.lookups
        }
    };
    let resubmits = bridge_lookups + copies.iter().map(copy_cost).sum::<usize>();
    let router_copies = copies
        .iter()
        .filter(|copy| copy.is_for_router || copy.is_cut_off);
    // Two copies don't imply a fan-out, since the source can get one from an explicit output and
    // another from the flood by `NORMAL`.
    let is_fanned_out = router_copies.count() > 2;
    let spare_routers = if is_fanned_out {
        RESUBMIT_LIMIT
            .saturating_sub(resubmits)
            .checked_div(lookups_per_router)
    } else {
        None
    };
    Cost::new(resubmits, spare_routers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cost_excludes_reply_floods_but_includes_truncated_copies() {
        let trace = r#"bridge("br-ex")
 0. priority 10
    NORMAL
    bridge("br-int")
         0. priority 100
            resubmit(,8)
         8. priority 50
            output:1
            bridge("br-ex")
                 0. priority 10
                    NORMAL
                    bridge("br-int")
                         0. priority 100
                            resubmit(,8)
                            >>>> over 4096 resubmit actions <<<<
                    bridge("br-int")
                            >>>> over 4096 resubmit actions <<<<
    bridge("br-int")
            >>>> over 4096 resubmit actions <<<<
    bridge("br-int")
            >>>> over 4096 resubmit actions <<<<
"#;
        let first = Delivery {
            router: Some("GR_a".into()),
            is_source: true,
            port: "patch".into(),
            lookups: 4,
            learns: true,
            cut_off: true,
        };
        let cost = node_request_cost(&Translation::parse(trace), &[first]);
        // One lookup on br-ex, and three copies that each cost as much as the first.
        let lookups_per_copy = 3;
        let resubmits = 1 + 3 * lookups_per_copy;
        assert_eq!(cost.resubmits, resubmits);
        assert_eq!(
            cost.spare_routers,
            Some((4_096 - resubmits) / lookups_per_copy)
        );
    }
}

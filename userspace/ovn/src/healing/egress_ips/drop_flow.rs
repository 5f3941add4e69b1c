//! Recognises the flow that drops a gateway router's gratuitous ARP while ovnkube starts or is
//! stopped, because SNAT rules of EgressIPs that have moved may be left. ovnkube and its start
//! scripts each use another priority and match.

use neighsteer_common::ids::Mac;
use neighsteer_openflow::{flow::Flow, ids::Port, matching::Protocol};

use crate::model::topology::BridgeGroup;

const ARP_REQUEST: u16 = 1;

/// Whether `flow` drops a router's broadcast ARP requests, whichever address they are for.
#[must_use]
pub fn drops_announcements(flow: &Flow, group: &BridgeGroup) -> bool {
    let matches = &flow.matches;
    let is_router = |port: Port| {
        group
            .routers()
            .any(|router| Port::from(router.ofport) == port)
    };
    flow.table == 0
        && flow.actions.is_empty()
        && !flow.cookie.is_own()
        && matches.protocol == Some(Protocol::Arp)
        && matches.arp_op.is_none_or(|op| op == ARP_REQUEST)
        && matches.dl_src.is_none_or(|mac| mac == group.bridge_mac)
        && matches.dl_dst.is_none_or(|mac| mac == Mac::BROADCAST)
        && matches.arp_spa.or(matches.arp_tpa).is_none()
        && matches
            .other
            .iter()
            .all(|field| field.starts_with("dl_dst="))
        && matches.in_port.is_some_and(is_router)
}

#[cfg(test)]
mod tests {
    use neighsteer_openflow::parse::parse_dump;

    use super::*;
    use crate::fixtures::Recorded;

    #[test]
    fn drop_flow_is_known_by_its_effect_at_any_priority() {
        let group = Recorded::EGRESS_IP.topology().groups.remove(0);
        let (router, uplink) = (group.source.ofport, group.uplink.ofport);
        for (port, rest, expected) in [
            (
                router,
                "dl_dst=ff:ff:ff:ff:ff:ff,arp_op=1 actions=drop",
                true,
            ),
            (router, "arp_op=1 actions=drop", true),
            (group.followers[0].ofport, "arp_op=1 actions=drop", true),
            (router, "dl_dst=ff:ff:ff:ff:ff:ff actions=NORMAL", false),
            (router, "arp_op=2 actions=drop", false),
            (router, "arp_tpa=172.18.0.9 actions=drop", false),
            (router, "arp_spa=169.254.0.0/17 actions=drop", false),
            (uplink, "arp_op=1 actions=drop", false),
        ] {
            for priority in [498, 499, 700] {
                let text = format!(
                    " cookie=0x305, table=0, n_packets=0, n_bytes=0, priority={priority},arp,in_port={port},{rest}"
                );
                let flow = parse_dump(&text).unwrap().remove(0).flow;
                assert_eq!(drops_announcements(&flow, &group), expected, "{text}");
            }
        }
    }
}

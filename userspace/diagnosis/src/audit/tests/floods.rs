//! Audit tests for bridges set up by OVN-Kubernetes v1.3 and earlier, which relies on `FLOOD` and
//! `NORMAL` to reach the routers.

use super::*;
use crate::audit::{
    FollowerNoFlood,
    TrafficKind::{self, BroadcastArp, MulticastNa, UnicastNa},
};

/// The match each release uses to send IPv6 traffic to conntrack.
/// The constants are named after the OVN-Kubernetes version.
const CONNTRACK_MATCH_V1_1: &str = "in_port=1";
const CONNTRACK_MATCH_V1_3: &str = "dl_dst=02:42:ac:12:00:03";

fn legacy_bridge(conntrack_match: &str) -> Bridge {
    let mut bridge = legacy_bridge_with_no_flood(conntrack_match);
    for port in &mut bridge.observed.ports {
        port.no_flood = false;
    }
    bridge
}

fn legacy_bridge_with_no_flood(conntrack_match: &str) -> Bridge {
    let mut bridge = Bridge::steered();
    bridge.observed.flows.clear();
    bridge.install(&format!(
        "priority=200, udp, in_port=1, tp_dst=6081, actions=NORMAL
         priority=110, arp, in_port=1, arp_op=1, arp_tpa=5.5.5.5, actions=output:3,output:4,LOCAL
         priority=102, ipv6, in_port=LOCAL, ipv6_dst=fd00::/64, actions=NORMAL
         priority=50, ipv6, {conntrack_match}, actions=ct(table=1,zone=64000,nat)
         priority=10, dl_dst={BRIDGE_MAC}, actions=output:2,output:3,output:4,NORMAL
         priority=0, actions=NORMAL
         table=1, priority=100, ipv6, ct_state=+est+trk, ct_mark=3, actions=output:3
         table=1, priority=14, icmp6, icmpv6_type=136, actions=FLOOD
         table=1, priority=0, actions=NORMAL"
    ));
    bridge
}

/// Returns the follower ports that no-flood cuts off, and the traffic that they miss.
fn missed_traffic(bridge: &Bridge) -> Option<(Vec<OfPort>, Vec<TrafficKind>)> {
    let found = FollowerNoFlood::find(
        &bridge.group,
        &bridge.observed.flows,
        &bridge.observed.ports,
    )?;
    Some((
        found.ofports.into_iter().collect::<Vec<_>>(),
        found.traffic.into_iter().collect::<Vec<_>>(),
    ))
}

#[test]
fn flooding_is_reported_as_fan_out_without_requiring_no_flood() {
    // The (table, priority) of each flow that fans out.
    let fan_outs_v1_1 = [(0, 110), (0, 10), (0, 0), (1, 14), (1, 0)];
    // In v1.3, only unicast frames enter table 1, so its default flow floods no multicast.
    let fan_outs_v1_3 = [(0, 110), (0, 10), (0, 0), (1, 14)];
    for (conntrack_match, expected) in [
        (CONNTRACK_MATCH_V1_1, &fan_outs_v1_1[..]),
        (CONNTRACK_MATCH_V1_3, &fan_outs_v1_3[..]),
    ] {
        let bridge = legacy_bridge(conntrack_match);
        assert_eq!(bridge.fan_outs(), expected);
        let messages = bridge.messages();
        // `NotSteered` comes first, followed by one message for each flow.
        assert_eq!(messages.len(), 1 + expected.len(), "{messages:#?}");
        let flood_flow_message = &messages[4];
        assert!(
            flood_flow_message.starts_with("fan-out to 3 gateway routers"),
            "{messages:#?}"
        );
        assert_eq!(missed_traffic(&bridge), None);
    }
}

#[test]
fn no_flood_is_reported_until_all_traffic_is_delivered() {
    for conntrack_match in [CONNTRACK_MATCH_V1_1, CONNTRACK_MATCH_V1_3] {
        let mut bridge = legacy_bridge_with_no_flood(conntrack_match);
        let all = vec![UnicastNa, BroadcastArp, MulticastNa];
        assert_eq!(
            missed_traffic(&bridge),
            Some((vec![ofport(3), ofport(4)], all))
        );
        bridge.install("table=1, priority=15, icmp6, icmpv6_type=136, actions=ALL");
        bridge.install("priority=1, icmp6, actions=NORMAL,output:3,output:4");
        bridge.install("priority=1, arp, actions=NORMAL,output:3");
        assert_eq!(
            missed_traffic(&bridge),
            Some((vec![ofport(4)], vec![BroadcastArp]))
        );
        bridge.install("priority=2, arp, actions=NORMAL,output:3,output:4");
        assert_eq!(missed_traffic(&bridge), None);
    }
}

#[test]
fn no_flood_check_skips_steered_bridges_drops_and_unknown_actions() {
    assert_eq!(missed_traffic(&Bridge::steered()), None);
    for actions in ["drop", "FLOOD,group:1", "resubmit(,0)"] {
        let mut bridge = legacy_bridge_with_no_flood(CONNTRACK_MATCH_V1_3);
        bridge.install(&format!("priority=300, actions={actions}"));
        assert_eq!(missed_traffic(&bridge), None, "{actions}");
    }
}

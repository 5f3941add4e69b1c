//! Tests for the flows that override ovnkube-node's ARP bypass for service addresses.
//!
//! A bypass flow outputs requests for a service's address to nearly every port. Our override does
//! the same but skips the followers.

use std::net::Ipv4Addr;

use neighsteer_openflow::parse::parse_dump;

use super::*;
use crate::fixtures::Recorded;

/// An ARP bypass flow for a service on the default network (port 2). The bridge also has two
/// followers and a localnet port.
const BYPASS: &str = "cookie=0xabc, priority=110, in_port=1, arp, arp_op=1, arp_tpa=5.5.5.5, \
                      actions=output:3,output:4,output:7,LOCAL";

fn service_flows(installed: &str) -> ServiceFlows {
    let plan = plan(
        &group_with_localnets(&[LOCALNET_PORT]),
        steering_on(),
        Install::Overlay,
    );
    plan.service_flows(&parse_dump(installed).unwrap())
}

/// Formats the service flows for `address` on a recorded node, omitting the cookie and packet-in
/// action.
fn recorded_flows(node: Recorded, address: &str) -> Vec<String> {
    let plan = plan(&node.topology().groups[0], steering_on(), Install::Overlay);
    let flows = plan.service_flows(&node.flows(&plan.bridge)).flows;
    flows
        .into_iter()
        .map(|mut flow| {
            assert_eq!(flow.cookie, COOKIE);
            let packet_in = flow.actions.remove(0);
            assert!(is_neighsteer_extension(&packet_in));
            format!(
                "{}, {}: {}",
                flow.priority,
                flow.matches,
                flow.actions_text()
            )
        })
        .filter(|flow| flow.contains(address))
        .collect()
}

#[test]
fn requests_skip_followers_and_announcements_reach_source() {
    // Port 13 is a localnet port.
    assert_eq!(
        recorded_flows(Recorded::EGRESS_IP, "172.18.0.50"),
        [
            "111, in_port=1, arp, arp_op=1, arp_tpa=172.18.0.50: output:13,LOCAL",
            "112, in_port=1, arp, arp_op=1, arp_spa=172.18.0.50, arp_tpa=172.18.0.50: output:2,output:13,LOCAL",
        ]
    );
    assert_eq!(
        recorded_flows(Recorded::EGRESS_IP, "::51"),
        [
            "111, in_port=1, icmp6, icmpv6_type=135, nd_target=fd00:172:18::51: output:2,output:13,LOCAL"
        ]
    );
}

#[test]
fn vlan_tag_is_stripped_except_for_announcements_to_source() {
    let flows = recorded_flows(Recorded::VLAN, "172.18.0.51");
    let [request, announcement] = flows.as_slice() else {
        panic!("{flows:?}");
    };
    assert!(
        flows
            .iter()
            .all(|line| line.contains("dl_vlan=100") && line.ends_with(",LOCAL"))
    );
    assert!(request.contains(": strip_vlan,output:2,"), "{request}");
    assert!(
        announcement.contains(": output:2,strip_vlan,"),
        "{announcement}"
    );
    assert_eq!(announcement.matches("output:2,").count(), 1);
}

#[test]
fn bypass_is_ignored_if_unrecognised_or_without_followers() {
    assert_eq!(service_flows(BYPASS).addresses, 1);
    for (original, replacement) in [
        ("priority=110", "priority=109"),
        ("priority=110", "priority=110, table=1"),
        ("in_port=1", "in_port=7"),
        ("in_port=1", "in_port=1, dl_vlan=9"),
        ("in_port=1", "in_port=1, dl_src=02:00:00:00:00:01"),
        ("arp_op=1", "arp_op=2"),
        ("arp_op=1", "arp_op=1, reg0=0x1"),
        ("5.5.5.5", "5.5.5.0/24"),
        ("LOCAL", "NORMAL"),
        ("LOCAL", "resubmit(,3)"),
        ("actions=", "actions=strip_vlan,"),
        ("actions=", "actions=set_queue:1,"),
        ("output:3,output:4", "output:2"),
    ] {
        let flow = BYPASS.replace(original, replacement);
        assert_eq!(service_flows(&flow), ServiceFlows::default(), "{flow}");
    }
}

#[test]
fn service_flows_never_overlap_foreign_flows() {
    for (foreign_flow, covered_addresses) in [
        ("priority=111, in_port=1, arp, arp_op=1, arp_tpa=5.5.5.5", 0),
        ("priority=112, in_port=1, arp", 0),
        ("priority=111, in_port=1, arp, arp_op=1, arp_tpa=5.5.5.6", 1),
        ("priority=111, in_port=1, icmp6", 1),
    ] {
        let installed = format!("{BYPASS}\n{foreign_flow}, actions=drop");
        assert_eq!(
            service_flows(&installed).addresses,
            covered_addresses,
            "{foreign_flow}"
        );
    }
}

#[test]
fn new_service_does_not_evict_existing_ones_at_limit() {
    let bypass = |number: usize| {
        let address = Ipv4Addr::from_bits(
            Ipv4Addr::new(5, 0, 0, 0).to_bits() + u32::try_from(number).unwrap(),
        );
        BYPASS.replace("5.5.5.5", &address.to_string())
    };
    let mut installed: Vec<String> = (1..=MAX_SERVICE_ADDRESSES).map(bypass).collect();
    let before = service_flows(&installed.join("\n"));
    assert_eq!(before.addresses, MAX_SERVICE_ADDRESSES);
    assert_eq!(before.over_max, 0);
    installed.extend(before.flows.iter().map(ToString::to_string));
    // The new address sorts before all existing ones.
    installed.push(bypass(0));
    let after = service_flows(&installed.join("\n"));
    assert_eq!(after.addresses, MAX_SERVICE_ADDRESSES);
    assert_eq!(after.over_max, 1);
    assert!(after.flows == before.flows);
}

#[test]
fn service_flows_require_steering() {
    for install in [Install::Overlay, Install::Complete] {
        let plan = plan(&plain_group(), Gates::default(), install);
        assert_eq!(plan.service_flows(&parse_dump(BYPASS).unwrap()).flows, []);
    }
}

#[test]
fn service_flows_are_independent_of_follower_count() {
    let [with_few, with_many] = [5, 500].map(|followers: i64| {
        let mut plan = plan(&plain_group(), steering_on(), Install::Overlay);
        let ports = 10..10 + followers;
        plan.no_flood = ports
            .filter_map(|number| OfPort::from_column(Some(number)))
            .collect();
        let outputs: Vec<_> = plan
            .no_flood
            .iter()
            .map(|port| format!("output:{port}"))
            .collect();
        let bypass = BYPASS.replace("output:3,output:4", &outputs.join(","));
        plan.service_flows(&parse_dump(&bypass).unwrap()).flows
    });
    assert_eq!(with_few.len(), 2);
    assert_eq!(with_few, with_many);
}

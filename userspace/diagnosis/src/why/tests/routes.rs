//! Tests how the route check handles ECMP, BFD, unreachable next hops and Services in other
//! networks.

use neighsteer_ovn::fixtures::zone::{FAMILIES, Family as FamilyAddresses, Zone as TestNode, ip};

use super::*;

/// The BFD states of a policy that has no BFD sessions.
const NO_BFD: &[&str] = &[];

fn pod_route(node: &TestNode, family: FamilyAddresses) -> Route {
    let group = &node.group;
    let northbound = node.northbound();
    let gateway = Gateway::for_group(group);
    let pod = [ip(family.pod)];
    let remote = ip(family.remote);
    check_route(&northbound, (group, &gateway), &group.source, &pod, remote)
}

#[test]
fn skips_bfd_down_hops_and_fails_if_none_remain() {
    for family @ FamilyAddresses { hops, .. } in FAMILIES {
        for (bfd_states, outcome, next_hops, expected_text) in [
            (
                ["up", "up"],
                Outcome::Ok,
                &hops[..],
                format!("through {}", hops.join(", ")),
            ),
            (
                ["down", "up"],
                Outcome::Ok,
                &hops[1..],
                format!("BFD to {} is down", hops[0]),
            ),
            (
                ["down", "down"],
                Outcome::Wrong,
                &[],
                format!(
                    "because BFD to {} is down. Instead, GR_node-1 reaches {} through {} on",
                    hops.join(", "),
                    family.remote,
                    family.default_gateway
                ),
            ),
        ] {
            let mut by_policy = TestNode::default();
            by_policy.reroute(&hops, &bfd_states);
            for node in [
                TestNode::with_external_gateways(family, bfd_states),
                by_policy,
            ] {
                let route = pod_route(&node, family);
                assert_eq!(route.check.outcome, outcome, "{route:?}");
                assert!(route.check.found.contains(&expected_text), "{route:?}");
                assert_eq!(
                    route.neighbors,
                    next_hops.iter().copied().map(ip).collect::<Vec<_>>()
                );
            }
        }
    }
}

#[test]
fn bfd_outage_is_ignored_when_policy_reroutes() {
    for family in FAMILIES {
        let mut node = TestNode::with_external_gateways(family, ["down", "down"]);
        node.reroute(&[family.default_gateway], NO_BFD);
        let check = pod_route(&node, family).check;
        assert!(
            check.outcome == Outcome::Ok && !check.found.contains("BFD"),
            "{check:?}"
        );
    }
}

#[test]
fn off_link_next_hop_is_skipped_and_reported() {
    for (family, hop) in FAMILIES.into_iter().zip(["203.0.113.1", "2001:db8:f::1"]) {
        let mut by_route = TestNode::default();
        let mut by_policy = TestNode::default();
        by_route.route_without_port(family.remote, hop);
        by_policy.reroute(&[hop], NO_BFD);
        for node in [by_route, by_policy] {
            let route = pod_route(&node, family);
            assert_eq!(route.neighbors, [ip(family.default_gateway)]);
            let expected_text = format!("northd ignores the next hop {hop} of the");
            assert!(route.check.found.contains(&expected_text), "{route:?}");
        }
    }
}

#[test]
fn dead_next_hop_note_explains_bfd_state() {
    for family in FAMILIES {
        // An empty status means that the route has no BFD session.
        for (status, cause) in [("", "without BFD"), ("up", "does not say `down`")] {
            let node = TestNode::with_external_gateways(family, [status; 2]);
            let hops = pod_route(&node, family).neighbors;
            let note =
                explain_dead_next_hop(&node.northbound(), &node.group.source, &hops, hops[0]);
            let found = note.unwrap().found;
            let others = format!("the others to {}", hops[1]);
            assert!(found.contains(cause) && found.contains(&others), "{found}");
        }
        let node = TestNode::default();
        let only = ip(family.default_gateway);
        let note = explain_dead_next_hop(&node.northbound(), &node.group.source, &[only], only);
        assert_eq!(note, None);
    }
}

#[test]
fn service_address_is_attributed_to_owning_network() {
    let node = Recorded::EGRESS_IP;
    let topology = node.topology();
    let northbound = node.northbound().unwrap();
    let group = &topology.groups[0];
    let blue = group.routers().find(|router| router.name.contains("blue"));
    for (router, addresses, expected_suffix) in [
        (
            &group.source,
            ["172.18.0.51", "fd00:172:18::51"],
            "t5/ext, which belongs to the network t5/net",
        ),
        (
            blue.unwrap(),
            ["172.18.0.50", "fd00:172:18::50"],
            "plain/ext, which belongs to the network default",
        ),
        (
            &group.source,
            ["172.18.0.50", "fd00:172:18::50"],
            "plain/ext: OVN sends a pod's packets to its endpoints",
        ),
    ] {
        for address in addresses {
            let route = check_route(
                &northbound,
                (group, &Gateway::for_group(group)),
                router,
                ANY_POD,
                ip(address),
            );
            assert!(route.check.found.ends_with(expected_suffix), "{route:?}");
            assert_eq!(
                (route.check.outcome, route.neighbors),
                (Outcome::Unknown, vec![])
            );
        }
    }
}

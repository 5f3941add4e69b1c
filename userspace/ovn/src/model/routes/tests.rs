//! Tests for next hop classification.

use super::{
    route_rows::{NODE_SET_NAME, OWNER_TYPE},
    *,
};
use crate::{
    base::time::Millis,
    fixtures::{
        map, text, texts,
        zone::{FAMILIES, Family, NO_BFD, Zone, ip},
    },
    model::gateway::{Gateway, Role},
};

const NO_NODE_ADDRESSES: &[&str] = &[];

impl Zone {
    /// Classifies all next hops, given the addresses that Node objects report.
    fn next_hops(&self, nodes: &[&str]) -> NextHops {
        let mut next_hops = NextHops::default();
        let nodes = nodes.iter().copied().map(ip);
        next_hops.update(&self.routing(), &self.group, nodes, Millis(0));
        next_hops
    }

    fn classify(&self, hop: &str) -> Option<NextHop> {
        self.next_hops(NO_NODE_ADDRESSES).get(ip(hop))
    }
}

#[test]
fn recorded_node_has_only_default_gateways() {
    let zone = Zone::default();
    let gateway = Gateway::for_group(&zone.group).with_routes(&zone.next_hops(NO_NODE_ADDRESSES));
    let expected = FAMILIES.map(|family| ip(family.default_gateway));
    assert_eq!(gateway.next_hops().collect::<Vec<_>>(), expected);
}

#[test]
fn bfd_state_determines_next_hop_kind() {
    use NextHop::{AllWithdrawn, Ecmp, Gateway, Withdrawn};
    for family in FAMILIES {
        for (states, expected, outage_count) in [
            ([NO_BFD, NO_BFD], [Ecmp, Ecmp], 0),
            (["up", "init"], [Ecmp, Ecmp], 0),
            (["up", "down"], [Gateway, Withdrawn], 0),
            (["admin_down", "up"], [Withdrawn, Gateway], 0),
            (["down", "down"], [AllWithdrawn, AllWithdrawn], 1),
        ] {
            let mut by_policy = Zone::default();
            let session_states: &[&str] = if states[0] == NO_BFD { &[] } else { &states };
            by_policy.reroute(&family.hops, session_states);
            for zone in [Zone::with_external_gateways(family, states), by_policy] {
                assert_eq!(
                    family.hops.map(|hop| zone.classify(hop).unwrap()),
                    expected,
                    "{states:?}"
                );
                assert_eq!(
                    zone.next_hops(NO_NODE_ADDRESSES).outages().count(),
                    outage_count,
                    "{states:?}"
                );
            }
        }
    }
}

#[test]
fn withdrawn_hop_remains_gateway_for_other_routes() {
    for family in FAMILIES {
        let mut zone = Zone::with_external_gateways(family, ["up", "down"]);
        zone.route_without_port(family.remote, family.hops[1]);
        assert_eq!(zone.classify(family.hops[1]), Some(NextHop::Gateway));
    }
}

#[test]
fn nodes_are_detected_from_objects_address_sets_and_encaps() {
    for Family { hops, remote, .. } in FAMILIES {
        let zone_with_route = || {
            let mut zone = Zone::default();
            zone.route(remote, hops[0]);
            zone
        };
        assert_eq!(zone_with_route().classify(hops[0]), Some(NextHop::Gateway));

        // Once a Node object reports the hop, it counts as an ordinary neighbour.
        let next_hops = zone_with_route().next_hops(&hops);
        let gateway = Gateway::for_group(&zone_with_route().group).with_routes(&next_hops);
        assert_eq!(gateway.role(ip(hops[0])), Role::Neighbor);

        let mut zone = zone_with_route();
        zone.add(ENCAP, &[("ip", text(hops[0]))]);
        assert_eq!(zone.classify(hops[0]), Some(NextHop::Node));

        for (owner, expected) in [
            ("ClusterNodeIPs", NextHop::Node),
            ("EgressIP", NextHop::Node),
            ("Namespace", NextHop::Gateway),
        ] {
            let mut zone = zone_with_route();
            let ids = map(&[(OWNER_TYPE, owner), NODE_SET_NAME]);
            zone.add(
                ADDRESS_SET,
                &[("addresses", texts(&hops)), ("external_ids", ids)],
            );
            assert_eq!(zone.classify(hops[0]), Some(expected), "{owner}");
        }
    }
}

#[test]
fn pod_subnet_count_distinguishes_nodes_from_routers() {
    let link_local = Family {
        hops: ["fe80::21", "fe80::22"],
        ..FAMILIES[1]
    };
    for Family { hops, subnets, .. } in FAMILIES.into_iter().chain([link_local]) {
        let mut zone = Zone::default();
        zone.route(subnets[0], hops[0]);
        assert_eq!(zone.classify(hops[0]), Some(NextHop::Node));
        zone.route(subnets[1], hops[0]);
        assert_eq!(zone.classify(hops[0]), Some(NextHop::Gateway));
    }
}

#[test]
fn gateway_role_takes_precedence_over_node_role() {
    for family in FAMILIES {
        let zone = Zone::with_external_gateways(family, ["up", "down"]);
        let nodes = [family.default_gateway, family.hops[0]];
        let next_hops = zone.next_hops(&nodes);
        assert_eq!(
            nodes.map(|hop| next_hops.get(ip(hop))),
            [Some(NextHop::Gateway); 2]
        );
    }
}

//! Tests for next hop classification. Also provides `Zone`, a fixture that other routing tests use
//! to add routes to a recorded node.

use std::{net::IpAddr, sync::Arc};

use neighsteer_ovsdb::{cache::Change, value::Datum};

use super::{
    route_rows::{NODE_SET_NAME, OWNER_TYPE},
    *,
};
use crate::{
    base::time::Millis,
    fixtures::{Recorded, map, number, references, text, texts, uuid},
    model::{
        gateway::{Gateway, Northbound, Role},
        routes::Routing,
        topology::BridgeGroup,
    },
};

/// Test addresses for one IP family.
#[derive(Clone, Copy)]
pub(crate) struct Family {
    pub(crate) hops: [&'static str; 2],
    /// A pod on the default network.
    pub(crate) pod: &'static str,
    /// The pod subnets of two other nodes.
    pub(crate) subnets: [&'static str; 2],
    /// An off-link address outside the cluster.
    pub(crate) remote: &'static str,
    pub(crate) default_gateway: &'static str,
}

pub(crate) const FAMILIES: [Family; 2] = [
    Family {
        hops: ["172.18.0.21", "172.18.0.22"],
        pod: "10.244.0.4",
        subnets: ["10.244.8.0/24", "10.244.9.0/24"],
        remote: "192.0.2.1",
        default_gateway: "172.18.0.1",
    },
    Family {
        hops: ["fd00:172:18::21", "fd00:172:18::22"],
        pod: "fd00:10:244:1::4",
        subnets: ["fd00:10:244:8::/64", "fd00:10:244:9::/64"],
        remote: "2001:db8::1",
        default_gateway: "fd00:172:18::1",
    },
];

/// The BFD status of a next hop that has no session.
const NO_BFD: &str = "";

const NO_NODE_ADDRESSES: &[&str] = &[];

const EXTERNAL_PORT: &str = "rtoe-GR_node-1";

pub(crate) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A recorded node whose default gateway router can be extended with extra rows.
pub(crate) struct Zone {
    pub(crate) group: BridgeGroup,
    rows: Vec<Change>,
}

impl Zone {
    pub(crate) fn new() -> Self {
        Self {
            group: Recorded::VLAN.topology().groups.remove(0),
            rows: Recorded::VLAN.routing_rows().unwrap(),
        }
    }

    pub(crate) fn add(&mut self, table: &str, columns: &[(&str, Datum)]) -> Uuid {
        let names = columns.iter().map(|(name, _)| Arc::from(*name)).collect();
        let values = columns.iter().map(|(_, value)| value.clone()).collect();
        let uuid_offset = 10_000;
        let uuid = uuid(uuid_offset + self.rows.len() as u128);
        self.rows.push(Change {
            table: table.into(),
            uuid,
            old: None,
            new: Some(Row::new(names, values).unwrap()),
        });
        uuid
    }

    /// Adds a row and references it from the router's `column`.
    fn add_to_router(&mut self, column: &str, table: &str, columns: &[(&str, Datum)]) {
        let row_id = self.add(table, columns);
        let router = self
            .rows
            .iter_mut()
            .filter_map(|change| change.new.as_mut())
            .find(|row| row.string("name").as_deref() == Ok("GR_node-1"))
            .unwrap();
        // Rebuild the router row with the new reference appended to `column`.
        let row_ids = [router.uuids(column).unwrap_or_default(), vec![row_id]].concat();
        let (names, values): (Vec<_>, _) = router
            .iter()
            .filter(|(name, _)| *name != column)
            .map(|(name, value)| (Arc::from(name), value.clone()))
            .chain([(column.into(), references(&row_ids))])
            .unzip();
        *router = Row::new(names.into(), values).unwrap();
    }

    fn add_bfd_session(&mut self, hop: &str, status: &str) -> Uuid {
        let port = ("logical_port", text(EXTERNAL_PORT));
        self.add(
            BFD,
            &[port, ("dst_ip", text(hop)), ("status", text(status))],
        )
    }

    /// Adds a route like those imported from BGP.
    pub(crate) fn route(&mut self, prefix: &str, hop: &str) {
        let port = ("output_port", text(EXTERNAL_PORT));
        let columns = [("ip_prefix", text(prefix)), ("nexthop", text(hop)), port];
        self.add_to_router("static_routes", ROUTE, &columns);
    }

    pub(crate) fn route_without_port(&mut self, prefix: &str, hop: &str) {
        let columns = [("ip_prefix", text(prefix)), ("nexthop", text(hop))];
        self.add_to_router("static_routes", ROUTE, &columns);
    }

    /// Builds a zone where the pod uses both next hops as external gateways. `states` holds the BFD
    /// status for each, with [`NO_BFD`] meaning no session.
    pub(crate) fn with_external_gateways(family: Family, states: [&str; 2]) -> Self {
        let mut zone = Self::new();
        for (hop, status) in family.hops.into_iter().zip(states) {
            let session = (status != NO_BFD).then(|| zone.add_bfd_session(hop, status));
            let columns = [
                ("ip_prefix", text(family.pod)),
                ("policy", text("src-ip")),
                ("nexthop", text(hop)),
                ("output_port", text(EXTERNAL_PORT)),
                ("bfd", references(session.as_slice())),
            ];
            zone.add_to_router("static_routes", ROUTE, &columns);
        }
        zone
    }

    /// Adds a policy that reroutes all packets to `hops`, with the given BFD `states`.
    pub(crate) fn reroute(&mut self, hops: &[&str], states: &[&str]) {
        let sessions: Vec<_> = hops
            .iter()
            .zip(states)
            .map(|(hop, status)| self.add_bfd_session(hop, status))
            .collect();
        let columns = [
            ("priority", number(10)),
            ("match", text("ip")),
            ("action", text("reroute")),
            ("nexthops", texts(hops)),
            ("bfd_sessions", references(&sessions)),
        ];
        self.add_to_router("policies", POLICY, &columns);
    }

    pub(crate) fn northbound(&self) -> Northbound {
        let mut northbound = Northbound::default();
        for change in &self.rows {
            northbound.insert(&change.table, change.uuid, change.new.as_ref().unwrap());
        }
        northbound
    }

    pub(crate) fn routing(&self) -> Routing {
        let mut routing = Routing::default();
        routing.apply(&self.rows);
        routing
    }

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
    let zone = Zone::new();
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
            let mut by_policy = Zone::new();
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
            let mut zone = Zone::new();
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
        let mut zone = Zone::new();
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

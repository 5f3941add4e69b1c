//! Tests which static bindings result from Node and UplinkState objects.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;

use super::{Harness, MAC_A, MAC_B};
use crate::{
    fixtures::{Network, Node as NodeFixture},
    mirroring::statics::{
        BridgeBindings, OwnNode, Settings, Strategy, WantedBinding, WantedBindings, Warning,
        targets, wanted as wanted_bindings,
    },
    model::{
        masquerade::Masquerade,
        nodes::{Gateway, Inventory, Node, Problem, UplinkState},
        topology::local_routers,
    },
};

fn ips(addresses: &[&str]) -> BTreeSet<IpAddr> {
    addresses
        .iter()
        .map(|address| address.parse().unwrap())
        .collect()
}

fn ip(address: &str) -> IpAddr {
    address.parse().unwrap()
}

fn node(addresses: &[&str], mac: Result<Mac, Problem>) -> Node {
    Node {
        chassis: None,
        internal_ips: ips(addresses),
        gateway: mac.map(|mac| Gateway {
            mac,
            networks: Vec::new(),
        }),
        next_hops: BTreeSet::new(),
        dpu_host: None,
        masquerade: Vec::new(),
        problems: Vec::new(),
    }
}

fn uplink(uplink: &str, node: &str, bridge: &str, address: &str, mac: Mac) -> UplinkState {
    UplinkState {
        uplink: uplink.into(),
        node: node.into(),
        bridge: Some(bridge.into()),
        mac: Ok(mac),
        addresses: vec![address.parse().unwrap()],
        next_hops: ips(&["10.9.0.1"]),
        problems: Vec::new(),
    }
}

/// Builds an inventory of this node and `others`.
fn inventory(others: impl IntoIterator<Item = (&'static str, Node)>) -> Inventory {
    let own = Node {
        chassis: Some("chassis-1".into()),
        next_hops: ips(&["172.18.0.1", "fd00::1"]),
        ..node(&["172.18.0.3", "fd00::3"], Ok(MAC_A))
    };
    let others = others
        .into_iter()
        .map(|(name, node)| (Arc::from(name), node));
    Inventory {
        nodes: others.chain([("node-1".into(), own)]).collect(),
        ..Inventory::default()
    }
}

/// The local node with two followers and unmodified networks.
fn default_fixture() -> NodeFixture {
    let leave_unchanged = |_: &mut Network| {};
    fixture_with(leave_unchanged)
}

/// The local node with two followers, after `change` has been applied to its default network.
fn fixture_with(change: impl Fn(&mut Network)) -> NodeFixture {
    let secondary_networks = [];
    NodeFixture::with_two_followers(change, secondary_networks)
}

fn plan_for_node(fixture: &NodeFixture, inventory: &Inventory) -> WantedBindings {
    let own = OwnNode {
        name: None,
        masquerade: &Masquerade::default(),
    };
    wanted_bindings(
        Some(inventory),
        &local_routers(&fixture.rows()),
        &fixture.topology(),
        own,
    )
    .unwrap()
}

/// Returns the bindings for `breth0` on the default fixture, and any warnings.
fn plan(inventory: &Inventory) -> (BridgeBindings, BTreeSet<Warning>) {
    let mut wanted = plan_for_node(&default_fixture(), inventory);
    (wanted.bridges.remove("breth0").unwrap(), wanted.warnings)
}

fn format_bindings(bindings: &BridgeBindings) -> Vec<String> {
    bindings
        .bindings
        .iter()
        .map(|(ip, wanted)| match wanted {
            WantedBinding::Binding(mac) => format!("{ip} {mac}"),
            WantedBinding::Keep => format!("{ip} keep"),
        })
        .collect()
}

#[test]
fn only_node_addresses_on_local_subnets_are_bound() {
    let (bindings, warnings) = plan(&inventory([
        ("node-2", node(&["172.18.0.4", "fd00::4"], Ok(MAC_A))),
        (
            "node-3",
            node(
                &["172.18.0.5", "10.0.0.5", "fd01::5", "172.19.0.5"],
                Ok(MAC_B),
            ),
        ),
    ]));
    let expected = [
        "172.18.0.4 02:00:00:00:00:0a",
        "172.18.0.5 02:00:00:00:00:0b",
        "fd00::4 02:00:00:00:00:0a",
    ];
    assert_eq!(format_bindings(&bindings), expected);
    assert_eq!(bindings.row_count(), 3);
    assert_eq!(warnings, BTreeSet::new());

    // Addresses without a static row can only reach followers through the mirror.
    let unmirrored = [
        "172.18.0.3",
        "172.18.0.4",
        "172.18.0.5",
        "fd00::3",
        "fd00::4",
    ];
    assert_eq!(
        bindings.unmirrored_addresses(Strategy::Static),
        ips(&unmirrored)
    );

    // Without static bindings, only the local node's addresses are excluded.
    assert_eq!(
        bindings.unmirrored_addresses(Strategy::Asked),
        bindings.own_addresses
    );
}

#[test]
fn next_hop_is_never_bound_as_node_ip() {
    let next_hop_claim = node(&["172.18.0.1", "172.18.0.4", "fd00::1"], Ok(MAC_B));
    let (bindings, warnings) = plan(&inventory([("node-2", next_hop_claim)]));
    assert_eq!(format_bindings(&bindings), ["172.18.0.4 02:00:00:00:00:0b"]);
    let kinds: Vec<_> = warnings.iter().map(Warning::kind).collect();
    assert_eq!(kinds, ["next_hop"; 2]);
    let message = warnings.first().unwrap().to_string();
    assert!(message.starts_with("node node-2 has 172.18.0.1, which is a next hop"));
    assert!(
        !bindings
            .unmirrored_addresses(Strategy::Static)
            .contains(&ip("172.18.0.1"))
    );
}

#[test]
fn impostor_node_cannot_hide_local_next_hops() {
    let impostor = Node {
        chassis: Some("chassis-1".into()),
        ..node(&["172.18.0.9"], Ok(MAC_B))
    };
    let next_hop_claim = node(&["172.18.0.1"], Ok(MAC_B));
    let (bindings, _) = plan(&inventory([
        ("a-node", impostor),
        ("node-2", next_hop_claim),
    ]));
    assert!(!bindings.bindings.contains_key(&ip("172.18.0.1")));
}

#[test]
fn rejected_addresses_are_still_mirrored() {
    let add_masquerade_subnet =
        |network: &mut Network| network.addresses.push("169.254.0.1/17".to_owned());
    let refused = ["172.18.0.1", "172.18.0.4", "172.18.255.255", "169.254.0.9"];
    let wanted = plan_for_node(
        &fixture_with(add_masquerade_subnet),
        &inventory([
            ("node-2", node(&refused, Ok(MAC_A))),
            ("node-3", node(&["172.18.0.4"], Ok(MAC_B))),
        ]),
    );
    let kinds: BTreeSet<_> = wanted.warnings.iter().map(Warning::kind).collect();
    let expected_kinds = ["conflict", "in_masquerade", "next_hop", "unusable"];
    assert_eq!(kinds, expected_kinds.into());
    let bindings = &wanted.bridges["breth0"];
    assert_eq!(bindings.row_count(), 0);
    assert!(
        bindings
            .unmirrored_addresses(Strategy::Static)
            .is_disjoint(&ips(&refused))
    );
}

#[test]
fn single_stack_group_binds_only_its_ip_family() {
    let only_v4 = |network: &mut Network| network.addresses = vec!["172.18.0.3/16".to_owned()];
    let fixture = fixture_with(only_v4);
    let inventory = inventory([("node-2", node(&["172.18.0.4", "fd00::4"], Ok(MAC_A)))]);
    let wanted = plan_for_node(&fixture, &inventory);
    assert_eq!(
        format_bindings(&wanted.bridges["breth0"]),
        ["172.18.0.4 02:00:00:00:00:0a"]
    );
}

#[test]
fn node_without_mac_warns_but_does_not_block_others() {
    let missing = Problem::Missing("k8s.ovn.org/l3-gateway-config");
    let unusable = Problem::UnusableMac(Mac::BROADCAST);
    let mut managed = node(&["172.18.0.4"], Err(missing.clone()));
    managed.chassis = Some("chassis-2".into());
    let (bindings, warnings) = plan(&inventory([
        ("node-2", managed),
        ("windows", node(&[], Err(missing.clone()))),
        ("node-3", node(&["172.18.0.5"], Err(unusable.clone()))),
        ("node-4", node(&["172.18.0.6"], Ok(MAC_A))),
    ]));
    assert_eq!(
        format_bindings(&bindings),
        [
            "172.18.0.4 keep",
            "172.18.0.5 keep",
            "172.18.0.6 02:00:00:00:00:0a"
        ]
    );
    let without_mac = ips(&["172.18.0.4", "172.18.0.5"]);
    assert!(
        bindings
            .unmirrored_addresses(Strategy::Static)
            .is_disjoint(&without_mac)
    );
    let no_mac_warning = |node: &str, problem| Warning::NodeUntold {
        node: node.into(),
        problem,
    };
    assert_eq!(
        warnings,
        BTreeSet::from([
            no_mac_warning("node-2", missing),
            no_mac_warning("node-3", unusable)
        ])
    );
    let kinds: Vec<_> = warnings.iter().map(Warning::kind).collect();
    assert_eq!(kinds, ["node_untold"; 2]);
}

#[test]
fn conflicting_macs_leave_binding_unchanged() {
    let (bindings, warnings) = plan(&inventory([
        ("node-2", node(&["172.18.0.4", "172.18.0.5"], Ok(MAC_A))),
        ("node-3", node(&["172.18.0.4"], Ok(MAC_B))),
        ("node-4", node(&["172.18.0.5"], Ok(MAC_A))),
    ]));
    assert_eq!(
        format_bindings(&bindings),
        ["172.18.0.4 keep", "172.18.0.5 02:00:00:00:00:0a"]
    );
    let conflict = warnings.first().unwrap().to_string();
    assert_eq!(
        conflict,
        "nodes node-2, node-3 report different MACs for 172.18.0.4; existing bindings are unchanged"
    );
}

#[test]
fn local_addresses_are_never_bound() {
    let (bindings, _) = plan(&inventory([(
        "node-2",
        node(&["172.18.0.3", "fd00::3"], Ok(MAC_B)),
    )]));
    assert_eq!(format_bindings(&bindings), Vec::<String>::new());
}

#[test]
fn node_without_gateway_is_ordinary_neighbour() {
    let disabled = node(&["172.18.0.4"], Err(Problem::GatewayDisabled));
    let (bindings, warnings) = plan(&inventory([("node-2", disabled)]));
    assert_eq!(format_bindings(&bindings), Vec::<String>::new());
    assert!(
        !bindings
            .unmirrored_addresses(Strategy::Static)
            .contains(&ip("172.18.0.4"))
    );
    assert_eq!(warnings, BTreeSet::new());
}

#[test]
fn masquerade_address_warns_and_is_not_bound() {
    let masquerade_claim = node(&["169.254.0.9", "172.18.0.4"], Ok(MAC_A));
    let add_masquerade_subnet =
        |network: &mut Network| network.addresses.push("169.254.0.1/17".to_owned());
    let wanted = plan_for_node(
        &fixture_with(add_masquerade_subnet),
        &inventory([("node-2", masquerade_claim)]),
    );
    assert_eq!(
        format_bindings(&wanted.bridges["breth0"]),
        ["172.18.0.4 02:00:00:00:00:0a"]
    );
    assert_eq!(wanted.warnings.first().unwrap().kind(), "in_masquerade");
}

#[test]
fn missing_or_empty_inventory_means_nodes_are_unknown() {
    let fixture = default_fixture();
    let own = OwnNode {
        name: None,
        masquerade: &Masquerade::default(),
    };
    let plan = |inventory: Option<&Inventory>| {
        wanted_bindings(
            inventory,
            &local_routers(&fixture.rows()),
            &fixture.topology(),
            own,
        )
    };
    assert_eq!(plan(None), None);
    assert_eq!(plan(Some(&Inventory::default())), None);
}

#[test]
fn unreadable_node_does_not_affect_other_rows() {
    let mut broken = node(&[], Ok(MAC_A));
    let unreadable = Problem::Unreadable {
        what: "status.addresses",
        problem: "x".to_owned(),
    };
    broken.problems.push(unreadable);
    let fixture = default_fixture();
    let mut harness = Harness::new(Settings::default());
    let remembered_ports = BTreeSet::new();
    harness.set_targets(targets(
        &local_routers(&fixture.rows()),
        &fixture.rows(),
        &fixture.topology(),
        &remembered_ports,
    ));
    harness.machine.on_synced(harness.now);
    let departing_node = ("node-3", node(&["172.18.0.5"], Ok(MAC_B)));
    let blue_port = "rtoe-GR_blue_node-1";
    for (others, expected_mac) in [(vec![departing_node], Some(MAC_B)), (vec![], None)] {
        let others = others.into_iter().chain([("node-2", broken.clone())]);
        let wanted = plan_for_node(&fixture, &inventory(others));
        assert_eq!(wanted.warnings.first().unwrap().kind(), "node_problem");
        harness.set_wanted(Some(wanted));
        harness.advance_ms(5_000);
        assert_eq!(harness.mac(blue_port, "172.18.0.5"), expected_mac);
    }
}

#[test]
fn local_node_is_identified_by_chassis_then_name() {
    let fixture = default_fixture();
    let mut without_chassis = inventory([("node-2", node(&["172.18.0.4"], Ok(MAC_B)))]);
    for node in without_chassis.nodes.values_mut() {
        node.chassis = None;
        node.internal_ips.insert("172.18.0.77".parse().unwrap());
    }
    let masquerade = Masquerade::default();
    let plan = |inventory: &Inventory, name| {
        let own = OwnNode {
            name,
            masquerade: &masquerade,
        };
        wanted_bindings(
            Some(inventory),
            &local_routers(&fixture.rows()),
            &fixture.topology(),
            own,
        )
        .unwrap()
    };
    let by_name = plan(&without_chassis, Some("node-1"));

    // An address that the local node reports but its routers lack is treated as a conflict, rather
    // than taken from the other node.
    assert_eq!(
        format_bindings(&by_name.bridges["breth0"]),
        ["172.18.0.4 02:00:00:00:00:0b", "172.18.0.77 keep"]
    );
    let kinds = by_name.warnings.iter().map(Warning::kind);
    assert_eq!(kinds.collect::<Vec<_>>(), ["conflict"]);
    let unknown = plan(&without_chassis, Some("node-9"));
    assert!(unknown.warnings.contains(&Warning::OwnNodeUnknown));

    // The local addresses on the bridge can still be derived from the routers.
    let bound = format_bindings(&unknown.bridges["breth0"]);
    assert!(
        !bound.iter().any(|line| line.starts_with("172.18.0.3 ")),
        "{bound:?}"
    );

    // The chassis takes precedence over another node's name.
    let with_chassis = inventory([("node-2", node(&["172.18.0.4"], Ok(MAC_B)))]);
    let by_chassis = plan(&with_chassis, Some("node-2"));
    assert_eq!(
        format_bindings(&by_chassis.bridges["breth0"]),
        ["172.18.0.4 02:00:00:00:00:0b"]
    );
}

fn uplink_fixture() -> NodeFixture {
    let mut fixture = default_fixture();
    fixture.add_bridge("brup", "eth1", &[]);
    for (name, ofport) in [("amber", 5), ("navy", 6)] {
        let mut network = Network::user_defined(name, ofport).on_uplink("brup");
        network.physical = name.to_owned();
        network.addresses = vec!["10.9.0.3/24".to_owned(), "169.254.0.12/32".to_owned()];
        fixture.add_network(&network);
        fixture.add_bridge_mapping(name, "brup");
    }
    fixture
}

#[test]
fn uplink_addresses_come_from_matching_uplink_states() {
    let mut inventory = inventory([("node-2", node(&["172.18.0.4"], Ok(MAC_A)))]);
    // Only "b" is bound: "a" is the local node, "c" is on another uplink, "d" is on another subnet
    // and "e" claims the next hop.
    for (object, state) in [
        ("a", uplink("red", "node-1", "brup", "10.9.0.3/24", MAC_A)),
        (
            "b",
            uplink("red", "node-2", "anything", "10.9.0.4/24", MAC_B),
        ),
        ("c", uplink("other", "node-2", "brup", "10.9.0.5/24", MAC_B)),
        ("d", uplink("red", "node-3", "brup", "10.8.0.4/24", MAC_B)),
        ("e", uplink("red", "node-4", "brup", "10.9.0.1/24", MAC_B)),
    ] {
        inventory.uplinks.insert(object.into(), state);
    }
    let wanted = plan_for_node(&uplink_fixture(), &inventory);
    assert_eq!(
        format_bindings(&wanted.bridges["brup"]),
        ["10.9.0.4 02:00:00:00:00:0b"]
    );
    assert_eq!(
        format_bindings(&wanted.bridges["breth0"]),
        ["172.18.0.4 02:00:00:00:00:0a"]
    );
    let next_hop_claim = Warning::NextHop {
        ip: ip("10.9.0.1"),
        node: "node-4".into(),
    };
    assert_eq!(wanted.warnings, BTreeSet::from([next_hop_claim]));

    // The routers' masquerade addresses are not included.
    let unmirrored = ips(&["10.9.0.3", "10.9.0.4"]);
    assert_eq!(
        wanted.bridges["brup"].unmirrored_addresses(Strategy::Static),
        unmirrored
    );
}

#[test]
fn unknown_or_ambiguous_uplink_is_skipped() {
    let cases = [
        (0, vec![]),
        (
            0,
            vec![("a", uplink("red", "node-2", "brup", "10.9.0.4/24", MAC_B))],
        ),
        (
            2,
            vec![
                ("a", uplink("red", "node-1", "brup", "10.9.0.3/24", MAC_A)),
                ("b", uplink("blue", "node-1", "brup", "10.9.0.3/24", MAC_A)),
            ],
        ),
    ];
    // `count` is how many of the local node's UplinkStates name the bridge. It has to be one.
    for (count, states) in cases {
        let mut inventory = inventory([]);
        inventory.uplinks.extend(
            states
                .into_iter()
                .map(|(object, state)| (object.into(), state)),
        );
        let wanted = plan_for_node(&uplink_fixture(), &inventory);
        assert!(!wanted.bridges.contains_key("brup"));
        let bridge = "brup".into();
        assert_eq!(
            wanted.warnings,
            BTreeSet::from([Warning::UplinkUnknown { bridge, count }])
        );
    }
}

#[test]
fn bindings_do_not_depend_on_ovs_port_numbers() {
    let inventory = inventory([("node-2", node(&["172.18.0.4", "fd00::4"], Ok(MAC_A)))]);
    let with_ofport = |ofport| {
        let mut network = Network::default_network();
        network.ofport = ofport;
        let mut fixture = NodeFixture::new(&[network]);
        let mut blue = Network::user_defined("blue", 3);
        blue.ofport = ofport;
        fixture.add_network(&blue);
        fixture
    };
    let running = with_ofport(2);
    let restarting = with_ofport(-1);
    assert!(restarting.topology().groups.is_empty());
    assert_eq!(
        format_bindings(&plan_for_node(&running, &inventory).bridges["breth0"]),
        format_bindings(&plan_for_node(&restarting, &inventory).bridges["breth0"])
    );
}

#[test]
fn old_binding_is_kept_until_new_one_is_valid() {
    let fixture = default_fixture();
    let remembered_ports = BTreeSet::new();
    let targets = targets(
        &local_routers(&fixture.rows()),
        &fixture.rows(),
        &fixture.topology(),
        &remembered_ports,
    );
    let mut harness = Harness::new(Settings::default());
    harness.set_targets(targets);
    harness.machine.on_synced(harness.now);
    let blue_port = "rtoe-GR_blue_node-1";
    let unusable = || Err(Problem::UnusableMac(Mac::BROADCAST));
    // node-2 reports `mac`. If there is a `rival_mac`, node-3 claims the same address with it.
    for (mac, rival_mac, expected_mac) in [
        (Ok(MAC_A), None, MAC_A),
        (unusable(), None, MAC_A),
        (Ok(MAC_B), Some(Ok(MAC_A)), MAC_A),
        (Ok(MAC_B), Some(unusable()), MAC_A),
        (Ok(MAC_B), None, MAC_B),
    ] {
        let mut others = vec![("node-2", node(&["172.18.0.4"], mac))];
        if let Some(mac) = rival_mac {
            others.push(("node-3", node(&["172.18.0.4"], mac)));
        }
        let inventory = inventory(others);
        harness.set_wanted(Some(plan_for_node(&fixture, &inventory)));
        harness.advance_ms(5_000);
        assert_eq!(harness.mac(blue_port, "172.18.0.4"), Some(expected_mac));
    }
    harness.set_wanted(Some(plan_for_node(&fixture, &inventory([]))));
    harness.advance_ms(5_000);
    assert_eq!(harness.mac(blue_port, "172.18.0.4"), None);
}

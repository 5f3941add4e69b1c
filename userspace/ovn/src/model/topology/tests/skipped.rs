//! Tests that unusable routers, ports and bridges are skipped with the right reason.

use neighsteer_ovsdb::value::Datum;

use crate::{
    fixtures::{Network, Node, map, number, text},
    model::{rows::monitored::Table, topology::Topology},
};

const NO_EXTRA_PORTS: &[(&str, &str)] = &[];
const NO_EXTERNAL_IDS: &[(&str, &str)] = &[];
const NO_VLAN: i64 = 0;

fn skipped(topology: &Topology) -> Vec<String> {
    topology.skipped.iter().map(ToString::to_string).collect()
}

/// Applies `change` to a healthy node, checks that its group is intact, and returns the skip
/// reasons.
fn skipped_after(change: impl Fn(&mut Node)) -> Vec<String> {
    let mut node = Node::new(&[Network::default_network(), Network::user_defined("good", 3)]);
    change(&mut node);
    let topology = node.topology();
    let group = topology.group("breth0").unwrap();
    assert_eq!(&*group.source.name, "GR_node-1");
    assert_eq!(group.followers.len(), 1, "{:?}", group.followers);
    skipped(&topology)
}

#[test]
fn router_on_other_chassis_is_skipped() {
    let mut network = Network::user_defined("blue", 4);
    network.chassis = "chassis-2".to_owned();
    assert_eq!(
        skipped_after(|node| node.add_network(&network))[0],
        "GR_blue_node-1: it is pinned to chassis chassis-2"
    );
}

#[test]
fn secondary_network_router_is_skipped() {
    let mut network = Network::user_defined("blue", 4);
    network.role = "secondary".to_owned();
    assert_eq!(
        skipped_after(|node| node.add_network(&network))[0],
        "GR_blue_node-1: its network has the role \"secondary\": only primary networks have \
         gateway routers"
    );
}

#[test]
fn non_gateway_routers_are_skipped() {
    let with_router = |name: &'static str, options: &'static [(&str, &str)]| {
        skipped_after(move |node| {
            node.add(
                Table::LogicalRouter,
                &[("name", text(name)), ("options", map(options))],
            );
        })
    };
    assert_eq!(with_router("ovn_cluster_router", &[]), Vec::<String>::new());
    assert_eq!(
        with_router("some_router", &[("chassis", "chassis-1")]),
        ["some_router: it is on this chassis, but its name does not begin with GR_"]
    );
    assert_eq!(
        with_router("GR_x", &[("chassis", "chassis-1")]),
        ["GR_x: it has no external port rtoe-GR_x"]
    );
}

#[test]
fn router_with_misconfigured_external_switch_is_skipped() {
    let network = Network::user_defined("blue", 4);
    assert_eq!(
        skipped_after(|node| node.add_external_side(&network, "ext_blue", &[])),
        ["GR_blue_node-1: its external switch ext_blue has no localnet port"]
    );
    assert_eq!(
        skipped_after(|node| {
            let localnets = [
                node.add_localnet_port("one", "physnet", NO_VLAN),
                node.add_localnet_port("two", "physnet", NO_VLAN),
            ];
            node.add_external_side(&network, "ext_blue", &localnets);
        }),
        ["GR_blue_node-1: its external switch ext_blue has 2 localnet ports instead of one"]
    );
    assert_eq!(
        skipped_after(|node| {
            let localnet = node.add_localnet_port("one", "elsewhere", NO_VLAN);
            node.add_external_side(&network, "ext_blue", &[localnet]);
        }),
        ["GR_blue_node-1: ovn-bridge-mappings has no bridge for the physical network elsewhere"]
    );
    assert_eq!(
        skipped_after(|node| {
            node.add_bridge_mapping("elsewhere", "br-none");
            let localnet = node.add_localnet_port("one", "elsewhere", NO_VLAN);
            node.add_external_side(&network, "ext_blue", &[localnet]);
        }),
        ["GR_blue_node-1: the bridge br-none in ovn-bridge-mappings does not exist"]
    );
}

#[test]
fn router_without_usable_patch_port_is_skipped() {
    let network = Network::user_defined("blue", 4);
    let with_patch_ports = |ofports: &[Datum]| {
        skipped_after(|node| {
            let localnet = node.add_localnet_port("one", "physnet", NO_VLAN);
            node.add_external_side(&network, "ext_blue", &[localnet]);
            for ofport in ofports {
                node.add_patch_port("breth0", "one", ofport.clone());
            }
        })
    };
    assert_eq!(
        with_patch_ports(&[]),
        ["GR_blue_node-1: bridge breth0 has no patch port for the localnet port one"]
    );
    let not_assigned_yet = Datum::Set(Vec::new());
    let creation_failed = number(-1);
    for ofport in [not_assigned_yet, creation_failed] {
        assert_eq!(
            with_patch_ports(&[ofport]),
            ["GR_blue_node-1: port patch-one-to-br-int has no OpenFlow number (yet)"]
        );
    }
}

#[test]
fn duplicate_patch_ports_are_rejected() {
    let network = Network::user_defined("blue", 4);
    assert_eq!(
        skipped_after(|node| {
            let localnet = node.add_localnet_port("one", "physnet", NO_VLAN);
            node.add_external_side(&network, "ext_blue", &[localnet]);
            for name in ["first", "second"] {
                let external_ids = [("ovn-localnet-port", "one")];
                node.add_port("breth0", name, "patch", number(4), &external_ids);
            }
        }),
        ["GR_blue_node-1: bridge breth0 has 2 ports for the localnet port one"]
    );
}

#[test]
fn second_router_on_shared_patch_port_is_skipped() {
    let first = Network::user_defined("aqua", 4);
    let mut second = Network::user_defined("blue", 4);
    second.ofport = 5;
    let mut node = Node::new(&[Network::default_network()]);
    let localnet = node.add_localnet_port("one", "physnet", NO_VLAN);
    node.add_external_side(&first, "ext_one", &[localnet]);
    node.add_external_side(&second, "ext_two", &[localnet]);
    node.add_patch_port("breth0", "one", number(4));
    let topology = node.topology();
    assert_eq!(topology.groups[0].followers.len(), 1);
    assert_eq!(
        skipped(&topology),
        ["GR_blue_node-1: router GR_aqua_node-1 uses the same patch port"]
    );
}

#[test]
fn orphaned_or_unnumbered_patch_port_is_reported() {
    assert_eq!(
        skipped_after(|node| node.add_patch_port("breth0", "gone", number(9))),
        [
            "patch-gone-to-br-int: it is the patch port of gone, which belongs to neither a \
             gateway router nor a secondary localnet network"
        ]
    );
    assert_eq!(
        skipped_after(|node| node.add_secondary_localnet("vlan7", "breth0", None)),
        ["patch-vlan7_ovn_localnet_port-to-br-int: port \
             patch-vlan7_ovn_localnet_port-to-br-int has no OpenFlow number (yet)"]
    );
}

#[test]
fn secondary_localnet_on_uplink_bridge_is_skipped() {
    let reasons = skipped_after(|node| {
        node.add_bridge("br-up", "ens7", NO_EXTERNAL_IDS);
        node.add_bridge_mapping("net-br-up", "br-up");
        node.add_network(&Network::user_defined("coral", 6).on_uplink("br-up"));
        node.add_secondary_localnet("vlan7", "br-up", Some(8));
    });
    assert_eq!(
        reasons,
        [
            "patch-vlan7_ovn_localnet_port-to-br-int: it belongs to a secondary localnet network, \
             but br-up is not the default network's bridge"
        ]
    );
}

#[test]
fn router_on_different_vlan_is_skipped() {
    let mut network = Network::user_defined("blue", 4);
    network.vlan = 7;
    assert_eq!(
        skipped_after(|node| node.add_network(&network)),
        ["GR_blue_node-1: it uses VLAN 7, but its bridge's source uses no VLAN"]
    );
}

#[test]
fn invalid_address_is_skipped() {
    let mut network = Network::default_network();
    network.addresses = vec!["172.18.0.3/16".to_owned(), "172.18.0.300/16".to_owned()];
    let topology = Node::new(&[network]).topology();
    assert_eq!(topology.groups[0].node_addresses.len(), 1);
    assert_eq!(
        skipped(&topology),
        ["rtoe-GR_node-1: its address \"172.18.0.300/16\" cannot be parsed"]
    );
}

#[test]
fn invalid_bridge_mapping_is_skipped() {
    assert_eq!(
        skipped_after(|node| {
            node.add_bridge_mapping("", "br-x");
            node.add_bridge_mapping("physnet", "br-second");
        }),
        ["ovn-bridge-mappings: \":br-x\" in ovn-bridge-mappings should be network:bridge"]
    );
}

#[test]
fn bridge_with_missing_or_ambiguous_uplink_is_skipped() {
    let skipped_with = |ports: &[(&str, &str)], external_ids: &[(&str, &str)]| {
        let mut node = Node::default();
        node.add_bridge_mapping("physnet", "breth0");
        node.add_bridge("breth0", "not-system", external_ids);
        // Turn the port that `add_bridge` created into a tunnel, so that it cannot be the uplink.
        for (table, _, row) in &mut node.rows {
            if *table == Table::Interface && row.string("name").unwrap().as_ref() == "not-system" {
                let columns = [("name", text("not-system")), ("type", text("vxlan"))];
                *row = crate::fixtures::row(Table::Interface, &columns);
            }
        }
        for (name, kind) in ports {
            node.add_port("breth0", name, kind, number(11), NO_EXTERNAL_IDS);
        }
        node.add_network(&Network::default_network());
        let topology = node.topology();
        assert_eq!(topology.groups, []);
        skipped(&topology)
    };
    assert_eq!(
        skipped_with(NO_EXTRA_PORTS, NO_EXTERNAL_IDS),
        [
            "breth0: it has no uplink: set one in external_ids:bridge-uplink, or add one port of \
             type system"
        ]
    );
    assert_eq!(
        skipped_with(&[("ens8", ""), ("ens7", "system")], NO_EXTERNAL_IDS),
        ["breth0: its uplink is one of ens7, ens8: specify which in external_ids:bridge-uplink"]
    );
    assert_eq!(
        skipped_with(&[("ens8", "")], &[("bridge-uplink", "ens9")]),
        ["breth0: external_ids:bridge-uplink names ens9, which is not a port of this bridge"]
    );
    assert_eq!(
        skipped_with(&[("to-phy", "patch")], &[("bridge-uplink", "to-phy")]),
        ["breth0: its uplink to-phy is a patch port whose options:peer is not on another bridge"]
    );
    for name in ["patch-breth0_node-1-to-br-int", "breth0"] {
        let reasons = skipped_with(NO_EXTRA_PORTS, &[("bridge-uplink", name)]);
        let reason = format!("breth0: external_ids:bridge-uplink names {name}, which is a patch");
        assert!(
            matches!(&reasons[..], [only] if only.starts_with(&reason)),
            "{reasons:?}"
        );
    }
}

#[test]
fn missing_chassis_name_yields_empty_topology() {
    let topology = crate::model::topology::build(
        &crate::model::rows::Rows::default(),
        &crate::model::topology::Incumbents::new(),
    );
    assert_eq!(topology.groups, []);
    assert_eq!(
        skipped(&topology),
        ["Open_vSwitch: external_ids:system-id is not set: ovn-controller has no chassis name"]
    );
}

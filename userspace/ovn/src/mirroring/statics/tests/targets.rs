//! Tests how router ports are classified into treatments, based on the contents of the OVN and OVS
//! databases. A [`Treatment`] says whether a port's static bindings are written, kept or deleted.
//! A `Held` port keeps its rows but gets no new ones. A `Leaving` port is no longer a follower, so
//! its rows are deleted.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    fixtures::{self, Network, Node},
    mirroring::statics::{Treatment, targets},
    model::{
        rows::{DatapathBinding, Rows, monitored::Table},
        topology::{Incumbents, build, local_routers},
    },
};

/// Formats each target as `name bridge treatment`, with the `rtoe-GR_` prefix stripped.
/// `remembered` lists the ports that the agent managed earlier, which may still have rows.
fn treatments_with_remembered(rows: &Rows, remembered: &[&str]) -> Vec<String> {
    let remembered: BTreeSet<Arc<str>> = remembered.iter().map(|name| (*name).into()).collect();
    let topology = build(rows, &Incumbents::new());
    let targets = targets(&local_routers(rows), rows, &topology, &remembered).into_iter();
    targets
        .map(|target| {
            let router_port = rows
                .router_ports
                .iter()
                .find(|(_, row)| row.name == target.port);
            assert_eq!(target.port_row, router_port.map(|(uuid, _)| *uuid));
            let bridge = target.bridge.as_deref().unwrap_or("-");
            let name = target.port.trim_start_matches("rtoe-GR_").to_owned();
            format!("{name} {bridge} {:?}", target.treatment)
        })
        .collect()
}

/// Formats the targets for an agent that has not managed any ports before.
fn treatments(rows: &Rows) -> Vec<String> {
    treatments_with_remembered(rows, &[])
}

fn two_networks() -> [Network; 2] {
    [Network::default_network(), Network::user_defined("blue", 3)]
}

#[test]
fn default_router_is_source_and_others_are_followers() {
    let leave_unchanged = |_: &mut Network| {};
    let secondary_networks = [];
    let node = Node::with_two_followers(leave_unchanged, secondary_networks);
    assert_eq!(
        treatments(&node.rows()),
        [
            "blue_node-1 breth0 Follower",
            "green_node-1 breth0 Follower",
            "node-1 breth0 DefaultSource"
        ]
    );
}

#[test]
fn uplink_has_its_own_source() {
    let mut node = Node::new(&[]);
    node.add_bridge("brup", "eth1", &[]);
    for (name, ofport) in [("amber", 5), ("navy", 6)] {
        let mut network = Network::user_defined(name, ofport).on_uplink("brup");
        network.physical = name.to_owned();
        node.add_bridge_mapping(name, "brup");
        node.add_network(&network);
    }
    assert_eq!(
        treatments(&node.rows()),
        [
            "amber_node-1 brup UplinkSource",
            "navy_node-1 brup Follower"
        ]
    );
}

#[test]
fn router_with_incomplete_ovs_state_is_held() {
    let [default, blue] = two_networks();

    // The OpenFlow port number is unassigned, as during an ovs-vswitchd restart.
    let unnumbered = Node::new(&[
        default.clone(),
        Network {
            ofport: -1,
            ..blue.clone()
        },
    ]);
    assert_eq!(treatments(&unnumbered.rows())[0], "blue_node-1 breth0 Held");

    // None of the routers has a port number.
    let restarting = Node::new(&[
        Network {
            ofport: -1,
            ..default.clone()
        },
        Network {
            ofport: -1,
            ..blue.clone()
        },
    ]);
    assert_eq!(
        treatments(&restarting.rows()),
        ["blue_node-1 breth0 Held", "node-1 breth0 DefaultSource"]
    );

    // The bridge mapping is missing.
    let unmapped = Node::new(&[
        default.clone(),
        Network {
            physical: "other".to_owned(),
            ..blue.clone()
        },
    ]);
    assert_eq!(treatments(&unmapped.rows())[0], "blue_node-1 - Held");

    // The patch port is missing.
    let mut unpatched = Node::new(std::slice::from_ref(&default));
    let untagged = 0;
    let localnet = unpatched.add_localnet_port("breth0_blue_node-1", "physnet", untagged);
    unpatched.add_external_side(&blue, "ext_blue_node-1", &[localnet]);
    assert_eq!(treatments(&unpatched.rows())[0], "blue_node-1 breth0 Held");

    // The uplink is missing.
    let mut no_uplink = Node::default();
    no_uplink.add_bridge_mapping("physnet", "breth0");
    no_uplink.add_bridge("breth0", "eth0", &[("bridge-uplink", "eth9")]);
    for network in two_networks() {
        no_uplink.add_network(&network);
    }
    assert_eq!(treatments(&no_uplink.rows())[0], "blue_node-1 breth0 Held");

    // Only the default router lacks a port number. The follower itself is fine.
    let no_default_port = Node::new(&[
        Network {
            ofport: -1,
            ..default
        },
        blue,
    ]);
    assert_eq!(
        treatments(&no_default_port.rows())[0],
        "blue_node-1 breth0 Held"
    );
}

#[test]
fn router_without_datapath_is_held() {
    let mut rows = Node::new(&two_networks()).rows();
    rows.port_bindings.clear();
    assert_eq!(treatments(&rows)[0], "blue_node-1 breth0 Held");
}

#[test]
fn recreated_router_waits_for_new_datapath() {
    let mut rows = Node::new(&two_networks()).rows();
    let router_uuid = |rows: &Rows, name: &str| {
        let mut routers = rows.routers.iter();
        *routers.find(|(_, row)| &*row.name == name).unwrap().0
    };
    let blue = router_uuid(&rows, "GR_blue_node-1");
    let port = "rtoe-GR_blue_node-1";
    let port_binding = rows
        .port_bindings
        .values()
        .find(|binding| &*binding.logical_port == port)
        .unwrap();
    let datapath = port_binding.datapath;
    let datapath_for = |router| DatapathBinding {
        router: Some(router),
    };
    let has_datapath = |rows: &Rows| {
        let topology = build(rows, &Incumbents::new());
        let follower = &topology.groups[0].followers[0];
        follower.datapath.is_some()
    };
    rows.datapath_bindings.insert(datapath, datapath_for(blue));
    assert_eq!(treatments(&rows)[0], "blue_node-1 breth0 Follower");
    assert!(has_datapath(&rows));

    // Recreate the router under the same name. The southbound port still belongs to the old one.
    let row = rows.routers.remove(&blue).unwrap();
    let recreated = fixtures::uuid(0xb1e);
    rows.routers.insert(recreated, row);
    assert_eq!(treatments(&rows)[0], "blue_node-1 breth0 Recreated");
    assert!(!has_datapath(&rows));
    rows.datapath_bindings
        .insert(datapath, datapath_for(recreated));
    assert_eq!(treatments(&rows)[0], "blue_node-1 breth0 Follower");

    // A datapath without a router reference does not imply that the router was recreated.
    rows.datapath_bindings
        .insert(datapath, DatapathBinding { router: None });
    assert_eq!(treatments(&rows)[0], "blue_node-1 breth0 Follower");
}

#[test]
fn router_disqualified_by_northbound_config_is_leaving() {
    let [default, blue] = two_networks();
    let other_vlan = Node::new(&[
        default.clone(),
        Network {
            vlan: 7,
            ..blue.clone()
        },
    ]);
    assert_eq!(
        treatments(&other_vlan.rows())[0],
        "blue_node-1 breth0 Leaving"
    );

    let secondary = Network {
        role: "secondary".to_owned(),
        ..blue.clone()
    };
    let secondary = Node::new(&[default.clone(), secondary]);
    assert_eq!(
        treatments(&secondary.rows())[0],
        "blue_node-1 breth0 Leaving"
    );

    let mut no_localnet = Node::new(std::slice::from_ref(&default));
    no_localnet.add_external_side(&blue, "ext_blue_node-1", &[]);
    assert_eq!(treatments(&no_localnet.rows())[0], "blue_node-1 - Leaving");

    let mut no_switch = Node::new(&[default, blue]).rows();
    no_switch
        .switches
        .retain(|_, switch| &*switch.name != "ext_blue_node-1");
    assert_eq!(treatments(&no_switch)[0], "blue_node-1 - Leaving");
}

#[test]
fn remote_router_is_ignored_or_gone_if_remembered() {
    let [default, blue] = two_networks();
    let node = Node::new(&[
        default,
        Network {
            chassis: "chassis-2".to_owned(),
            ..blue
        },
    ]);
    assert_eq!(treatments(&node.rows()), ["node-1 breth0 DefaultSource"]);
    assert_eq!(
        treatments_with_remembered(
            &node.rows(),
            &[
                "rtoe-GR_blue_node-1",
                "rtoe-GR_red_node-1",
                "rtoe-GR_node-1"
            ]
        ),
        [
            "blue_node-1 - Gone",
            "node-1 breth0 DefaultSource",
            "red_node-1 - Gone"
        ]
    );
}

#[test]
fn port_is_held_if_rows_are_unreadable_or_chassis_is_unknown() {
    let mut unreadable = Node::new(&[]).rows();
    let numeric_name = fixtures::row(Table::LogicalRouter, &[("name", fixtures::number(7))]);
    unreadable.apply(Table::LogicalRouter, fixtures::uuid(9), Some(&numeric_name));
    assert_eq!(
        treatments_with_remembered(&unreadable, &["rtoe-GR_red"]),
        ["red - Held"]
    );
    let mut no_chassis = Node::new(&two_networks()).rows();
    no_chassis.open_vswitch.clear();
    assert_eq!(
        treatments_with_remembered(&no_chassis, &["rtoe-GR_blue_node-1", "rtoe-GR_red"]),
        ["blue_node-1 - Held", "red - Gone"]
    );
}

#[test]
fn only_leaving_recreated_and_gone_ports_are_urgent() {
    use Treatment::{
        DefaultSource, Follower, Gone, Held, Leaving, Paused, Recreated, UplinkSource,
    };
    let all = [
        Follower,
        UplinkSource,
        DefaultSource,
        Held,
        Paused,
        Leaving,
        Recreated,
        Gone,
    ];
    let urgent: Vec<_> = all
        .into_iter()
        .filter(|treatment| treatment.is_urgent())
        .collect();
    assert_eq!(urgent, [Leaving, Recreated, Gone]);
}

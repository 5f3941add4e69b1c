//! Tests how routers are grouped by bridge and how the source, uplink and addresses are chosen.
//!
//! A group's source is the router that learns neighbours from the wire. Its other routers are
//! followers. The number after a network's name is the OpenFlow number of its patch port.

use std::{collections::BTreeSet, time::Duration};

use proptest::prelude::*;

use crate::{
    fixtures::{BRIDGE_MAC, Network, Node, text, texts},
    model::{
        rows::monitored::Table,
        topology::{BridgeGroup, Incumbents as PreviousSources, Topology, build},
    },
};

const NO_EXTRA_PORTS: &[(&str, &str)] = &[];
const NO_EXTERNAL_IDS: &[(&str, &str)] = &[];

fn source_and_follower_names(group: &BridgeGroup) -> (String, Vec<String>) {
    let followers = group.followers.iter().map(|router| router.name.to_string());
    (group.source.name.to_string(), followers.collect())
}

/// Asserts that nothing was skipped and returns the topology's only group.
fn only_group(topology: Topology) -> BridgeGroup {
    assert_eq!(topology.skipped, []);
    let [group] = topology.groups.try_into().unwrap();
    group
}

#[test]
fn default_router_is_source_and_udns_are_followers() {
    let node = Node::new(&[
        Network::user_defined("cluster.udn.blue", 4),
        Network::default_network(),
        Network::user_defined("cluster.udn.amber", 3),
    ]);
    let group = only_group(node.topology());
    assert_eq!(
        source_and_follower_names(&group),
        (
            "GR_node-1".to_owned(),
            vec![
                "GR_cluster.udn.amber_node-1".to_owned(),
                "GR_cluster.udn.blue_node-1".to_owned()
            ]
        )
    );
    assert_eq!(group.bridge_mac.to_string(), BRIDGE_MAC);
    assert_eq!(&*group.uplink.name, "eth0");
    assert_eq!(group.uplink.ofport.get(), 1);
    assert_eq!(&*group.source.external_port, "rtoe-GR_node-1");
    assert_eq!(group.source.ofport.get(), 2);
    assert_eq!(group.source.network, None);
    assert_eq!(
        group.followers[0].network.as_deref(),
        Some("cluster.udn.amber")
    );
    assert!(group.source.datapath.is_some());
    let max_age = group
        .source
        .mac_binding_age_threshold
        .for_address([172, 18, 0, 1].into());
    assert_eq!(max_age, Some(Duration::from_secs(300)));
    assert!(group.ipv4 && group.ipv6);
    assert_eq!(group.gateway_vlan, None);
    let addresses: Vec<_> = group
        .node_addresses
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(addresses, ["172.18.0.3", "fd00::3"]);
}

/// Builds a node with every kind of network and port, including broken ones.
fn varied_node() -> Node {
    let mut node = Node::new(&[Network::default_network()]);
    // The first and last of these networks share an OpenFlow port number.
    for (index, ofport) in [10, 11, 12, 13, 14, 10].into_iter().enumerate() {
        node.add_network(&Network::user_defined(&format!("net{index}"), ofport));
    }
    node.add_secondary_localnet("vlan2003", "breth0", Some(7));
    node.add_secondary_localnet("broken", "breth0", None);
    node.add_bridge("br-up", "ens7", NO_EXTERNAL_IDS);
    node.add_bridge_mapping("net-br-up", "br-up");
    node.add_network(&Network::user_defined("delta", 5).on_uplink("br-up"));
    node.add_network(&Network::user_defined("coral", 6).on_uplink("br-up"));
    node.add_patch_port("breth0", "gone", crate::fixtures::number(20));
    node
}

proptest! {
    #[test]
    fn topology_is_independent_of_row_order(
        rows in Just(varied_node().unparsed_rows()).prop_shuffle(),
    ) {
        let mut store = crate::model::rows::Rows::default();
        for (table, uuid, row) in &rows {
            store.apply(*table, *uuid, Some(row));
        }
        prop_assert_eq!(build(&store, &PreviousSources::new()), varied_node().topology());
    }

    #[test]
    fn port_numbers_are_unique_for_any_row_subset(
        rows in Just(varied_node().unparsed_rows()).prop_shuffle(),
        cutoff in any::<proptest::sample::Index>(),
    ) {
        let mut store = crate::model::rows::Rows::default();
        for (table, uuid, row) in rows.iter().take(cutoff.index(rows.len())) {
            store.apply(*table, *uuid, Some(row));
        }
        for group in build(&store, &PreviousSources::new()).groups {
            let followers = group.followers.iter().map(|router| router.ofport);
            let ingress = group.ingress_ports().map(|port| port.ofport);
            let all: Vec<_> = followers.chain(ingress).chain([group.source.ofport]).collect();
            let distinct: BTreeSet<_> = all.iter().collect();
            prop_assert_eq!(distinct.len(), all.len(), "{:?}", group);
        }
    }
}

#[test]
fn uplink_bridge_forms_separate_group() {
    let mut node = Node::new(&[Network::default_network(), Network::user_defined("blue", 3)]);
    node.add_bridge("br-up", "ens7", NO_EXTERNAL_IDS);
    node.add_bridge_mapping("net-br-up", "br-up");
    node.add_network(&Network::user_defined("delta", 5).on_uplink("br-up"));
    node.add_network(&Network::user_defined("coral", 6).on_uplink("br-up"));
    let topology = node.topology();
    assert_eq!(topology.skipped, []);
    let bridges: Vec<_> = topology.groups.iter().map(|group| &*group.bridge).collect();
    assert_eq!(bridges, ["br-up", "breth0"]);
    assert_eq!(
        source_and_follower_names(topology.group("br-up").unwrap()),
        (
            "GR_coral_node-1".to_owned(),
            vec!["GR_delta_node-1".to_owned()]
        )
    );
}

#[test]
fn node_addresses_exclude_masquerade_addresses() {
    for (node_networks, expected) in [
        (
            ["172.28.0.2/24", "fd00:172:28::2/64"],
            ["172.28.0.2", "fd00:172:28::2"],
        ),
        // Some clouds give the node a /32.
        (
            ["10.0.128.2/32", "fd00:172:28::2/64"],
            ["10.0.128.2", "fd00:172:28::2"],
        ),
    ] {
        let mut network = Network::user_defined("coral", 6).on_uplink("br-up");
        let masquerade = ["169.254.0.33/32", "fd69::21/128"];
        let addresses = node_networks.iter().chain(&masquerade);
        network.addresses = addresses.map(ToString::to_string).collect();
        let mut node = Node::default();
        node.add_bridge("br-up", "ens7", NO_EXTERNAL_IDS);
        node.add_bridge_mapping("net-br-up", "br-up");
        node.add_network(&network);
        let addresses = only_group(node.topology()).node_addresses;
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, expected);
    }
}

#[test]
fn source_is_stable_until_removed() {
    let rows_with = |networks: &[&str]| {
        let mut node = Node::new(&[]);
        node.add_bridge("br-up", "ens7", NO_EXTERNAL_IDS);
        node.add_bridge_mapping("net-br-up", "br-up");
        for (ofport, name) in (3..).zip(networks) {
            node.add_network(&Network::user_defined(name, ofport).on_uplink("br-up"));
        }
        node.rows()
    };
    let source = |topology: &Topology| topology.groups[0].source.name.to_string();
    let first = build(&rows_with(&["coral", "delta"]), &PreviousSources::new());
    assert_eq!(source(&first), "GR_coral_node-1");
    let previous_sources = first.incumbents();
    let after_add = build(&rows_with(&["amber", "coral", "delta"]), &previous_sources);
    assert_eq!(source(&after_add), "GR_coral_node-1");
    let previous_sources = after_add.incumbents();
    let after_removal = build(&rows_with(&["amber", "delta"]), &previous_sources);
    assert_eq!(source(&after_removal), "GR_amber_node-1");
}

#[test]
fn default_router_replaces_previous_source() {
    let previous_sources = PreviousSources::from([("breth0".into(), "GR_blue_node-1".into())]);
    let node = Node::new(&[Network::user_defined("blue", 3), Network::default_network()]);
    let group = only_group(build(&node.rows(), &previous_sources));
    assert_eq!(&*group.source.name, "GR_node-1");
}

#[test]
fn ingress_ports_include_secondary_localnets() {
    let mut node = Node::new(&[Network::default_network()]);
    node.add_secondary_localnet("vlan2003", "breth0", Some(9));
    node.add_secondary_localnet("vlan2001", "breth0", Some(8));
    let group = only_group(node.topology());
    let ingress: Vec<_> = group
        .ingress_ports()
        .map(|port| (&*port.name, port.ofport.get()))
        .collect();
    assert_eq!(
        ingress,
        [
            ("eth0", 1),
            ("patch-vlan2001_ovn_localnet_port-to-br-int", 8),
            ("patch-vlan2003_ovn_localnet_port-to-br-int", 9)
        ]
    );
}

#[test]
fn group_inherits_source_vlan() {
    let mut network = Network::default_network();
    network.vlan = 1024;
    let group = only_group(Node::new(&[network]).topology());
    assert_eq!(group.gateway_vlan, Some(1024));
}

#[test]
fn group_inherits_source_ip_families() {
    for (addresses, ipv4, ipv6) in [
        (vec!["172.18.0.3/16"], true, false),
        (vec!["fd00::3/64"], false, true),
        (vec!["172.18.0.3/32", "fd00::3/128"], true, true),
    ] {
        let mut network = Network::default_network();
        network.addresses = addresses.iter().map(ToString::to_string).collect();
        let group = only_group(Node::new(&[network]).topology());
        assert_eq!((group.ipv4, group.ipv6), (ipv4, ipv6), "{addresses:?}");
        assert_eq!(group.node_addresses.len(), addresses.len());
    }
}

#[test]
fn uplink_is_inferred_unless_configured() {
    let uplink = |extra_ports: &[(&str, &str)], external_ids: &[(&str, &str)]| {
        let mut node = Node::default();
        node.add_bridge_mapping("physnet", "breth0");
        node.add_bridge("breth0", "eth0", external_ids);
        for (port, kind) in extra_ports {
            node.add_port(
                "breth0",
                port,
                kind,
                crate::fixtures::number(11),
                NO_EXTERNAL_IDS,
            );
        }
        node.add_network(&Network::default_network());
        only_group(node.topology()).uplink.name.to_string()
    };
    assert_eq!(uplink(NO_EXTRA_PORTS, NO_EXTERNAL_IDS), "eth0");
    assert_eq!(
        uplink(&[("ens9", "")], NO_EXTERNAL_IDS),
        "eth0",
        "eth0 should be chosen because breth0 is named after it"
    );
    assert_eq!(
        uplink(&[("ens9", "")], &[("bridge-uplink", "ens9")]),
        "ens9"
    );
    assert_eq!(uplink(&[("vxlan0", "vxlan")], NO_EXTERNAL_IDS), "eth0");
}

#[test]
fn bridge_is_skipped_if_default_router_is_unusable() {
    let mut default = Network::default_network();
    // The patch port has no OpenFlow number.
    default.ofport = -1;
    let mut node = Node::new(&[]);
    node.add_network(&default);
    node.add_network(&Network::user_defined("blue", 3));
    let topology = node.topology();
    assert_eq!(topology.groups, []);
    let reasons: Vec<String> = topology.skipped.iter().map(ToString::to_string).collect();
    let reasons = reasons.join("\n");
    assert!(reasons.contains("so nothing is steered"), "{reasons}");
}

#[test]
fn external_next_hops_are_on_link_regardless_of_subnet() {
    let networks = [Network::default_network(), Network::user_defined("blue", 3)];
    let mut node = Node::new(&networks);
    let [default, blue] = networks.map(|network| format!("rtoe-{}", network.router()));
    for (next_hop, port) in [
        ("172.18.0.1", &*default),
        ("169.254.0.4", &*blue),
        ("100.64.0.1", "rtoj-GR_node-1"),
        ("discard", &*default),
    ] {
        let port = texts(&[port]);
        let columns = [("nexthop", text(next_hop)), ("output_port", port)];
        node.add(Table::StaticRoute, &columns);
    }
    let on_link = only_group(node.topology()).on_link;
    for (ip, is_on_link, is_next_hop) in [
        ("172.18.0.1", true, true),
        ("169.254.0.4", true, true),
        ("172.18.7.7", true, false),
        ("100.64.0.1", false, false),
        ("8.8.8.8", false, false),
    ] {
        let ip = ip.parse().unwrap();
        assert_eq!(on_link.contains(ip), is_on_link, "{ip}");
        assert_eq!(on_link.is_next_hop(ip), is_next_hop, "{ip}");
    }
}

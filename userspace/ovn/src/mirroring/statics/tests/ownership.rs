//! Table-driven tests for how a row is handled depending on its owner, port and address, and on the
//! mode. Each table has one line per port and one column per address. Every existing row starts
//! with a wrong MAC, and a cell shows what the agent does: `repair` the MAC, `keep` the row as it
//! is, `delete` it, or `insert` a missing row. A `-` means that there is no row before or after.

use std::collections::BTreeSet;

use super::{Harness, MAC_A, MAC_B};
use crate::{
    fixtures::{Network, Node as NodeFixture},
    mirroring::statics::{Mode, OwnNode, Owner, Settings, targets, wanted},
    model::{
        masquerade::Masquerade,
        nodes::{Gateway, Inventory, Node, UplinkState},
        topology::local_routers,
    },
};

/// The router ports under test: label in the tables below, port name, and addresses.
const PORTS: [(&str, &str, Addresses); 9] = [
    ("follower", "rtoe-GR_blue_node-1", DEFAULT_BRIDGE_IPS),
    ("default source", "rtoe-GR_node-1", DEFAULT_BRIDGE_IPS),
    ("uplink source", "rtoe-GR_amber_node-1", UPLINK_BRIDGE_IPS),
    ("uplink follower", "rtoe-GR_navy_node-1", UPLINK_BRIDGE_IPS),
    ("no ofport", "rtoe-GR_unplugged_node-1", DEFAULT_BRIDGE_IPS),
    ("on a VLAN", "rtoe-GR_vlan_node-1", DEFAULT_BRIDGE_IPS),
    (
        "removed router",
        "rtoe-GR_former_node-1",
        DEFAULT_BRIDGE_IPS,
    ),
    ("other chassis", "rtoe-GR_node-2", DEFAULT_BRIDGE_IPS),
    ("internal port", "rtos-node-1", DEFAULT_BRIDGE_IPS),
];

/// One address per table column: a node with a row, a new node without one, a removed node,
/// masquerade addresses from the default and a custom subnet, and an unrelated host.
type Addresses = [&'static str; 6];

/// The index of the "new node" column in `Addresses`.
const NEW_NODE_COLUMN: usize = 1;

const DEFAULT_BRIDGE_IPS: Addresses = [
    "172.18.0.4",
    "172.18.0.5",
    "172.18.0.9",
    "169.254.0.4",
    "100.64.0.2",
    "192.0.2.7",
];
const UPLINK_BRIDGE_IPS: Addresses = [
    "10.9.0.4",
    "10.9.0.5",
    "10.9.0.9",
    "169.254.0.4",
    "100.64.0.2",
    "192.0.2.7",
];

/// Expected results for `Mode::Write` once the nodes are known.
const WRITING: &str = "
    port            | node    | new node | removed node | default masq | custom masq  | unrelated
    follower        | repair  | insert   | delete       | keep         | keep         | delete
    default source  | delete  | -        | delete       | keep         | keep         | delete
    uplink source   | repair  | -        | delete       | keep         | keep         | delete
    uplink follower | repair  | insert   | delete       | keep         | keep         | delete
    no ofport       | repair  | -        | delete       | keep         | keep         | delete
    on a VLAN       | delete  | -        | delete       | keep         | keep         | delete
    removed router  | delete  | -        | delete       | keep         | keep         | delete
    other chassis   | keep    | -        | keep         | keep         | keep         | keep
    internal port   | keep    | -        | keep         | keep         | keep         | keep";

/// Expected results before the inventory is loaded or after it is lost.
const NODES_UNKNOWN: &str = "
    port            | node    | new node | removed node | default masq | custom masq  | unrelated
    follower        | keep    | -        | keep         | keep         | keep         | keep
    default source  | keep    | -        | keep         | keep         | keep         | keep
    uplink source   | keep    | -        | keep         | keep         | keep         | keep
    uplink follower | keep    | -        | keep         | keep         | keep         | keep
    no ofport       | keep    | -        | keep         | keep         | keep         | keep
    on a VLAN       | delete  | -        | delete       | keep         | keep         | delete
    removed router  | delete  | -        | delete       | keep         | keep         | delete
    other chassis   | keep    | -        | keep         | keep         | keep         | keep
    internal port   | keep    | -        | keep         | keep         | keep         | keep";

/// Expected results for `Mode::Retain`, while the mirror writes its own rows.
const RETAINED: &str = "
    port            | node    | new node | removed node | default masq | custom masq  | unrelated
    follower        | repair  | -        | delete       | keep         | keep         | delete
    default source  | delete  | -        | delete       | keep         | keep         | delete
    uplink source   | repair  | -        | delete       | keep         | keep         | delete
    uplink follower | repair  | -        | delete       | keep         | keep         | delete
    no ofport       | repair  | -        | delete       | keep         | keep         | delete
    on a VLAN       | delete  | -        | delete       | keep         | keep         | delete
    removed router  | delete  | -        | delete       | keep         | keep         | delete
    other chassis   | keep    | -        | keep         | keep         | keep         | keep
    internal port   | keep    | -        | keep         | keep         | keep         | keep";

/// Expected results for `Mode::Withdraw`, as during cleanup or with too many rows. They do
/// not depend on the inventory.
const WITHDRAWN: &str = "
    port            | node    | new node | removed node | default masq | custom masq  | unrelated
    follower        | delete  | -        | delete       | keep         | keep         | delete
    default source  | delete  | -        | delete       | keep         | keep         | delete
    uplink source   | delete  | -        | delete       | keep         | keep         | delete
    uplink follower | delete  | -        | delete       | keep         | keep         | delete
    no ofport       | delete  | -        | delete       | keep         | keep         | delete
    on a VLAN       | delete  | -        | delete       | keep         | keep         | delete
    removed router  | delete  | -        | delete       | keep         | keep         | delete
    other chassis   | keep    | -        | keep         | keep         | keep         | keep
    internal port   | keep    | -        | keep         | keep         | keep         | keep";

/// The local node. The network "unplugged" has no OpenFlow port number (ofport). The network "vlan" is
/// on a VLAN, so its router cannot be a follower.
fn node_fixture() -> NodeFixture {
    let mut node = NodeFixture::new(&[
        Network::default_network(),
        Network::user_defined("blue", 3),
        Network {
            ofport: -1,
            ..Network::user_defined("unplugged", 4)
        },
        Network {
            vlan: 7,
            ..Network::user_defined("vlan", 5)
        },
    ]);
    node.add_bridge("brup", "eth1", &[]);
    for (name, ofport) in [("amber", 6), ("navy", 7)] {
        let mut network = Network::user_defined(name, ofport).on_uplink("brup");
        network.physical = name.to_owned();
        network.addresses = vec!["10.9.0.3/24".to_owned()];
        node.add_bridge_mapping(name, "brup");
        node.add_network(&network);
    }
    node
}

fn inventory() -> Inventory {
    let mut inventory = Inventory::default();
    for (name, ip, uplink_ip, chassis) in [
        ("node-1", "172.18.0.3", "10.9.0.3", Some("chassis-1")),
        ("node-2", "172.18.0.4", "10.9.0.4", None),
        ("node-3", "172.18.0.5", "10.9.0.5", None),
    ] {
        let gateway = Gateway {
            mac: MAC_A,
            networks: Vec::new(),
        };
        let node = Node {
            chassis: chassis.map(Into::into),
            internal_ips: BTreeSet::from([ip.parse().unwrap()]),
            gateway: Ok(gateway),
            next_hops: BTreeSet::new(),
            dpu_host: None,
            masquerade: Vec::new(),
            problems: Vec::new(),
        };
        inventory.nodes.insert(name.into(), node);
        let state = UplinkState {
            uplink: "uplink".into(),
            node: name.into(),
            bridge: Some("brup".into()),
            mac: Ok(MAC_A),
            addresses: vec![format!("{uplink_ip}/24").parse().unwrap()],
            next_hops: BTreeSet::new(),
            problems: Vec::new(),
        };
        inventory.uplinks.insert(name.into(), state);
    }
    inventory
}

/// Starts with a wrong MAC in every row, and returns a table of what happened to each.
fn outcome(owner: Owner, mode: Mode, inventory: Option<&Inventory>) -> String {
    let masquerade = Masquerade::new(["100.64.0.0/17".parse().unwrap()]);
    let node = node_fixture();
    let rows = node.rows();
    let topology = node.topology();
    // The port of the removed router, which the fixture does not contain.
    let former_ports = BTreeSet::from(["rtoe-GR_former_node-1".into()]);
    let own_node = OwnNode {
        name: None,
        masquerade: &masquerade,
    };
    let bindings = wanted(inventory, &local_routers(&rows), &topology, own_node);
    let mut harness = Harness::new(Settings {
        masquerade: masquerade.clone(),
        ..Settings::default()
    });
    harness.set_mode(mode);

    let starts_without_row = |column: usize| column == NEW_NODE_COLUMN;
    for (_, port, addresses) in PORTS {
        for (column, address) in addresses.iter().enumerate() {
            if !starts_without_row(column) {
                harness.server.put_as(owner, port, address, MAC_B);
            }
        }
    }
    while harness.deliver_next() {}
    harness.set_wanted(bindings);
    harness.set_targets(targets(
        &local_routers(&rows),
        &rows,
        &topology,
        &former_ports,
    ));
    harness.machine.on_synced(harness.now);
    harness.advance_ms(60_000);
    assert!(harness.machine.is_idle());
    assert_eq!(harness.writes_still_needed(), []);

    let action_for = |port: &str, address: &str, column: usize| match harness.mac(port, address) {
        None if starts_without_row(column) => "-",
        None => "delete",
        Some(MAC_A) if starts_without_row(column) => "insert",
        Some(MAC_A) => "repair",
        Some(_) => "keep",
    };
    let mut table = String::new();
    for (name, port, addresses) in PORTS {
        let cells: Vec<&str> = addresses
            .iter()
            .enumerate()
            .map(|(column, address)| action_for(port, address, column))
            .collect();
        table += &format!("{name}: {}\n", cells.join(" "));
    }
    table
}

/// Converts an expected table to the format that `outcome` returns.
fn normalise(table: &str) -> String {
    table
        .trim()
        .lines()
        .skip(1)
        .map(|line| {
            let mut cells = line.trim().split('|');
            let name = cells.next().unwrap_or_default().trim();
            let cells: Vec<&str> = cells.flat_map(str::split_whitespace).collect();
            format!("{name}: {}\n", cells.join(" "))
        })
        .collect()
}

#[test]
fn own_rows_track_node_and_port_state() {
    let inventory = inventory();
    let earlier_release = Owner::Earlier;
    for owner in [Owner::Ours, earlier_release] {
        let actual = |mode, inventory| outcome(owner, mode, inventory);
        assert_eq!(actual(Mode::Write, Some(&inventory)), normalise(WRITING));
        assert_eq!(actual(Mode::Write, None), normalise(NODES_UNKNOWN));
        assert_eq!(actual(Mode::Retain, Some(&inventory)), normalise(RETAINED));
        assert_eq!(
            actual(Mode::Withdraw, Some(&inventory)),
            normalise(WITHDRAWN)
        );
        assert_eq!(actual(Mode::Withdraw, None), normalise(WITHDRAWN));
    }
}

#[test]
fn foreign_rows_are_never_modified() {
    let inventory = inventory();
    for mode in [Mode::Write, Mode::Retain, Mode::Withdraw] {
        for inventory in [Some(&inventory), None] {
            let table = outcome(Owner::Foreign, mode, inventory);
            assert!(
                !table.contains("delete") && !table.contains("repair"),
                "{table}"
            );
        }
    }
}

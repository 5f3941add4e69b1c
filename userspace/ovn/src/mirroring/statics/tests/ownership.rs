//! Table-driven tests for how a row is handled depending on its owner, port and address, and on the
//! mode. Each table has one line per port and one column per address. A cell reading `fixed` means
//! that the MAC was corrected.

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

/// The ports, each with its label in the tables below.
const PORTS: [(&str, &str, Addresses); 9] = [
    ("follower", "rtoe-GR_blue_node-1", ON_DEFAULT),
    ("default source", "rtoe-GR_node-1", ON_DEFAULT),
    ("uplink source", "rtoe-GR_amber_node-1", ON_UPLINK),
    ("uplink follower", "rtoe-GR_navy_node-1", ON_UPLINK),
    ("held", "rtoe-GR_held_node-1", ON_DEFAULT),
    ("leaving", "rtoe-GR_vlan_node-1", ON_DEFAULT),
    ("gone", "rtoe-GR_former_node-1", ON_DEFAULT),
    ("other chassis", "rtoe-GR_node-2", ON_DEFAULT),
    ("rtos-", "rtos-node-1", ON_DEFAULT),
];

/// One address per table column: a node with a row, a node without a row, a removed node, the
/// current and previous masquerade addresses, and an unrelated host.
type Addresses = [&'static str; 6];

const ON_DEFAULT: Addresses = [
    "172.18.0.4",
    "172.18.0.5",
    "172.18.0.9",
    "169.254.0.4",
    "100.64.0.2",
    "192.0.2.7",
];
const ON_UPLINK: Addresses = [
    "10.9.0.4",
    "10.9.0.5",
    "10.9.0.9",
    "169.254.0.4",
    "100.64.0.2",
    "192.0.2.7",
];

/// Expected results for `Mode::Write` once the nodes are known.
const WRITING: &str = "
    port              | node  no row | former node | masquerade former | unrelated
    follower          | fixed insert | delete      | leave      leave  | delete
    default source    | delete  -    | delete      | leave      leave  | delete
    uplink source     | fixed   -    | delete      | leave      leave  | delete
    uplink follower   | fixed insert | delete      | leave      leave  | delete
    held              | fixed   -    | delete      | leave      leave  | delete
    leaving           | delete  -    | delete      | leave      leave  | delete
    gone              | delete  -    | delete      | leave      leave  | delete
    other chassis     | leave   -    | leave       | leave      leave  | leave
    rtos-             | leave   -    | leave       | leave      leave  | leave";

/// Expected results before the inventory is loaded or after it is lost.
const NODES_UNKNOWN: &str = "
    port              | node  no row | former node | masquerade former | unrelated
    follower          | leave   -    | leave       | leave      leave  | leave
    default source    | leave   -    | leave       | leave      leave  | leave
    uplink source     | leave   -    | leave       | leave      leave  | leave
    uplink follower   | leave   -    | leave       | leave      leave  | leave
    held              | leave   -    | leave       | leave      leave  | leave
    leaving           | delete  -    | delete      | leave      leave  | delete
    gone              | delete  -    | delete      | leave      leave  | delete
    other chassis     | leave   -    | leave       | leave      leave  | leave
    rtos-             | leave   -    | leave       | leave      leave  | leave";

/// Expected results for `Mode::Retain`, while the mirror writes its own rows.
const RETAINED: &str = "
    port              | node  no row | former node | masquerade former | unrelated
    follower          | fixed   -    | delete      | leave      leave  | delete
    default source    | delete  -    | delete      | leave      leave  | delete
    uplink source     | fixed   -    | delete      | leave      leave  | delete
    uplink follower   | fixed   -    | delete      | leave      leave  | delete
    held              | fixed   -    | delete      | leave      leave  | delete
    leaving           | delete  -    | delete      | leave      leave  | delete
    gone              | delete  -    | delete      | leave      leave  | delete
    other chassis     | leave   -    | leave       | leave      leave  | leave
    rtos-             | leave   -    | leave       | leave      leave  | leave";

/// Expected results for `Mode::Withdraw`, as during cleanup or with too many rows. They do
/// not depend on the inventory.
const WITHDRAWN: &str = "
    port              | node  no row | former node | masquerade former | unrelated
    follower          | delete  -    | delete      | leave      leave  | delete
    default source    | delete  -    | delete      | leave      leave  | delete
    uplink source     | delete  -    | delete      | leave      leave  | delete
    uplink follower   | delete  -    | delete      | leave      leave  | delete
    held              | delete  -    | delete      | leave      leave  | delete
    leaving           | delete  -    | delete      | leave      leave  | delete
    gone              | delete  -    | delete      | leave      leave  | delete
    other chassis     | leave   -    | leave       | leave      leave  | leave
    rtos-             | leave   -    | leave       | leave      leave  | leave";

/// The local node. The router "held" lacks an OpenFlow port, and "vlan" cannot be a follower.
fn node_fixture() -> NodeFixture {
    let mut node = NodeFixture::new(&[
        Network::default_network(),
        Network::user_defined("blue", 3),
        Network {
            ofport: -1,
            ..Network::user_defined("held", 4)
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
    let remembered = BTreeSet::from(["rtoe-GR_former_node-1".into()]);
    let own = OwnNode {
        name: None,
        masquerade: &masquerade,
    };
    let wanted = wanted(inventory, &local_routers(&rows), &topology, own);
    let mut harness = Harness::new(Settings {
        masquerade: masquerade.clone(),
        ..Settings::default()
    });
    harness.set_mode(mode);

    let starts_without_row = |column: usize| column == 1;
    for (_, port, addresses) in PORTS {
        for (column, address) in addresses.iter().enumerate() {
            if !starts_without_row(column) {
                harness.server.put_as(owner, port, address, MAC_B);
            }
        }
    }
    while harness.deliver_next() {}
    harness.set_wanted(wanted);
    harness.set_targets(targets(
        &local_routers(&rows),
        &rows,
        &topology,
        &remembered,
    ));
    harness.machine.on_synced(harness.now);
    harness.advance_ms(60_000);
    assert!(harness.machine.is_idle());
    assert_eq!(harness.recomputed_writes(), []);

    let action_for = |port: &str, address: &str, column: usize| match harness.mac(port, address) {
        None if starts_without_row(column) => "-",
        None => "delete",
        Some(MAC_A) if starts_without_row(column) => "insert",
        Some(MAC_A) => "fixed",
        Some(_) => "leave",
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
    for owner in [Owner::Ours, Owner::Earlier] {
        let outcome = |mode, inventory| outcome(owner, mode, inventory);
        assert_eq!(outcome(Mode::Write, Some(&inventory)), normalise(WRITING));
        assert_eq!(outcome(Mode::Write, None), normalise(NODES_UNKNOWN));
        assert_eq!(outcome(Mode::Retain, Some(&inventory)), normalise(RETAINED));
        assert_eq!(
            outcome(Mode::Withdraw, Some(&inventory)),
            normalise(WITHDRAWN)
        );
        assert_eq!(outcome(Mode::Withdraw, None), normalise(WITHDRAWN));
    }
}

#[test]
fn foreign_rows_are_never_modified() {
    let inventory = inventory();
    for mode in [Mode::Write, Mode::Retain, Mode::Withdraw] {
        for inventory in [Some(&inventory), None] {
            let table = outcome(Owner::Foreign, mode, inventory);
            assert!(
                !table.contains("delete") && !table.contains("fixed"),
                "{table}"
            );
        }
    }
}

//! Tests for validating gates and diffing a plan against a bridge, plus shared test helpers.

mod dpu;
mod fallback;
mod golden;
mod proptests;
mod recorded;
mod services;
mod strings;

use clap::ValueEnum as _;
use neighsteer_openflow::{description::PortDescription, ids::Port, unixctl::FdbEntry};

use super::*;
use crate::fixtures::{Network, Node};

const LOCALNET_PORT: i64 = 7;

pub(super) fn steering_on() -> Gates {
    let network_segmentation = true;
    let steering = true;
    Gates::new(network_segmentation, steering).unwrap()
}

/// Builds the `breth0` group with followers on ports 3 and 4, after applying `change` to the
/// default network.
pub(super) fn customised_group(
    change: impl Fn(&mut Network),
    localnet_ports: &[i64],
) -> BridgeGroup {
    let node = Node::with_two_followers(change, localnet_ports.iter().copied());
    node.topology().group("breth0").unwrap().clone()
}

fn plain_group() -> BridgeGroup {
    group_with_localnets(&[])
}

fn group_with_localnets(ports: &[i64]) -> BridgeGroup {
    customised_group(|_default_network| {}, ports)
}

fn group_with_vlan(vlan: i64) -> BridgeGroup {
    let localnet_ports = [];
    customised_group(|network| network.vlan = vlan, &localnet_ports)
}

/// Builds a node with two followers, the standard default network and no localnet ports.
fn plain_node() -> Node {
    let localnet_ports = [];
    Node::with_two_followers(|_default_network| {}, localnet_ports)
}

#[test]
fn steering_requires_network_segmentation() {
    let with_segmentation = |steering| Gates::new(true, steering);
    let without_segmentation = |steering| Gates::new(false, steering);

    let steering = true;
    assert_eq!(without_segmentation(steering), Err(GateError));
    assert!(with_segmentation(steering).unwrap().steering());

    let steering = false;
    assert!(!with_segmentation(steering).unwrap().steering());
    assert!(!without_segmentation(steering).unwrap().steering());
}

/// Returns `flows` as they would be read back from a bridge.
fn installed(flows: &[Flow]) -> Vec<InstalledFlow> {
    let text: String = flows.iter().map(|flow| format!("{flow}\n")).collect();
    neighsteer_openflow::parse::parse_dump(&text).unwrap()
}

#[test]
fn diff_is_empty_after_applying_plan() {
    let plan = plan(
        &group_with_localnets(&[LOCALNET_PORT]),
        steering_on(),
        Install::Overlay,
    );
    let planned_flow_count = 31;
    assert_eq!(diff(&plan.flows, &[]).add.len(), planned_flow_count);
    let changes = diff(&plan.flows, &installed(&plan.flows));
    assert_eq!(changes, FlowChanges::default());
}

#[test]
fn plan_keeps_router_mac_when_bridge_mac_changes() {
    let node = plain_node();
    let mut rows = node.rows();
    let build_group = |rows: &crate::model::rows::Rows| {
        let topology =
            crate::model::topology::build(rows, &crate::model::topology::Incumbents::new());
        topology.group("breth0").unwrap().clone()
    };
    let before = build_group(&rows);
    assert_eq!(before.describe_mac_mismatch(), None);
    let bridge_interface = rows
        .interfaces
        .values_mut()
        .find(|interface| &*interface.name == "breth0")
        .unwrap();
    bridge_interface.mac_in_use = "02:42:ac:12:00:77".parse().ok();
    let after = build_group(&rows);
    assert_eq!(after.policy(), before.policy());
    for install in [Install::Overlay, Install::Complete] {
        assert_eq!(
            plan(&after, steering_on(), install),
            plan(&before, steering_on(), install)
        );
    }
    let (mismatch, advice) = after.describe_mac_mismatch().unwrap();
    assert!(mismatch.contains("02:42:ac:12:00:77"), "{mismatch}");
    assert!(advice.contains("02:42:ac:12:00:03"), "{advice}");
}

#[test]
fn disabling_gate_deletes_only_our_flows() {
    let gate_on = plan(&plain_group(), steering_on(), Install::Overlay);
    let mut on_bridge = installed(&gate_on.flows);
    let foreign =
        "cookie=0xdeff105, priority=10, table=0, dl_dst=02:42:ac:12:00:03, actions=NORMAL";
    on_bridge.extend(neighsteer_openflow::parse::parse_dump(foreign).unwrap());
    let gate_off = plan(&plain_group(), Gates::default(), Install::Overlay);
    let changes = diff(&gate_off.flows, &on_bridge);
    let own_flow_count = 23;
    assert_eq!(changes.delete.len(), own_flow_count);
    assert!(changes.delete.iter().all(|flow| flow.cookie == COOKIE));
    assert_eq!(changes.add, []);
}

#[test]
fn port_changes_only_touch_planned_ports_with_wrong_flag() {
    let plan = plan(
        &group_with_localnets(&[LOCALNET_PORT]),
        steering_on(),
        Install::Overlay,
    );
    let port = |number: i64, no_flood| PortDescription {
        ofport: OfPort::from_column(Some(number)).unwrap(),
        name: String::new(),
        no_flood,
    };
    let ofport = |number: i64| OfPort::from_column(Some(number)).unwrap();
    let no_flood_port = |number| port(number, true);
    let flood_port = |number| port(number, false);

    // Port 1 is the uplink, port 2 is the source, and ports 3 and 4 are the followers.
    let changes = port_changes(
        &plan,
        &[
            no_flood_port(1),
            no_flood_port(2),
            flood_port(3),
            no_flood_port(LOCALNET_PORT),
        ],
    );
    assert_eq!(
        changes,
        PortChanges {
            no_flood: [(ofport(2), false), (ofport(3), true)].into(),
            missing: vec![ofport(4)],
        }
    );
    let settled = port_changes(&plan, &[flood_port(2), no_flood_port(3), no_flood_port(4)]);
    assert_eq!(settled, PortChanges::default());
}

#[test]
fn fdb_entry_must_be_static_and_point_to_host() {
    let plan = plan(&group_with_vlan(5), steering_on(), Install::Overlay);
    let correct = || FdbEntry {
        port: Some(Port::Local),
        vlan: 5,
        mac: "02:42:ac:12:00:03".parse().unwrap(),
        is_static: true,
    };
    let uplink = OfPort::from_column(Some(1)).map(Port::Number);
    for wrong in [
        FdbEntry {
            is_static: false,
            ..correct()
        },
        FdbEntry {
            vlan: 0,
            ..correct()
        },
        FdbEntry {
            port: uplink,
            ..correct()
        },
    ] {
        assert!(plan.missing_fdb(&[wrong]).is_some());
    }
    assert!(plan.missing_fdb(&[]).is_some());
    assert_eq!(plan.missing_fdb(&[correct()]), None);
}

#[test]
fn install_mode_parses_from_exact_name() {
    let ignore_case = false;
    assert_eq!(Install::default(), Install::Overlay);
    for install in [Install::Overlay, Install::Complete] {
        let parsed = Install::from_str(&install.to_string(), ignore_case);
        assert_eq!(parsed, Ok(install));
        let json = serde_json::to_string(&install).unwrap();
        assert_eq!(json, format!("\"{install}\""));
        assert_eq!(serde_json::from_str::<Install>(&json).unwrap(), install);
    }
    assert!(Install::from_str("Overlay", ignore_case).is_err());
}

/// Parses flows, one per line, as `ovs-ofctl dump-flows` prints them.
fn parse_flow_lines(lines: &[&str]) -> Vec<InstalledFlow> {
    neighsteer_openflow::parse::parse_dump(&lines.join("\n")).unwrap()
}

#[test]
fn manager_is_detected_from_ovn_kubernetes_cookies() {
    let ours = format!("cookie={COOKIE}, priority=13, arp, actions=NORMAL");
    let service = "cookie=0x9f2c61d7a3e0b845, priority=110, tcp, actions=output:2";
    let catch_all = "priority=0, actions=NORMAL";
    assert_eq!(
        manager_flows(&parse_flow_lines(&[&ours, service, catch_all])),
        None
    );
    let managed = manager_flows(&parse_flow_lines(&[
        &ours,
        "cookie=0x304, priority=700, in_port=2, icmp, actions=drop",
        "cookie=0xdeff105, priority=10, in_port=2, actions=NORMAL",
        "cookie=0xdeff105, priority=9, in_port=2, actions=drop",
        "cookie=0xe745ecf105, table=6, priority=110, tcp, actions=output:2",
    ]))
    .unwrap();
    assert_eq!(
        managed,
        "1 flow with cookie 0xe745ecf105, 2 with 0xdeff105, 1 with 0x304"
    );
}

#[test]
fn foreign_steering_is_detected_from_conflicting_flows() {
    let planned = plan(&plain_group(), steering_on(), Install::Overlay);
    let mut on_bridge = installed(&planned.flows);
    let fan_out =
        "cookie=0xdeff105, priority=10, dl_dst=02:42:ac:12:00:03, actions=output:2,NORMAL";
    on_bridge.extend(parse_flow_lines(&[fan_out, "priority=0, actions=NORMAL"]));
    assert_eq!(
        conflicting_flows(&planned, &on_bridge),
        Vec::<String>::new()
    );

    // Hand one of the steering flows over to ovnkube-node.
    on_bridge[2].flow.cookie = MANAGER_COOKIE;
    assert_eq!(
        conflicting_flows(&planned, &on_bridge),
        [
            "cookie=0xdeff105, priority=52, table=0, in_port=1, dl_dst=02:42:ac:12:00:03, icmp6, \
          icmpv6_type=136, actions=controller(max_len=1522,id=28276,meter_id=28275),\
          resubmit(,52),output:2,NORMAL"
        ]
    );
}

#[test]
fn equivalent_foreign_catch_all_is_accepted() {
    let planned = plan(&plain_group(), steering_on(), Install::Complete);
    let changes = diff(
        &planned.flows,
        &parse_flow_lines(&["priority=0, actions=NORMAL"]),
    );
    assert_eq!(changes.add.len(), planned.flows.len() - 1);
    assert_eq!(changes.foreign.len(), 0);
    let drop_all = parse_flow_lines(&["priority=0, actions=drop"]);
    assert_eq!(diff(&planned.flows, &drop_all).foreign.len(), 1);
    assert_eq!(conflicting_flows(&planned, &drop_all).len(), 1);
}

//! Tests the choice of the host's port from a bridge's flows and static FDB entries.

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{ids::Port, parse::parse_dump, unixctl::parse_fdb};

use crate::{
    fixtures::{Network, Node, number, text},
    model::{
        representor::{Representors, SwitchPort},
        rows::monitored::Table,
        topology::{
            BridgeGroup, Dpu, HostAnswers, HostEvidence, HostQuery, Incumbents, build_with_answers,
            host_ports_in_flows,
        },
    },
};

const ONLY_OBSERVES: bool = false;
const LOCAL: i64 = -1;
const UPLINK: i64 = 1;
const PF0: i64 = 20;
const PF1: i64 = 21;
const GONE: i64 = 99;

fn port(number: i64) -> Port {
    OfPort::from_column(Some(number)).map_or(Port::Local, Port::Number)
}

/// A node whose bridge has two representors, and the node's MAC on `LOCAL`.
fn node() -> Node {
    let mut node = Node::new(&[Network::default_network()]);
    node.add_port("breth0", "pf0hpf", "", number(PF0), &[]);
    node.add_port("breth0", "pf1hpf", "", number(PF1), &[]);
    node
}

fn node_with_other_local_mac() -> Node {
    let mut node = node();
    let mac = [("mac_in_use", text("02:00:00:00:00:fe"))];
    node.set(Table::Interface, "breth0", &mac);
    node
}

fn dpu(configured: &[&str]) -> Dpu {
    let configured = configured.iter().map(|name| name.parse().unwrap());
    let mut representors = Representors::new(configured.collect());
    for name in ["pf0hpf", "pf1hpf"] {
        representors.cache(
            &name.into(),
            SwitchPort::parse(name, Some("ab"), Some(name)),
        );
    }
    Dpu {
        representors,
        address: None,
    }
}

fn group(
    node: &Node,
    dpu: Option<&Dpu>,
    flows: &[i64],
    fdb: &[i64],
) -> Result<BridgeGroup, String> {
    let build = |answers: HostAnswers| {
        build_with_answers(
            &node.rows(),
            &Incumbents::new(),
            dpu,
            &answers,
            ONLY_OBSERVES,
        )
    };
    let (_, mut queries) = build(HostAnswers::new());
    let evidence = HostEvidence {
        flows: flows.iter().copied().map(port).collect(),
        fdb: fdb.iter().copied().map(port).collect(),
        learned: None,
    };
    let (mut topology, _) = build([(queries.pop_first().unwrap(), evidence)].into());
    topology
        .groups
        .pop()
        .ok_or_else(|| topology.skipped[0].to_string())
}

fn host(node: &Node, dpu: Option<&Dpu>, flows: &[i64], fdb: &[i64]) -> String {
    let group = group(node, dpu, flows, fdb).unwrap();
    group
        .host
        .representor()
        .unwrap_or(&group.bridge)
        .to_string()
}

#[test]
fn ordinary_bridge_is_not_read() {
    let rows = Node::new(&[Network::default_network()]).rows();
    let (topology, queries) = build_with_answers(
        &rows,
        &Incumbents::new(),
        None,
        &HostAnswers::new(),
        ONLY_OBSERVES,
    );
    assert_eq!((topology.groups.len(), queries.len()), (1, 0));
}

#[test]
fn flows_or_static_entry_name_the_host_port() {
    for node in [node(), node_with_other_local_mac()] {
        for dpu in [None, Some(dpu(&[])), Some(dpu(&["pf1hpf"]))] {
            let dpu = dpu.as_ref();
            assert_eq!(host(&node, dpu, &[PF1], &[PF1]), "pf1hpf");
            assert_eq!(host(&node, dpu, &[PF1], &[]), "pf1hpf");
            assert_eq!(host(&node, dpu, &[], &[PF1]), "pf1hpf");
        }
    }
    assert_eq!(host(&node(), None, &[], &[]), "breth0");
    assert_eq!(host(&node(), Some(&dpu(&["pf1hpf"])), &[], &[]), "pf1hpf");
}

#[test]
fn other_local_mac_is_a_mismatch_only_if_the_host_is_on_local() {
    let node = node_with_other_local_mac();
    let accelerated = group(&node, None, &[PF1], &[PF1]).unwrap();
    assert_eq!(accelerated.mismatched_host_mac, None);
    assert_eq!(accelerated.other_ports, ["pf0hpf".into()]);
    let plain = group(&node, None, &[LOCAL], &[LOCAL]).unwrap();
    assert!(plain.mismatched_host_mac.is_some());
}

#[test]
fn entry_on_a_port_that_cannot_be_the_hosts_is_no_evidence() {
    for entry in [LOCAL, UPLINK, GONE] {
        assert_eq!(
            host(&node_with_other_local_mac(), None, &[PF1], &[entry]),
            "pf1hpf"
        );
    }
}

#[test]
fn bridge_in_doubt_is_left_out_with_the_deciding_setting() {
    let (same, other) = (node(), node_with_other_local_mac());
    let (automatic, configured) = (dpu(&[]), dpu(&["pf0hpf"]));
    for (result, expected) in [
        (group(&other, None, &[PF1], &[PF0]), "different ports"),
        (group(&same, None, &[PF1], &[LOCAL]), "different ports"),
        (group(&same, None, &[LOCAL], &[PF1]), "different ports"),
        (group(&other, None, &[GONE], &[]), "port 99"),
        (group(&other, None, &[], &[LOCAL]), "--gateway-interface"),
        (
            group(&other, None, &[], &[]),
            "--gateway-accelerated-interface",
        ),
        (
            group(&other, Some(&automatic), &[], &[]),
            "--host-representor",
        ),
        (
            group(&other, Some(&configured), &[PF1], &[PF1]),
            "--host-representor names pf0hpf",
        ),
        (
            group(&same, Some(&automatic), &[LOCAL], &[LOCAL]),
            "--mode full",
        ),
    ] {
        let reason = result.unwrap_err();
        assert!(reason.contains(expected), "{expected}: {reason}");
    }
}

#[test]
fn only_ovnkubes_flow_and_static_entries_for_the_node_are_evidence() {
    let mac = "02:42:ac:12:00:03";
    let query = HostQuery {
        bridge: "br-ex".into(),
        mac: mac.parse().unwrap(),
        vlan: 100,
    };
    let flows = parse_dump(&format!(
        "cookie=0xdeff105, table=1, priority=10,dl_vlan=100,dl_dst={mac} actions=strip_vlan,output:21\n\
         cookie=0xdeff105, table=0, priority=10,dl_dst={mac} actions=output:2,NORMAL\n\
         cookie=0xdeff105, table=1, priority=10,dl_dst=02:00:00:00:00:01 actions=LOCAL\n\
         cookie=0x1, table=1, priority=10,dl_dst={mac} actions=LOCAL\n"
    ));
    assert_eq!(
        host_ports_in_flows(&flows.unwrap(), query.mac),
        [port(PF1)].into()
    );
    let fdb = parse_fdb(&format!(
        "port VLAN MAC Age\n21 0 {mac} static\n2 100 {mac} 3\n20 7 {mac} static\n"
    ));
    let evidence = query.evidence([].into(), &fdb.unwrap());
    assert_eq!(evidence.fdb, [port(PF1)].into());
    assert_eq!(evidence.learned, None);
}

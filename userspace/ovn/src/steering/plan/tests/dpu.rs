//! Tests planning on a DPU, where the host sits behind a representor port and only IPv4 is used.

use std::net::IpAddr;

use neighsteer_openflow::ids::Port;

use super::{golden::render, *};
use crate::{
    fixtures::number,
    model::{
        representor::{PortName, Representors, SwitchPort},
        topology::{
            Dpu, HostAnswers, Incumbents, SkipReason, Topology, build_with_answers,
            host_endpoint::HostEndpoint,
        },
    },
};

const REPRESENTOR_PORT: i64 = 11;
const LOCALNET_PORT: i64 = 7;
const NO_VLAN: i64 = 0;

/// Describes a DPU on which `eth0` is the physical port and `pf0hpf` represents the host.
fn representors() -> Representors {
    let mut representors = Representors::default();
    for (interface, name) in [("eth0", "p0"), ("pf0hpf", "c1pf0")] {
        let port = SwitchPort {
            switch: Some("1c34da0003a1b2c0".into()),
            name: PortName::parse(name).unwrap(),
        };
        representors.cache(&interface.into(), Ok(Some(port)));
    }
    representors
}

/// Adds the host's representor, `pf0hpf`, to the bridge.
fn add_representor(node: &mut Node, ofport: i64) {
    let interface_type = "";
    node.add_port("breth0", "pf0hpf", interface_type, number(ofport), &[]);
}

/// Builds a dual-stack node with an uplink, a representor, two followers and a secondary localnet
/// network.
fn node(vlan: i64) -> Node {
    let mut node = Node::with_two_followers(|default| default.vlan = vlan, [LOCALNET_PORT]);
    add_representor(&mut node, REPRESENTOR_PORT);
    node
}

fn topology(node: &Node, dpu: &Dpu) -> Topology {
    build_with_answers(
        &node.rows(),
        &Incumbents::new(),
        Some(dpu),
        &HostAnswers::new(),
        false,
    )
    .0
}

fn default_dpu() -> Dpu {
    dpu_with_address(None)
}

/// Describes a DPU. If `address` is given, it overrides the node address in OVN.
fn dpu_with_address(address: Option<&str>) -> Dpu {
    Dpu {
        representors: representors(),
        address: address.map(|text| text.parse().unwrap()),
    }
}

#[test]
fn dpu_flows_match_snapshots() {
    let cases = [
        ("overlay_on", steering_on(), Install::Overlay),
        ("complete_on", steering_on(), Install::Complete),
        ("complete_off", Gates::default(), Install::Complete),
    ];
    for (name, gates, install) in cases {
        let mut text = String::new();
        for (title, vlan) in [("no VLAN", NO_VLAN), ("a gateway VLAN", 1024)] {
            let topology = topology(&node(vlan), &default_dpu());
            let group = topology.group("breth0").unwrap();
            render(&mut text, title, &plan(group, gates, install));
        }
        insta::assert_snapshot!(format!("dpu_{name}"), text);
    }
}

#[test]
fn host_is_behind_representor_and_ipv4_only() {
    let topology = topology(&node(NO_VLAN), &default_dpu());
    let group = topology.group("breth0").unwrap();
    let HostEndpoint::Representor { name, ofport } = &group.host else {
        panic!("expected a representor, got {:?}", group.host);
    };
    assert_eq!(name.as_ref(), "pf0hpf");
    assert_eq!(i64::from(ofport.get()), REPRESENTOR_PORT);
    assert_eq!(
        &*group.uplink.name, "eth0",
        "the uplink should be the other system port"
    );
    let ingress: Vec<u16> = group
        .ingress_ports()
        .map(|port| port.ofport.get())
        .collect();
    // The uplink and the localnet port.
    assert_eq!(
        ingress,
        [1, 7],
        "the representor must not be an ingress port"
    );
    assert!(group.ipv4);
    assert!(!group.ipv6);
    assert_eq!(
        group.node_addresses,
        ["172.18.0.3".parse::<IpAddr>().unwrap()]
    );
}

#[test]
fn annotated_address_overrides_ovn_address() {
    let topology = topology(&node(NO_VLAN), &dpu_with_address(Some("10.1.1.10")));
    let group = topology.group("breth0").unwrap();
    assert_eq!(
        group.node_addresses,
        ["10.1.1.10".parse::<IpAddr>().unwrap()]
    );
    let plan = plan(group, Gates::default(), Install::Complete);
    let targets: Vec<_> = plan
        .flows
        .iter()
        .filter_map(|flow| flow.matches.arp_tpa)
        .collect();
    assert_eq!(
        targets,
        ["10.1.1.10".parse::<std::net::Ipv4Addr>().unwrap()]
    );
}

#[test]
fn static_fdb_entry_must_point_to_representor() {
    let topology = topology(&node(NO_VLAN), &default_dpu());
    let group = topology.group("breth0").unwrap();
    let plan = plan(group, steering_on(), Install::Overlay);
    let planned = plan.static_fdb.clone().unwrap();
    assert_eq!(&*planned.port, "pf0hpf");
    let Port::Number(ofport) = planned.openflow_port else {
        panic!("the FDB entry should point to a numbered port: {planned:?}");
    };
    let entry = |port| FdbEntry {
        port,
        vlan: 0,
        mac: group.bridge_mac,
        is_static: true,
    };
    assert!(plan.missing_fdb(&[entry(Some(Port::Local))]).is_some());
    assert_eq!(plan.missing_fdb(&[entry(Some(Port::Number(ofport)))]), None);
}

#[test]
fn bridge_without_representor_is_skipped_with_reason() {
    let bare_node = plain_node();
    let result = topology(&bare_node, &default_dpu());
    assert_eq!(result.groups, []);
    let bridge = result
        .skipped
        .iter()
        .find(|skipped| &*skipped.object == "breth0")
        .unwrap();
    assert!(matches!(bridge.reason, SkipReason::NoRepresentor(_)));
    let reason = bridge.reason.to_string();
    assert!(reason.contains("eth0: physical port 0"), "{reason}");
    assert!(reason.contains("--host-representor"), "{reason}");

    let mut unnumbered = bare_node;
    // Open vSwitch reports -1 for a port that it could not add.
    add_representor(&mut unnumbered, -1);
    let result = topology(&unnumbered, &default_dpu());
    let reasons: Vec<String> = result.skipped.iter().map(ToString::to_string).collect();
    assert!(
        reasons.contains(&"breth0: port pf0hpf has no OpenFlow number (yet)".to_owned()),
        "{reasons:?}"
    );
}

#[test]
fn uplink_configured_as_representor_is_reported() {
    let skip_reason = |node: &Node, host_representor: &str| {
        let configured = std::iter::once(host_representor.parse().unwrap()).collect();
        let mut dpu = Dpu {
            representors: Representors::new(configured),
            address: None,
        };
        let virtual_function = SwitchPort {
            switch: None,
            name: PortName::parse("pf0vf0").unwrap(),
        };
        dpu.representors
            .cache(&"pf0hpf".into(), Ok(Some(virtual_function)));
        let topology = topology(node, &dpu);
        assert_eq!(topology.groups, []);
        let reason = topology
            .skipped
            .into_iter()
            .find(|skipped| &*skipped.object == "breth0")
            .unwrap()
            .reason;
        assert!(matches!(reason, SkipReason::NoUplink(_)), "{reason:?}");
        reason.to_string()
    };

    let node_with_uplink = |uplink: &str, external_ids: &[(&str, &str)]| {
        let mut node = Node::default();
        node.add_bridge("breth0", uplink, external_ids);
        node.add_bridge_mapping("physnet", "breth0");
        node.add_network(&Network::default_network());
        node.add_network(&Network::user_defined("blue", 3));
        add_representor(&mut node, REPRESENTOR_PORT);
        node
    };

    let message = skip_reason(&node_with_uplink("ens3", &[]), "ens3");
    let expected = "it has no uplink, only host-facing ports (ens3, pf0hpf): ";
    assert!(message.starts_with(expected), "{message}");

    // The uplink is identified by `bridge-uplink`, or by the bridge being named after it.
    for (uplink, external_ids) in [("ens3", &[("bridge-uplink", "ens3")][..]), ("eth0", &[])] {
        let reason = skip_reason(&node_with_uplink(uplink, external_ids), uplink);
        assert!(
            reason.starts_with(&format!("{uplink} is its uplink (by")),
            "{reason}"
        );
    }
}

#[test]
fn non_dpu_node_ignores_representors() {
    let mut node = plain_node();
    let mut expected = node.topology();
    let group = expected.groups.first_mut().unwrap();
    assert_eq!(group.host, HostEndpoint::Local);
    add_representor(&mut node, REPRESENTOR_PORT);

    // Without a DPU, the representor is an ordinary port.
    group.other_ports = vec!["pf0hpf".into()];
    assert_eq!(node.topology(), expected);
}

//! Tests Node, `UplinkState` and manifest parsing with valid and malformed input.

use std::{collections::BTreeSet, net::IpAddr};

use serde_json::{Value, json};

use super::{
    Gateway, Node, ObjectError, Problem, UplinkState,
    manifest::{Kind, Manifest},
};

const MAC: &str = "3a:24:24:5d:85:aa";

fn node(annotations: Value, addresses: Value) -> Node {
    let object = json!({
        "metadata": {"name": "worker", "annotations": annotations},
        "status": {"addresses": addresses},
    });
    let (_, node) = Node::from_json(&object).unwrap();
    node
}

fn node_with_config(config: &Value) -> Node {
    let annotations = json!({
        "k8s.ovn.org/node-chassis-id": "chassis-1",
        "k8s.ovn.org/l3-gateway-config": config.to_string(),
    });
    node(
        annotations,
        json!([{"type": "InternalIP", "address": "10.89.0.19"}]),
    )
}

fn gateway(mac: &str, networks: &[&str]) -> Gateway {
    Gateway {
        mac: mac.parse().unwrap(),
        networks: networks.iter().map(|text| text.parse().unwrap()).collect(),
    }
}

fn ips(values: &[&str]) -> BTreeSet<IpAddr> {
    values.iter().map(|text| text.parse().unwrap()).collect()
}

fn is_unreadable(problem: &Problem, expected_fragment: &str) -> bool {
    matches!(problem, Problem::Unreadable { problem, .. } if problem.contains(expected_fragment))
}

#[test]
fn parses_dual_stack_node() {
    let annotations = json!({
        "k8s.ovn.org/node-chassis-id": "1d5f5e3b-0b0c-4f8e-9d8a-6c8f3b6a2f11",
        "k8s.ovn.org/l3-gateway-config": json!({"default": {
            "mode": "shared", "bridge-id": "breth0", "interface-id": "breth0_worker",
            "mac-address": MAC, "ip-addresses": ["10.89.0.19/24", "fc00:f853:ccd:e793::13/64"],
            "next-hops": ["10.89.0.1", "fc00:f853:ccd:e793::1"],
            "node-port-enable": "true", "vlan-id": "0",
        }}).to_string(),
        "k8s.ovn.org/host-cidrs": "[\"10.89.0.19/24\"]",
    });
    let addresses = json!([
        {"type": "InternalIP", "address": "10.89.0.19"},
        {"type": "InternalIP", "address": "fc00:f853:ccd:e793::13"},
        {"type": "ExternalIP", "address": "192.0.2.7"},
        {"type": "Hostname", "address": "worker"},
    ]);
    let internal_ips = ["10.89.0.19", "fc00:f853:ccd:e793::13"];
    let networks = ["10.89.0.19/24", "fc00:f853:ccd:e793::13/64"];
    assert_eq!(
        node(annotations, addresses),
        Node {
            chassis: Some("1d5f5e3b-0b0c-4f8e-9d8a-6c8f3b6a2f11".into()),
            internal_ips: internal_ips.map(|text| text.parse().unwrap()).into(),
            gateway: Ok(gateway(MAC, &networks)),
            next_hops: ips(&["10.89.0.1", "fc00:f853:ccd:e793::1"]),
            dpu_host: None,
            masquerade: Vec::new(),
            problems: vec![],
        }
    );
}

#[test]
fn address_type_is_read_in_any_case() {
    let addresses = json!([
        {"type": "INTERNALIP", "address": "10.89.0.19"},
        {"type": "InternalIP", "address": "fd00::13"},
    ]);
    assert_eq!(
        node(json!({}), addresses).internal_ips,
        ips(&["10.89.0.19", "fd00::13"])
    );
}

#[test]
fn gateway_address_of_unknown_type_is_reported() {
    let config = json!({"default": {
        "mode": "shared", "mac-address": MAC, "ip-addresses": ["10.89.0.19/24", "fd00::13/64"],
    }});
    let annotations = json!({
        "k8s.ovn.org/node-chassis-id": "chassis-1",
        "k8s.ovn.org/l3-gateway-config": config.to_string(),
    });
    for (kind, address, is_reported) in [
        ("InternalIP.", "fd00::13", true),
        ("ExternalIP", "fd00::13", false),
        ("Custom", "10.89.0.19", false),
        ("Custom", "192.0.2.7", false),
    ] {
        let addresses = json!([
            {"type": "InternalIP", "address": "10.89.0.19"},
            {"type": kind, "address": address},
        ]);
        let problems = node(annotations.clone(), addresses).problems;
        assert_eq!(problems.len(), usize::from(is_reported), "{problems:?}");
    }
}

#[test]
fn dpu_host_address_must_be_ipv4() {
    // Returns the parsed address, and the problems that mention this annotation.
    let parse = |text: Value| {
        let annotations = json!({"k8s.ovn.org/primary-dpu-host-addr": text});
        let node = node(annotations, json!([]));
        let relevant = node
            .problems
            .iter()
            .map(ToString::to_string)
            .filter(|problem| problem.contains("primary-dpu-host-addr"));
        (
            node.dpu_host.map(|host| host.to_string()),
            relevant.collect::<Vec<_>>(),
        )
    };
    let good = parse(json!("{\"ipv4\":\"10.1.1.10/24\"}"));
    assert_eq!(good, (Some("10.1.1.10/24".to_owned()), Vec::new()));
    let both = parse(json!("{\"ipv4\":\"10.1.1.10/24\",\"ipv6\":\"fd00::3/64\"}"));
    assert_eq!(both, good);
    assert_eq!(node(json!({}), json!([])).dpu_host, None);
    for bad in [
        json!(7),
        json!("10.1.1.10/24"),
        json!("{\"ipv4\":\"10.1.1.10\"}"),
        json!("{\"ipv4\":\"fd00::3/64\"}"),
        json!("{\"ipv4\":\"127.0.0.1/8\"}"),
        json!("{\"ipv6\":\"fd00::3/64\"}"),
        json!("[]"),
    ] {
        let (address, problems) = parse(bad.clone());
        assert_eq!(address, None, "{bad}");
        assert_eq!(problems.len(), 1, "{bad}");
    }
}

#[test]
fn flat_config_applies_to_default_network() {
    let actual = node_with_config(&json!({
        "mode": "local", "interface-id": "INTERFACE-ID", "mac-address": "11:22:33:44:55:66",
        "ip-addresses": ["192.168.1.10/24", "fd01::1234/64"],
        "next-hops": ["192.168.1.1", "fd01::1"], "node-port-enable": "false", "vlan-id": "1024",
    }));
    // This MAC has the multicast bit set.
    let mac = "11:22:33:44:55:66".parse().unwrap();
    assert_eq!(actual.gateway, Err(Problem::UnusableMac(mac)));
    let actual = node_with_config(&json!({
        "mode": "local", "mac-address": "10:22:33:44:55:66", "ip-addresses": ["192.168.1.10/24"],
    }));
    let expected = gateway("10:22:33:44:55:66", &["192.168.1.10/24"]);
    assert_eq!(actual.gateway, Ok(expected));
}

#[test]
fn next_hops_are_parsed_despite_other_errors() {
    let actual = node_with_config(&json!({
        "default": {"mode": "shared", "mac-address": "x", "next-hops": ["10.1.1.1", "fd00::1"]},
        "other": {"next-hop": "10.2.2.1", "next-hops": ["10.2.2.1", "a router"]},
    }));
    assert_eq!(actual.next_hops, ips(&["10.1.1.1", "10.2.2.1", "fd00::1"]));
    assert!(is_unreadable(&actual.problems[0], "a router"));
    let flat = node_with_config(&json!({"mode": "", "next-hop": "10.1.1.1"}));
    assert_eq!(flat.next_hops, ips(&["10.1.1.1"]));
}

/// Builds a node with real OVN-Kubernetes annotations, and the given gateway and status addresses.
fn node_with_addresses(networks: &[String], status_ips: &[String]) -> Node {
    let config = json!({"default": {
        "mode": "shared", "bridge-id": "br-ex", "interface-id": "br-ex_rk-node",
        "mac-address": "02:42:ac:12:00:03", "ip-addresses": networks,
        "next-hops": ["172.18.0.1", "fd00:172:18::1"], "node-port-enable": "true", "vlan-id": "0",
    }});
    let annotations = json!({
        "k8s.ovn.org/bridge-egress-ips": "[\"172.18.0.50\"]",
        "k8s.ovn.org/host-cidrs":
            "[\"172.18.0.3/24\",\"172.28.0.2/24\",\"fd00:172:18::3/64\",\"fd00:172:28::2/64\"]",
        "k8s.ovn.org/l3-gateway-config": config.to_string(),
        "k8s.ovn.org/node-chassis-id": "08bebfc4-10b9-4bbf-beeb-9c5fef4d9960",
    });
    let status_ips = status_ips
        .iter()
        .map(|ip| json!({"type": "InternalIP", "address": ip}));
    node(annotations, status_ips.collect())
}

#[test]
fn non_gateway_address_is_rejected_and_reported() {
    let networks = ["172.18.0.3/24", "fd00:172:18::3/64"].map(str::to_owned);
    let gateway_ips = ["172.18.0.3", "fd00:172:18::3"];
    let parse = |extra: &[&str]| {
        let status_ips = gateway_ips.iter().chain(extra).map(ToString::to_string);
        node_with_addresses(&networks, &status_ips.collect::<Vec<_>>())
    };
    // Clouds may also list an egress IP or an address from another interface. Neither is an error.
    for good in [&[][..], &["172.18.0.50"], &["172.28.0.2"]] {
        let actual = parse(good);
        assert_eq!(actual.internal_ips, ips(&gateway_ips));
        assert_eq!(actual.problems, []);
    }
    let with_extra_ips = parse(&["172.18.0.9", "172.18.0.1", "172.18.0.7"]);
    assert_eq!(with_extra_ips.internal_ips, ips(&gateway_ips));
    let problems: Vec<String> = with_extra_ips
        .problems
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        problems,
        [
            "ip-addresses of k8s.ovn.org/l3-gateway-config does not include 172.18.0.1 and 2 more \
             from status.addresses"
        ]
    );
}

#[test]
fn address_lists_are_capped_at_eight() {
    let many_addresses = |suffix: &str| -> Vec<String> {
        (0..10_000)
            .map(|number| format!("172.18.{}.{}{suffix}", 1 + number / 250, 1 + number % 250))
            .collect()
    };
    let with_extra_ips = node_with_addresses(&many_addresses("/16"), &many_addresses(""));
    assert_eq!(with_extra_ips.internal_ips.len(), 8);
    let network_count = with_extra_ips.gateway.as_ref().unwrap().networks.len();
    assert_eq!(network_count, 8);
    assert_eq!(with_extra_ips.problems.len(), 2);
    assert!(
        with_extra_ips.problems[0]
            .to_string()
            .contains("10000 entries")
    );
    // Of the 10,000 addresses, eight are accepted and one is named in the message.
    assert!(
        with_extra_ips.problems[1]
            .to_string()
            .contains("and 9991 more")
    );
    // Without gateway addresses we can't verify which addresses belong to the node, so no rows are
    // written for them.
    let without_gateway = node_with_addresses(&[], &many_addresses(""));
    assert_eq!(without_gateway.internal_ips.len(), 8);
    let garbage = node_with_addresses(&[], &vec!["no address".to_owned(); 10_000]);
    assert_eq!(garbage.problems.len(), 8);
}

#[test]
fn falls_back_to_single_address_field() {
    let single =
        json!({"default": {"mode": "shared", "mac-address": MAC, "ip-address": "10.1.1.10/24"}});
    let expected = gateway(MAC, &["10.1.1.10/24"]);
    assert_eq!(node_with_config(&single).gateway, Ok(expected.clone()));
    let with_list = json!({"default": {
        "mode": "shared", "mac-address": MAC, "ip-addresses": ["10.1.1.10/24"],
        "ip-address": "10.9.9.9/24", "next-hop": "10.1.1.1",
        "exgw-ip-address": "10.2.2.2/24", "exgw-mac-address": "02:00:00:00:00:01",
    }});
    assert_eq!(node_with_config(&with_list).gateway, Ok(expected.clone()));
    let empty = json!({"default": {
        "mode": "shared", "mac-address": MAC, "ip-addresses": [], "ip-address": "10.1.1.10/24",
    }});
    assert_eq!(node_with_config(&empty).gateway, Ok(expected));
}

#[test]
fn empty_mode_disables_gateway() {
    for config in [json!({"default": {"mode": ""}}), json!({"default": {}})] {
        let actual = node_with_config(&config);
        assert_eq!(actual.gateway, Err(Problem::GatewayDisabled));
        assert_eq!(actual.problems, []);
    }
    let without_chassis = node(
        json!({"k8s.ovn.org/l3-gateway-config": "{\"default\":{\"mode\":\"\"}}"}),
        json!([{"type": "InternalIP", "address": "10.1.1.1"}]),
    );
    assert_eq!(without_chassis.chassis, None);
    assert_eq!(without_chassis.problems, []);
}

#[test]
fn surrounding_whitespace_is_ignored() {
    let config = json!({"default": {
        "mode": "shared", "mac-address": format!(" {MAC}\n"),
        "ip-addresses": [" 172.18.0.4/16 "], "next-hops": ["\t172.18.0.1"],
    }});
    let actual = node(
        json!({
            "k8s.ovn.org/node-chassis-id": "chassis-1",
            "k8s.ovn.org/l3-gateway-config": config.to_string(),
        }),
        json!([{"type": "InternalIP", "address": " 172.18.0.4 "}]),
    );
    assert_eq!(actual.problems, []);
    assert_eq!(actual.internal_ips, ips(&["172.18.0.4"]));
    assert_eq!(actual.next_hops, ips(&["172.18.0.1"]));
    assert_eq!(actual.gateway, Ok(gateway(MAC, &["172.18.0.4/16"])));
}

#[test]
fn unannotated_node_keeps_addresses() {
    let actual = node(
        json!({}),
        json!([{"type": "InternalIP", "address": "10.1.1.1"}]),
    );
    let missing = Problem::Missing("k8s.ovn.org/l3-gateway-config");
    assert_eq!(actual.gateway, Err(missing));
    assert_eq!(
        actual.internal_ips,
        BTreeSet::from(["10.1.1.1".parse().unwrap()])
    );
}

#[test]
fn invalid_annotation_only_affects_gateway() {
    for (annotation, expected_fragment) in [
        (json!("{\"default\":{\"mode\":\"shared\""), "not JSON"),
        (json!(""), "not JSON"),
        (json!({"default": {}}), "not a string"),
        (json!("[]"), "not a JSON object"),
        (json!("{\"default\":7}"), "not a JSON object"),
        (json!("{\"default\":{\"mode\":\"both\"}}"), "neither"),
        (json!("{\"default\":{\"mode\":1}}"), "not a string"),
        (
            json!("{\"default\":{\"mode\":\"shared\",\"mac-address\":\"x\"}}"),
            "not a MAC",
        ),
        (
            json!("{\"default\":{\"mode\":\"shared\",\"mac-address\":9}}"),
            "not a string",
        ),
    ] {
        let actual = node(
            json!({"k8s.ovn.org/l3-gateway-config": annotation}),
            json!([{"type": "InternalIP", "address": "10.1.1.1"}]),
        );
        let problem = actual.gateway.unwrap_err();
        assert!(
            is_unreadable(&problem, expected_fragment),
            "{annotation}: {problem}"
        );
        assert_eq!(actual.internal_ips.len(), 1);
    }
}

#[test]
fn error_truncates_long_annotation() {
    let annotation = "é".repeat(100_000);
    let actual = node(
        json!({"k8s.ovn.org/l3-gateway-config": annotation}),
        json!([]),
    );
    assert!(actual.gateway.unwrap_err().to_string().len() < 400);
}

#[test]
fn unusable_or_missing_mac_is_reported() {
    for text in [
        "00:00:00:00:00:00",
        "ff:ff:ff:ff:ff:ff",
        "33:33:00:00:00:01",
    ] {
        let config = json!({"default": {"mode": "shared", "mac-address": text}});
        let mac = text.parse().unwrap();
        assert_eq!(
            node_with_config(&config).gateway,
            Err(Problem::UnusableMac(mac))
        );
    }
    for absent in [
        json!({"mode": "shared"}),
        json!({"mode": "shared", "mac-address": ""}),
    ] {
        let problem = node_with_config(&json!({"default": absent}))
            .gateway
            .unwrap_err();
        assert!(matches!(problem, Problem::Missing(what) if what.starts_with("mac-address")));
    }
}

#[test]
fn invalid_list_entries_are_skipped() {
    let actual = node_with_config(&json!({"default": {
        "mode": "shared", "mac-address": MAC,
        "ip-addresses": ["10.1.1.10/33", 7, "10.1.1.10", "fd00::1/64", "fd00::1/64", "0.0.0.0/0"],
    }}));
    assert_eq!(actual.gateway, Ok(gateway(MAC, &["fd00::1/64"])));
    assert_eq!(actual.problems.len(), 4);
    let actual = node(
        json!({"k8s.ovn.org/node-chassis-id": 5}),
        json!([
            {"type": "InternalIP", "address": "10.1.1.1"},
            {"type": "InternalIP", "address": "10.1.1.1"},
            {"type": "InternalIP", "address": "10.1.1"},
            {"type": "InternalIP", "address": "224.0.0.1"},
            {"type": "InternalIP", "address": "127.0.0.1"},
            {"type": "InternalIP", "address": "::ffff:10.1.1.1"},
            {"type": "InternalIP"},
            {"address": "10.1.1.2"},
            "10.1.1.3",
        ]),
    );
    assert_eq!(
        actual.internal_ips,
        BTreeSet::from(["10.1.1.1".parse().unwrap()])
    );
    assert_eq!(actual.chassis, None);
    // The chassis ID, and five invalid InternalIP entries.
    assert_eq!(actual.problems.len(), 6);
}

#[test]
fn missing_fields_are_reported() {
    let (_, actual) = Node::from_json(&json!({"metadata": {"name": "fresh"}})).unwrap();
    assert_eq!(actual.internal_ips, BTreeSet::new());
    let missing = Problem::Missing("an InternalIP in status.addresses");
    assert_eq!(actual.problems, [missing]);
    let actual = node(
        json!({"k8s.ovn.org/l3-gateway-config":
            json!({"mode": "shared", "mac-address": MAC}).to_string()}),
        json!([{"type": "InternalIP", "address": "10.1.1.1"}]),
    );
    // The annotation lists no addresses for the MAC.
    let problem = actual.gateway.unwrap_err().to_string();
    assert!(
        problem.ends_with("in ip-addresses of k8s.ovn.org/l3-gateway-config is missing"),
        "{problem}"
    );
    assert_eq!(actual.internal_ips, ips(&["10.1.1.1"]));
    let config = json!({"mode": "shared", "mac-address": MAC, "ip-addresses": ["10.1.1.1/24"]});
    let annotations = json!({"k8s.ovn.org/l3-gateway-config": config.to_string()});
    let actual = node(
        annotations,
        json!([{"type": "InternalIP", "address": "10.1.1.1"}]),
    );
    let missing = Problem::Missing("k8s.ovn.org/node-chassis-id");
    assert_eq!(actual.problems, [missing]);
}

#[test]
fn unnamed_object_is_rejected() {
    for object in [
        json!({}),
        json!(null),
        json!([1]),
        json!({"metadata": {"name": ""}}),
        json!({"metadata": {"name": 3}}),
    ] {
        assert_eq!(Node::from_json(&object), Err(ObjectError::NoName));
        assert_eq!(UplinkState::from_json(&object), Err(ObjectError::NoName));
    }
}

fn uplink_state(status: Value) -> Value {
    json!({
        "metadata": {"name": "uplinkstate-7d4c"},
        "spec": {"uplinkName": "blue", "nodeName": "worker"},
        "status": status,
    })
}

#[test]
fn parses_uplink_state() {
    let object = uplink_state(json!({
        "type": "OVSBridge", "hostInterfaceName": "eth1", "ovsBridge": {"name": "ovsbr1"},
        "macAddress": "00:11:22:33:44:56", "ipAddresses": ["10.3.0.2/24", "fd03::2/64"],
        "defaultGateways": ["10.3.0.1"],
    }));
    let expected = UplinkState {
        uplink: "blue".into(),
        node: "worker".into(),
        bridge: Some("ovsbr1".into()),
        mac: Ok("00:11:22:33:44:56".parse().unwrap()),
        addresses: vec![
            "10.3.0.2/24".parse().unwrap(),
            "fd03::2/64".parse().unwrap(),
        ],
        next_hops: ips(&["10.3.0.1"]),
        problems: vec![],
    };
    assert_eq!(
        UplinkState::from_json(&object),
        Ok(("uplinkstate-7d4c".into(), expected))
    );
}

#[test]
fn partly_invalid_uplink_state_keeps_valid_fields() {
    let (_, state) = UplinkState::from_json(&uplink_state(json!(null))).unwrap();
    assert_eq!(state.bridge, None);
    assert_eq!(state.mac, Err(Problem::Missing("status.macAddress")));
    let (_, state) = UplinkState::from_json(&uplink_state(json!({
        "ovsBridge": "ovsbr1", "macAddress": "00:00:00:00:00:00",
        "ipAddresses": ["10.3.0.2", "fd03::2/64"],
    })))
    .unwrap();
    assert_eq!(state.bridge, None);
    assert!(matches!(state.mac, Err(Problem::UnusableMac(_))));
    assert_eq!(state.addresses, ["fd03::2/64".parse().unwrap()]);
    assert_eq!(state.problems.len(), 1);
}

#[test]
fn uplink_state_requires_node_name() {
    let object = json!({"metadata": {"name": "u"}, "spec": {"uplinkName": "blue"}});
    let error = UplinkState::from_json(&object).unwrap_err();
    assert_eq!(error.to_string(), "u has no spec.nodeName");
}

#[test]
fn manifest_accepts_generic_and_typed_lists() {
    let mut manifest = Manifest::default();
    manifest.add(&json!(null));
    assert_eq!(manifest, Manifest::default());
    let untyped = |name: &str| json!({"metadata": {"name": name}});
    let typed_node =
        |name: &str| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
    let mut uplink = uplink_state(json!({}));
    uplink["apiVersion"] = json!("k8s.ovn.org/v1alpha1");
    uplink["kind"] = json!("UplinkState");

    manifest.add(&typed_node("a"));
    manifest.add(&json!({"apiVersion": "v1", "kind": "List", "items": [
        typed_node("b"), uplink, {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}},
        {"apiVersion": "v1", "kind": "Node"},
    ]}));
    manifest.add(&json!({"apiVersion": "v1", "kind": "NodeList", "items": [untyped("c")]}));
    manifest.add(&json!({
        "apiVersion": "k8s.ovn.org/v1alpha1", "kind": "UplinkStateList",
        "items": [uplink_state(json!({})), untyped("u")],
    }));
    manifest.add(&untyped("no-kind"));
    manifest.add(&json!({"apiVersion": "v2", "kind": "Node", "metadata": {"name": "d"}}));

    let names: Vec<&str> = manifest.nodes.iter().map(|(name, _)| &**name).collect();
    assert_eq!(names, ["a", "b", "c"]);
    assert_eq!(manifest.uplinks.len(), 2);
    manifest.add(&json!(7));
    assert_eq!(manifest.others, 1, "only the Pod has an unrelated kind");
    assert_eq!(
        manifest.not_objects, 2,
        "the untyped object and the number have no kind"
    );
    // The unnamed Node, the UplinkState without a spec, and the `v2` Node.
    let bad: Vec<Kind> = manifest.bad.iter().map(|(kind, _)| *kind).collect();
    assert_eq!(bad, [Kind::Node, Kind::UplinkState, Kind::Node]);
}

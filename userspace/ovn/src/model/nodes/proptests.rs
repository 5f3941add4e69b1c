//! Property tests that feed arbitrary JSON to the Node, `UplinkState` and manifest parsers.

use std::net::IpAddr;

use proptest::{collection::vec, prelude::*};
use serde_json::{Map, Value, json};

use super::{Node, UplinkState, manifest::Manifest};

/// The object keys that the parsers look for.
const KEYS: [&str; 20] = [
    "metadata",
    "name",
    "annotations",
    "k8s.ovn.org/l3-gateway-config",
    "k8s.ovn.org/node-chassis-id",
    "status",
    "addresses",
    "type",
    "address",
    "default",
    "mode",
    "mac-address",
    "ip-addresses",
    "spec",
    "uplinkName",
    "nodeName",
    "ipAddresses",
    "items",
    "kind",
    "apiVersion",
];

fn scalar() -> impl Strategy<Value = Value> {
    let strings = prop_oneof![
        "\\PC{0,40}",
        prop::sample::select(vec![
            "shared",
            "InternalIP",
            "10.0.0.1",
            "10.0.0.1/24",
            "fd00::1/64",
            "v1",
            "List",
            "Node",
            "NodeList",
            "02:00:00:00:00:01",
            "ff:ff:ff:ff:ff:ff",
            "",
        ])
        .prop_map(str::to_owned),
    ];
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        strings.prop_map(Value::from),
    ]
}

/// Generates arbitrary JSON using the keys that the parser looks for.
fn any_json() -> impl Strategy<Value = Value> {
    let max_depth = 6;
    let target_size = 60;
    let branch_size = 6;
    scalar().prop_recursive(max_depth, target_size, branch_size, |inner| {
        let keys = prop::sample::select(KEYS.to_vec());
        let object = vec((keys, inner.clone()), 0..6).prop_map(|entries| {
            let entries = entries
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value));
            Value::Object(entries.collect::<Map<_, _>>())
        });
        let list = vec(inner.clone(), 0..6).prop_map(Value::Array);
        // JSON encoded in a string, as in an annotation.
        let text = inner.prop_map(|value| Value::String(value.to_string()));
        prop_oneof![object, list, text]
    })
}

proptest! {
    #[test]
    fn arbitrary_json_never_panics(value in any_json()) {
        let _node = Node::from_json(&value);
        let _uplink = UplinkState::from_json(&value);
        Manifest::default().add(&value);
    }

    #[test]
    fn node_with_valid_name_always_parses(
        annotations in any_json(),
        config in any_json(),
        status in any_json(),
    ) {
        for annotations in [
            annotations,
            json!({"k8s.ovn.org/l3-gateway-config": config.to_string()}),
            json!({"k8s.ovn.org/l3-gateway-config": json!({"default": config}).to_string()}),
        ] {
            let object = json!({
                "metadata": {"name": "a", "annotations": annotations},
                "status": status,
            });
            let (_, node) = Node::from_json(&object).unwrap();
            if let Ok(gateway) = node.gateway {
                prop_assert!(!gateway.mac.is_zero() && !gateway.mac.is_multicast());
                let on_gateway = |ip: &IpAddr| {
                    gateway.networks.iter().any(|network| network.address == *ip)
                };
                prop_assert!(node.internal_ips.iter().all(on_gateway));
            }
            for problem in node.problems {
                prop_assert!(problem.to_string().len() < 1000);
            }
        }
    }

    #[test]
    fn malformed_annotation_never_panics(text in "\\PC*") {
        let object = json!({
            "metadata": {"name": "a", "annotations": {"k8s.ovn.org/l3-gateway-config": text}},
        });
        prop_assert!(Node::from_json(&object).is_ok());
    }
}

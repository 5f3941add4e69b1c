//! Tests for merging incidents and neighbours across multiple nodes.

use neighsteer_contract::neighbors::AddressOrMac;
use serde_json::{Value, from_value, json, to_value};

use super::{Report as _, incidents, neighbors, owners::Owners};
use crate::text::Text;

const NOW_MS: i64 = 2;

/// Builds an incident. The subject's length serves as an arbitrary start time that varies.
fn incident(cause: &str, bridge: &str, subject: &str) -> Value {
    json!({
        "cause": cause, "bridge": bridge, "subject": subject, "what": cause, "effect": "", "advice": "",
        "since_ms": subject.len(), "figures": {"networks": ["shop/blue"]},
    })
}

/// Merges one incident per node and returns the open incidents as JSON.
fn merge_incidents<'a>(nodes: impl Iterator<Item = (usize, &'a Value)>) -> Value {
    let mut merger = incidents::Merger::default();
    for (node, incident) in nodes {
        let answer = from_value(json!({"open": [incident], "left_out": 0})).unwrap();
        merger.add(&Text::new(node.to_string()), answer);
    }
    to_value(merger.finish(0)).unwrap()["open"].take()
}

#[test]
fn incidents_merge_regardless_of_response_order() {
    let nodes = [
        incident("old-mac", "br-ex", "10.0.0.9"),
        incident("address-disputed", "br-ex", "10.0.0.9"),
        incident("node-address-taken", "br-ex", "10.0.0.9"),
        incident("scan", "br-ex", "rtoe-GR_blue_3"),
        incident("scan", "br-ex", "rtoe-GR_blue_four"),
        // These two stay separate: one is on another segment, and the other has no matching
        // duplicate address.
        incident("address-disputed", "br-ex1", "10.0.0.9"),
        incident("old-mac", "br-ex", "10.0.0.1"),
    ];
    let open = merge_incidents(nodes.iter().enumerate());
    assert_eq!(open, merge_incidents(nodes.iter().enumerate().rev()));
    let groups = open.as_array().unwrap().iter();
    assert_eq!(
        groups
            .map(|group| json!([group["cause"], group["nodes"]]))
            .collect::<Value>(),
        json!([
            ["node-address-taken", ["0", "1", "2"]],
            ["scan", ["3", "4"]],
            ["address-disputed", ["5"]],
            ["old-mac", ["6"]],
        ])
    );
}

#[test]
fn mac_mismatch_is_a_finding_only_on_gateway_routers() {
    let new_mac = "52:00:00:00:00:01";
    let old_mac = "52:00:00:00:00:02";
    let view = |frame_mac: &str, last_ms: i64| {
        json!({
            "bridge": "br-ex", "vlan": 0, "address": "10.0.0.9", "claims": [{"mac": frame_mac, "last_ms": last_ms}],
            "is_disputed": false, "routers": 0, "others": 0,
        })
    };
    // Node b has seen the new MAC last. Each case sets the last frame and one field on node a:
    // `routers` counts routers that match that frame, and `others` counts those that don't.
    for (frame_mac, field, value, is_finding) in [
        (old_mac, "routers", json!(0), false),
        (new_mac, "host", json!(old_mac), false),
        (old_mac, "others", json!(3), false),
        (old_mac, "routers", json!(3), true),
        (new_mac, "others", json!(3), true),
        (new_mac, "source", json!(old_mac), true),
    ] {
        let mut view_of_a = view(frame_mac, NOW_MS - 1);
        view_of_a[field] = value;
        let mut merger = neighbors::Merger::default();
        for (node, view) in [("a", view_of_a), ("b", view(new_mac, NOW_MS))] {
            merger.add(&Text::new(node), vec![from_value(view).unwrap()]);
        }
        let wanted = AddressOrMac::Address([10, 0, 0, 9].into());
        let report = merger.finish(wanted, &Owners::default(), NOW_MS);
        assert_eq!(report.has_findings(), is_finding, "{frame_mac}, {field}");
        let report = to_value(report).unwrap();
        assert_eq!(report["neighbors"][0]["mac"], new_mac);
        assert_eq!(report["neighbors"][0]["agreeing"], json!(["b"]));
    }
}

#[test]
fn load_sharing_macs_may_differ_between_nodes() {
    let macs = ["52:00:00:00:00:01", "52:00:00:00:00:02"];
    for (shared_by, is_finding) in [(&macs[..], false), (&[], true)] {
        let mut merger = neighbors::Merger::default();
        // It is enough for one node to have seen both MACs.
        for (node, mac, shared_by) in [("a", macs[0], shared_by), ("b", macs[1], &[])] {
            let view = json!({
                "bridge": "br-ex", "vlan": 0, "address": "10.0.0.9", "claims": [{"mac": mac, "last_ms": 1}],
                "is_disputed": false, "source": mac, "routers": 3, "others": 0, "record": {"shared_by": shared_by},
            });
            merger.add(&Text::new(node), vec![from_value(view).unwrap()]);
        }
        let wanted = AddressOrMac::Address([10, 0, 0, 9].into());
        let report = merger.finish(wanted, &Owners::default(), NOW_MS);
        assert_eq!(report.has_findings(), is_finding);
    }
}

//! Tests for merging incidents and neighbours across multiple nodes.

use neighsteer_contract::{neighbors::AddressOrMac, text::Text};
use serde_json::{Value, from_value, json, to_value};

use super::{Report as _, incidents, neighbors, owners::Owners};

const NOW_MS: i64 = 2;

fn incident(cause: &str, bridge: &str, subject: &str, since_ms: i64) -> Value {
    json!({
        "cause": cause, "bridge": bridge, "subject": subject, "what": cause, "effect": "", "advice": "",
        "since_ms": since_ms, "figures": {"networks": ["shop/blue"]},
    })
}

/// Merges one incident per node and returns the open incidents as JSON.
fn merge_incidents<'a>(nodes: impl Iterator<Item = (usize, &'a Value)>) -> Value {
    let mut merger = incidents::Merger::default();
    for (node, incident) in nodes {
        let answer = from_value(json!({"open": [incident], "left_out": 0})).unwrap();
        merger.add(&Text::new(node.to_string()), answer);
    }
    let now_ms = 0;
    to_value(merger.finish(now_ms)).unwrap()["open"].take()
}

#[test]
fn incidents_merge_regardless_of_response_order() {
    let early_ms = 8;
    let later_ms = 14;
    let latest_ms = 17;
    let nodes = [
        // An `old-mac` incident is merged into a conflict over the same address.
        incident("old-mac", "br-ex", "10.0.0.9", early_ms),
        incident("address-disputed", "br-ex", "10.0.0.9", early_ms),
        incident("node-address-taken", "br-ex", "10.0.0.9", early_ms),
        incident("scan", "br-ex", "rtoe-GR_blue_3", later_ms),
        incident("scan", "br-ex", "rtoe-GR_blue_4", latest_ms),
        // These two stay separate: one is on another bridge, and no node reports a conflict over
        // the other's address.
        incident("address-disputed", "br-ex1", "10.0.0.9", early_ms),
        incident("old-mac", "br-ex", "10.0.0.1", early_ms),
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
    // The most recent frame, on node b, has the new MAC. The cases describe node a, whose last
    // frame had `frame_mac`.
    for (frame_mac, field, value, is_finding) in [
        // No router uses the old MAC.
        (old_mac, "routers", json!(0), false),
        // Only the host's neighbour table has the old MAC.
        (new_mac, "host", json!(old_mac), false),
        // Three routers use a MAC other than the old one.
        (old_mac, "others", json!(3), false),
        // Three routers use the old MAC.
        (old_mac, "routers", json!(3), true),
        // Three routers use a MAC other than the new one.
        (new_mac, "others", json!(3), true),
        // The source's binding has the old MAC.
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

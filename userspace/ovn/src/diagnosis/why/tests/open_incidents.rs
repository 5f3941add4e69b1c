//! Tests that `why` only fails a path for open incidents that actually affect it.

use serde_json::{Value, json};

use super::*;

const IPV4: &str = "172.18.0.9";
const IPV6: &str = "fd00:172:18::9";

/// Returns whether `incident` fails the path to `address` in three scenarios: no reply or binding,
/// a reply only, and both.
fn fails(incident: Value, address: &str) -> [bool; 3] {
    checks(incident, address).map(|checks| verdict(&checks) == Outcome::Wrong)
}

fn checks(incident: Value, address: &str) -> [Vec<Check>; 3] {
    let node = Recorded::EGRESS_IP;
    let topology = node.topology();
    let northbound = node.northbound().unwrap();
    let group = &topology.groups[0];
    let address = address.parse().unwrap();
    let gateway = &Gateway::of(group);
    let router = &group.source;
    let route = &check_route(&northbound, (group, gateway), router, &[], address);
    let open = [serde_json::from_value(incident).unwrap()];
    [(false, false), (true, false), (true, true)].map(|(has_replied, has_binding)| {
        let hops = &[Hop {
            address,
            mac: Some(A),
            has_replied,
            has_binding,
        }];
        let path = CheckedPath {
            group,
            gateway,
            router,
            address,
            route,
            hops,
        };
        path.incidents(&open)
    })
}

#[test]
fn advice_never_suggests_rerunning_why() {
    for cause in ["silent-host", "address-disputed", "answer-lost"] {
        let incident = json!({
            "cause": cause,
            "subject": IPV4,
            "advice": "run `neighsteer why`; a new firewall rule looks the same",
        });
        let [unanswered, ..] = checks(incident, IPV4);
        let advice = unanswered[0].advice.as_ref().unwrap();
        assert!(advice.contains(IPV4) && !advice.contains("why"), "{advice}");
        assert!(!advice.contains("firewall"), "{advice}");
    }
}

#[test]
fn incident_fails_only_affected_paths() {
    let never = [false; 3];
    let always = [true; 3];
    let unprobed = [true, false, false];
    let unresolved = [true, true, false];
    let past = json!({"is_past": true});
    let listed = json!({"addresses": [IPV4]});
    for (cause, subject, figures, expected) in [
        ("rate-limit", "arp-rate-limiter", &Value::Null, unresolved),
        ("no-answer", IPV4, &Value::Null, unprobed),
        ("no-answer", "many", &listed, unprobed),
        ("scan", "this node", &listed, unprobed),
        ("answer-lost", IPV4, &Value::Null, unresolved),
        ("answer-lost", IPV4, &json!({"networks": ["other"]}), never),
        ("address-disputed", IPV4, &Value::Null, always),
        ("address-disputed", IPV4, &past, unprobed),
        ("silent-host", "many", &listed, always),
        ("node-address-taken", "172.18.0.3", &Value::Null, always),
        ("node-address-taken", "172.18.0.62", &Value::Null, never),
        ("kernel-table-full", "IPv4", &Value::Null, never),
        (
            "forwarding-table-full",
            "forwarding table",
            &Value::Null,
            never,
        ),
    ] {
        let incident = json!({"cause": cause, "subject": subject, "figures": figures});
        assert_eq!(fails(incident.clone(), IPV4), expected, "{incident}");
        assert_eq!(fails(incident.clone(), IPV6), never, "{incident}");
    }
}

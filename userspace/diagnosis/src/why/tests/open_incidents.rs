//! Tests that `why` only fails a path for open incidents that actually affect it.

use serde_json::{Value, json};

use super::*;

const IPV4: &str = "172.18.0.9";
const IPV6: &str = "fd00:172:18::9";

/// Returns whether `incident` fails the path to `address` in three scenarios: no reply or binding,
/// a reply only, and both.
fn fails_by_scenario(incident: Value, address: &str) -> [bool; 3] {
    checks_by_scenario(incident, address).map(|checks| verdict(&checks) == Outcome::Wrong)
}

fn checks_by_scenario(incident: Value, address: &str) -> [Vec<Check>; 3] {
    let node = Recorded::EGRESS_IP;
    let topology = node.topology();
    let northbound = node.northbound().unwrap();
    let group = &topology.groups[0];
    let address = address.parse().unwrap();
    let gateway = &Gateway::for_group(group);
    let router = &group.source;
    let route = &check_route(&northbound, (group, gateway), router, ANY_POD, address);
    let open = [serde_json::from_value(incident).unwrap()];
    [(false, false), (true, false), (true, true)].map(|(has_replied, has_binding)| {
        let hops = &[Hop {
            address,
            mac: Some(CURRENT_MAC),
            has_replied,
            is_unicast_probe: has_binding,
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
            "advice": "run `neighsteer why`; a new firewall rule would cause the same symptoms",
        });
        let [unanswered, ..] = checks_by_scenario(incident, IPV4);
        let advice = unanswered[0].advice.as_ref().unwrap();
        assert!(advice.contains(IPV4) && !advice.contains("why"), "{advice}");
        assert!(!advice.contains("firewall"), "{advice}");
    }
}

#[test]
fn only_a_broadcast_shows_that_a_dispute_is_over() {
    let figures = json!({"is_past": true});
    let incident = json!({"cause": "address-disputed", "subject": IPV4, "figures": figures});
    let [_, broadcast, unicast] = checks_by_scenario(incident, IPV4);
    assert_eq!(verdict(&broadcast), Outcome::Ok);
    assert_eq!(verdict(&unicast), Outcome::Unknown);
}

#[test]
fn incident_fails_only_affected_paths() {
    // The scenarios in which the path is expected to fail.
    let never = [false; 3];
    let always = [true; 3];
    let without_reply = [true, false, false];
    let without_binding = [true, true, false];
    let past = json!({"is_past": true});
    let lists_address = json!({"addresses": [IPV4]});
    for (cause, subject, figures, expected) in [
        (
            "rate-limit",
            "arp-rate-limiter",
            &Value::Null,
            without_binding,
        ),
        ("no-answer", IPV4, &Value::Null, without_reply),
        ("no-answer", "many", &lists_address, without_reply),
        ("scan", "this node", &lists_address, without_reply),
        ("answer-lost", IPV4, &Value::Null, without_binding),
        ("answer-lost", IPV4, &json!({"networks": ["other"]}), never),
        ("address-disputed", IPV4, &Value::Null, always),
        ("address-disputed", IPV4, &past, without_reply),
        ("silent-host", "many", &lists_address, always),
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
        assert_eq!(
            fails_by_scenario(incident.clone(), IPV4),
            expected,
            "{incident}"
        );
        assert_eq!(
            fails_by_scenario(incident.clone(), IPV6),
            never,
            "{incident}"
        );
    }
}

//! Tests the outcomes and advice that `why` produces, using recorded nodes with injected faults.

mod open_incidents;
mod routes;

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_contract::why::Outcome;
use neighsteer_ovn::{
    fixtures::Recorded,
    model::gateway::{FrameKind, Gateway, ReceivedFrame},
};

use super::*;

/// The MAC that the neighbour replies with.
const CURRENT_MAC: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
const STALE_MAC: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);
/// Without pod addresses, `check_route` checks the network as a whole.
const ANY_POD: &[IpAddr] = &[];

/// Builds evidence for a follower with a healthy neighbour on a recorded node, applies `change` and
/// runs the checks.
///
/// `Evidence::before` and `after` hold the MACs of `[router, source]` before and after the probe.
fn run_checks(change: impl FnOnce(&mut Evidence<'_>)) -> Vec<Check> {
    let topology = Recorded::EGRESS_IP.topology();
    let group = &topology.groups[0];
    let neighbor = "172.18.0.9".parse().unwrap();
    let uplink = &group.uplink.name;
    // Only the source has a binding, and our flows steer the reply to it.
    let mut evidence = Evidence {
        group,
        gateway: &Gateway::for_group(group),
        router: Arc::clone(&group.followers[0].name),
        neighbor,
        agent: Agent::Steering,
        wire: OnWire::Probed(vec![ReceivedFrame {
            vlan: 0,
            source: CURRENT_MAC,
            destination: group.bridge_mac,
            form: FrameKind::Reply,
            address: neighbor,
            mac: CURRENT_MAC,
        }]),
        static_binding: None,
        before: [None, Some(CURRENT_MAC)],
        shared: None,
        after: [None, Some(CURRENT_MAC)],
        redirected: [].into(),
        port: Some(Arc::clone(uplink)),
        egress: Egress {
            ports: vec![Arc::clone(uplink)],
            request_ports: vec![Arc::clone(uplink)],
            ..Egress::default()
        },
        reply: ReplyPath {
            source: true,
            // The bridge's MAC has a static FDB entry.
            is_pinned: true,
            steering: Steering::Ours,
            ..ReplyPath::default().with_hits_normal(true)
        },
        port_before: None,
        is_behind_uplink: false,
        is_standing_down: false,
        routers_with_current_mac: 0,
        reply_flow: None,
        is_reply_output: false,
        is_managers_flow: false,
        lacks_lease: false,
        no_flood: None,
    };
    change(&mut evidence);
    evidence.checks()
}

#[test]
fn static_binding_in_use_counts_instead_of_the_learnt_mac() {
    let checks = run_checks(|evidence| {
        evidence.before = [Some(CURRENT_MAC); 2];
        evidence.after = [Some(CURRENT_MAC); 2];
        evidence.static_binding = Some(StaticBinding {
            mac: STALE_MAC,
            is_ours: false,
        });
    });
    assert_eq!(verdict(&checks), Outcome::Wrong, "{checks:?}");
}

/// The "manager" is ovnkube-node, whose own flows flood replies even on a healthy bridge.
#[test]
fn flooding_by_manager_flow_is_ok_below_resubmit_limit() {
    for (is_managers_flow, is_over_limit, expected) in [
        (true, false, Outcome::Ok),
        (true, true, Outcome::Wrong),
        (false, false, Outcome::Wrong),
    ] {
        let checks = run_checks(|evidence| {
            // The reply reaches the router without `NORMAL`, so the bridge never learns the
            // neighbour's port and floods the router's packets.
            evidence.port = None;
            evidence.egress = evidence.egress.clone().with_hits_normal(true);
            evidence.reply.router = true;
            evidence.reply = evidence.reply.with_hits_normal(false);
            evidence.reply.is_over_limit = is_over_limit;
            evidence.after = [Some(CURRENT_MAC); 2];
            evidence.is_managers_flow = is_managers_flow;
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
        let reports_flooding = |check: &Check| check.found.contains("floods every packet");
        assert!(checks.iter().any(reports_flooding), "{checks:?}");
    }
}

#[test]
fn anycast_reply_is_not_reported_as_missing() {
    let checks = run_checks(|evidence| {
        evidence.neighbor = "fd00:172:18::".parse().unwrap();
        if let OnWire::Probed(frames) = &mut evidence.wire {
            frames[0].address = evidence.neighbor;
        }
    });
    assert_eq!(verdict(&checks), Outcome::Unknown, "{checks:?}");
    assert!(checks[0].found.contains("answers from"), "{checks:?}");
}

#[test]
fn follower_without_binding_needs_reply_path() {
    for (steering, agent, expected) in [
        (Steering::Ours, Agent::Absent, Outcome::Ok),
        (Steering::Incomplete, Agent::Steering, Outcome::Unknown),
        (Steering::Incomplete, Agent::Absent, Outcome::Wrong),
        (Steering::Theirs, Agent::Observing, Outcome::Wrong),
        (Steering::None, Agent::Observing, Outcome::Wrong),
    ] {
        let checks = run_checks(|evidence| {
            evidence.reply.steering = steering;
            evidence.agent = agent;
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
    }
}

#[test]
fn follower_beside_another_steering_program_is_never_promised_a_reply() {
    const MAC: Option<Mac> = Some(CURRENT_MAC);
    for (before, after, expected, text) in [
        ([None, MAC], [None, MAC], Outcome::Wrong, "gets no replies"),
        (
            [None, None],
            [None, MAC],
            Outcome::Unknown,
            "depends on a copy",
        ),
        ([None, None], [MAC, MAC], Outcome::Ok, "depends on a copy"),
        ([None, MAC], [MAC, MAC], Outcome::Ok, "depends on a copy"),
    ] {
        let checks = run_checks(|evidence| {
            evidence.reply.steering = Steering::Theirs;
            (evidence.before, evidence.after) = (before, after);
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
        assert!(checks[1].found.contains(text), "{checks:?}");
    }
}

#[test]
fn route_check_classifies_addresses_on_recorded_nodes() {
    for node in [Recorded::EGRESS_IP, Recorded::VLAN, Recorded::LOCAL_GATEWAY] {
        let topology = node.topology();
        let northbound = node.northbound().unwrap();
        let group = &topology.groups[0];
        let gateway = Gateway::for_group(group);
        let route = |address: &str| {
            let router = &group.followers[0];
            check_route(
                &northbound,
                (group, &gateway),
                router,
                ANY_POD,
                address.parse().unwrap(),
            )
        };
        let is_local_gateway = route("192.0.2.1").is_by_host;
        let (remote_text, on_link_text, outcome) = if is_local_gateway {
            ("gateway mode local", "gateway mode local", Outcome::Unknown)
        } else {
            ("through 172.18.0.1 on", "is a neighbour", Outcome::Ok)
        };
        for (address, expected_text, outcome) in [
            ("192.0.2.1", remote_text, outcome),
            ("172.18.0.9", on_link_text, outcome),
            ("172.18.0.3", "this node's own address", Outcome::Unknown),
            ("169.254.0.4", "masquerade address", Outcome::Unknown),
            (
                "10.20.1.7",
                "in 10.20.1.0/24, a pod subnet",
                Outcome::Unknown,
            ),
            (
                "10.244.0.3",
                "a pod's address in the network default",
                Outcome::Unknown,
            ),
            (
                "10.96.0.1",
                "the Service default/kubernetes",
                Outcome::Unknown,
            ),
        ] {
            let check = route(address).check;
            assert!(
                check.found.contains(expected_text) && check.outcome == outcome,
                "{check:?}"
            );
        }
    }
}

#[test]
fn stale_binding_fails_unless_redirected() {
    for (redirected, expected) in [
        ((STALE_MAC, CURRENT_MAC), Outcome::Ok),
        ((CURRENT_MAC, STALE_MAC), Outcome::Wrong),
    ] {
        let checks = run_checks(|evidence| {
            evidence.before = [Some(STALE_MAC); 2];
            evidence.after = [Some(STALE_MAC); 2];
            evidence.redirected = [redirected].into();
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
    }
}

#[test]
fn binding_to_physical_mac_of_virtual_router_passes() {
    let physical_mac = STALE_MAC;
    let checks = run_checks(|evidence| {
        evidence.before = [Some(physical_mac); 2];
        evidence.after = [Some(CURRENT_MAC); 2];
        if let OnWire::Probed(frames) = &mut evidence.wire {
            frames[0].source = physical_mac;
        }
    });
    assert_eq!(verdict(&checks), Outcome::Ok, "{checks:?}");
    assert!(mentions(
        &checks,
        Outcome::Note,
        "the replies come from that MAC"
    ));
}

/// Returns `true` if any check with this `outcome` contains `text` in its description or advice.
fn mentions(checks: &[Check], outcome: Outcome, text: &str) -> bool {
    checks
        .iter()
        .filter(|check| check.outcome == outcome)
        .any(|check| {
            check
                .advice
                .iter()
                .chain([&check.found])
                .any(|sentence| sentence.contains(text))
        })
}

#[test]
fn stale_fdb_entry_is_reported_but_fails_only_if_used() {
    for (hits_normal, is_corrected) in [(true, true), (true, false), (false, true)] {
        let checks = run_checks(|evidence| {
            let localnet = Some(Arc::clone(&evidence.group.secondary[0].name));
            evidence.egress = evidence.egress.clone().with_hits_normal(hits_normal);
            if !is_corrected {
                evidence.port.clone_from(&localnet);
            }
            evidence.port_before = localnet;
            evidence.is_behind_uplink = true;
        });
        let outcome = if hits_normal {
            Outcome::Wrong
        } else {
            Outcome::Note
        };
        assert!(
            mentions(&checks, outcome, "on the localnet port patch-"),
            "{checks:?}"
        );
        assert_eq!(
            mentions(&checks, Outcome::Note, "has moved the FDB entry"),
            is_corrected
        );
    }
}

#[test]
fn advice_matches_address_family() {
    for (address, expected_word, wrong_word) in [
        ("172.18.0.9", "arp_notify", "ndisc"),
        ("fd00:172:18::9", "ndisc_notify", "arp"),
    ] {
        let checks = run_checks(|evidence| {
            evidence.neighbor = address.parse().unwrap();
            if let OnWire::Probed(frames) = &mut evidence.wire {
                frames[0].address = evidence.neighbor;
            }
            evidence.before = [Some(STALE_MAC); 2];
            evidence.after = [Some(CURRENT_MAC); 2];
        });
        assert!(
            mentions(&checks, Outcome::Wrong, expected_word),
            "{checks:?}"
        );
        assert!(!mentions(&checks, Outcome::Wrong, wrong_word), "{checks:?}");
    }
}

#[test]
fn advice_points_to_other_program_when_agent_stands_down() {
    let checks = run_checks(|evidence| {
        evidence.reply.steering = Steering::None;
        evidence.is_standing_down = true;
    });
    assert!(
        mentions(&checks, Outcome::Wrong, "another program steers"),
        "{checks:?}"
    );
}

#[test]
fn local_gateway_advice_uses_per_network_routing_table() {
    let node = Recorded::LOCAL_GATEWAY;
    let topology = node.topology();
    let northbound = node.northbound().unwrap();
    let group = &topology.groups[0];
    // The advised command ends with the network's management port, which it looks up for a UDN.
    for (router, expected_advice) in [
        (&group.source, "iif ovn-k8s-mp0`"),
        (&group.followers[0], "iface-id=k8s-blue_blue.net_node-1)`"),
    ] {
        let route = check_route(
            &northbound,
            (group, &Gateway::for_group(group)),
            router,
            ANY_POD,
            "192.0.2.1".parse().unwrap(),
        );
        assert!(
            route
                .check
                .advice
                .as_ref()
                .unwrap()
                .contains(expected_advice),
            "{route:?}"
        );
    }
}

/// If only some routers have the new MAC, OVN's rate limiter dropped the copies for the others.
#[test]
fn partially_learnt_mac_is_blamed_on_meter() {
    let checks = run_checks(|evidence| {
        evidence.before = [Some(STALE_MAC); 2];
        evidence.after = [Some(CURRENT_MAC); 2];
        evidence.agent = Agent::Observing;
        evidence.reply.steering = Steering::None;
        evidence.reply.router = true;
        evidence.routers_with_current_mac = 2;
    });
    let binding_check = &checks[1];
    let advice = binding_check.advice.as_ref().unwrap();
    assert!(
        ["meter", "--steer", "--heal"]
            .iter()
            .all(|word| advice.contains(word)),
        "{advice}"
    );
}

mod open_incidents;
mod routes;

use std::sync::Arc;

use super::*;
use crate::{
    fixtures::Recorded,
    ids::Mac,
    model::gateway::{Form, Gateway, Received},
};

const A: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
const B: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);

/// The checks of a follower's healthy neighbour on a recorded node, after a change of the evidence.
fn checks(change: impl FnOnce(&mut Evidence<'_>)) -> Vec<Check> {
    let topology = Recorded::EGRESS_IP.topology();
    let group = &topology.groups[0];
    let neighbor = "172.18.0.9".parse().unwrap();
    let uplink = &group.uplink.name;
    let mut evidence = Evidence {
        group,
        gateway: &Gateway::of(group),
        router: Arc::clone(&group.followers[0].name),
        neighbor,
        agent: Agent::Steering,
        wire: OnWire::Probed(vec![Received {
            vlan: 0,
            source: A,
            destination: group.bridge_mac,
            form: Form::Reply,
            address: neighbor,
            mac: A,
        }]),
        static_binding: None,
        before: [None, Some(A)],
        shared: None,
        changed_rows: Vec::new(),
        after: [None, Some(A)],
        redirected: [].into(),
        port: Some(Arc::clone(uplink)),
        egress: Egress {
            ports: vec![Arc::clone(uplink)],
            request_ports: vec![Arc::clone(uplink)],
            ..Egress::default()
        },
        reply: ReplyPath {
            source: true,
            is_switched: true,
            is_pinned: true,
            steering: Steering::Ours,
            ..ReplyPath::default()
        },
        port_before: None,
        is_behind_uplink: false,
        is_standing_down: false,
        current_routers: 0,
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
fn a_learnt_mac_goes_before_a_static_row_unless_that_overrides_it() {
    for (overrides, expected) in [(false, Outcome::Ok), (true, Outcome::Wrong)] {
        let checks = checks(|evidence| {
            evidence.before = [Some(A); 2];
            evidence.after = [Some(A); 2];
            evidence.static_binding = Some(StaticBinding {
                mac: B,
                overrides,
                is_ours: false,
            });
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
    }
}

#[test]
fn flooded_packets_are_no_fault_if_ovnkubes_own_flow_causes_that_within_the_limit() {
    for (is_managers_flow, is_over_limit, expected) in [
        (true, false, Outcome::Ok),
        (true, true, Outcome::Wrong),
        (false, false, Outcome::Wrong),
    ] {
        let checks = checks(|evidence| {
            evidence.port = None;
            evidence.egress.is_switched = true;
            evidence.reply.router = true;
            evidence.reply.is_switched = false;
            evidence.reply.is_over_limit = is_over_limit;
            evidence.after = [Some(A); 2];
            evidence.is_managers_flow = is_managers_flow;
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
        let is_named = |check: &Check| check.found.contains("floods every packet");
        assert!(checks.iter().any(is_named), "{checks:?}");
    }
}

#[test]
fn a_reply_for_the_routers_anycast_address_is_not_called_missing() {
    let checks = checks(|evidence| {
        evidence.neighbor = "fd00:172:18::".parse().unwrap();
        if let OnWire::Probed(frames) = &mut evidence.wire {
            frames[0].address = evidence.neighbor;
        }
    });
    assert_eq!(verdict(&checks), Outcome::Unknown, "{checks:?}");
    assert!(checks[0].found.contains("answers from"), "{checks:?}");
}

#[test]
fn a_follower_without_a_binding_is_ok_only_if_something_hands_it_the_reply() {
    for (steering, agent, expected) in [
        (Steering::Ours, Agent::Absent, Outcome::Ok),
        (Steering::Incomplete, Agent::Steering, Outcome::Unknown),
        (Steering::Incomplete, Agent::Absent, Outcome::Wrong),
        (Steering::Theirs, Agent::Observing, Outcome::Unknown),
        (Steering::None, Agent::Observing, Outcome::Wrong),
    ] {
        let checks = checks(|evidence| {
            evidence.reply.steering = steering;
            evidence.agent = agent;
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
    }
}

#[test]
fn no_route_of_a_recorded_node_is_wrong_and_each_kind_of_address_is_named() {
    for node in [Recorded::EGRESS_IP, Recorded::VLAN, Recorded::LOCAL_GATEWAY] {
        let topology = node.topology();
        let northbound = node.northbound().unwrap();
        let group = &topology.groups[0];
        let gateway = Gateway::of(group);
        let route = |address: &str| {
            let router = &group.followers[0];
            check_route(
                &northbound,
                (group, &gateway),
                router,
                &[],
                address.parse().unwrap(),
            )
        };
        let is_local = route("192.0.2.1").is_by_host;
        let (remote, neighbor, outcome) = if is_local {
            ("gateway mode local", "gateway mode local", Outcome::Unknown)
        } else {
            ("through 172.18.0.1 on", "is a neighbour", Outcome::Ok)
        };
        for (address, found, outcome) in [
            ("192.0.2.1", remote, outcome),
            ("172.18.0.9", neighbor, outcome),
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
                check.found.contains(found) && check.outcome == outcome,
                "{check:?}"
            );
        }
    }
}

#[test]
fn a_stale_row_is_wrong_unless_a_redirect_takes_its_packets_to_the_right_mac() {
    for (redirected, expected) in [((B, A), Outcome::Ok), ((A, B), Outcome::Wrong)] {
        let checks = checks(|evidence| {
            evidence.before = [Some(B); 2];
            evidence.after = [Some(B); 2];
            evidence.redirected = [redirected].into();
        });
        assert_eq!(verdict(&checks), expected, "{checks:?}");
    }
}

#[test]
fn a_row_with_the_mac_that_sends_the_replies_for_a_virtual_mac_is_not_wrong() {
    let checks = checks(|evidence| {
        evidence.before = [Some(B); 2];
        evidence.after = [Some(A); 2];
        if let OnWire::Probed(frames) = &mut evidence.wire {
            frames[0].source = B;
        }
    });
    assert_eq!(verdict(&checks), Outcome::Ok, "{checks:?}");
    assert!(mentions(
        &checks,
        Outcome::Note,
        "the replies come from that MAC"
    ));
}

/// Whether a check with this outcome has the text, in what it found or in its advice.
fn mentions(checks: &[Check], outcome: Outcome, text: &str) -> bool {
    let mut checks = checks.iter().filter(|check| check.outcome == outcome);
    checks.any(|check| {
        check
            .advice
            .iter()
            .chain([&check.found])
            .any(|sentence| sentence.contains(text))
    })
}

#[test]
fn a_stale_fdb_entry_is_named_as_it_was_before_the_probe_and_is_wrong_if_the_router_uses_it() {
    for (is_switched, is_corrected) in [(true, true), (true, false), (false, true)] {
        let checks = checks(|evidence| {
            let localnet = Some(Arc::clone(&evidence.group.secondary[0].name));
            evidence.egress.is_switched = is_switched;
            if !is_corrected {
                evidence.port.clone_from(&localnet);
            }
            evidence.port_before = localnet;
            evidence.is_behind_uplink = true;
        });
        let outcome = if is_switched {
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
fn advice_fits_the_address_family() {
    for (address, expected_word, wrong_word) in [
        ("172.18.0.9", "arp_notify", "ndisc"),
        ("fd00:172:18::9", "ndisc_notify", "arp"),
    ] {
        let checks = checks(|evidence| {
            evidence.neighbor = address.parse().unwrap();
            if let OnWire::Probed(frames) = &mut evidence.wire {
                frames[0].address = evidence.neighbor;
            }
            evidence.before = [Some(B); 2];
            evidence.after = [Some(A); 2];
        });
        assert!(
            mentions(&checks, Outcome::Wrong, expected_word),
            "{checks:?}"
        );
        assert!(!mentions(&checks, Outcome::Wrong, wrong_word), "{checks:?}");
    }
}

#[test]
fn advice_does_not_rely_on_an_agent_that_leaves_the_bridge_to_another_program() {
    let checks = checks(|evidence| {
        evidence.reply.steering = Steering::None;
        evidence.is_standing_down = true;
    });
    assert!(
        mentions(&checks, Outcome::Wrong, "another program steers"),
        "{checks:?}"
    );
}

#[test]
fn in_local_gateway_mode_the_advice_looks_up_the_route_in_the_networks_table() {
    let node = Recorded::LOCAL_GATEWAY;
    let topology = node.topology();
    let northbound = node.northbound().unwrap();
    let group = &topology.groups[0];
    for (router, port) in [
        (&group.source, "iif ovn-k8s-mp0`"),
        (&group.followers[0], "iface-id=k8s-blue_blue.net_node-1)`"),
    ] {
        let route = check_route(
            &northbound,
            (group, &Gateway::of(group)),
            router,
            &[],
            "192.0.2.1".parse().unwrap(),
        );
        assert!(
            route.check.advice.as_ref().unwrap().contains(port),
            "{route:?}"
        );
    }
}

#[test]
fn a_mac_that_only_some_routers_have_learnt_is_not_blamed_on_the_host() {
    let checks = checks(|evidence| {
        evidence.before = [Some(B); 2];
        evidence.after = [Some(A); 2];
        evidence.agent = Agent::Observing;
        evidence.reply.steering = Steering::None;
        evidence.reply.router = true;
        evidence.current_routers = 2;
    });
    let advice = checks[1].advice.as_ref().unwrap();
    assert!(
        ["meter", "--steer", "--heal"]
            .iter()
            .all(|word| advice.contains(word)),
        "{advice}"
    );
}

//! Tests `neighsteer topology`, `audit` and `trace` against a lab node with OVN-Kubernetes' stock
//! fan-out flows, with steering, and after the steering state has been tampered with.
//!
//! The *source* is the default network's gateway router, and the *followers* are the UDNs' routers.
//! The JSON output calls resubmits `lookups`.

use neighsteer_tests::{
    exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK},
    lab::{
        BRIDGE, BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network,
        Release,
    },
    tools::run_checked,
};
use serde_json::Value;

use crate::rig::{Rig, STEER, eventually};

const UDNS: u16 = 5;
/// A substring that identifies the steering flow for ARP arriving on the uplink.
const ARP_FLOW_MATCH: &str = "priority=52,arp,in_port=";

/// Starts a node with the stock fan-out flows and no manager to rewrite them.
fn start_node() -> Rig {
    Rig::from_lab(
        Lab::builder()
            .run_manager(false)
            .udns(UDNS)
            .start()
            .unwrap(),
    )
}

/// Runs `audit` and returns its findings, asserting that the exit code is consistent with them.
fn findings(rig: &Rig) -> Vec<Value> {
    let (audits, code) = rig.json_and_code(&["audit"]);
    assert_eq!(audits[0]["bridge"], BRIDGE, "{audits}");
    let findings = audits[0]["findings"].as_array().unwrap().clone();
    let expected_code = if findings.is_empty() {
        EXIT_OK
    } else {
        EXIT_FAULT
    };
    assert_eq!(code, Some(expected_code), "{audits}");
    findings
}

/// Asserts that there is exactly one finding, and returns it.
fn only_finding(rig: &Rig) -> Value {
    let findings = findings(rig);
    assert_eq!(findings.len(), 1, "{findings:#?}");
    findings[0].clone()
}

fn ofctl(rig: &Rig, command: &str, flow: &str) {
    let bridge = rig.lab.management_remote(BRIDGE);
    run_checked(
        rig.lab
            .tool("ovs-ofctl")
            .args([command, "--strict", &bridge, flow]),
    );
}

/// Lets an agent steer the bridge and then kills it, which leaves its flows and flags in place.
fn install_steering(rig: &Rig) {
    // "Lasting" flows expire once the agent no longer renews them, which would change the bridge
    // in the middle of the test, so disable them.
    let mut agent = rig.agent(&[&STEER[..], &["--no-lasting-flows"]].concat());
    eventually("a clean audit", || {
        let output = rig.run(&["audit"]);
        match output.status.code() {
            Some(EXIT_OK) => Ok(()),
            _ => Err(format!("{output:?}\n{}", agent.log())),
        }
    });
    agent.kill().unwrap();
}

fn trace_arp_reply(rig: &Rig, extra_arguments: &[&str]) -> (Value, Option<i32>) {
    let from = format!("{GATEWAY_IPV4}/{GATEWAY_MAC}");
    rig.json_and_code(&[&["trace", "--arp-reply", "--from", &from], extra_arguments].concat())
}

fn finding_kinds(findings: &[Value]) -> Vec<&str> {
    findings
        .iter()
        .map(|finding| finding["finding"].as_str().unwrap())
        .collect()
}

fn receiving_routers(trace: &Value) -> Vec<&str> {
    trace["seen_by"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|receiver| receiver["router"].as_str())
        .collect()
}

#[test]
fn audit_covers_stock_steered_and_tampered_flows() {
    let mut rig = start_node();
    let secondary = rig.lab.add_secondary_localnet("office").unwrap();
    assert_topology_output(&rig, &secondary.patch_port());
    assert_stock_flows_fan_out(&rig);

    // Steer first on top of the fan-out flows, and then without them.
    install_steering(&rig);
    let broadcast_copies = 2;
    assert_frames_reach_only_source(&rig, &secondary.patch_port(), broadcast_copies);
    // With neither fan-out nor steering flows, `audit` also reports faults of the node itself.
    rig.lab.set_flows(FlowSet::Base).unwrap();
    assert_eq!(
        finding_kinds(&findings(&rig)),
        [
            "node-fault",
            "node-fault",
            "not-steered",
            "follower-no-flood"
        ]
    );

    install_steering(&rig);
    let broadcast_copies = 1;
    assert_frames_reach_only_source(&rig, &secondary.patch_port(), broadcast_copies);
    assert_tampering_is_detected(&rig);
    assert_invalid_trace_input_is_rejected(&rig);

    // Without ovs-vswitchd, `audit` fails with a one-line hint.
    rig.lab.stop_daemon(Daemon::Vswitchd).unwrap();
    let output = rig.run(&["audit"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(EXIT_ERROR), "{message}");
    assert!(message.contains("is ovs-vswitchd running"), "{message}");
    assert_eq!(message.lines().count(), 1, "{message}");
    assert!(output.stdout.is_empty());
}

#[test]
fn router_reached_by_output_and_flood_is_counted_once() {
    let rig = start_node();
    // Mimic ovnkube-node's broadcast ARP flow, which also outputs explicitly to the default
    // network's port.
    let outputs: String = rig
        .lab
        .networks()
        .map(|network| format!("output:{},", rig.lab.ofport(&network.patch_port()).unwrap()))
        .collect();
    let flow = format!("priority=13,arp,dl_dst=ff:ff:ff:ff:ff:ff,actions={outputs}NORMAL");
    ofctl(&rig, "add-flow", &flow);
    let broadcast = &rig.json(&["audit"])[0]["lookups"][1];
    assert_eq!(broadcast["frame"], "broadcast-arp");
    assert_eq!(broadcast["routers"], UDNS + 1, "{broadcast}");
}

#[test]
fn host_replies_are_steered_and_audit_reports_their_fan_out() {
    let rig = start_node();
    let resubmits_and_routers = |arguments: &[&str]| {
        let trace = rig.json(&[&["trace", "--arp-reply"], arguments].concat());
        (
            trace["translation"]["lookups"].as_u64().unwrap(),
            receiving_routers(&trace).len(),
        )
    };

    let host = format!("169.254.0.2/{BRIDGE_MAC}");
    let gateway = format!("{GATEWAY_IPV4}/{GATEWAY_MAC}");
    let trace_host_reply = || resubmits_and_routers(&["--from", &host, "--in-port", "LOCAL"]);
    install_steering(&rig);
    let (gateway_resubmits, _) = resubmits_and_routers(&["--from", &gateway]);
    let (host_resubmits, router_count) = trace_host_reply();
    assert!(
        host_resubmits <= gateway_resubmits,
        "the host's reply takes {host_resubmits} resubmits, the gateway's {gateway_resubmits}"
    );
    assert_eq!(router_count, 1);

    // Without its steering flow, the host's reply fans out again.
    ofctl(
        &rig,
        "del-flows",
        &format!("priority=16,arp,dl_dst={BRIDGE_MAC}"),
    );
    let (unsteered_resubmits, _) = trace_host_reply();
    assert!(unsteered_resubmits > gateway_resubmits);

    let findings = findings(&rig);
    assert_eq!(finding_kinds(&findings), ["missing-flow", "fan-out"]);
    let fan_out = &findings[1];
    assert_eq!(fan_out["traffic"], serde_json::json!(["unicast-arp"]));
    let in_ports = fan_out["in_ports"].as_array().unwrap();
    assert!(in_ports.contains(&BRIDGE.into()), "{fan_out}");
    assert!(!in_ports.contains(&rig.lab.uplink().into()), "{fan_out}");
}

#[test]
fn upstream_service_bypass_fails_audit_only_if_a_localnet_port_may_miss_the_request() {
    let mut rig = start_node();
    rig.lab.set_flows(FlowSet::Steering).unwrap();
    // A Service's bypass flow outranks steering and copies requests for its IP to every network.
    let bypasses = ["172.18.0.50", "fd00:18::50"].map(|address| {
        let flow = rig
            .lab
            .service_flow(Network::DEFAULT, address.parse().unwrap(), None)
            .unwrap();
        ofctl(&rig, "add-flow", flow.trim());
        flow
    });
    let (audits, code) = rig.json_and_code(&["audit"]);
    assert_eq!(
        finding_kinds(audits[0]["findings"].as_array().unwrap()),
        ["fan-out"; 2]
    );
    assert_eq!(code, Some(EXIT_OK), "{audits}");
    assert_eq!(audits[0]["verdict"]["limit"], "below");

    // Repeat one output to simulate the resubmit cost of hundreds of networks.
    let output = format!(
        "output:{},",
        rig.lab.ofport(&Network(1).patch_port()).unwrap()
    );
    let enlarge = |bypass: &str| bypass.trim().replace(&output, &output.repeat(500));
    for bypass in &bypasses {
        ofctl(&rig, "add-flow", &enlarge(bypass));
        // The host needs no resubmit, so the limit only cuts off routers, which need not answer.
        let (audits, code) = rig.json_and_code(&["audit"]);
        assert_eq!(code, Some(EXIT_OK), "{audits}");
        ofctl(&rig, "add-flow", bypass.trim());
    }

    // A machine on a localnet network may hold the address.
    rig.lab.add_secondary_localnet("blue").unwrap();
    rig.lab.set_flows(FlowSet::Steering).unwrap();
    for bypass in &bypasses {
        ofctl(&rig, "add-flow", bypass.trim());
    }
    for (bypass, frame) in bypasses.iter().zip(["broadcast-arp", "multicast-ns"]) {
        ofctl(&rig, "add-flow", &enlarge(bypass));
        let findings = findings(&rig);
        assert_eq!(
            finding_kinds(&findings),
            ["fan-out", "fan-out", "lookup-limit"]
        );
        assert_eq!(findings[2]["frame"], frame);
        assert_eq!(rig.json(&["audit"])[0]["verdict"]["limit"], "over");
        ofctl(&rig, "add-flow", bypass.trim());
    }
}

/// Uses the flows of past OVN-Kubernetes releases, which reach the routers by flooding. `audit`
/// must report that flooding as a fan-out, and a no-flood port as a fault.
#[test]
fn audit_reports_fan_out_and_stray_no_flood_on_past_ovnkube_releases() {
    for release in [Release::V1_1, Release::V1_3] {
        let rig = Rig::from_lab(Lab::builder().release(release).udns(3).start().unwrap());
        let stock_findings = findings(&rig);
        let mut found = finding_kinds(&stock_findings);
        found.dedup();
        assert_eq!(found, ["not-steered", "fan-out"], "{release}");
        let catch_all_flow = (0, 0);
        let ndp_flood_flow = (1, 14);
        for (table, priority) in [catch_all_flow, ndp_flood_flow] {
            let is_flood = |finding: &Value| {
                let flow = &finding["flow"];
                flow["table"] == table && flow["priority"] == priority && finding["routers"] == 4
            };
            assert!(
                stock_findings.iter().any(is_flood),
                "{release}: {stock_findings:#?}"
            );
        }

        // These releases rely on flooding, so every command must report a no-flood port as a fault.
        let _observer = rig.agent(&[]);
        let state = rig.lab.state_directory().display().to_string();
        let audit = ["audit", "--state-dir", &state];
        let gateway = GATEWAY_IPV6.to_string();
        for (no_flood, expected_code) in [(true, EXIT_FAULT), (false, EXIT_OK)] {
            rig.lab.set_no_flood(Network(2), no_flood).unwrap();
            for command in [&audit[..], &["doctor"], &["why", "tenant-2", &gateway]] {
                eventually(
                    format!("{command:?} on {release}, no-flood: {no_flood}"),
                    || {
                        let output = rig.run(command);
                        let has_advice = String::from_utf8_lossy(&output.stdout)
                            .contains("mod-port br-ex PORT flood");
                        let is_expected =
                            has_advice == no_flood && output.status.code() == Some(expected_code);
                        if is_expected {
                            Ok(())
                        } else {
                            Err(format!("{output:?}"))
                        }
                    },
                );
            }
        }
    }
}

fn assert_topology_output(rig: &Rig, secondary_port: &str) {
    // A gateway router on another chassis must be skipped.
    let insert_remote_router = serde_json::json!({
        "op": "insert", "table": "Logical_Router",
        "row": {"name": "GR_elsewhere", "options": ["map", [["chassis", "another"]]]},
    });
    rig.lab
        .with_database(Daemon::Northbound, |northbound| {
            northbound.transact(vec![insert_remote_router])
        })
        .unwrap();
    let (topology, code) = rig.json_and_code(&["topology"]);
    assert_eq!(code, Some(EXIT_OK));

    let group = &topology["groups"][0];
    assert_eq!(group["source"]["name"], Network::DEFAULT.gateway_router());
    assert_eq!(
        group["followers"].as_array().unwrap().len(),
        usize::from(UDNS)
    );
    assert_eq!(group["secondary"][0]["name"], secondary_port);
    assert_eq!(group["bridge_mac"], BRIDGE_MAC.to_string());
    assert_eq!(topology["skipped"][0]["object"], "GR_elsewhere");

    let output = rig.run(&["topology"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let skipped_count = "1 router";
    let router = Network(UDNS).gateway_router();
    for expected_text in [secondary_port, &rig.lab.uplink(), &router, skipped_count] {
        assert!(
            text.contains(expected_text),
            "{expected_text} is not in\n{text}"
        );
    }
}

/// A flow that copies a frame to several routers, as reported by `audit`.
#[derive(Debug, PartialEq)]
struct FanOut {
    table: u64,
    priority: u64,
    outputs: u64,
    routers: u64,
}

fn assert_stock_flows_fan_out(rig: &Rig) {
    let findings = findings(rig);
    assert_eq!(
        finding_kinds(&findings),
        [
            "not-steered",
            "fan-out",
            "fan-out",
            "fan-out",
            "fan-out",
            "fan-out"
        ],
        "{findings:#?}"
    );

    let fan_outs: Vec<_> = findings[1..]
        .iter()
        .map(|finding| {
            let number = |key: &str| finding[key].as_u64().unwrap();
            let flow = |key: &str| finding["flow"][key].as_u64().unwrap();
            FanOut {
                table: flow("table"),
                priority: flow("priority"),
                outputs: number("outputs"),
                routers: number("routers"),
            }
        })
        .collect();

    // UDNs are reached through explicit outputs, and the default network through either an output
    // or flooding.
    assert_eq!(
        fan_outs,
        [
            FanOut {
                table: 0,
                priority: 11,
                outputs: 6,
                routers: 6
            },
            FanOut {
                table: 0,
                priority: 11,
                outputs: 6,
                routers: 6
            },
            FanOut {
                table: 0,
                priority: 10,
                outputs: 6,
                routers: 6
            },
            FanOut {
                table: 1,
                priority: 14,
                outputs: 5,
                routers: 6
            },
            FanOut {
                table: 1,
                priority: 14,
                outputs: 5,
                routers: 6
            }
        ]
    );

    let (trace, code) = trace_arp_reply(rig, &[]);
    assert_eq!(code, Some(EXIT_FAULT), "{trace}");
    assert_eq!(trace["classifier"]["decision"], "steer-arp");
    assert_eq!(trace["disagreements"][0]["disagreement"], "not-steered");
    assert_eq!(trace["disagreements"][0]["priority"], 10);

    let mut expected: Vec<String> = rig
        .lab
        .networks()
        .map(|network| network.gateway_router())
        .collect();
    expected.sort();

    let mut seen = receiving_routers(&trace);
    seen.sort_unstable();
    assert_eq!(seen, expected);
    let audits = rig.json(&["audit"]);
    let arp = &audits[0]["lookups"][0];
    assert_eq!(arp["routers"], UDNS + 1);
    assert_eq!(arp["over_limit"], false);
}

/// Asserts that the source is the only router to receive steered frames.
///
/// `copies` is how many times it should receive a broadcast. The flows from OVN-Kubernetes' master
/// branch deliver two copies, with or without steering.
fn assert_frames_reach_only_source(rig: &Rig, secondary_port: &str, copies: usize) {
    let source = Network::DEFAULT.gateway_router();
    let from_v6 = format!("{GATEWAY_IPV6}/{GATEWAY_MAC}");
    for in_port in [rig.lab.uplink(), secondary_port.to_owned()] {
        let (reply, code) = trace_arp_reply(rig, &["--in-port", &in_port]);
        let arguments = ["trace", "--na", "--from", &from_v6, "--in-port", &in_port];
        let (advertisement, na_code) = rig.json_and_code(&arguments);
        assert_eq!(code, Some(EXIT_OK), "{reply}");
        assert_eq!(na_code, Some(EXIT_OK), "{advertisement}");
        for trace in [&reply, &advertisement] {
            assert_eq!(receiving_routers(trace), [source.as_str()], "{trace}");
            assert_eq!(trace["in_port"], in_port);
            let step = &trace["translation"]["visits"][0]["steps"][0];
            assert_eq!(step["priority"], 52, "{trace}");
            // After the router has learned the MAC, the only output is to the host.
            let actions = trace["translation"]["datapath_actions"][0]
                .as_str()
                .unwrap();
            assert!(actions.ends_with(BRIDGE), "{actions}");
            assert!(!actions.contains(&rig.lab.uplink()), "{actions}");
            assert_eq!(trace["translation"]["over_limit"], false);
        }
    }

    let from = format!("{GATEWAY_IPV4}/{GATEWAY_MAC}");
    let sender_ip = GATEWAY_IPV4.to_string();
    let (announcement, code) = rig.json_and_code(&[
        "trace",
        "--arp-request",
        "--from",
        &from,
        "--to",
        &sender_ip,
    ]);
    assert_eq!(code, Some(EXIT_OK), "{announcement}");
    assert_eq!(announcement["classifier"]["decision"], "flood");
    assert_eq!(
        receiving_routers(&announcement),
        vec![source.as_str(); copies]
    );

    let output = rig.run(&["trace", "--arp-reply", "--from", &from]);
    let text = String::from_utf8(output.stdout).unwrap();
    for expected_text in [
        "arp-reply: steer-arp",
        "priority 52",
        "(ours)",
        "gateway routers: 1",
    ] {
        assert!(
            text.contains(expected_text),
            "{expected_text} is not in\n{text}"
        );
    }
}

fn assert_tampering_is_detected(rig: &Rig) {
    let flows = rig.lab.flows(BRIDGE).unwrap();
    let arp = flows
        .iter()
        .find(|flow| flow.contains(ARP_FLOW_MATCH))
        .unwrap();
    let (flow_match, _) = arp.split_once(" actions=").unwrap();
    // Strip the cookie.
    let (_, flow_match) = flow_match.split_once(", ").unwrap();
    ofctl(rig, "del-flows", flow_match);
    let finding = only_finding(rig);
    assert_eq!(finding["finding"], "missing-flow", "{finding}");
    assert!(finding["flow"]["match"].as_str().unwrap().contains("arp"));
    ofctl(rig, "add-flow", arp);

    let with_extra_output = arp.replace(",output:", ",output:1,output:");
    ofctl(rig, "add-flow", &with_extra_output);
    assert_eq!(only_finding(rig)["finding"], "wrong-source");
    ofctl(rig, "add-flow", arp);

    rig.lab.set_no_flood(Network(3), false).unwrap();
    let finding = only_finding(rig);
    assert_eq!(finding["finding"], "follower-floods", "{finding}");
    assert_eq!(finding["router"], Network(3).gateway_router());
    rig.lab.set_no_flood(Network(3), true).unwrap();

    rig.lab.set_no_flood(Network::DEFAULT, true).unwrap();
    assert_eq!(only_finding(rig)["finding"], "source-no-flood");
    rig.lab.set_no_flood(Network::DEFAULT, false).unwrap();

    rig.lab.remove_static_fdb_entry().unwrap();
    assert_eq!(only_finding(rig)["finding"], "fdb-missing");
    rig.lab.add_static_fdb_entry().unwrap();

    let ports = rig.lab.openflow_ports().unwrap();
    let outputs: Vec<String> = rig
        .lab
        .networks()
        .map(|network| format!("output:{}", ports[&network.patch_port()]))
        .collect();
    let uplink = ports[&rig.lab.uplink()];
    // Add a foreign flow that outranks steering and copies requests to every network.
    let bypass = format!("cookie=0xabc,priority=110,in_port={uplink},arp,arp_op=1,arp_tpa=5.5.5.5");
    let actions = format!("actions=LOCAL,{}", outputs.join(","));
    ofctl(rig, "add-flow", &format!("{bypass},{actions}"));
    let finding = only_finding(rig);
    assert_eq!(finding["finding"], "fan-out", "{finding}");
    // The flow outputs to every UDN, the default network and LOCAL.
    assert_eq!(finding["outputs"], UDNS + 2);
    assert_eq!(finding["routers"], UDNS + 1);
    assert_eq!(finding["flow"]["priority"], 110);
    let flow_match = bypass.replacen("cookie=0xabc,", "", 1);
    ofctl(rig, "del-flows", &flow_match);
    assert_eq!(findings(rig), Vec::<Value>::new());
}

fn assert_invalid_trace_input_is_rejected(rig: &Rig) {
    let ethernet_header = "0242ac1200030242ac1200010806";
    for (arguments, expected_text) in [
        (&["trace", "--hex", "zz"][..], "--hex is not a frame in hex"),
        (&["trace", "--hex", "0242ac12000g"], "column 12"),
        (&["trace", "--hex", "0242"], "fewer than the 14"),
        (&["trace"], "there is no frame"),
        (&["trace", "--pcap", "/nowhere"], "cannot open /nowhere"),
        (
            &["trace", "--na", "--from", "10.0.0.1/02:42:ac:12:00:01"],
            "NDP needs an IPv6",
        ),
        (
            &["trace", "--arp-reply", "--from", "10.0.0.1"],
            "expected IP/MAC",
        ),
        (
            &["trace", "--in-port", "nowhere", "--hex", ethernet_header],
            "no such port",
        ),
        (
            &["trace", "--bridge", "br-none", "--hex", ethernet_header],
            "br-none",
        ),
    ] {
        let output = rig.run(arguments);
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            output.status.code(),
            Some(EXIT_ERROR),
            "{arguments:?}: {message}"
        );
        assert!(message.contains(expected_text), "{arguments:?}: {message}");
    }
}

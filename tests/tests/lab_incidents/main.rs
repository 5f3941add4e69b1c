//! End-to-end tests that inject faults into a lab and check that the agent opens, explains and
//! closes the right incidents.

mod alerts;
mod faults;
mod healthy;
mod host;
mod identity;
mod incidents;
mod node_checks;
mod ordinary;
mod other_mirror;
mod reload;
mod resubmit_limit;
mod services;
mod serving;
mod sharing;
mod silent;
mod static_bindings;
mod suspects;
mod tables;
mod verdicts;

use std::{
    cell::Cell,
    fs::{self, File},
    net::Ipv4Addr,
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::pins::Pins;
use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    frames::{arp_announcement, arp_reply},
    lab::{
        BRIDGE_MAC, Daemon, EXTERNAL_INTERFACE, FlowSet, GATEWAY_IPV4, Lab, NODE_IPV4, Namespace,
        Network, wait_until,
    },
    monitoring::{http_get, queries},
    rig,
};
use serde_json::{Value, json};

use crate::rig::{PING_TIMEOUT, Rig, STEER, eventually};

const MAC_A: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
const MAC_B: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);
/// An external host's address. Tests for conflicts claim it from both `MAC_A` and `MAC_B`.
const HOST_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 9);
const UNUSED_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 77);
const HTTP: &str = "127.0.0.1:9477";
const PROMETHEUS: &str = "127.0.0.1:9490";
const NO_INCIDENTS: &[String] = &[];

/// Returns the cause and subject of each open incident.
fn open_incidents(rig: &Rig) -> Vec<String> {
    let (report, code) = rig.query_json(&["incidents"]);
    let open = report["open"].as_array().cloned().unwrap_or_default();
    let expected_code = if open.is_empty() { EXIT_OK } else { EXIT_FAULT };
    assert_eq!(code, Some(expected_code), "{report}");

    let text = |incident: &Value, key: &str| incident[key].as_str().unwrap_or_default().to_owned();
    open.iter()
        .map(|incident| format!("{} {}", text(incident, "cause"), text(incident, "subject")))
        .collect()
}

/// Repeats `action` until exactly the `expected` incidents are open, and prints the time taken.
/// An empty list waits for all incidents to close.
fn wait_for_incidents(rig: &Rig, expected: &[String], action: impl Fn()) {
    let start = Instant::now();
    eventually(format!("the open incidents to be {expected:?}"), || {
        action();
        let open = open_incidents(rig);
        if open == expected {
            Ok(())
        } else {
            Err(format!("{open:?}"))
        }
    });
    println!("{expected:?} after {:.1} s", start.elapsed().as_secs_f32());
}

fn wait_for_incidents_to_close(rig: &Rig) {
    wait_for_incidents(rig, NO_INCIDENTS, faults::no_traffic);
}

/// Runs `why` and returns the name of its first failing step. For example, `wire` fails if no host
/// replies to a probe, and `answer` fails if the reply does not reach the router.
fn failing_why_step(rig: &Rig, arguments: &[&str]) -> Option<String> {
    let (report, code) = rig.json_and_code(&[&["why"], arguments].concat());
    let steps = report["steps"].as_array().unwrap();
    let failed_step = steps.iter().find(|step| step["is_right"] == false);
    let expected_code = if failed_step.is_some() {
        EXIT_FAULT
    } else {
        EXIT_OK
    };
    assert_eq!(code, Some(expected_code), "{report}");
    println!("{failed_step:?}");
    failed_step.map(|step| step["part"].as_str().unwrap().to_owned())
}

/// Starts `arping` on an external host to send one ARP reply that maps `address` to `mac`. A reply
/// that claims the node's own address is broadcast.
fn arping(rig: &Rig, mac: Mac, address: Ipv4Addr) -> ChildGuard {
    arping_at(rig.lab.external_netns(), EXTERNAL_INTERFACE, mac, address)
}

fn arping_at(namespace: &Namespace, interface: &str, mac: Mac, address: Ipv4Addr) -> ChildGuard {
    let mut arping = namespace.command("arping");
    // Shorten the wait after the frame from the default of one second.
    arping.args(["-q", "-P", "-W", "0.00025", "-c", "1"]);
    arping.args([
        "-i",
        interface,
        "-s",
        &mac.to_string(),
        "-S",
        &address.to_string(),
    ]);
    if address == NODE_IPV4 {
        arping.args(["-U", &address.to_string()])
    } else {
        arping.args(["-t", &BRIDGE_MAC.to_string(), &NODE_IPV4.to_string()])
    };
    ChildGuard(arping.spawn().unwrap())
}

/// Returns the agent's HTTP response for `path`, including the headers.
fn get_from_agent(rig: &Rig, path: &str) -> String {
    http_get(rig.lab.node_netns(), HTTP, path).unwrap()
}

/// Adds a veth pair for a simulated VM: vm0 is a port of br-ex, and vm1 is the VM's end.
fn add_vm_port(rig: &Rig) {
    for arguments in [
        "link add vm0 type veth peer name vm1",
        "link set vm0 up",
        "link set vm1 up",
    ] {
        let mut ip = rig.lab.node_netns().command("ip");
        assert!(ip.args(arguments.split(' ')).status().unwrap().success());
    }
    rig.lab.vsctl(["add-port", "br-ex", "vm0"]).unwrap();
}

/// A child process that is killed on drop.
struct ChildGuard(Child);

impl ChildGuard {
    fn wait(mut self) {
        // `arping` exits with 1 if it gets no reply.
        assert!(matches!(self.0.wait().unwrap().code(), Some(0 | 1)));
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Copies the default network's MAC binding for `HOST_IP` to each UDN's router (a *follower*), as
/// if its pods had contacted that host.
fn insert_follower_rows(rig: &Rig) {
    let ip = HOST_IP.to_string();
    let mac = MAC_A.to_string();
    let default_network = 0;
    rig.wait_for_bindings_on_networks(HOST_IP.into(), &[default_network]);
    for network in rig.lab.udns() {
        rig.lab
            .insert_mac_binding(network, &ip, &mac, rig::now_ms())
            .unwrap();
    }
}

#[test]
fn conflicts_and_silent_neighbour_are_reported_until_repaired() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat());
    let reply = rig
        .lab
        .ping(Network(1), GATEWAY_IPV4.into(), PING_TIMEOUT)
        .unwrap();
    assert!(reply.is_some());
    assert_eq!(open_incidents(&rig), Vec::<String>::new());

    let expected = [
        format!("node-address-taken {NODE_IPV4}"),
        format!("address-disputed {HOST_IP}"),
        format!("no-answer {UNUSED_IP}"),
    ];
    wait_for_incidents(&rig, &expected, || {
        for (mac, address) in [(MAC_A, HOST_IP), (MAC_B, HOST_IP), (MAC_B, NODE_IPV4)] {
            arping(&rig, mac, address).wait();
        }
        rig.lab
            .ping(Network(1), UNUSED_IP.into(), Duration::from_secs(1))
            .unwrap();
    });

    let (neighbours, _) = rig.query_json(&["neighbors", &HOST_IP.to_string()]);
    assert_eq!(
        neighbours[0]["claims"].as_array().unwrap().len(),
        2,
        "{neighbours}"
    );

    let to_gateway = ["tenant-2", &GATEWAY_IPV4.to_string()];
    assert_eq!(
        failing_why_step(&rig, &to_gateway).as_deref(),
        Some("incident")
    );
    assert!(
        get_from_agent(&rig, "/metrics")
            .contains("\nneighsteer_incidents{cause=\"address-disputed\"} 1")
    );
    // Apply the repairs that the incidents recommend.
    rig.lab.add_external_host(HOST_IP.into()).unwrap();
    let announcement = [arp_announcement(BRIDGE_MAC, NODE_IPV4)];
    let marker_id = Cell::new(1);
    wait_for_incidents(&rig, NO_INCIDENTS, || {
        rig.lab
            .send(rig.lab.node_netns(), "br-ex", &announcement, Duration::ZERO)
            .unwrap();
        // Without rows, `why` asks all hosts, which shows the agent that only one has the address.
        rig.lab.clear_mac_bindings().unwrap();
        faults::wait_for_counter_reading(&rig, marker_id.replace(marker_id.get() + 1));
        rig.run(&["why", "default", &HOST_IP.to_string()]);
    });

    // The metrics are well-formed and match the eBPF counters.
    let metrics = get_from_agent(&rig, "/metrics");
    let (head, body) = metrics.split_once("\r\n\r\n").unwrap();
    assert!(
        head.contains("200 OK") && head.contains("openmetrics-text"),
        "{head}"
    );
    assert!(body.ends_with("# EOF\n"), "{body}");

    let uplink = rig.lab.uplink();
    for (kind, decision) in [("arp-reply", "steer-arp"), ("arp-announcement", "flood")] {
        // Retry, because the metrics reflect the agent's last reading and `why` has just triggered
        // another reply.
        eventually("the metrics to match the eBPF counter", || {
            let packet_count = rig::packets(&rig, kind, decision);
            let body = get_from_agent(&rig, "/metrics");
            let line = format!(
                "neighsteer_frames_total{{bridge=\"br-ex\",interface=\"{uplink}\",direction=\"ingress\",kind=\"{kind}\",decision=\"{decision}\"}} {packet_count}.0\n"
            );
            if packet_count > 0 && body.contains(&line) {
                Ok(())
            } else {
                Err(line + &body)
            }
        });
    }
    assert!(get_from_agent(&rig, "/readyz").contains("200 OK"));

    assert_events_show_conflicting_frames(&rig);
}

/// Asserts that `events` prints the claim to the node's address, and that its packet capture
/// contains the claim to `HOST_IP`.
fn assert_events_show_conflicting_frames(rig: &Rig) {
    let file = rig
        .lab
        .directory()
        .join("events.pcapng")
        .display()
        .to_string();
    let directory = rig.lab.state_directory().display().to_string();
    let arguments = [
        "events",
        "--recent",
        "--write",
        &file,
        "--state-dir",
        &directory,
    ];
    let output = rig.lab.neighsteer(&arguments).unwrap().output().unwrap();
    let events = String::from_utf8(output.stdout).unwrap();
    let expected_event =
        format!("{NODE_IPV4} is at {MAC_B}, to all; flood (node-address-announced)");
    assert!(events.contains(&expected_event), "{events}");

    let filter = format!("arp.src.proto_ipv4 == {HOST_IP} && arp.src.hw_mac == {MAC_A}");
    let tshark = Command::new("tshark")
        .args(["-n", "-r", &file, "-Y", &filter])
        .args(["-T", "fields", "-e", "frame.comment"])
        .output()
        .unwrap();
    let comments = String::from_utf8(tshark.stdout).unwrap();
    assert!(
        comments.contains(&format!("{HOST_IP} is at {MAC_A}; steer-arp")),
        "{comments}"
    );
}

#[test]
fn prometheus_evaluates_all_dashboard_and_alert_queries() {
    let rig = Rig::with_udns(1);
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat());
    let dir = rig.lab.directory().join("prometheus");
    fs::create_dir(&dir).unwrap();
    let config = format!(
        "scrape_configs: [{{job_name: neighsteer, scrape_interval: 1s, static_configs: [{{targets: ['{HTTP}']}}]}}]"
    );
    fs::write(dir.join("prometheus.yml"), config).unwrap();

    let mut prometheus = rig.lab.node_netns().command("prometheus");
    prometheus.arg(format!(
        "--config.file={}",
        dir.join("prometheus.yml").display()
    ));
    prometheus.arg(format!(
        "--storage.tsdb.path={}",
        dir.join("data").display()
    ));
    prometheus.arg(format!("--web.listen-address={PROMETHEUS}"));
    prometheus.stderr(File::create(dir.join("log")).unwrap());
    let _prometheus = ChildGuard(prometheus.spawn().unwrap());

    let query = |text: &str| {
        let encoded: String = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/api/v1/query?query={encoded}");
        let response = http_get(rig.lab.node_netns(), PROMETHEUS, &path)?;
        let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        let body = body.trim_start_matches(|c| c != '{');
        Ok::<Value, std::io::Error>(serde_json::from_str(body).unwrap_or_else(|_| body.into()))
    };
    eventually("a first scrape", || match query("neighsteer_build_info") {
        Ok(response) if response["data"]["result"][0]["value"][1] == "1" => Ok(()),
        other => Err(format!("{other:?}")),
    });

    for text in queries().unwrap() {
        let response = query(&text.replace("$instance", ".*")).unwrap();
        assert_eq!(response["status"], "success", "{text}: {response}");
    }
}

#[test]
fn why_reports_first_failing_step() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    let _agent = rig.steering_agent();
    assert_eq!(
        failing_why_step(&rig, &["tenant-1", &GATEWAY_IPV4.to_string()]),
        None
    );
    assert_eq!(failing_why_step(&rig, &["default", "8.8.8.8"]), None);

    let to_unused_ip = ["tenant-1", &UNUSED_IP.to_string()];
    assert_eq!(
        failing_why_step(&rig, &to_unused_ip).as_deref(),
        Some("wire")
    );
}

#[test]
fn why_detects_stale_mac_without_agent() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    let gateway = GATEWAY_IPV4.to_string();
    rig.lab
        .insert_mac_binding(Network(1), &gateway, "02:aa:00:00:00:09", rig::now_ms())
        .unwrap();
    let output = rig.run(&["why", "tenant-1", &gateway]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(EXIT_FAULT), "{text}");
    assert!(
        text.contains("does not answer at 02:aa:00:00:00:09 (GR_"),
        "{text}"
    );
}

#[test]
fn observer_detects_fan_out_over_resubmit_limit() {
    // Disable the meter. A single reply fanned out to this many routers would exceed it and raise a
    // second incident.
    let rig = Rig::new(Lab::builder().meter(false).udns(100));
    // Start with a bridge that does not copy frames to every router. `Legacy` installs such fan-out
    // flows and sets the no-flood flags. `Base` then removes those flows, but keeps the flags.
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    rig.lab.set_flows(FlowSet::Base).unwrap();
    let _agent = rig.agent(&[]);
    rig.wait_until_status("an observing agent", |status| {
        status["steering_gate"] == false
    });
    assert_eq!(open_incidents(&rig), Vec::<String>::new());
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    // At this size, the agent reads the flows about every 25 s.
    let wait_for_open_incidents = |expected: &[&str]| {
        wait_until(
            rig::TIMEOUT * 2,
            "the incidents to reflect the new flows",
            || {
                let open = open_incidents(&rig);
                if open == expected {
                    Ok(())
                } else {
                    Err(format!("{open:?}"))
                }
            },
        )
        .unwrap();
    };
    wait_for_open_incidents(&["lookup-limit uplink"]);
    let (report, _) = rig.query_json(&["incidents"]);
    let what = report["open"][0]["what"].as_str().unwrap();
    // There are 101 routers: those of 100 UDNs and of the default network. The message names only
    // a few, and says how many more there are.
    assert!(what.contains(" of 101") && what.contains("more"), "{what}");

    // The seed decides the order of the ports, and so which networks the fan-out misses.
    let missed = report["open"][0]["figures"]["networks"][0].as_str();
    let gateway = GATEWAY_IPV4.to_string();
    assert_eq!(
        failing_why_step(&rig, &[missed.unwrap(), &gateway]).as_deref(),
        Some("answer")
    );
    assert_eq!(failing_why_step(&rig, &["default", &gateway]), None);
    rig.lab.set_flows(FlowSet::Steering).unwrap();
    wait_for_open_incidents(&[]);
}

#[test]
fn scans_and_floods_are_reported() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    let _agent = rig.steering_agent();
    let scan = || {
        thread::scope(|scope| {
            for host in 100..120 {
                let address = Ipv4Addr::new(172, 18, 0, host);
                let lab = &rig.lab;
                let timeout = Duration::from_secs(1);
                scope.spawn(move || lab.ping(Network(1), address.into(), timeout).unwrap());
            }
        });
    };
    let scan_incident = format!("scan {}", Network(1).external_port());
    wait_for_incidents(&rig, std::slice::from_ref(&scan_incident), scan);
    // The incident opens with any nine addresses, and lists the others at a later reading.
    eventually("the incident to list the first address", || {
        let (report, _) = rig.query_json(&["incidents"]);
        let listed = report["open"][0]["figures"]["addresses"].as_array();
        if listed.is_some_and(|addresses| addresses.contains(&json!("172.18.0.100"))) {
            return Ok(());
        }
        scan();
        Err(report)
    });
    let failed_step = |address: &str| failing_why_step(&rig, &["tenant-1", address, "--passive"]);
    assert_eq!(failed_step("172.18.0.100").as_deref(), Some("incident"));
    assert_eq!(failed_step("172.18.0.99"), None);
    wait_for_incidents(&rig, &[scan_incident, "flood uplink".to_owned()], || {
        thread::scope(|scope| {
            scope.spawn(scan);
            // Unlike arping, this sender catches up after a delay, so it keeps its rate.
            let flood = vec![arp_reply(MAC_A, HOST_IP, BRIDGE_MAC, NODE_IPV4); 4_000];
            let pace = Duration::from_micros(250);
            rig.lab.send_from_outside(&flood, pace).unwrap();
        });
    });
    assert_eq!(failed_step("172.18.0.99").as_deref(), Some("incident"));
    wait_for_incidents_to_close(&rig);
}

#[test]
fn hostile_network_name_is_escaped_in_all_output() {
    // Markup, a terminal colour code, a newline and a right-to-left override.
    const NAME: &str = "<b>\u{1b}[31m\n\u{202e}evil";
    let rig = Rig::new(Lab::builder().udns(1).pods_on_networks([1]));
    let key = "k8s.ovn.org/network";
    let external_ids = |name: &str| json!(["map", [[key, name]]]);
    let rename = ["Logical_Router", "Logical_Switch"].map(|table| {
        json!({"op": "mutate", "table": table,
            "where": [["external_ids", "includes", external_ids(&Network(1).name())]],
            "mutations": [["external_ids", "delete", ["set", [key]]], ["external_ids", "insert", external_ids(NAME)]]})
    });
    rig.lab
        .with_database(Daemon::Northbound, |northbound| {
            northbound.transact(rename.into())
        })
        .unwrap();
    let agent = rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat());
    wait_for_incidents(&rig, &[format!("no-answer {UNUSED_IP}")], || {
        let timeout = Duration::from_secs(1);
        rig.lab.ping(Network(1), UNUSED_IP.into(), timeout).unwrap();
    });

    let (report, _) = rig.query_json(&["incidents"]);
    assert!(
        report["open"][0]["what"].as_str().unwrap().contains(NAME),
        "{report}"
    );
    let agent_outputs = ["incidents", "neighbors", "status"]
        .map(|command| rig.query(&[command]).output().unwrap().stdout);
    let commands = [&["why", NAME, "172.18.0.1"][..], &["topology"]];
    let command_outputs = commands.map(|arguments| rig.run(arguments).stdout);
    let outputs = agent_outputs
        .into_iter()
        .chain(command_outputs)
        .map(|bytes| String::from_utf8(bytes).unwrap());
    for text in outputs.chain([agent.log()]) {
        let is_harmless = |c: char| (!c.is_control() && c != '\u{202e}') || c == '\n';
        assert!(
            !text.is_empty() && text.chars().all(is_harmless),
            "{text:?}"
        );
        assert!(
            !text.contains("\nevil") && !text.contains("\n\\u202eevil"),
            "{text}"
        );
    }
}

#[test]
fn stats_metrics_and_bpftool_counts_are_exact_across_restart() {
    let rig = Rig::with_udns(1);
    let flags = [&STEER[..], &["--http", HTTP]].concat();
    let mut agent = rig.steering_agent_with(&flags);
    let frames = vec![arp_reply(MAC_A, HOST_IP, BRIDGE_MAC, NODE_IPV4); 5_000];
    let send = |frames: &[Vec<u8>]| {
        let pace = Duration::from_micros(50);
        rig.lab.send_from_outside(frames, pace).unwrap();
    };
    let before = rig::packets(&rig, "arp-reply", "steer-arp");
    send(&frames[..1]);
    assert_eq!(rig::packets(&rig, "arp-reply", "steer-arp"), before + 1);
    thread::scope(|scope| {
        scope.spawn(|| send(&frames));
        agent.kill().unwrap();
    });
    agent = rig.steering_agent_with(&flags);
    send(&frames);
    // The single frame and two batches.
    let expected = before + 1 + 2 * 5_000;
    assert_eq!(rig::packets(&rig, "arp-reply", "steer-arp"), expected);

    let uplink = rig.lab.uplink();
    let pin = Pins::new(rig.bpffs(), &uplink).map("counters");
    let dump = Command::new("bpftool")
        .args(["-j", "map", "dump", "pinned"])
        .arg(pin)
        .output()
        .unwrap();
    let dump: Value = serde_json::from_slice(&dump.stdout).unwrap();
    let per_cpu_counts = dump
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["formatted"])
        .filter(|entry| entry["key"]["decision"] == "SteerArp")
        .flat_map(|entry| entry["values"].as_array().unwrap())
        .map(|value| value["value"]["packets"].as_u64().unwrap());
    assert_eq!(per_cpu_counts.sum::<u64>(), expected, "{dump}");

    let line = format!(
        "interface=\"{uplink}\",direction=\"ingress\",kind=\"arp-reply\",decision=\"steer-arp\"}} {expected}.0\n"
    );
    eventually("the same count in the metrics", || {
        let metrics = get_from_agent(&rig, "/metrics");
        if metrics.contains(&line) {
            Ok(())
        } else {
            Err(metrics)
        }
    });
    drop(agent);
}

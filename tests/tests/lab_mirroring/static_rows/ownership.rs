//! Tests that the agent and `cleanup` only modify or delete static bindings that neighsteer wrote.
//!
//! neighsteer marks its rows with a recognisable UUID and an upper-case MAC. The upstream gate is
//! the feature gate for OVN-Kubernetes' built-in steering, which writes the same rows unmarked.
//! An observer is an agent that runs with steering disabled.

use std::{collections::BTreeSet, fs};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    exit_code::EXIT_FAULT,
    lab::{AgentProcess, Daemon, FlowSet, Lab, Network, StaticBinding},
};
use serde_json::json;

use super::support::{Nodes, Peers};
use crate::rig::{Rig, TIMEOUT, eventually};

/// Three followers each have a row for both addresses of two peers.
const NODE_ROWS: usize = 12;
const EXTERNAL_PORT_PREFIX: &str = "rtoe-";
const UPSTREAM_GATE_ON: FlowSet = FlowSet::Steering;
const UPSTREAM_GATE_OFF: FlowSet = FlowSet::Legacy;
const OTHER_MAC: &str = "02:66:66:66:66:aa";

fn start() -> Nodes {
    Nodes::new(Rig::new(Lab::builder().udns(3)), Peers(2))
}

fn all_static_rows(nodes: &Nodes) -> Vec<StaticBinding> {
    nodes.rig.lab.static_bindings().unwrap()
}

/// Runs the `ovn-nbctl` command suggested in `message`.
fn follow_advice(nodes: &Nodes, message: &str) {
    let (_, command) = message.split_once("ovn-nbctl ").unwrap();
    let command = command.split('`').next().unwrap();
    nodes.rig.nbctl(&command.split(' ').collect::<Vec<_>>());
}

/// Returns the flags that the Helm chart passes by default.
fn observer_flags(nodes: &Nodes) -> [&str; 6] {
    let manifests = nodes.manifests.directory().to_str().unwrap();
    [
        "--nodes",
        manifests,
        "--node-bindings",
        "asked",
        "--check-interval",
        "1",
    ]
}

/// Starts an observer and waits until it has nothing left to write.
fn start_observer(nodes: &Nodes) -> AgentProcess {
    let agent = nodes.rig.agent(&observer_flags(nodes));
    wait_until_idle(nodes);
    agent
}

/// Waits until the agent has read all rows and has no write pending.
fn wait_until_idle(nodes: &Nodes) {
    eventually("an agent with nothing to write", || {
        let status = nodes.rig.status();
        let row_status = &status["nodes"]["static_rows"];
        let is_idle = status["settled"] == true
            && status["nodes"]["strategy"].is_string()
            && row_status["rows"] == all_static_rows(nodes).len()
            && row_status["waiting"] == false
            && row_status["in_flight"] == 0;
        if is_idle {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
}

/// Waits until the agent stands down, that is, leaves steering to OVN-Kubernetes.
fn wait_for_upstream_gate_on(nodes: &Nodes) {
    nodes
        .rig
        .wait_for_bridge("the agent to stand down", |bridge| {
            bridge["standing_down"] == true
        });
}

fn wait_for_upstream_gate_off(nodes: &Nodes) {
    nodes
        .rig
        .wait_for_bridge("the stand-down to end", |bridge| {
            bridge["standing_down"] == false
        });
}

/// Inserts node IP rows without our ownership mark, as written by OVN-Kubernetes (with its gate on)
/// and by older releases.
fn write_unmarked_rows(nodes: &Nodes) {
    for (port, ip, mac) in nodes.expected_rows() {
        let ip = ip.to_string();
        let mac = mac.to_string();
        nodes
            .rig
            .lab
            .insert_static_binding(&port, &ip, &mac)
            .unwrap();
    }
}

/// Adds routes and static bindings for a non-default masquerade subnet.
fn add_masquerade_subnet(nodes: &Nodes) {
    for network in nodes.rig.lab.networks() {
        let router = network.gateway_router();
        let port = network.external_port();
        let route = [
            "lr-route-add",
            &router,
            "100.254.0.0/17",
            "100.254.0.4",
            &port,
        ];
        nodes.rig.nbctl(&route);
        nodes
            .rig
            .lab
            .insert_static_binding(&port, "100.254.0.4", "0a:58:64:fe:00:04")
            .unwrap();
    }
}

/// Writes a state file in the format used by older releases, which recorded ports instead of
/// marking rows.
fn write_legacy_state_file(nodes: &Nodes) {
    let ports: Vec<_> = nodes.rig.lab.udns().map(Network::external_port).collect();
    let state =
        json!({"format": 2, "bridges": {}, "paused": false, "sources": {}, "static_ports": ports});
    let directory = nodes.rig.lab.state_directory();
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("state.json"), state.to_string()).unwrap();
}

#[test]
fn observer_preserves_masquerade_rows_and_never_writes() {
    let nodes = start();
    add_masquerade_subnet(&nodes);
    let before = all_static_rows(&nodes);
    let dry_run = nodes
        .rig
        .json(&[&["agent", "--dry-run"][..], &observer_flags(&nodes)].concat());
    assert_eq!(dry_run["nodes"]["static_rows"], json!([]));

    let lab = &nodes.rig.lab;
    let log_requests = ["vlog/set", "jsonrpc:file:dbg"];
    lab.appctl(Daemon::Northbound, &log_requests).unwrap();
    let _agent = start_observer(&nodes);
    assert_eq!(all_static_rows(&nodes), before);
    let log = lab.daemon_log(Daemon::Northbound).unwrap();
    assert!(log.contains("method=\"monitor_cond"), "{log}");

    // Ignore the lab's own requests, which only select static bindings.
    let is_from_lab =
        |line: &&str| line.contains("\"select\"") && line.contains("Static_MAC_Binding");
    let is_write_or_lock = |line: &&str| {
        ["transact", "lock"]
            .iter()
            .any(|method| line.contains(&format!("method=\"{method}\"")))
    };
    let sent = log
        .lines()
        .filter(is_write_or_lock)
        .filter(|line| !is_from_lab(line));
    assert_eq!(sent.collect::<Vec<_>>(), Vec::<&str>::new());

    // The masquerade subnet is detected from the routes, so its rows are not reported as foreign
    // either.
    let cleanup = nodes.rig.json(&["cleanup", "--dry-run"]);
    assert_eq!(cleanup["static_bindings_deleted"], 0);
    assert_eq!(cleanup["static_bindings_not_ours"], json!([]));
}

#[test]
fn observer_detects_upstream_gate_and_preserves_its_rows() {
    let nodes = start();
    let lab = &nodes.rig.lab;
    let mut agent = start_observer(&nodes);
    lab.set_flows(UPSTREAM_GATE_ON).unwrap();
    write_unmarked_rows(&nodes);
    let foreign_rows = all_static_rows(&nodes);
    wait_for_upstream_gate_on(&nodes);
    wait_until_idle(&nodes);
    assert_eq!(all_static_rows(&nodes), foreign_rows);

    // The rows are also preserved if OVN-Kubernetes' gate is already on when the observer starts.
    agent.terminate(TIMEOUT).unwrap();
    let _agent = start_observer(&nodes);
    wait_for_upstream_gate_on(&nodes);
    let status = nodes.rig.status_command().output().unwrap();
    assert!(status.status.success(), "{status:?}");
    assert_eq!(all_static_rows(&nodes), foreign_rows);

    lab.set_flows(UPSTREAM_GATE_OFF).unwrap();
    wait_for_upstream_gate_off(&nodes);
    wait_until_idle(&nodes);
    assert_eq!(all_static_rows(&nodes), foreign_rows);
}

#[test]
fn rows_overwritten_upstream_are_kept_when_flows_are_missing() {
    let nodes = Nodes::new(
        Rig::new(Lab::builder().run_manager(false).udns(3)),
        Peers(2),
    );
    let lab = &nodes.rig.lab;
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.terminate(TIMEOUT).unwrap();

    // Lower-case the MACs as OVN-Kubernetes does, which removes our mark.
    for row in all_static_rows(&nodes) {
        let mac = format!("mac=\"{}\"", row.mac.to_lowercase());
        nodes
            .rig
            .nbctl(&["set", "Static_MAC_Binding", &row.uuid, &mac]);
    }

    let foreign_rows = all_static_rows(&nodes);
    // Clear the flows to simulate an ovs-vswitchd restart.
    lab.ofctl_on("br-ex", &["del-flows"], &[]).unwrap();
    start_observer(&nodes).terminate(TIMEOUT).unwrap();
    assert_eq!(all_static_rows(&nodes), foreign_rows);

    // Configure a nonexistent uplink so that the agent skips the bridge.
    let uplink = "external_ids:bridge-uplink=gone";
    lab.vsctl(["set", "Bridge", "br-ex", uplink]).unwrap();
    lab.set_flows(UPSTREAM_GATE_ON).unwrap();
    agent = start_observer(&nodes);
    assert_eq!(nodes.rig.status()["groups"], json!([]));
    wait_for_upstream_gate_on(&nodes);
    agent.terminate(TIMEOUT).unwrap();
    assert_eq!(nodes.rig.json(&["cleanup"])["static_bindings_deleted"], 0);
    assert_eq!(all_static_rows(&nodes), foreign_rows);
}

#[test]
fn only_our_rows_are_deleted_after_reboot() {
    let nodes = start();
    let port = Network(1).external_port();
    nodes
        .rig
        .lab
        .insert_static_binding(&port, "172.18.9.9", OTHER_MAC)
        .unwrap();
    let foreign_rows = nodes.written_rows();

    // An observing agent deletes our rows in the first round, and `cleanup` in the second.
    for by_cleanup in [false, true] {
        let mut agent = nodes.agent(&[]);
        let mut all_rows = nodes.expected_rows();
        all_rows.extend(foreign_rows.iter().cloned());
        nodes.wait_for_rows(&all_rows);
        agent.kill().unwrap();
        nodes.remove_state_file();
        let _observer = if by_cleanup {
            assert_eq!(
                nodes.rig.json(&["cleanup"])["static_bindings_deleted"],
                NODE_ROWS
            );
            None
        } else {
            Some(nodes.rig.agent(&[]))
        };
        nodes.wait_for_rows(&foreign_rows);
    }

    let remaining = &nodes.rig.json(&["cleanup"])["static_bindings_not_ours"];
    follow_advice(&nodes, remaining[0]["command"].as_str().unwrap());
    assert_eq!(nodes.written_rows(), BTreeSet::new());
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn conflicting_foreign_row_is_reported_and_kept() {
    let nodes = start();
    let port = Network(2).external_port();
    let ip = nodes.peers[0].ipv4();
    nodes
        .rig
        .lab
        .insert_static_binding(&port, &ip.to_string(), OTHER_MAC)
        .unwrap();
    let mut expected = nodes.expected_rows();
    expected.remove(&(port.clone(), ip.into(), nodes.peers[0].mac()));
    expected.insert((port, ip.into(), OTHER_MAC.parse::<Mac>().unwrap()));
    let dry_run = nodes
        .rig
        .json(&[&["agent", "--dry-run"][..], &nodes.flags(&[])].concat());

    let mut agent = nodes.agent(&[]);
    nodes.wait_for_rows(&expected);
    agent.wait_for_log("conflicts with ours", TIMEOUT).unwrap();
    let warnings = &nodes.rig.status()["nodes"]["warnings"];
    assert_eq!(*warnings, dry_run["nodes"]["warnings"]);
    let status = nodes.rig.status_command().output().unwrap();
    assert_eq!(status.status.code(), Some(EXIT_FAULT), "{status:?}");
    follow_advice(&nodes, warnings[0].as_str().unwrap());
    nodes.wait_for_static_rows();
}

#[test]
fn upgrade_marks_legacy_rows_and_clears_recorded_ports() {
    let nodes = start();
    write_unmarked_rows(&nodes);
    write_legacy_state_file(&nodes);
    let mut agent = nodes.agent(&[]);
    let state_file = nodes.rig.lab.state_directory().join("state.json");
    eventually("a state file without ports", || {
        let text = fs::read_to_string(&state_file).unwrap();
        if text.contains(EXTERNAL_PORT_PREFIX) {
            Err(text)
        } else {
            Ok(())
        }
    });
    assert_eq!(nodes.written_rows(), nodes.expected_rows());
    nodes.rig.lab.sync().unwrap();
    agent.terminate(TIMEOUT).unwrap();
    assert_eq!(
        nodes.rig.json(&["cleanup"])["static_bindings_deleted"],
        NODE_ROWS
    );
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn legacy_rows_are_deleted_once_flows_are_restored() {
    let nodes = Nodes::new(
        Rig::new(Lab::builder().run_manager(false).udns(3)),
        Peers(2),
    );
    let lab = &nodes.rig.lab;
    write_unmarked_rows(&nodes);
    write_legacy_state_file(&nodes);
    // Without flows, the agent cannot see whether the upstream gate is on, so it keeps the rows.
    lab.ofctl_on("br-ex", &["del-flows"], &[]).unwrap();
    let _agent = start_observer(&nodes);
    assert_eq!(nodes.written_rows(), nodes.expected_rows());

    lab.set_flows(UPSTREAM_GATE_OFF).unwrap();
    nodes.wait_for_rows(&BTreeSet::new());
    eventually("a state file without ports", || {
        let text = fs::read_to_string(lab.state_directory().join("state.json")).unwrap();
        if text.contains(EXTERNAL_PORT_PREFIX) {
            Err(text)
        } else {
            Ok(())
        }
    });
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn unmarked_rows_are_deleted_only_on_recorded_ports() {
    let nodes = start();
    add_masquerade_subnet(&nodes);
    let foreign_rows = all_static_rows(&nodes);
    write_unmarked_rows(&nodes);
    let clean_up_and_count_deleted =
        || nodes.rig.json(&["cleanup"])["static_bindings_deleted"].clone();

    // No ports are recorded, as would be the case after a reboot.
    assert_eq!(clean_up_and_count_deleted(), 0);
    let checks = nodes.rig.json(&["doctor"]);
    let check = checks
        .as_array()
        .unwrap()
        .iter()
        .find(|check| check["check"] == "static bindings")
        .unwrap();
    assert!(
        check["found"].as_str().unwrap().contains(" 12 rows "),
        "{check}"
    );
    assert!(
        check["advice"]
            .as_str()
            .unwrap()
            .contains("ovn-nbctl destroy")
    );

    // With its gate on, OVN-Kubernetes may have written the rows.
    nodes.rig.lab.set_flows(UPSTREAM_GATE_ON).unwrap();
    write_legacy_state_file(&nodes);
    assert_eq!(clean_up_and_count_deleted(), 0);

    // With the upstream gate off, unmarked rows on recorded ports count as ours.
    nodes.rig.lab.set_flows(UPSTREAM_GATE_OFF).unwrap();
    write_legacy_state_file(&nodes);
    assert_eq!(clean_up_and_count_deleted(), NODE_ROWS);
    assert_eq!(all_static_rows(&nodes), foreign_rows);

    // An observer deletes the same rows as `cleanup`.
    write_unmarked_rows(&nodes);
    write_legacy_state_file(&nodes);
    let _agent = start_observer(&nodes);
    assert_eq!(all_static_rows(&nodes), foreign_rows);
}

//! Checks which features are active in each `--mode`, with the steering gate off and on. The cases
//! follow the "DPU nodes" table in docs/reference/layouts.md.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer_tests::lab::{
    AgentProcess, BRIDGE, BRIDGE_MAC, Lab, NODE_IPV4, NODE_IPV6, node_manifest,
};

use super::support::{attached_interfaces, dpu_with_udns, start_dpu_agent, wait_for_attachments};
use crate::rig::{Rig, STEER, eventually};

const REPRESENTOR: &str = "pf0hpf";
/// A neighbour learnt by the source, the router whose MAC bindings are mirrored to the others.
const NEIGHBOUR: &str = "172.18.0.77";

/// A mode and gate setting with the expected behaviour, matching one row in the documented table.
#[derive(Clone, Copy)]
struct Case {
    mode: &'static str,
    /// Whether the feature gates that enable steering are on.
    steering_gate: bool,
    /// Interfaces that should have an eBPF program attached. `UPLINK` is a placeholder for the
    /// uplink's name.
    interfaces: &'static [&'static str],
    /// The number of steering flows.
    flow_count: usize,
    /// The database sockets that the agent should connect to.
    databases: &'static [&'static str],
    /// Whether the agent should copy the source's MAC bindings to the other routers.
    mirrors_bindings: bool,
    /// Whether the agent should write static MAC bindings for other nodes.
    writes_static_bindings: bool,
}

const UPLINK: &str = "uplink";
const ALL_DATABASES: &[&str] = &["db.sock", "nb.sock", "sb.sock"];

#[test]
fn full_mode_only_observes_with_gate_off() {
    assert_mode_behaviour(Case {
        mode: "full",
        steering_gate: false,
        interfaces: &[UPLINK],
        flow_count: 0,
        databases: ALL_DATABASES,
        mirrors_bindings: false,
        writes_static_bindings: false,
    });
}

#[test]
fn full_mode_enables_all_features_with_gate_on() {
    assert_mode_behaviour(Case {
        mode: "full",
        steering_gate: true,
        interfaces: &[UPLINK],
        flow_count: crate::rig::FLOW_COUNT,
        databases: ALL_DATABASES,
        mirrors_bindings: true,
        writes_static_bindings: true,
    });
}

#[test]
fn dpu_mode_observes_uplink_and_host_with_gate_off() {
    assert_mode_behaviour(Case {
        mode: "dpu",
        steering_gate: false,
        interfaces: &[UPLINK, REPRESENTOR],
        flow_count: 0,
        databases: ALL_DATABASES,
        mirrors_bindings: false,
        writes_static_bindings: false,
    });
}

#[test]
fn dpu_steers_and_mirrors_ipv4_with_gate_on() {
    assert_mode_behaviour(Case {
        mode: "dpu",
        steering_gate: true,
        interfaces: &[UPLINK, REPRESENTOR],
        flow_count: super::support::DPU_FLOWS,
        databases: ALL_DATABASES,
        mirrors_bindings: true,
        writes_static_bindings: true,
    });
}

#[test]
fn dpu_host_mode_observes_without_opening_connections() {
    assert_mode_behaviour(Case {
        mode: "dpu-host",
        steering_gate: false,
        interfaces: &[UPLINK],
        flow_count: 0,
        databases: &[],
        mirrors_bindings: false,
        writes_static_bindings: false,
    });
}

#[test]
fn audit_and_doctor_detect_dpu_mode_from_running_agent() {
    let rig = dpu_with_udns(2, REPRESENTOR);
    let sysfs = rig.lab.sysfs().display().to_string();
    let flags = ["--mode", "dpu", "--sysfs", &sysfs];
    let _agent = rig.agent(&[&["--steer"], &flags[..]].concat());
    eventually("audit to detect DPU mode", || {
        let (without_flags, _) = rig.query_json(&["audit"]);
        let with_flags = rig.json(&[&["audit"], &flags[..]].concat());
        if without_flags[0]["steered"] == true
            && without_flags[0]["findings"] == with_flags[0]["findings"]
        {
            Ok(())
        } else {
            Err(without_flags)
        }
    });
    let (checks, _) = rig.query_json(&["doctor"]);
    let checks = checks.to_string();
    assert!(
        checks.contains("steers and mirrors") && checks.contains("dpu: IPv4"),
        "{checks}"
    );
}

#[test]
fn dpu_mode_reads_host_node_name_from_open_vswitch() {
    let rig = dpu_with_udns(1, REPRESENTOR);
    let file = rig.lab.directory().join("host.json");
    // The Node has the chassis ID of another DPU, so it can only be matched by name.
    let host = node_manifest("host-7", "replaced-dpu", BRIDGE_MAC, NODE_IPV4, NODE_IPV6);
    std::fs::write(&file, host.to_string()).unwrap();
    let _agent = start_dpu_agent(&rig, &["--nodes", file.to_str().unwrap()]);
    for (name, has_node_object) in [("host-6", false), ("host-7", true)] {
        let id = format!("external_ids:host-k8s-nodename={name}");
        rig.lab.vsctl(["set", "Open_vSwitch", ".", &id]).unwrap();
        rig.wait_until_status("the status to show the host's node name", |status| {
            let warnings = status["nodes"]["warnings"].to_string();
            let is_known = !warnings.contains("no node has this chassis");
            status["node"] == name && is_known == has_node_object
        });
    }
}

fn assert_mode_behaviour(case: Case) {
    let rig = match case.mode {
        "dpu" => dpu_with_udns(2, REPRESENTOR),
        _ => Rig::new(Lab::builder().run_manager(false).udns(2)),
    };
    let peer = rig.lab.add_peer_node(1).unwrap();
    let manifests = rig.lab.manifests().unwrap();
    manifests.write_peer(&peer).unwrap();
    rig.lab
        .add_host_neighbours(BRIDGE, peer.addresses(), peer.mac())
        .unwrap();
    let agent = start_agent(&rig, case, &manifests.directory().display().to_string());
    let uplink = rig.lab.uplink();
    let interfaces: Vec<&str> = case
        .interfaces
        .iter()
        .map(|name| if *name == UPLINK { &*uplink } else { *name })
        .collect();
    wait_for_attachments(&rig, &interfaces);
    eventually(format_args!("{} flows", case.flow_count), || {
        let flows = rig.our_flows();
        if flows.len() == case.flow_count {
            Ok(())
        } else {
            Err(format!("{flows:?}"))
        }
    });
    wait_for_connections(&rig, &agent, case.databases);

    rig.make_source_learn_next_hop(NEIGHBOUR);
    let neighbour: IpAddr = NEIGHBOUR.parse().unwrap();
    if case.mirrors_bindings {
        // Network 0 is the default network, which has the source. 1 and 2 are the UDNs.
        rig.wait_for_bindings_on_networks(neighbour, &[0, 1, 2]);
    }
    if case.writes_static_bindings {
        eventually("the peer's static bindings", || {
            let rows = rig.lab.static_bindings().unwrap();
            let written: BTreeSet<IpAddr> = rows
                .iter()
                .filter(|row| !row.is_masquerade())
                .filter_map(|row| row.ip.parse().ok())
                .collect();
            // A DPU only handles IPv4.
            let expected: BTreeSet<IpAddr> = peer
                .addresses()
                .into_iter()
                .filter(|ip| case.mode == "full" || ip.is_ipv4())
                .collect();
            if written == expected {
                Ok(())
            } else {
                Err(format!("{written:?} instead of {expected:?}"))
            }
        });
    }

    // Check the disabled features last, when every part of the agent has had time to run.
    if !case.mirrors_bindings {
        rig.wait_for_bindings_on_networks(neighbour, &[0]);
        let status = rig.status();
        assert!(status["mirror_lock"].is_null(), "{status}");
    }
    if !case.writes_static_bindings {
        let masquerade = rig.lab.masquerade_bindings().unwrap();
        assert_eq!(rig.lab.static_bindings().unwrap(), masquerade);
    }
    assert_eq!(rig.our_flows().len(), case.flow_count);
    assert_eq!(attached_interfaces(&rig).len(), case.interfaces.len());
    wait_for_connections(&rig, &agent, case.databases);
}

fn start_agent(rig: &Rig, case: Case, nodes: &str) -> AgentProcess {
    let sysfs = rig.lab.sysfs().display().to_string();
    let uplink = rig.lab.uplink();
    let mut flags = vec!["--mode", case.mode, "--sysfs", &sysfs, "--nodes", nodes];
    flags.extend(["--node-gather", "10"]);
    if case.mode == "dpu-host" {
        flags.extend(["--host-interface", &uplink]);
    }
    if case.steering_gate {
        flags.extend(STEER);
        flags.push(neighsteer_tests::rig::STATIC_BINDINGS);
    }
    let agent = rig.agent(&flags);
    rig.wait_until_status("the expected mode and gate", |status| {
        let Some(steering_gate) = status["steering_gate"].as_bool() else {
            return false;
        };
        status["mode"] == case.mode && steering_gate == case.steering_gate
    });
    agent
}

/// Waits until the agent is connected to exactly these databases.
fn wait_for_connections(rig: &Rig, agent: &AgentProcess, expected: &[&str]) {
    let expected: BTreeSet<&str> = expected.iter().copied().collect();
    eventually(format_args!("connections to {expected:?}"), || {
        let connections = rig.lab.connections(agent.pid()).unwrap();
        let servers = connections
            .iter()
            .filter_map(|path| path.rsplit('/').next());
        let is_openflow_socket = |name: &str| name.ends_with(".mgmt");
        let is_control_socket = |name: &str| {
            ["ovs-vswitchd.", "ovn-controller."]
                .iter()
                .any(|daemon| name.starts_with(daemon))
        };
        let databases: BTreeSet<&str> = servers
            .filter(|name| !is_openflow_socket(name))
            .filter(|name| !is_control_socket(name))
            .collect();
        if databases == expected {
            Ok(())
        } else {
            Err(format!(
                "connected to the databases {databases:?}; all connections: {connections:?}"
            ))
        }
    });

    if expected.is_empty() {
        // The agent must not connect to any bridge or control socket either.
        let connections = rig.lab.connections(agent.pid()).unwrap();
        assert_eq!(connections, BTreeSet::new());
    }
}

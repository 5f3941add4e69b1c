//! Checks which features are active in each `--mode`, with the steering gate off and on. The cases
//! follow the "DPU nodes" table in docs/reference/layouts.md.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer_tests::lab::{
    AgentProcess, BRIDGE, BRIDGE_MAC, NODE_IPV4, NODE_IPV6, node_manifest,
};

use super::support::{agent, attached, dpu, wait_for_attachments};
use crate::rig::{Rig, STEER, eventually};

const REPRESENTOR: &str = "pf0hpf";
/// A neighbour that the source learns.
const NEIGHBOUR: &str = "172.18.0.77";

/// A mode and gate setting with the expected behaviour, matching one row in the documented table.
#[derive(Clone, Copy)]
struct Case {
    mode: &'static str,
    gate: bool,
    /// Interfaces that should have an eBPF program attached. `UPLINK` is a placeholder for the
    /// uplink's name.
    datapath: &'static [&'static str],
    flows: usize,
    databases: &'static [&'static str],
    mirrors: bool,
    static_rows: bool,
}

const UPLINK: &str = "uplink";
const ALL_DATABASES: &[&str] = &["db.sock", "nb.sock", "sb.sock"];

#[test]
fn full_mode_only_observes_with_gate_off() {
    check(Case {
        mode: "full",
        gate: false,
        datapath: &[UPLINK],
        flows: 0,
        databases: ALL_DATABASES,
        mirrors: false,
        static_rows: false,
    });
}

#[test]
fn full_mode_enables_all_features_with_gate_on() {
    check(Case {
        mode: "full",
        gate: true,
        datapath: &[UPLINK],
        flows: crate::rig::FLOWS,
        databases: ALL_DATABASES,
        mirrors: true,
        static_rows: true,
    });
}

#[test]
fn dpu_mode_observes_uplink_and_host_with_gate_off() {
    check(Case {
        mode: "dpu",
        gate: false,
        datapath: &[UPLINK, REPRESENTOR],
        flows: 0,
        databases: ALL_DATABASES,
        mirrors: false,
        static_rows: false,
    });
}

#[test]
fn dpu_steers_and_mirrors_ipv4_with_gate_on() {
    check(Case {
        mode: "dpu",
        gate: true,
        datapath: &[UPLINK, REPRESENTOR],
        flows: super::support::DPU_FLOWS,
        databases: ALL_DATABASES,
        mirrors: true,
        static_rows: true,
    });
}

#[test]
fn dpu_host_mode_observes_without_opening_connections() {
    check(Case {
        mode: "dpu-host",
        gate: false,
        datapath: &[UPLINK],
        flows: 0,
        databases: &[],
        mirrors: false,
        static_rows: false,
    });
}

#[test]
fn audit_and_doctor_detect_dpu_mode_from_running_agent() {
    let rig = dpu(2, REPRESENTOR);
    let sysfs = rig.lab.sysfs().display().to_string();
    let flags = ["--mode", "dpu", "--sysfs", &sysfs];
    let _agent = rig.agent(&[&["--steer"], &flags[..]].concat());
    eventually("audit to detect DPU mode", || {
        let (plain, _) = rig.query_json(&["audit"]);
        let flagged = rig.json(&[&["audit"], &flags[..]].concat());
        if plain[0]["steered"] == true && plain[0]["findings"] == flagged[0]["findings"] {
            Ok(())
        } else {
            Err(plain)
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
    let rig = dpu(1, REPRESENTOR);
    let file = rig.lab.directory().join("host.json");
    let host = node_manifest("host-7", "replaced-dpu", BRIDGE_MAC, NODE_IPV4, NODE_IPV6);
    std::fs::write(&file, host.to_string()).unwrap();
    let _agent = agent(&rig, &["--nodes", file.to_str().unwrap()]);
    for (name, has_node_object) in [("host-6", false), ("host-7", true)] {
        let id = format!("external_ids:host-k8s-nodename={name}");
        rig.lab.vsctl(["set", "Open_vSwitch", ".", &id]).unwrap();
        rig.wait_until_status("the host's name", |status| {
            let is_unknown = status["nodes"]["warnings"]
                .to_string()
                .contains("no node has this chassis");
            status["node"] == name && is_unknown != has_node_object
        });
    }
}

fn check(case: Case) {
    let rig = match case.mode {
        "dpu" => dpu(2, REPRESENTOR),
        _ => Rig::unmanaged(2, &[]),
    };
    let peer = rig.lab.add_peer_node(1).unwrap();
    let manifests = rig.lab.manifests().unwrap();
    manifests.put(&peer).unwrap();
    rig.lab
        .add_host_neighbours(BRIDGE, peer.addresses(), peer.mac())
        .unwrap();
    let agent = start(&rig, case, &manifests.directory().display().to_string());
    let uplink = rig.lab.uplink();
    let datapath: Vec<&str> = case
        .datapath
        .iter()
        .map(|name| if *name == UPLINK { &*uplink } else { *name })
        .collect();
    wait_for_attachments(&rig, &datapath);
    eventually(format_args!("{} flows", case.flows), || {
        let flows = rig.our_flows();
        if flows.len() == case.flows {
            Ok(())
        } else {
            Err(format!("{flows:?}"))
        }
    });
    wait_for_connections(&rig, &agent, case.databases);

    rig.source_learns_next_hop(NEIGHBOUR);
    let neighbour: IpAddr = NEIGHBOUR.parse().unwrap();
    if case.mirrors {
        rig.wait_for_bindings(neighbour, &[0, 1, 2]);
    }
    if case.static_rows {
        eventually("the peer's static bindings", || {
            let rows = rig.lab.static_bindings().unwrap();
            let ours: BTreeSet<IpAddr> = rows
                .iter()
                .filter(|row| !row.is_masquerade())
                .filter_map(|row| row.ip.parse().ok())
                .collect();
            let expected: BTreeSet<IpAddr> = peer
                .addresses()
                .into_iter()
                .filter(|ip| case.mode == "full" || ip.is_ipv4())
                .collect();
            if ours == expected {
                Ok(())
            } else {
                Err(format!("{ours:?} instead of {expected:?}"))
            }
        });
    }

    // Check the disabled features last, when every part of the agent has had time to run.
    if !case.mirrors {
        rig.wait_for_bindings(neighbour, &[0]);
        let status = rig.status();
        assert!(status["mirror_lock"].is_null(), "{status}");
    }
    if !case.static_rows {
        let masquerade = rig.lab.masquerade_bindings().unwrap();
        assert_eq!(rig.lab.static_bindings().unwrap(), masquerade);
    }
    assert_eq!(rig.our_flows().len(), case.flows);
    assert_eq!(attached(&rig).len(), case.datapath.len());
    wait_for_connections(&rig, &agent, case.databases);
}

fn start(rig: &Rig, case: Case, nodes: &str) -> AgentProcess {
    let sysfs = rig.lab.sysfs().display().to_string();
    let uplink = rig.lab.uplink();
    let mut flags = vec!["--mode", case.mode, "--sysfs", &sysfs, "--nodes", nodes];
    flags.extend(["--node-gather", "10"]);
    if case.mode == "dpu-host" {
        flags.extend(["--host-interface", &uplink]);
    }
    if case.gate {
        flags.extend(STEER);
    }
    let agent = rig.agent(&flags);
    rig.wait_until_status("the expected mode and gate", |status| {
        let Some(gate) = status["steering_gate"].as_bool() else {
            return false;
        };
        status["mode"] == case.mode && gate == case.gate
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
        let is_control = |name: &str| {
            ["ovs-vswitchd.", "ovn-controller."]
                .iter()
                .any(|daemon| name.starts_with(daemon))
        };
        let databases: BTreeSet<&str> = servers
            .filter(|name| !name.ends_with(".mgmt") && !is_control(name))
            .collect();
        if databases == expected {
            Ok(())
        } else {
            Err(format!("{databases:?} of {connections:?}"))
        }
    });

    if expected.is_empty() {
        // The agent must not connect to any bridge or control socket either.
        let connections = rig.lab.connections(agent.pid()).unwrap();
        assert_eq!(connections, BTreeSet::new());
    }
}

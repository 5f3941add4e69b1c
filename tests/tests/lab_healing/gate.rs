//! Runs the agent beside OVN-Kubernetes v1.5 with its own steering on, and through each switch
//! between the two ways of steering. The benchmark's model of that release's mirror copies the rows.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::IpAddr,
    process::{Child, Command, Stdio},
};

use neighsteer_tests::{
    exit_code::EXIT_OK,
    healing::{OTHER_MAC, agent_with_assignments, heal_each_fault, healing_agent},
    lab::{BRIDGE, FlowSet, Lab, Network, OvnVersion, Release},
    rig::{Rig, eventually, is_steered},
};

use crate::assert_no_incident;

/// OVN-Kubernetes' steering flows and its mirror, which ends on drop.
struct Gate(Child);

impl Gate {
    fn turn_on(rig: &Rig) -> Self {
        rig.lab.set_flows(FlowSet::Steering).unwrap();
        let mut mirror = Command::new(env!("CARGO_BIN_EXE_neighsteer-bench"))
            .args(["reference-mirror", "--age=300"])
            .args(["--southbound", &rig.lab.southbound_remote()])
            .args(["--source", &Network::DEFAULT.external_port()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // The mirror answers a line once it has read the database.
        mirror.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        let mut answer = BufReader::new(mirror.stdout.as_mut().unwrap());
        assert_ne!(answer.read_line(&mut String::new()).unwrap(), 0);
        Self(mirror)
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn start_node() -> Rig {
    let builder = Lab::builder()
        .release(Release::V1_5)
        .version(OvnVersion::newest());
    Rig::from_lab(builder.pods_on_networks([0, 1, 2]).start().unwrap())
}

fn wait_for_health(rig: &Rig, statement: &str) {
    eventually(statement, || {
        let output = rig.query(&["status"]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let is_expected = text.starts_with(statement) && output.status.code() == Some(EXIT_OK);
        is_expected.then_some(()).ok_or(text)
    });
}

fn assert_no_flows_of_ours(rig: &Rig) {
    for bridge in [BRIDGE, "br-int"] {
        eventually(format!("{bridge} to have no flow of the agent"), || {
            let flows = rig.lab.flows(bridge).unwrap();
            let ours = flows
                .into_iter()
                .find(|flow| flow.contains("cookie=0x6e656967"));
            ours.map_or(Ok(()), Err)
        });
    }
}

fn ping_new_hosts(rig: &Rig, number: u8) {
    for host in [format!("172.18.5.{number}"), format!("fd00:18::5:{number}")] {
        let host: IpAddr = host.parse().unwrap();
        rig.lab.add_external_host(host).unwrap();
        for network in [Network(1), Network(2), Network::DEFAULT] {
            rig.ping(network, host);
        }
    }
}

#[test]
fn healing_agent_beside_the_gate_writes_nothing_heals_and_is_ok() {
    let rig = start_node();
    let _gate = Gate::turn_on(&rig);
    let bridge = rig.lab.bridge_state().unwrap();
    let _agent = agent_with_assignments(&rig, "--heal");

    heal_each_fault(&rig);

    assert_no_incident(&rig);
    wait_for_health(&rig, "OK");
    assert_no_flows_of_ours(&rig);
    assert_eq!(rig.lab.bridge_state().unwrap(), bridge);
    assert!(rig.status()["mirror_lock"].is_null());
}

#[test]
fn steering_passes_to_the_gate_and_back_and_the_leftover_rows_can_be_removed() {
    let rig = start_node();
    let _agent = healing_agent(&rig, &["--steer"]);
    ping_new_hosts(&rig, 1);

    let gate = Gate::turn_on(&rig);
    let node = "172.18.5.9";
    for network in rig.lab.udns() {
        let (port, mac) = (network.external_port(), OTHER_MAC.to_string());
        rig.lab.insert_static_binding(&port, node, &mac).unwrap();
    }
    wait_for_health(&rig, "WARNING: bridge br-ex is left to another program");
    assert_no_flows_of_ours(&rig);
    ping_new_hosts(&rig, 2);
    let audit = rig.run(&["audit"]);
    assert!(audit.status.success(), "{audit:?}");

    drop(gate);
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    rig.wait_for_bridge("the agent to steer again", is_steered);
    ping_new_hosts(&rig, 3);
    wait_for_health(&rig, "OK");

    // This is the rollout page's step. The node has another MAC by now.
    let listing = rig.json(&["cleanup", "--dry-run"]);
    let rows = listing["static_bindings_not_ours"].as_array().unwrap();
    for row in rows.iter().filter(|row| row["ip"] == node) {
        let command = row["command"].as_str().unwrap();
        rig.nbctl(&command.split_whitespace().skip(1).collect::<Vec<_>>());
    }
    rig.lab.sync().unwrap();
    ping_new_hosts(&rig, 9);
    assert_no_incident(&rig);
}

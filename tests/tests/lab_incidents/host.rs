//! Tests faults of the host's own interface and of the chassis' settings, and that a healthy node
//! with an unusual setup raises none of them.

use std::process::Command;

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    lab::{BRIDGE_MAC, FlowSet, Lab, NODE, NODE_IPV4, NODE_IPV6, Network, node_manifest},
    plugin::{self, PluginOutput},
};
use serde_json::{Value, json};

use crate::{
    faults::{
        Mode, all_incidents, no_traffic, provoke_incidents, send_from_pod, start_node,
        wait_for_counter_reading,
    },
    rig::{Rig, eventually},
    wait_for_incidents_to_close,
};

const WHY: [&str; 3] = ["why", "tenant-1", "172.18.0.1"];
/// This many readings of 2 s outlast the 10 s for which the host may disagree with the routers.
const READINGS: u8 = 8;

fn wait_for_host_incident(rig: &Rig, text: &str) {
    provoke_incidents(
        rig,
        [("host-interface this node".to_owned(), text)],
        no_traffic,
    );
}

#[track_caller]
pub(crate) fn assert_says(rig: &Rig, command: &[&str], code: i32, expected: &str) {
    let output = match command {
        ["status" | "neighbors", ..] => rig.query(command).output().unwrap(),
        _ => rig.run(command),
    };
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}");
    assert!(text.contains(expected), "{command:?}: {output:?}");
    assert_eq!(output.status.code(), Some(code), "{command:?}: {output:?}");
}

/// Asserts that `status`, `doctor` and `why` name a fault, and that `why` and `check` do in a bundle.
#[track_caller]
fn assert_named(rig: &Rig, text: &str, code_of_why: i32) {
    assert_says(rig, &["status"], EXIT_FAULT, text);
    assert_says(rig, &["doctor"], EXIT_FAULT, text);
    assert_says(rig, &WHY, code_of_why, text);
    let directory = tempfile::tempdir().unwrap();
    let bundle = directory.path().join("bundle.tar.gz");
    let bundle = bundle.to_str().unwrap();
    assert!(rig.run(&["bundle", bundle]).status.success());
    let from_bundle = [&WHY[..], &["--from", bundle]].concat();
    assert_says(rig, &from_bundle, code_of_why, text);
    let check = Command::new(plugin::binary())
        .args(["check", "--from", bundle])
        .output();
    PluginOutput::from(check.unwrap()).expect(EXIT_FAULT, &[text]);
}

#[test]
fn bridge_that_is_down_is_named_and_then_what_it_has_lost() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    let host = rig.lab.node_netns();
    host.ip("link set br-ex down\n").unwrap();
    let text = "the host's interface br-ex is down";
    wait_for_host_incident(&rig, text);
    rig.ping(Network(1), "172.18.0.1".parse().unwrap());
    assert_named(&rig, text, EXIT_FAULT);

    host.ip("link set br-ex up\n").unwrap();
    wait_for_host_incident(&rig, &format!("lacks the node's address {NODE_IPV6}"));
    rig.lab.configure_bridge_interface().unwrap();
    wait_for_incidents_to_close(&rig);
}

#[test]
fn lost_masquerade_neighbours_are_named_in_both_families() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    for address in ["169.254.0.4", "fd69::4", "fd69::1"] {
        rig.lab.configure_bridge_interface().unwrap();
        let command = format!("neigh del {address} dev br-ex\n");
        rig.lab.node_netns().ip(&command).unwrap();
        let text = format!("no permanent neighbour entry on br-ex for {address}");
        wait_for_host_incident(&rig, &text);
        assert_named(&rig, &text, EXIT_OK);
        assert_says(&rig, &["status"], EXIT_FAULT, "restart ovnkube-node");
    }
    rig.lab.configure_bridge_interface().unwrap();
    wait_for_incidents_to_close(&rig);
}

/// After a boot, the databases have their routers and NetworkManager may have set the masquerade
/// addresses, long before ovnkube-node adds the neighbours and its flows.
#[test]
fn neighbours_are_not_missed_before_ovnkube_has_written_its_flows() {
    let rig = Rig::new(Lab::builder().udns(0).run_manager(false));
    let flush = "neigh flush dev br-ex nud permanent\n";
    rig.lab.node_netns().ip(flush).unwrap();
    rig.remove_ovnkube_flows();
    let _agent = rig.agent(&[]);
    for reading in 1..=READINGS {
        wait_for_counter_reading(&rig, reading);
    }
    let text = "no permanent neighbour";
    assert!(!json!(all_incidents(&rig)).to_string().contains(text));
    for command in [&["doctor"][..], &["why", "default", "172.18.0.1"]] {
        let output = rig.run(command);
        assert!(!String::from_utf8_lossy(&output.stdout).contains(text));
    }

    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_host_incident(&rig, text);
}

#[test]
fn node_without_a_default_gateway_is_healthy_and_why_names_the_cause() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let families = [("0.0.0.0/0", "169.254.0.4"), ("::/0", "fd69::4")];
    let remotes = ["192.0.2.1", "2001:db8::1"];
    let assert_why_names_it = || {
        for remote in remotes {
            let why = ["why", "tenant-1", remote];
            assert_says(&rig, &why, EXIT_FAULT, "the node has no default gateway");
        }
    };
    // In shared gateway mode, ovnkube-node writes no default route.
    for network in rig.lab.networks() {
        for (prefix, _) in families {
            rig.nbctl(&["lr-route-del", &network.gateway_router(), prefix]);
        }
    }
    assert_why_names_it();

    for network in rig.lab.networks() {
        let (router, port) = (network.gateway_router(), network.external_port());
        for (prefix, hop) in families {
            rig.nbctl(&["lr-route-add", &router, prefix, hop, &port]);
        }
    }
    rig.lab.sync().unwrap();
    assert_why_names_it();
    for reading in 3..3 + READINGS {
        let remotes = remotes.map(|remote| remote.parse().unwrap());
        send_from_pod(&rig, Network(1), &remotes);
        wait_for_counter_reading(&rig, reading);
    }
    assert_eq!(all_incidents(&rig), [] as [Value; 0]);
    assert_says(&rig, &["status"], EXIT_OK, "OK");
}

#[test]
fn lost_system_id_is_named_instead_of_a_missing_node_object() {
    let rig = Rig::new(Lab::builder().udns(1));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let manifests = rig.lab.manifests().unwrap();
    let node = node_manifest(NODE, &rig.lab.chassis(), BRIDGE_MAC, NODE_IPV4, NODE_IPV6);
    manifests.write_object(NODE, &node).unwrap();
    let _agent = rig.agent(&["--nodes", manifests.directory().to_str().unwrap()]);
    rig.wait_until_status("a healthy agent", |status| {
        status["settled"] == true && status["problems"] == json!([])
    });

    let clear = ["--no-wait", "clear", "Open_vSwitch", ".", "external_ids"];
    rig.lab.vsctl(clear).unwrap();
    eventually("`status` to name the system-id alone", || {
        let problems = rig.query_json(&["status"]).0["problems"].to_string();
        let is_right = problems.contains("system-id is not set") && !problems.contains("Node");
        is_right.then_some(()).ok_or(problems)
    });
    assert_says(&rig, &["status"], EXIT_FAULT, "system-id is not set");
    let cause = "Open_vSwitch: external_ids:system-id";
    assert_says(&rig, &["doctor"], EXIT_FAULT, cause);
}

//! Tests starting the agent before ovnkube-node. ovnkube-node skips its bootstrap step if the
//! bridge has more than the default flow, so the agent must wait for it before installing anything.

use std::time::Duration;

use neighsteer_tests::{
    lab::{BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, Lab, Network},
    monitoring::http_get,
};

use crate::{
    rig::{PING_TIMEOUT, Rig, STEER, bridge, eventually},
    support::{
        start_event_driven_agent, unmanaged_rig_with_udns, wait_for_steered_udns,
        wait_for_unsteered_bridge,
    },
};

const HTTP_ADDRESS: &str = "127.0.0.1:9477";
const WAITING_MESSAGE: &str = "waiting for the flows of ovnkube-node";

/// Replaces the flows on br-ex once, by starting a simulated ovnkube-node and stopping it again.
fn replace_flows(rig: &Rig, flows: &str) {
    rig.lab
        .spawn_manager(flows.to_owned(), Duration::from_hours(1))
        .unwrap()
        .stop()
        .unwrap();
}

/// Resets the bridge to just the default flow, as if ovs-vswitchd had just started.
fn reset_flows(rig: &Rig) {
    replace_flows(rig, "priority=0,actions=NORMAL\n");
}

/// Simulates ovnkube-node's first step: it adds port security for the default network, unless the
/// bridge has more than one flow.
fn simulate_ovnkube_start(rig: &Rig) {
    let flows = rig.lab.flows("br-ex").unwrap();
    assert!(
        flows.len() <= 1,
        "ovnkube-node would skip its bootstrap because of these flows: {flows:?}"
    );
    let port = rig.lab.ofport(&Network::DEFAULT.patch_port()).unwrap();
    let flows = format!(
        "cookie=0xdeff105,priority=10,in_port={port},dl_src={BRIDGE_MAC},actions=NORMAL\n\
         cookie=0xdeff105,priority=9,in_port={port},actions=drop\n\
         priority=0,actions=NORMAL\n"
    );
    replace_flows(rig, &flows);
}

/// Waits until the agent reports that it is waiting for ovnkube-node.
fn wait_until_blocked_on_ovnkube(rig: &Rig) {
    rig.wait_for_bridge("the agent to wait for ovnkube-node", |bridge| {
        bridge["waits_for_manager"] == true && bridge["flows"] == 0
    });
}

#[test]
fn agent_waits_for_ovnkube_after_reboot() {
    let rig = Rig::new(
        Lab::builder()
            .run_manager(false)
            .udns(2)
            .pods_on_networks([1]),
    );
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }

    reset_flows(&rig);
    let preview = rig.run(&[&["agent", "--dry-run"], &STEER[..]].concat());
    let preview = String::from_utf8_lossy(&preview.stdout);
    assert!(preview.contains(WAITING_MESSAGE), "{preview}");
    assert!(!preview.contains("br-ex: add flow"), "{preview}");

    let flags = ["--check-interval", "600", "--http", HTTP_ADDRESS];
    let _agent = rig.agent(&[&STEER[..], &flags].concat());
    wait_until_blocked_on_ovnkube(&rig);
    wait_for_unsteered_bridge(&rig);
    let readiness = || http_get(rig.lab.node_netns(), HTTP_ADDRESS, "/readyz").unwrap_or_default();
    let response = readiness();
    assert!(
        response.contains(" 503 ") && response.contains(WAITING_MESSAGE),
        "{response}"
    );
    let output = rig.query(&["status"]).output().unwrap();
    let status = String::from_utf8(output.stdout).unwrap();
    assert!(status.contains(WAITING_MESSAGE), "{status}");

    simulate_ovnkube_start(&rig);
    wait_for_steered_udns(&rig, &[1, 2]);
    rig.lab.set_flows(FlowSet::Base).unwrap();
    wait_for_steered_udns(&rig, &[1, 2]);
    eventually("the agent to become ready", || {
        let response = readiness();
        if response.contains(" 200 ") {
            Ok(())
        } else {
            Err(response)
        }
    });
    let reply = rig.lab.ping(Network(1), GATEWAY_IPV4.into(), PING_TIMEOUT);
    assert!(reply.unwrap().is_some());
    let status = rig.status();
    assert_eq!(bridge(&status, "br-ex").unwrap()["failures"], 0, "{status}");
}

#[test]
fn agent_waits_for_ovnkube_after_vswitchd_restart() {
    let mut rig = unmanaged_rig_with_udns(2);
    let flows = rig.lab.manager_flows().unwrap();
    replace_flows(&rig, &flows);
    let _agent = start_event_driven_agent(&rig);
    rig.lab.restart_daemon(Daemon::Vswitchd).unwrap();
    wait_until_blocked_on_ovnkube(&rig);
    wait_for_unsteered_bridge(&rig);
    simulate_ovnkube_start(&rig);
    wait_for_steered_udns(&rig, &[1, 2]);
}

#[test]
fn agent_withdraws_when_bridge_loses_all_other_flows() {
    let rig = unmanaged_rig_with_udns(2);
    let _agent = start_event_driven_agent(&rig);
    reset_flows(&rig);
    wait_until_blocked_on_ovnkube(&rig);
    wait_for_unsteered_bridge(&rig);
    simulate_ovnkube_start(&rig);
    wait_for_steered_udns(&rig, &[1, 2]);
}

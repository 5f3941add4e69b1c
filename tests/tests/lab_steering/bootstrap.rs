//! ovnkube-node starts after the agent, on a bridge that has only its first flow.

use std::time::Duration;

use neighsteer_tests::{
    lab::{BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, Network},
    monitoring::http_get,
};

use crate::{
    rig::{PING, Rig, STEER, bridge, eventually},
    seen::{bare_rig, wait_bare, wait_complete, watching_agent},
};

const HTTP: &str = "127.0.0.1:9477";
const WAITING: &str = "waiting for the flows of ovnkube-node";

fn replace_flows(rig: &Rig, flows: &str) {
    let manager = rig.lab.manager(flows.to_owned(), Duration::from_hours(1));
    manager.unwrap().stop().unwrap();
}

/// Leaves only the default flow, as after a start of ovs-vswitchd.
fn reset_flows(rig: &Rig) {
    replace_flows(rig, "priority=0,actions=NORMAL\n");
}

/// Simulates ovnkube-node's first step: it adds port security for the default network, unless the
/// bridge has more than one flow.
fn ovnkube_starts(rig: &Rig) {
    let flows = rig.lab.flows("br-ex").unwrap();
    assert!(flows.len() <= 1, "ovnkube-node would skip: {flows:?}");
    let port = rig.lab.ofport(&Network::DEFAULT.patch_port()).unwrap();
    let flows = format!(
        "cookie=0xdeff105,priority=10,in_port={port},dl_src={BRIDGE_MAC},actions=NORMAL\n\
         cookie=0xdeff105,priority=9,in_port={port},actions=drop\n\
         priority=0,actions=NORMAL\n"
    );
    replace_flows(rig, &flows);
}

/// Waits until the agent has checked the bridge and reports that it waits for ovnkube-node.
fn wait_for_waiting(rig: &Rig) {
    rig.wait_for_bridge("a wait for ovnkube-node", |bridge| {
        bridge["waits_for_manager"] == true && bridge["flows"] == 0
    });
}

#[test]
fn after_a_reboot_the_agent_leaves_the_bridge_to_a_starting_ovnkube_and_says_so() {
    let rig = Rig::unmanaged(2, &[1]);
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }

    reset_flows(&rig);
    let preview = rig.run(&[&["agent", "--dry-run"], &STEER[..]].concat());
    let preview = String::from_utf8_lossy(&preview.stdout);
    assert!(preview.contains(WAITING), "{preview}");
    assert!(!preview.contains("br-ex: add flow"), "{preview}");

    let flags = ["--check-interval", "600", "--http", HTTP];
    let _agent = rig.agent(&[&STEER[..], &flags].concat());
    wait_for_waiting(&rig);
    wait_bare(&rig);
    let readiness = || http_get(rig.lab.node_netns(), HTTP, "/readyz").unwrap_or_default();
    let answer = readiness();
    assert!(
        answer.contains(" 503 ") && answer.contains(WAITING),
        "{answer}"
    );
    let status = rig.query(&["status"]).output();
    let status = String::from_utf8(status.unwrap().stdout).unwrap();
    assert!(status.contains(WAITING), "{status}");

    ovnkube_starts(&rig);
    wait_complete(&rig, 1, &[1, 2]);
    rig.lab.set_flows(FlowSet::Base).unwrap();
    wait_complete(&rig, 1, &[1, 2]);
    eventually("readiness", || {
        let answer = readiness();
        if answer.contains(" 200 ") {
            Ok(())
        } else {
            Err(answer)
        }
    });
    let answer = rig.lab.ping(Network(1), GATEWAY_IPV4.into(), PING);
    assert!(answer.unwrap().is_some());
    let status = rig.status();
    assert_eq!(bridge(&status, "br-ex").unwrap()["failures"], 0, "{status}");
}

#[test]
fn after_a_restart_of_vswitchd_nothing_of_ours_comes_back_before_ovnkubes_flows() {
    let mut rig = bare_rig(2);
    let flows = rig.lab.manager_flows(0).unwrap();
    replace_flows(&rig, &flows);
    let _agent = watching_agent(&rig);
    rig.lab.restart_daemon(Daemon::Vswitchd).unwrap();
    wait_for_waiting(&rig);
    wait_bare(&rig);
    ovnkube_starts(&rig);
    wait_complete(&rig, 1, &[1, 2]);
}

#[test]
fn our_flows_flags_and_fdb_entry_are_removed_if_the_bridge_loses_all_other_flows() {
    let rig = bare_rig(2);
    let _agent = watching_agent(&rig);
    reset_flows(&rig);
    wait_for_waiting(&rig);
    wait_bare(&rig);
    ovnkube_starts(&rig);
    wait_complete(&rig, 1, &[1, 2]);
}

//! Tests that the agent suspends steering when database problems prevent it from mirroring, reports
//! the reason, and resumes once they clear.

use std::time::Duration;

use neighsteer_tests::lab::{
    AgentProcess, BRIDGE, Daemon, FlowSet, Lab, Network, Release, wait_until,
};
use nix::sys::signal::Signal;

use crate::{
    leaving::assert_udns_work,
    rig::{LockHolder, Rig},
    support::{bridge_counter, wait_for_steered_udns},
};

/// How long the agent may take to stop steering.
const DEADLINE: Duration = Duration::from_secs(15);

fn start_rig(release: Release) -> Rig {
    Rig::from_lab(
        Lab::builder()
            .release(release)
            .udns(2)
            .pods_on_networks([1, 2])
            .start()
            .unwrap(),
    )
}

/// Starts a steering agent with its own sockets to OVN's databases, so that a test can disconnect
/// only the agent.
fn start_agent_on_own_sockets(rig: &Rig) -> AgentProcess {
    let mut command = rig
        .lab
        .neighsteer(&["agent", "--steer", "--datapath=none"])
        .unwrap();
    command.envs(rig.lab.shell_environment());
    for (variable, server) in [
        ("NEIGHSTEER_OVN_NB", Daemon::Northbound),
        ("NEIGHSTEER_OVN_SB", Daemon::Southbound),
    ] {
        command.env(variable, rig.lab.open_second_socket(server).unwrap());
    }
    let agent = rig.lab.start_agent(command).unwrap();
    wait_until_steering(rig, &[1, 2]);
    agent
}

/// Waits until the agent has settled and steers for the UDNs with these IDs.
fn wait_until_steering(rig: &Rig, udn_ids: &[u16]) {
    rig.wait_until_status("the agent to start steering", |status| {
        status["settled"] == true && status["resolver"][BRIDGE]["lease"] == true
    });
    wait_for_steered_udns(rig, udn_ids);
}

#[track_caller]
fn assert_stops_steering(rig: &Rig, reason: &str) {
    wait_until(DEADLINE, "steering to stop", || {
        match rig.our_flows().pop() {
            Some(flow) => Err(flow),
            None => Ok(()),
        }
    })
    .unwrap();
    let output = rig.query(&["status"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let headline = text.lines().next().unwrap();
    assert!(
        headline.contains("NOT OK: steering of br-ex is suspended") && headline.contains(reason),
        "{text}"
    );
    assert!(!text.contains("verdict: br-ex is steered"), "{text}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn udns_keep_working_when_agent_loses_southbound_or_lock() {
    for release in [Release::V1_3, Release::V1_4] {
        let rig = start_rig(release);
        let _agent = start_agent_on_own_sockets(&rig);
        rig.lab.close_second_socket(Daemon::Southbound).unwrap();
        assert_stops_steering(&rig, "no connection to the southbound database");
        assert_udns_work(&rig, "losing the connection");
        rig.lab.open_second_socket(Daemon::Southbound).unwrap();
        wait_until_steering(&rig, &[1, 2]);

        // Another OVSDB client steals the lock that the agent needs for mirroring.
        let holder = LockHolder::steal(&rig);
        assert_stops_steering(&rig, "holds the agent's lock");
        assert_udns_work(&rig, "losing the lock");
        let state_dir = rig.lab.state_directory().display().to_string();
        let audit = rig.run(&["audit", "--state-dir", &state_dir]);
        let audit = String::from_utf8(audit.stdout).unwrap();
        assert!(
            audit.contains("is suspended") && audit.contains("holds the agent's lock"),
            "{audit}"
        );
        // Pausing and resuming must not reinstall the flows while the lock is lost.
        let added = bridge_counter(&rig, "flows_added");
        assert!(rig.query(&["pause"]).status().unwrap().success());
        let resume_output = rig.query(&["resume"]).output().unwrap();
        let text = String::from_utf8_lossy(&resume_output.stdout);
        assert!(text.contains("holds the agent's lock"), "{text}");
        assert_eq!(bridge_counter(&rig, "flows_added"), added);
        drop(holder);
        wait_until_steering(&rig, &[1, 2]);
    }
}

#[test]
fn hung_southbound_suspends_steering_but_not_shared_lookup() {
    let rig = start_rig(Release::V1_3);
    let _agent = start_agent_on_own_sockets(&rig);
    rig.wait_for_lookup(BRIDGE, "active");
    let host = [172, 18, 7, 7].into();
    rig.lab.add_external_host(host).unwrap();
    rig.ping(Network(1), host);
    rig.lab.sync().unwrap();
    rig.lab
        .signal_daemon(Daemon::Southbound, Signal::SIGSTOP)
        .unwrap();
    assert_stops_steering(&rig, "is not completing the agent's transactions");
    // This router never resolved the host, so it depends on the shared lookup.
    rig.ping(Network(2), host);
    rig.lab
        .signal_daemon(Daemon::Southbound, Signal::SIGCONT)
        .unwrap();
    wait_until_steering(&rig, &[1, 2]);
}

#[test]
fn northbound_outage_suspends_steering_only_for_new_router() {
    let mut rig = start_rig(Release::V1_4);
    let _agent = start_agent_on_own_sockets(&rig);
    rig.lab.close_second_socket(Daemon::Northbound).unwrap();
    let status = rig.wait_for_status("the agent to notice the disconnect", |status| {
        if status["databases"]["OVN_Northbound"]["connected"] == false {
            Some(status.clone())
        } else {
            None
        }
    });
    assert_eq!(status["suspended"], serde_json::json!({}));

    // Without the northbound database, the agent cannot identify the new router.
    rig.lab.add_udn(3).unwrap();
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    assert_stops_steering(&rig, "new gateway router");
    rig.lab.open_second_socket(Daemon::Northbound).unwrap();
    wait_until_steering(&rig, &[1, 2, 3]);
}

#[test]
fn missing_write_permission_suspends_steering_early() {
    let rig = start_rig(Release::V1_3);
    // Connect the agent through a socket whose RBAC role forbids its writes.
    let socket = rig.lab.directory().join("role.sock").display().to_string();
    let mut sbctl = rig.lab.tool("ovn-sbctl");
    sbctl.arg(format!("--db={}", rig.lab.southbound_remote()));
    sbctl.args([
        "set-connection",
        "role=ovn-controller",
        &format!("punix:{socket}"),
    ]);
    assert!(sbctl.status().unwrap().success());

    let add_remote = [
        "ovsdb-server/add-remote",
        "db:OVN_Southbound,SB_Global,connections",
    ];
    rig.lab.appctl(Daemon::Southbound, &add_remote).unwrap();
    rig.lab.clear_mac_bindings().unwrap();
    let mut command = rig
        .lab
        .neighsteer(&["agent", "--steer", "--datapath=none"])
        .unwrap();
    command.envs(rig.lab.shell_environment());
    command.env("NEIGHSTEER_OVN_SB", format!("unix:{socket}"));
    let mut agent = rig.lab.start_agent(command).unwrap();
    agent.wait_for_log("suspending steering", DEADLINE).unwrap();
    assert_stops_steering(&rig, "refuses the agent's writes");
}

#[test]
fn database_restart_keeps_flows_even_with_skipped_router() {
    let mut rig = start_rig(Release::V1_3);
    // The agent skips a patch port whose router is missing.
    rig.nbctl(&["lr-del", &Network(2).gateway_router()]);
    let agent = rig.steering_agent();
    // The agent records skipped ports once a second, so give it time to do so.
    std::thread::sleep(Duration::from_secs(2));
    for server in [Daemon::Northbound, Daemon::Southbound] {
        rig.lab.restart_daemon(server).unwrap();
    }
    rig.wait_until_status("both databases to reconnect", |status| {
        let has_reconnected = |name: &str| {
            status["databases"][name]["disconnects"] == 1
                && status["databases"][name]["connected"] == true
        };
        has_reconnected("OVN_Northbound")
            && has_reconnected("OVN_Southbound")
            && status["mirror_lock"] == "held"
    });
    assert_eq!(bridge_counter(&rig, "flows_deleted"), 0, "{}", agent.log());
}

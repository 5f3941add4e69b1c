//! Tests the handover during a `maxSurge` upgrade, where the new agent starts while the old one is
//! still running. The old agent releases the node lock and stands by in case the new one fails.
//!
//! Dropping an [`AgentProcess`] kills it, which simulates a crash. SIGHUP makes an agent reload.

use std::{sync::mpsc, thread};

use neighsteer_tests::{
    exit_code::EXIT_ERROR,
    lab::{AgentProcess, Lab, Network},
    new_neighbours::NewNeighbours,
};
use nix::sys::signal::Signal;

use crate::{
    probes::wait_for_http_status_at,
    rig::{Rig, TIMEOUT, eventually, wait_for_steering_and_mirroring},
};

const HTTP: &str = "127.0.0.1:9477";
const METRICS: &str = "127.0.0.1:9478";
/// Logged once per start or reload, when the agent discovers the bridge.
const STARTUP_LOG_LINE: &str = "has a new group";
const FLAGS: [&str; 6] = [
    "--steer",
    "--wait-for-lock",
    "--http",
    HTTP,
    "--metrics",
    METRICS,
];

/// Starts a new agent and waits until it has passed the checks that precede a handover.
fn start_successor(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let mut agent = rig.agent(flags);
    agent
        .wait_for_log("the checks have passed", TIMEOUT)
        .unwrap();
    agent
}

fn has_lock(rig: &Rig, agent: &AgentProcess) -> bool {
    neighsteer::agent::process::lock::holder_in(&rig.lab.state_directory()) == Some(agent.pid())
}

fn wait_until_logged_twice(agent: &AgentProcess, text: &str) {
    eventually(format_args!("the agent to log {text:?} twice"), || {
        let log = agent.log();
        if log.matches(text).count() == 2 {
            Ok(())
        } else {
            Err(log)
        }
    });
}

fn wait_for_lock(rig: &Rig, agent: &AgentProcess) {
    let check_lock = || {
        if has_lock(rig, agent) {
            Ok(())
        } else {
            Err("the agent does not hold the lock")
        }
    };
    eventually("the agent to take the node lock", check_lock);
}

#[test]
fn old_agent_resumes_whenever_new_agent_crashes() {
    let rig = Rig::with_udns(1);
    let old = rig.steering_agent_with(&FLAGS);
    for _ in 0..2 {
        let new = start_successor(&rig, &FLAGS);
        wait_for_lock(&rig, &new);
        wait_for_http_status_at(&rig, HTTP, "/status", "200");
        drop(new);
        wait_for_lock(&rig, &old);
        wait_for_http_status_at(&rig, HTTP, "/status", "200");
    }
    wait_for_steering_and_mirroring(&rig, "172.18.7.7");
}

#[test]
fn standby_agent_serves_probes_when_ports_differ() {
    let rig = Rig::with_udns(1);
    let mut old = rig.steering_agent_with(&FLAGS);
    let other_address = "127.0.0.1:9479";
    let new = start_successor(
        &rig,
        &["--steer", "--wait-for-lock", "--http", other_address],
    );
    wait_for_http_status_at(&rig, other_address, "/status", "200");
    wait_for_http_status_at(&rig, HTTP, "/readyz", "200");
    assert!(old.terminate(TIMEOUT).unwrap().success());
    assert!(has_lock(&rig, &new));
}

#[test]
fn standby_agent_remains_in_standby_after_reload() {
    let rig = Rig::with_udns(1);
    let mut old = rig.steering_agent_with(&FLAGS);
    let new = start_successor(&rig, &FLAGS);
    old.wait_for_log("standing by", TIMEOUT).unwrap();
    old.signal(Signal::SIGHUP).unwrap();
    wait_until_logged_twice(&old, "standing by");
    wait_for_lock(&rig, &new);
}

#[test]
fn standby_agent_resumes_on_successor_exit_but_not_reload() {
    let rig = Rig::with_udns(1);
    let mut old = rig.steering_agent_with(&FLAGS);
    let new = start_successor(&rig, &FLAGS);
    old.wait_for_log("standing by", TIMEOUT).unwrap();
    // Reload the new agent repeatedly. The old one must never mistake a reload for an exit.
    for expected_starts in 1..=15 {
        eventually("the new agent to start", || {
            assert!(!old.log().contains("taking the node back"));
            let log = new.log();
            if log.matches(STARTUP_LOG_LINE).count() == expected_starts {
                Ok(())
            } else {
                Err(log)
            }
        });
        new.signal(Signal::SIGHUP).unwrap();
    }
    drop(new);
    wait_for_lock(&rig, &old);
}

#[test]
fn agent_hands_over_after_reload() {
    let rig = Rig::with_udns(1);
    let mut old = rig.steering_agent_with(&FLAGS);
    old.signal(Signal::SIGHUP).unwrap();
    wait_until_logged_twice(&old, STARTUP_LOG_LINE);
    let new = start_successor(&rig, &FLAGS);
    old.wait_for_log("standing by", TIMEOUT).unwrap();
    wait_for_lock(&rig, &new);
}

#[test]
fn handover_does_not_delay_connections_to_new_neighbours() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    let mut old = rig.steering_agent_with(&FLAGS);
    rig.wait_for_lease();
    let neighbours = NewNeighbours::prepare(&rig.lab, Network(1)).unwrap();
    let wait_for_more_connections = || {
        let target_count = neighbours.connections() + 3;
        let has_enough = || {
            if neighbours.connections() >= target_count {
                Ok(())
            } else {
                Err("too few connections so far")
            }
        };
        eventually("three more connections", has_enough);
    };

    let delayed_connections = thread::scope(|scope| {
        let (stop, stopped) = mpsc::channel();
        let neighbours = &neighbours;
        let client = scope.spawn(move || neighbours.connect_until(&stopped));
        for _ in 0..3 {
            let new = start_successor(&rig, &FLAGS);
            wait_for_lock(&rig, &new);
            wait_for_more_connections();
            wait_for_http_status_at(&rig, HTTP, "/status", "200");

            assert!(old.terminate(TIMEOUT).unwrap().success());
            wait_for_http_status_at(&rig, HTTP, "/readyz", "200");
            wait_for_http_status_at(&rig, METRICS, "/metrics", "200");
            rig.wait_for_lease();
            wait_for_more_connections();
            assert!(has_lock(&rig, &new));
            assert!(!new.log().contains("cannot listen"), "{}", new.log());
            old = new;
        }
        drop(stop);
        client.join().unwrap().unwrap()
    });
    assert_eq!(delayed_connections, []);
    assert!(rig.status()["datapath"][0]["mode"].is_string());
}

#[test]
fn misconfigured_new_agent_exits_without_taking_over() {
    let rig = Rig::with_udns(1);
    let old = rig.steering_agent_with(&FLAGS);
    let assert_refused = |mut new: AgentProcess, reason: &str| {
        assert_eq!(new.wait(TIMEOUT).unwrap().code(), Some(EXIT_ERROR));
        let log = new.log();
        assert!(
            log.contains("the running one, which keeps running") && log.contains(reason),
            "{log}"
        );
        assert!(has_lock(&rig, &old));
    };

    let start_with_flag = |flag: &str, value: &str| {
        let mut flags = rig.lab.agent_flags();
        let index = flags.iter().position(|argument| argument == flag).unwrap();
        flags[index + 1] = value.to_owned();
        let mut command = rig.lab.neighsteer(&["agent"]).unwrap();
        command.args(flags).args(FLAGS);
        rig.lab.start_agent(command).unwrap()
    };

    let empty_dir = tempfile::tempdir().unwrap();
    let empty_path = empty_dir.path().display();
    assert_refused(
        start_with_flag("--ovn-nb", &format!("unix:{empty_path}/nb.sock")),
        "nb.sock",
    );
    assert_refused(
        start_with_flag("--ovs-rundir", &empty_path.to_string()),
        "br-ex",
    );
    let unprivileged_agent = rig.lab.agent_with_capabilities(&[], FLAGS).unwrap();
    assert_refused(unprivileged_agent, "CAP_");
    wait_for_steering_and_mirroring(&rig, "172.18.7.7");
}

#[test]
fn waiting_agent_serves_probes_and_exits_on_sigterm() {
    let rig = Rig::with_udns(1);
    // Without `--wait-for-lock` the old agent never hands over, which is how 0.1.0 behaves.
    let old = rig.steering_agent_with(&["--steer", "--http", HTTP]);
    let other_address = "127.0.0.1:9479";
    let flags = ["--steer", "--wait-for-lock", "--http", other_address];
    let mut new = start_successor(&rig, &flags);
    wait_for_http_status_at(&rig, other_address, "/readyz", "200");
    wait_for_http_status_at(&rig, other_address, "/status", "503");
    assert!(new.terminate(TIMEOUT).unwrap().success());
    assert!(has_lock(&rig, &old));

    // A waiting agent takes over when the old one crashes.
    let _new = start_successor(&rig, &flags);
    drop(old);
    wait_for_http_status_at(&rig, other_address, "/status", "200");
}

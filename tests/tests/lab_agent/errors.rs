//! Tests for startup errors. A fatal error must produce a single clear message and a non-zero exit
//! code, and must not leave an eBPF program attached.

use std::process::{Command, Output, Stdio};

use neighsteer_tests::{
    exit_code::{EXIT_ERROR, EXIT_FAULT},
    lab::{Lab, binary},
};

use crate::rig::{FLOW_COUNT, Rig, STEER, TIMEOUT};

fn assert_refused(output: &Output, expected: &[&str]) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = stderr
        .lines()
        .filter(|line| line.starts_with("error:"))
        .collect();
    assert_eq!(output.status.code(), Some(EXIT_ERROR), "{stderr}");
    assert_eq!(lines.len(), 1, "{stderr}");
    for text in expected {
        assert!(
            lines[0].contains(text),
            "expected {text:?} in the error line of: {stderr}"
        );
    }
}

fn assert_nothing_attached(rig: &Rig) {
    let attached = rig.datapath(&["stats", "--output", "json"]);
    assert!(
        !String::from_utf8_lossy(&attached.stdout).contains(&rig.lab.uplink()),
        "{attached:?}"
    );
}

#[test]
fn flood_gate_requires_network_segmentation() {
    let rig = Rig::with_udns(1);
    assert_refused(
        &rig.run(&["agent", "--disable-udn-arp-ndp-flood"]),
        &["enable-network-segmentation"],
    );
    assert_nothing_attached(&rig);
}

#[test]
fn missing_database_socket_is_reported() {
    let rig = Rig::with_udns(1);
    let state = rig.lab.state_directory().display().to_string();
    let output = rig
        .lab
        .neighsteer(&[
            "agent",
            "--ovs-db",
            "unix:/nonexistent/db.sock",
            "--startup-timeout",
            "1",
            "--state-dir",
            &state,
        ])
        .unwrap()
        .output()
        .unwrap();
    assert_refused(&output, &["/nonexistent/db.sock", "ovsdb-server"]);
    assert_nothing_attached(&rig);
}

#[test]
fn bridge_without_uplink_is_reported() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    rig.lab
        .vsctl(["remove", "bridge", "br-ex", "external_ids", "bridge-uplink"])
        .unwrap();
    rig.lab
        .vsctl(["del-port", "br-ex", &rig.lab.uplink()])
        .unwrap();
    assert_refused(
        &rig.run(&[&["agent", "--dry-run"], &STEER[..]].concat()),
        &["br-ex", "uplink"],
    );

    // Without --dry-run, the agent waits for an uplink, because exiting would cause a crash loop.
    let mut agent = rig.agent(&STEER);
    agent
        .wait_for_log("bridge br-ex: it has no uplink", TIMEOUT)
        .unwrap();
    rig.wait_until_status("the agent to settle", |status| status["settled"] == true);
    assert_eq!(
        rig.status_command().output().unwrap().status.code(),
        Some(EXIT_FAULT)
    );
    assert_nothing_attached(&rig);
    assert_eq!(rig.our_flows(), Vec::<String>::new());
}

#[test]
fn uplink_in_another_namespace_is_reported() {
    let rig = Rig::with_udns(1);
    // Run outside the node's namespace, so the uplink does not exist. Bridges are still steered.
    let mut agent = Command::new(binary().unwrap())
        .args([&["agent"], &STEER[..]].concat())
        .args(rig.lab.agent_flags())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let error = rig.wait_for_status("a steered bridge", |status| {
        let bridges = status["steering"].as_array()?;
        let steered = bridges.iter().any(|bridge| bridge["flows"] == FLOW_COUNT);
        let error = status["datapath"][0]["error"].as_str()?;
        steered.then(|| error.to_owned())
    });
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert!(error.contains(&rig.lab.uplink()), "{error}");
    assert!(error.contains("in this network namespace"), "{error}");
    assert_nothing_attached(&rig);
}

#[test]
fn second_agent_fails_and_reports_running_pid() {
    let rig = Rig::with_udns(1);
    let mut agent = rig.steering_agent();
    assert_refused(&rig.run(&["agent"]), &[&format!("pid {}", agent.pid())]);
    assert!(agent.terminate(TIMEOUT).unwrap().success());
}

//! Tests how the agent handles a missing bridge or management socket, and that it refuses to start
//! if it would conflict with another agent or with OVN-Kubernetes.

use std::fs;

use neighsteer_tests::exit_code::EXIT_ERROR;

use crate::{
    rig::{STEER, bridge},
    support::{start_event_driven_agent, unmanaged_rig_with_udns, wait_for_steered_udns},
};

#[test]
fn agent_survives_bridge_deletion() {
    let rig = unmanaged_rig_with_udns(1);
    let mut agent = start_event_driven_agent(&rig);
    rig.lab.vsctl(["del-br", "br-ex"]).unwrap();
    rig.wait_until_status("the bridge to disappear from the status", |status| {
        status["settled"] == true && bridge(status, "br-ex").is_none()
    });
    assert_eq!(agent.try_wait().unwrap(), None, "{}", agent.log());
    let state = fs::read_to_string(rig.lab.state_directory().join("state.json")).unwrap();
    assert!(!state.contains("patch-"), "{state}");
}

#[test]
fn missing_management_socket_is_reported_and_retried() {
    let rig = unmanaged_rig_with_udns(1);
    let socket = rig.lab.management_socket("br-ex");
    let moved_socket = socket.with_extension("away");
    fs::rename(&socket, &moved_socket).unwrap();
    let _agent = rig.agent(&STEER);
    let error = rig.wait_for_status("the agent to report an error for br-ex", |status| {
        let bridge = bridge(status, "br-ex")?;
        if bridge["converged"] == false && bridge["watched"] == false {
            bridge["last_error"].as_str().map(str::to_owned)
        } else {
            None
        }
    });
    assert!(
        error.contains("br-ex.mgmt") && error.contains("does the bridge exist"),
        "{error}"
    );
    fs::rename(&moved_socket, &socket).unwrap();
    wait_for_steered_udns(&rig, &[1]);
}

#[test]
fn second_agent_exits_and_reports_running_pid() {
    let rig = unmanaged_rig_with_udns(1);
    let agent = start_event_driven_agent(&rig);
    let other_state_directory = tempfile::tempdir().unwrap();
    let mut command = rig.lab.neighsteer(&["agent"]).unwrap();
    let mut flags = rig.lab.agent_flags();
    let value_index = flags.iter().position(|flag| flag == "--state-dir").unwrap() + 1;
    flags[value_index] = other_state_directory.path().display().to_string();
    let output = command.args(flags).output().unwrap();
    assert_eq!(output.status.code(), Some(EXIT_ERROR), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let holder = format!("pid {}", agent.pid());
    assert!(
        stderr.contains(&holder) && stderr.contains("another agent is running on this node"),
        "{stderr}"
    );
}

#[test]
fn complete_set_is_rejected_on_managed_bridge() {
    let rig = unmanaged_rig_with_udns(1);
    let output = rig.run(&[&["agent", "--flows", "complete"], &STEER[..]].concat());
    assert_eq!(output.status.code(), Some(EXIT_ERROR), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let flows = rig.lab.flows("br-ex").unwrap();
    let ovnkube_flows = flows.iter().filter(|flow| flow.contains("0xdeff105"));
    let expected = format!(
        "br-ex is managed by OVN-Kubernetes ({} flows with cookie 0xdeff105",
        ovnkube_flows.count()
    );
    assert!(
        stderr.contains(&expected),
        "expected {expected:?} in: {stderr}"
    );
    assert_eq!(rig.our_flows(), Vec::<String>::new());
}

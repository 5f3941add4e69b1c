//! Tests what `neighsteer doctor` reports for various combinations of agent flags.

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    lab::Lab,
};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::support::{Nodes, Peers};
use crate::rig::{Rig, STEER};

/// One check from the output of `doctor`.
#[derive(Debug)]
struct Check {
    name: String,
    verdict: String,
    finding: String,
}

/// Runs `doctor` and returns its exit code and checks.
fn doctor(rig: &Rig, flags: &[&str]) -> (Option<i32>, Vec<Check>) {
    let (checks, code) = rig.json_and_code(&[&["doctor"], flags].concat());
    let text = |check: &Value, field: &str| check[field].as_str().unwrap().to_owned();
    let checks = checks.as_array().unwrap().iter().map(|check| Check {
        name: text(check, "check"),
        verdict: text(check, "verdict"),
        finding: text(check, "found"),
    });
    (code, checks.collect())
}

fn with_verdict<'a>(verdict: &str, checks: &'a [Check]) -> Vec<&'a Check> {
    checks
        .iter()
        .filter(|check| check.verdict == verdict)
        .collect()
}

#[test]
fn doctor_passes_on_healthy_node() {
    let nodes = Nodes::new(Rig::new(Lab::builder().udns(2)), Peers(2));
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    let (code, checks) = doctor(&nodes.rig, &nodes.flags(&[]));
    assert_eq!(code, Some(EXIT_OK), "{checks:?}");
    assert!(with_verdict("error", &checks).is_empty(), "{checks:?}");
    assert!(with_verdict("warning", &checks).is_empty(), "{checks:?}");
    let node_count = nodes.peers.len() + 1;
    let expected = format!("read {node_count} nodes and 0 UplinkStates");
    let is_expected = |check: &Check| check.name == "nodes" && check.finding == expected;
    assert!(
        with_verdict("ok", &checks).into_iter().any(is_expected),
        "{checks:?}"
    );
}

#[test]
fn doctor_reports_ineffective_agent_flags() {
    // The agent's flows expire while it is stopped, so the routers need the fan-out to fall back
    // on.
    let nodes = Nodes::new(
        Rig::from_lab(Lab::builder().udns(1).start().unwrap()),
        Peers(1),
    );
    let agent = nodes.agent(&["--datapath", "none"]);
    nodes
        .rig
        .wait_until_status("steering to settle", |status| status["settled"] == true);
    let missing_directory = nodes.rig.lab.directory().join("no-manifests");
    let assert_only_error = |flags: &[&str], check: &str, reason: &str| {
        let (code, checks) = doctor(&nodes.rig, &[&STEER[..], flags].concat());
        assert_eq!(code, Some(EXIT_FAULT), "{flags:?}: {checks:?}");
        let errors = with_verdict("error", &checks);
        let is_expected = |error: &&Check| error.name == check && error.finding.contains(reason);
        assert!(errors.iter().any(is_expected), "{flags:?}: {errors:?}");
        assert_eq!(errors.len(), 1, "expected only one error: {errors:?}");
    };
    assert_only_error(
        &["--datapath", "tc", "--validate", "drop"],
        "dropping on br-ex",
        "takes frames before tc",
    );
    assert_only_error(
        &["--tag", "7", "--datapath", "xdp"],
        "flags",
        "--tag needs --datapath tc",
    );
    assert_only_error(
        &["--nodes", missing_directory.to_str().unwrap()],
        "nodes",
        "no node is known from manifests in",
    );

    // An unresponsive agent is an error even when the flags are valid.
    agent.signal(Signal::SIGSTOP).unwrap();
    assert_only_error(&[], "agent", "no answer in 5 s");
    agent.signal(Signal::SIGCONT).unwrap();
}

#[test]
fn rows_of_a_deleted_router_are_an_error_only_if_they_stop_northd() {
    let rig = Rig::with_udns(1);
    let _agent = rig.agent(&[]);
    let version = rig.wait_for_status("OVN's version", |status| {
        status["ovn_version"].as_str().map(str::to_owned)
    });
    rig.lab
        .insert_static_binding("rtoe-GR_gone_node", "172.18.0.9", "02:00:00:00:00:09")
        .unwrap();
    let (_, checks) = doctor(&rig, &[]);
    let orphans = checks
        .iter()
        .find(|check| check.finding.contains("deleted router port"))
        .unwrap();
    let is_old = *version < *"25.03";
    assert_eq!(orphans.verdict, if is_old { "error" } else { "warning" });
    assert_eq!(orphans.finding.contains("before OVN 25.03"), is_old);
}

//! Tests what `neighsteer doctor` reports for various combinations of agent flags.

use std::path::Path;

use neighsteer_tests::lab::Lab;
use nix::sys::signal::Signal;
use serde_json::Value;

use super::support::Nodes;
use crate::rig::{Rig, STEER};

/// Runs `doctor`. Returns its exit code, and each check's name, verdict and finding.
fn doctor(rig: &Rig, flags: &[&str]) -> (Option<i32>, Vec<[String; 3]>) {
    let (checks, code) = rig.json_and_code(&[&["doctor"], flags].concat());
    let text = |check: &Value, field: &str| check[field].as_str().unwrap().to_owned();
    let checks = checks
        .as_array()
        .unwrap()
        .iter()
        .map(|check| ["check", "verdict", "found"].map(|field| text(check, field)));
    (code, checks.collect())
}

/// Returns the name and finding of each check with this verdict.
fn with_verdict(verdict: &str, checks: &[[String; 3]]) -> Vec<[String; 2]> {
    checks
        .iter()
        .filter(|[_, actual, _]| actual == verdict)
        .map(|[check, _, found]| [check.clone(), found.clone()])
        .collect()
}

#[test]
fn doctor_passes_on_healthy_node() {
    let nodes = Nodes::new(Rig::build(Lab::builder(), 2, &[]), 2);
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    let (code, checks) = doctor(&nodes.rig, &nodes.flags(&[]));
    assert_eq!(code, Some(0), "{checks:?}");
    assert_eq!(with_verdict("error", &checks), Vec::<[String; 2]>::new());
    assert_eq!(with_verdict("warning", &checks), Vec::<[String; 2]>::new());
    let node_count = nodes.peers.len() + 1;
    let expected = [
        "nodes".to_owned(),
        format!("read {node_count} nodes and 0 UplinkStates"),
    ];
    assert!(
        with_verdict("ok", &checks).contains(&expected),
        "{checks:?}"
    );
}

#[test]
fn doctor_reports_ineffective_agent_flags() {
    // The agent's flows expire while it is stopped, so the routers need the fan-out to fall back
    // on.
    let nodes = Nodes::new(Rig::on(Lab::builder().udns(1).start().unwrap()), 1);
    let agent = nodes.agent(&["--datapath", "none"]);
    nodes
        .rig
        .wait_until_status("steering", |status| status["settled"] == true);
    let missing = nodes.rig.lab.directory().join("no-manifests");
    let assert_only_error = |flags: &[&str], check: &str, reason: &str| {
        let (code, checks) = doctor(&nodes.rig, &[&STEER[..], flags].concat());
        assert_eq!(code, Some(1), "{flags:?}: {checks:?}");
        let errors = with_verdict("error", &checks);
        let is_expected = |[name, finding]: &[String; 2]| name == check && finding.contains(reason);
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
        &["--nodes", path(&missing)],
        "nodes",
        "no node is known from manifests in",
    );
    agent.signal(Signal::SIGSTOP).unwrap();
    assert_only_error(&[], "agent", "no answer in 5 s");
    agent.signal(Signal::SIGCONT).unwrap();
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

//! Tests which static bindings are kept or removed when the feature gate is turned off, the agent
//! is paused or exits, or `cleanup` runs. The gate is off if the agent starts without the steering
//! flags.

use std::time::Duration;

use neighsteer_tests::{
    lab::{Lab, OvnVersion},
    tools::run_checked,
};

use super::support::{Nodes, Peers, ZERO_ROW_LIMIT};
use crate::rig::{Rig, eventually};

const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

fn start() -> Nodes {
    Nodes::new(Rig::new(Lab::builder().udns(3)), Peers(2))
}

fn wait_for_rows_deleted(nodes: &Nodes) {
    eventually("our static bindings to be deleted", || {
        let remaining = nodes.written_rows();
        if remaining.is_empty() {
            Ok(())
        } else {
            Err(format!("{remaining:?}; {}", nodes.rig.status()["nodes"]))
        }
    });
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn rows_outlive_agent_until_cleanup() {
    let nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.kill().unwrap();
    let rows = nodes.written_rows();
    assert_eq!(rows, nodes.expected_rows());

    run_checked(&mut nodes.rig.command(&["cleanup", "--keep-rows"]));
    assert_eq!(nodes.written_rows(), rows);
    let output = run_checked(&mut nodes.rig.command(&["cleanup"]));
    assert!(output.contains("12 static bindings"), "{output}");
    assert!(nodes.written_rows().is_empty());
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn starting_with_gate_off_deletes_our_rows() {
    let nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.terminate(EXIT_TIMEOUT).unwrap();
    let directory = nodes.manifests.directory().to_str().unwrap();
    let _agent = nodes.rig.agent(&["--nodes", directory]);
    wait_for_rows_deleted(&nodes);
}

#[test]
fn keep_rows_preserves_rows_with_gate_off() {
    let nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.terminate(EXIT_TIMEOUT).unwrap();
    let directory = nodes.manifests.directory().to_str().unwrap();

    for flags in [&["--keep-rows", "--nodes", directory][..], &["--keep-rows"]] {
        let mut keep_rows_agent = nodes.rig.agent(flags);
        nodes
            .rig
            .wait_until_status("static rows to sync", |status| {
                let rows = &status["nodes"]["static_rows"];
                let synced = status["nodes"]["keep_rows"] == true && rows["synced"] == true;
                synced && rows["rows"].as_u64().is_some_and(|count| count > 0)
            });
        assert_eq!(nodes.written_rows(), nodes.expected_rows(), "{flags:?}");
        run_checked(&mut nodes.rig.query(&["pause"]));
        run_checked(&mut nodes.rig.query(&["resume"]));
        assert_eq!(
            nodes.written_rows(),
            nodes.expected_rows(),
            "pause and resume changed the rows with {flags:?}"
        );
        keep_rows_agent.terminate(EXIT_TIMEOUT).unwrap();
    }

    let mut dry_run = nodes.rig.command(&["agent"]);
    dry_run.args(["--dry-run", "--keep-rows", "--nodes", directory]);
    let output = run_checked(&mut dry_run);
    assert!(!output.contains("delete"), "{output}");
    // Without `--keep-rows`, the agent recognises its rows and deletes them.
    let _agent = nodes.rig.agent(&[]);
    wait_for_rows_deleted(&nodes);
}

#[test]
fn pause_deletes_rows_and_resume_restores_them() {
    let nodes = start();
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    run_checked(&mut nodes.rig.query(&["pause"]));
    wait_for_rows_deleted(&nodes);
    run_checked(&mut nodes.rig.query(&["resume"]));
    nodes.wait_for_static_rows();
}

#[test]
fn dry_run_lists_planned_rows_without_writing() {
    let builder = Lab::builder().version(OvnVersion::V23_03);
    let nodes = Nodes::new(Rig::new(builder.udns(3)), Peers(2));
    let dry_run = |extra_flags: &[&str]| {
        let flags = nodes.flags(&[&["--dry-run", "--output", "json"], extra_flags].concat());
        let mut command = nodes.rig.command(&["agent"]);
        command.args(flags);
        let text = run_checked(&mut command);
        serde_json::from_str::<serde_json::Value>(&text).unwrap()
    };
    let row_count =
        |report: &serde_json::Value| report["nodes"]["static_rows"].as_array().unwrap().len();
    let planned = dry_run(&[]);
    assert_eq!(
        row_count(&planned),
        nodes.expected_rows().len(),
        "{planned}"
    );
    assert_eq!(planned["nodes"]["strategy"], "static");

    let planned = dry_run(&ZERO_ROW_LIMIT);
    assert_eq!(row_count(&planned), 0, "{planned}");
    // With this strategy, routers resolve nodes on demand and have no static bindings.
    assert_eq!(planned["nodes"]["strategy"], "asked");
    assert!(nodes.written_rows().is_empty());

    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    assert_eq!(row_count(&dry_run(&[])), 0);
    // When the row limit is exceeded, the plan is to delete every row.
    assert_eq!(
        row_count(&dry_run(&ZERO_ROW_LIMIT)),
        nodes.expected_rows().len()
    );
}

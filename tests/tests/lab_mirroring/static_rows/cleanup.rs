//! Which static bindings remain when the gate is off, or the agent is paused or has exited.

use std::time::Duration;

use neighsteer_tests::{
    lab::{Lab, OvnVersion},
    tools::stdout,
};

use super::support::{Nodes, PAST_THE_BOUND};
use crate::rig::{Rig, eventually};

const DEADLINE: Duration = Duration::from_secs(30);

fn start() -> Nodes {
    Nodes::on(Rig::build(Lab::builder(), 3, &[]), 2)
}

fn wait_until_none_is_left(nodes: &Nodes) {
    eventually("our static bindings to be deleted", || {
        let left = nodes.written();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?}; {}", nodes.rig.status()["nodes"]))
        }
    });
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn rows_outlive_the_agent_and_cleanup_takes_ours_away() {
    let nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.kill().unwrap();
    let rows = nodes.written();
    assert_eq!(rows, nodes.wanted());

    stdout(&mut nodes.rig.command(&["cleanup", "--keep-rows"]));
    assert_eq!(nodes.written(), rows);
    let output = stdout(&mut nodes.rig.command(&["cleanup"]));
    assert!(output.contains("12 static bindings"), "{output}");
    assert!(nodes.written().is_empty());
    nodes.assert_masquerade_rows_unchanged();
}

#[test]
fn an_agent_that_starts_with_the_gate_off_takes_our_rows_away() {
    let nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.terminate(DEADLINE).unwrap();
    let directory = nodes.manifests.directory().to_str().unwrap();
    let _agent = nodes.rig.agent(&["--nodes", directory]);
    wait_until_none_is_left(&nodes);
}

#[test]
fn an_agent_with_the_gate_off_and_keep_rows_deletes_no_row() {
    let nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.terminate(DEADLINE).unwrap();
    let directory = nodes.manifests.directory().to_str().unwrap();

    for flags in [&["--keep-rows", "--nodes", directory][..], &["--keep-rows"]] {
        let mut keeper = nodes.rig.agent(flags);
        nodes
            .rig
            .wait_until_status("rows that are known", |status| {
                let rows = &status["nodes"]["static_rows"];
                let known = status["nodes"]["keep_rows"] == true && rows["synced"] == true;
                known && rows["rows"].as_u64() > Some(0)
            });
        assert_eq!(nodes.written(), nodes.wanted(), "{flags:?}");
        stdout(&mut nodes.rig.query(&["pause"]));
        stdout(&mut nodes.rig.query(&["resume"]));
        assert_eq!(nodes.written(), nodes.wanted(), "{flags:?}, paused");
        keeper.terminate(DEADLINE).unwrap();
    }

    let mut dry_run = nodes.rig.command(&["agent"]);
    dry_run.args(["--dry-run", "--keep-rows", "--nodes", directory]);
    let output = stdout(&mut dry_run);
    assert!(!output.contains("delete"), "{output}");
    // Without `--keep-rows`, the agent recognises its rows and deletes them.
    let _agent = nodes.rig.agent(&[]);
    wait_until_none_is_left(&nodes);
}

#[test]
fn a_paused_agent_has_no_rows_and_a_resumed_one_has_them_again() {
    let nodes = start();
    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    stdout(&mut nodes.rig.query(&["pause"]));
    wait_until_none_is_left(&nodes);
    stdout(&mut nodes.rig.query(&["resume"]));
    nodes.wait_for_static_rows();
}

#[test]
fn a_dry_run_lists_the_planned_rows_and_writes_none() {
    let builder = Lab::builder().version(OvnVersion::V23_03);
    let nodes = Nodes::on(Rig::build(builder, 3, &[]), 2);
    let dry_run = |extra_flags: &[&str]| {
        let flags = nodes.flags(&[&["--dry-run", "--output", "json"], extra_flags].concat());
        let mut command = nodes.rig.command(&["agent"]);
        command.args(flags);
        let text = stdout(&mut command);
        serde_json::from_str::<serde_json::Value>(&text).unwrap()
    };
    let rows =
        |report: &serde_json::Value| report["nodes"]["static_rows"].as_array().unwrap().len();
    let planned = dry_run(&[]);
    assert_eq!(rows(&planned), nodes.wanted().len(), "{planned}");
    assert_eq!(planned["nodes"]["strategy"], "static");

    let planned = dry_run(&PAST_THE_BOUND);
    assert_eq!(rows(&planned), 0, "{planned}");
    assert_eq!(planned["nodes"]["strategy"], "asked");
    assert!(nodes.written().is_empty());

    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    assert_eq!(rows(&dry_run(&[])), 0);
    // Past the bound, all rows would be deleted.
    assert_eq!(rows(&dry_run(&PAST_THE_BOUND)), nodes.wanted().len());
}

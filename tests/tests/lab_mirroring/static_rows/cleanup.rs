//! What stays of node IPs when the gate is off, the agent is paused, or has ended.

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
    eventually("our static bindings to go", || {
        let left = nodes.written();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?}; {}", nodes.rig.status()["nodes"]))
        }
    });
    nodes.masquerade_rows_are_untouched();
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
    let said = stdout(&mut nodes.rig.command(&["cleanup"]));
    assert!(said.contains("12 static bindings"), "{said}");
    assert!(nodes.written().is_empty());
    nodes.masquerade_rows_are_untouched();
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
fn an_agent_with_the_gate_off_leaves_rows_that_it_is_to_keep() {
    let nodes = start();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    agent.terminate(DEADLINE).unwrap();
    let directory = nodes.manifests.directory().to_str().unwrap();
    for flags in [&["--keep-rows", "--nodes", directory][..], &["--keep-rows"]] {
        let mut keeper = nodes.rig.agent(flags);
        nodes.rig.wait_for_status("rows that are known", |status| {
            let rows = &status["nodes"]["static_rows"];
            let known = status["nodes"]["keep_rows"] == true && rows["synced"] == true;
            if known && rows["rows"].as_u64()? > 0 {
                Some(())
            } else {
                None
            }
        });
        assert_eq!(nodes.written(), nodes.wanted(), "{flags:?}");
        stdout(&mut nodes.rig.query(&["pause"]));
        stdout(&mut nodes.rig.query(&["resume"]));
        assert_eq!(nodes.written(), nodes.wanted(), "{flags:?}, paused");
        keeper.terminate(DEADLINE).unwrap();
    }
    let mut dry_run = nodes.rig.command(&["agent"]);
    dry_run.args(["--dry-run", "--keep-rows", "--nodes", directory]);
    let said = stdout(&mut dry_run);
    assert!(!said.contains("delete"), "{said}");
    // Without the flag they go: the agent still knows that the rows are its own.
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
fn a_dry_run_says_which_rows_would_be_written_and_writes_none() {
    let builder = Lab::builder().version(OvnVersion::V23_03);
    let nodes = Nodes::on(Rig::build(builder, 3, &[]), 2);
    let dry_run = |further: &[&str]| {
        let flags = nodes.flags(&[&["--dry-run", "--output", "json"], further].concat());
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
    // All of them would go.
    assert_eq!(rows(&dry_run(&PAST_THE_BOUND)), nodes.wanted().len());
}

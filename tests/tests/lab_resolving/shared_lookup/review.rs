//! The commands show what the agent writes to br-int.

use std::collections::BTreeSet;

use neighsteer_tests::{lab::Lab, tools::stdout};
use serde_json::Value;

use super::{agent, lookup_flows, lookup_meters, start};
use crate::rig::Rig;

/// Returns the dry run's part for br-int.
fn dry_run(rig: &Rig, flags: &[&str]) -> Value {
    let report = rig.json(&[&["agent", "--dry-run"], flags].concat());
    let mut bridges = report["bridges"].as_array().unwrap().iter();
    bridges
        .find(|bridge| bridge["bridge"] == "br-int")
        .unwrap()
        .clone()
}

fn count(list: &Value) -> usize {
    list.as_array().unwrap().len()
}

#[test]
fn flows_and_the_dry_run_show_what_the_agent_then_installs() {
    let rig = start(Lab::builder(), 2, 1);
    let planned = dry_run(&rig, &["--steer"]);
    let texts = planned["add_flows"].as_array().unwrap().iter();
    let texts: BTreeSet<&str> = texts.map(|flow| flow.as_str().unwrap()).collect();
    let printed = stdout(&mut rig.command(&["flows", "--bridge=br-int"]));
    assert_eq!(printed.lines().skip(1).collect::<BTreeSet<_>>(), texts);
    let all = stdout(&mut rig.command(&["flows"]));
    assert!(
        texts
            .iter()
            .all(|flow| all.contains(&format!("\n# {flow}\n"))),
        "{all}"
    );
    let diff_exit_code = || {
        rig.run(&["flows", "--bridge=br-int", "--diff"])
            .status
            .code()
    };
    assert_eq!(diff_exit_code(), Some(1));
    assert_eq!((lookup_flows(&rig).len(), lookup_meters(&rig)), (0, 0));

    let _agent = agent(&rig, &[]);
    // The lease and its spacer have another cookie.
    assert_eq!(lookup_flows(&rig).len() + 2, texts.len());
    assert_eq!(lookup_meters(&rig), count(&planned["add_meters"]));
    assert_eq!(diff_exit_code(), Some(0));
    let settled = dry_run(&rig, &["--steer"]);

    for list in ["add_flows", "delete_flows", "add_meters", "delete_meters"] {
        assert_eq!(count(&settled[list]), 0, "{settled}");
    }
    let turned_off = dry_run(&rig, &["--steer", "--no-shared-lookup"]);
    assert_eq!(count(&turned_off["delete_flows"]), texts.len());
    assert_eq!(turned_off["delete_meters"], planned["add_meters"]);
}

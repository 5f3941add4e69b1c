//! Tests that `flows` and `agent --dry-run` accurately preview the changes the agent makes to
//! br-int.

use std::collections::BTreeSet;

use neighsteer_tests::{lab::Lab, tools::run_checked};
use serde_json::Value;

use super::{NodeSize, lookup_flows, lookup_meter_count, start_lookup_agent, start_node};
use crate::rig::Rig;

/// Returns the br-int section of the dry-run report.
fn dry_run(rig: &Rig, flags: &[&str]) -> Value {
    let report = rig.json(&[&["agent", "--dry-run"], flags].concat());
    report["bridges"]
        .as_array()
        .unwrap()
        .iter()
        .find(|bridge| bridge["bridge"] == "br-int")
        .unwrap()
        .clone()
}

fn count(list: &Value) -> usize {
    list.as_array().unwrap().len()
}

#[test]
fn previews_match_installed_flows() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 1 });
    let planned = dry_run(&rig, &["--steer"]);
    let planned_flows: BTreeSet<&str> = planned["add_flows"]
        .as_array()
        .unwrap()
        .iter()
        .map(|flow| flow.as_str().unwrap())
        .collect();
    let printed = run_checked(&mut rig.command(&["flows", "--bridge=br-int"]));
    assert_eq!(
        printed.lines().skip(1).collect::<BTreeSet<_>>(),
        planned_flows
    );

    // Without `--bridge`, the br-int flows are printed as comments.
    let all_bridges = run_checked(&mut rig.command(&["flows"]));
    assert!(
        planned_flows
            .iter()
            .all(|flow| all_bridges.contains(&format!("\n# {flow}\n"))),
        "{all_bridges}"
    );
    let diff_exit_code = || {
        rig.run(&["flows", "--bridge=br-int", "--diff"])
            .status
            .code()
    };
    assert_eq!(diff_exit_code(), Some(1));

    // None of the previews changed the bridge.
    assert_eq!(lookup_flows(&rig).len(), 0);
    assert_eq!(lookup_meter_count(&rig), 0);

    let _agent = start_lookup_agent(&rig, &[]);
    // The two extra flows are the lease and its spacer, which use a different cookie.
    assert_eq!(lookup_flows(&rig).len() + 2, planned_flows.len());
    assert_eq!(lookup_meter_count(&rig), count(&planned["add_meters"]));
    assert_eq!(diff_exit_code(), Some(0));

    // Nothing is left to change once the agent is running.
    let settled = dry_run(&rig, &["--steer"]);
    for list in ["add_flows", "delete_flows", "add_meters", "delete_meters"] {
        assert_eq!(count(&settled[list]), 0, "{settled}");
    }

    // Turning the lookup off would remove everything that was added.
    let turned_off = dry_run(&rig, &["--steer", "--no-shared-lookup"]);
    assert_eq!(count(&turned_off["delete_flows"]), planned_flows.len());
    assert_eq!(turned_off["delete_meters"], planned["add_meters"]);
}

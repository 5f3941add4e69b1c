//! Compares `neighsteer agent --dry-run` with what the agent then does.

use serde_json::{Value, json};

use crate::{
    rig::{FLOWS, Rig, STEER, TIMEOUT, bridge},
    seen::{ORDINARY, bare_rig, wait_bare, wait_complete, watching_agent, watching_agent_with},
};

/// The fallback flows and their overrides, the flows for the PCP, and the lease with its spacer.
const FALLBACK_FLOWS: usize = 14;

/// Returns the dry run's report for br-ex.
fn dry_run(rig: &Rig, gates: &[&str]) -> Value {
    let report = rig.json(&[&["agent", "--dry-run"], gates].concat());
    let mut bridges = report["bridges"].as_array().unwrap().iter();
    bridges
        .find(|bridge| bridge["bridge"] == "br-ex")
        .unwrap()
        .clone()
}

/// Counts the planned flow additions, flow deletions, flag changes and FDB changes. A missing list
/// counts as 99, which fails every comparison.
fn writes(bridge: &Value) -> [usize; 4] {
    let keys = ["add_flows", "delete_flows", "no_flood", "static_fdb"];
    keys.map(|key| bridge[key].as_array().map_or(99, Vec::len))
}

#[test]
fn a_dry_run_lists_exactly_the_pending_additions_and_deletions() {
    let rig = bare_rig(2);
    rig.remove_manager();
    assert_eq!(
        writes(&dry_run(&rig, &STEER)),
        [FLOWS + FALLBACK_FLOWS, 0, 2, 1]
    );

    let mut agent = watching_agent(&rig);
    wait_complete(&rig, 1, &[1, 2]);
    assert_eq!(writes(&dry_run(&rig, &STEER)), [0; 4]);
    let off = dry_run(&rig, &[]);
    assert_eq!(writes(&off), [0, FLOWS + FALLBACK_FLOWS, 2, 1], "{off}");
    wait_complete(&rig, 1, &[1, 2]);

    // Ordinary flows have no lease, so they remain for the next agent to delete.
    agent.terminate(TIMEOUT).unwrap();
    watching_agent_with(&rig, &[ORDINARY]).kill().unwrap();
    let _agent = rig.agent(&[]);
    wait_bare(&rig);
    let done = rig.wait_for_status("the agent to settle", |status| {
        let bridge = bridge(status, "br-ex")?.clone();
        if status["settled"] == true {
            Some(bridge)
        } else {
            None
        }
    });
    let done = [
        "flows_added",
        "flows_deleted",
        "flags_changed",
        "fdb_changed",
    ]
    .map(|field| &done[field]);
    assert_eq!(json!(done), json!([0, FLOWS, 2, 1]));
}

#[test]
fn status_lists_no_bridge_on_which_nothing_of_ours_is_wanted() {
    let rig = bare_rig(1);
    let _agent = watching_agent(&rig);
    let status = rig.status();
    assert_eq!(status["steering"].as_array().unwrap().len(), 1, "{status}");
    assert!(bridge(&status, "br-int").is_none());
}

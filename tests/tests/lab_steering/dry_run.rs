//! Tests that `neighsteer agent --dry-run` predicts the changes the agent actually makes.

use serde_json::Value;

use crate::{
    rig::{FLOW_COUNT, Rig, STEER, TIMEOUT, bridge},
    support::{
        NO_LASTING_FLOWS_FLAG, start_event_driven_agent, start_event_driven_agent_with,
        unmanaged_rig_with_udns, wait_for_steered_udns, wait_for_unsteered_bridge,
    },
};

/// The number of supporting flows that the agent installs in addition to `FLOW_COUNT`:
/// - the lease, a flow that expires unless the agent renews it, and the spacer flow renewed with it
/// - the fallback flows, which deliver ARP/NDP after it expires, and the flows that override them
/// - the flows that match on the VLAN priority (PCP)
const SUPPORTING_FLOWS: usize = 14;

/// Returns the dry run's report for br-ex.
fn dry_run(rig: &Rig, flags: &[&str]) -> Value {
    let report = rig.json(&[&["agent", "--dry-run"], flags].concat());
    report["bridges"]
        .as_array()
        .unwrap()
        .iter()
        .find(|bridge| bridge["bridge"] == "br-ex")
        .unwrap()
        .clone()
}

/// The number of changes of each kind that a dry run lists.
#[derive(Debug, Default, PartialEq)]
struct ChangeCounts {
    add_flows: usize,
    delete_flows: usize,
    no_flood: usize,
    static_fdb: usize,
}

fn change_counts(bridge: &Value) -> ChangeCounts {
    let count = |key: &str| bridge[key].as_array().expect(key).len();
    ChangeCounts {
        add_flows: count("add_flows"),
        delete_flows: count("delete_flows"),
        no_flood: count("no_flood"),
        static_fdb: count("static_fdb"),
    }
}

#[test]
fn dry_run_lists_exactly_the_pending_changes() {
    let rig = unmanaged_rig_with_udns(2);
    rig.remove_ovnkube_flows();
    assert_eq!(
        change_counts(&dry_run(&rig, &STEER)),
        ChangeCounts {
            add_flows: FLOW_COUNT + SUPPORTING_FLOWS,
            delete_flows: 0,
            no_flood: 2,
            static_fdb: 1
        }
    );

    let mut agent = start_event_driven_agent(&rig);
    wait_for_steered_udns(&rig, &[1, 2]);
    assert_eq!(
        change_counts(&dry_run(&rig, &STEER)),
        ChangeCounts::default()
    );
    let no_flags = [];
    let steering_off = dry_run(&rig, &no_flags);
    assert_eq!(
        change_counts(&steering_off),
        ChangeCounts {
            add_flows: 0,
            delete_flows: FLOW_COUNT + SUPPORTING_FLOWS,
            no_flood: 2,
            static_fdb: 1
        },
        "{steering_off}"
    );
    wait_for_steered_udns(&rig, &[1, 2]);

    // Ordinary flows have no lease, so they remain for the next agent to delete.
    agent.terminate(TIMEOUT).unwrap();
    start_event_driven_agent_with(&rig, &[NO_LASTING_FLOWS_FLAG])
        .kill()
        .unwrap();
    let _agent = rig.agent(&[]);
    wait_for_unsteered_bridge(&rig);
    let applied = rig.wait_for_status("the agent to settle", |status| {
        let bridge = bridge(status, "br-ex")?.clone();
        if status["settled"] == true {
            Some(bridge)
        } else {
            None
        }
    });
    assert_eq!(applied["flows_added"], 0);
    assert_eq!(applied["flows_deleted"], FLOW_COUNT);
    assert_eq!(applied["flags_changed"], 2);
    assert_eq!(applied["fdb_changed"], 1);
}

#[test]
fn status_omits_unsteered_bridges() {
    let rig = unmanaged_rig_with_udns(1);
    let _agent = start_event_driven_agent(&rig);
    let status = rig.status();
    assert_eq!(status["steering"].as_array().unwrap().len(), 1, "{status}");
    assert!(bridge(&status, "br-int").is_none());
}

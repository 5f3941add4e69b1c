//! Tests `neighsteer pause` and `neighsteer resume`, including which no-flood flags are cleared and
//! whether a pause survives a restart.

use crate::{
    rig::{Rig, STEER, TIMEOUT, bridge, eventually, gateway_reply, packets},
    support::{
        start_event_driven_agent, unmanaged_rig_with_udns, wait_for_steered_udns,
        wait_for_unsteered_bridge,
    },
};
use neighsteer_tests::lab::{FlowSet, Lab, UPLINK_BRIDGE};
use serde_json::Value;
use std::time::Duration;

/// Runs a subcommand against the agent, asserts that it succeeds, and returns its JSON report.
fn run_subcommand(rig: &Rig, name: &str) -> Value {
    let (report, code) = rig.query_json(&[name]);
    assert!(code == Some(0) && !report.is_null(), "{code:?}: {report}");
    report
}

#[test]
fn paused_agent_only_counts_frames_even_after_restart() {
    let rig = unmanaged_rig_with_udns(2);
    rig.remove_ovnkube_flows();
    let mut agent = start_event_driven_agent(&rig);

    let report = run_subcommand(&rig, "pause");
    assert_eq!(report["paused"], true);
    assert_eq!(report["changed"], true);
    wait_for_unsteered_bridge(&rig);
    assert_eq!(run_subcommand(&rig, "pause")["changed"], false);
    assert_eq!(rig.status()["paused"], true);
    assert!(agent.log().contains("paused"));

    // While paused, the agent counts frames but mirrors nothing.
    let count_before = packets(&rig, "arp-reply", "steer-arp");
    let reply = gateway_reply();
    rig.lab.send_from_outside(&[reply], Duration::ZERO).unwrap();
    eventually("the reply to be counted", || {
        let count_after = packets(&rig, "arp-reply", "steer-arp");
        if count_after > count_before {
            Ok(())
        } else {
            Err(count_after)
        }
    });
    rig.make_source_learn_next_hop("172.18.7.7");
    assert_eq!(rig.status()["mirror"], serde_json::json!({}));

    agent.terminate(TIMEOUT).unwrap();
    let dry_run = rig.json(&[&["agent", "--dry-run"], &STEER[..]].concat());
    assert_eq!(dry_run["paused"], true);
    assert_eq!(dry_run["bindings"], serde_json::json!([]));
    let _agent = rig.agent(&[&STEER[..], &["--check-interval", "600"]].concat());
    rig.wait_until_status("the agent to start paused", |status| {
        status["paused"] == true && status["settled"] == true
    });
    wait_for_unsteered_bridge(&rig);
    let next_hop = "172.18.7.7".parse().unwrap();
    assert_eq!(
        rig.lab.mac_bindings(next_hop).unwrap().len(),
        1,
        "a paused agent should not mirror"
    );

    let report = run_subcommand(&rig, "resume");
    assert_eq!(report["paused"], false);
    assert_eq!(report["changed"], true);
    wait_for_steered_udns(&rig, &[1, 2]);
    rig.wait_for_bindings_on_networks(next_hop, &[0, 1, 2]);
    assert_eq!(run_subcommand(&rig, "resume")["changed"], false);
}

/// The agent and the manager see new networks at the same time, so it must not matter which of them
/// sets a flag first.
#[test]
fn flags_shared_with_manager_survive_pause_and_cleanup() {
    let rig = unmanaged_rig_with_udns(3);
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    rig.lab.clear_no_flood().unwrap();
    let mut agent = start_event_driven_agent(&rig);
    let flags = rig.lab.no_flood_ports().unwrap();
    assert_eq!(flags.len(), 3, "the agent must have set the flags");
    run_subcommand(&rig, "pause");
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert_eq!(rig.lab.no_flood_ports().unwrap(), flags);

    run_subcommand(&rig, "resume");
    agent.terminate(TIMEOUT).unwrap();
    // Record the flags in the state file, as an older release or an interrupted agent would have.
    let file = rig.lab.state_directory().join("state.json");
    let mut state: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!(state["bridges"], serde_json::json!({}));
    state["bridges"]["br-ex"] =
        serde_json::json!({"no_flood_set": flags, "no_flood_cleared": [], "static_fdb": []});
    std::fs::write(&file, state.to_string()).unwrap();
    let cleanup = rig.run(&["cleanup"]);
    assert!(cleanup.status.success(), "{cleanup:?}");
    assert_eq!(rig.lab.no_flood_ports().unwrap(), flags);
}

/// The manager never sets no-flood flags on an uplink bridge.
#[test]
fn pause_clears_flags_on_uplink_bridge() {
    let rig = unmanaged_rig_with_udns(3);
    rig.lab.move_to_uplink(&[2, 3]).unwrap();
    let manager_flow = "cookie=0xdeff105,table=0,priority=9,in_port=99,actions=drop";
    rig.lab
        .ofctl_on(UPLINK_BRIDGE, &["add-flow"], &[manager_flow])
        .unwrap();

    let _agent = rig.agent(&STEER);
    let no_flood_count = || {
        rig.lab
            .ofctl_on(UPLINK_BRIDGE, &["dump-ports-desc"], &[])
            .unwrap()
            .matches("NO_FLOOD")
            .count()
    };
    rig.wait_until_status("the uplink bridge to be steered", |status| {
        let Some(bridge) = bridge(status, UPLINK_BRIDGE) else {
            return false;
        };
        status["settled"] == true && bridge["no_flood_ports"] == 1
    });
    assert_eq!(no_flood_count(), 1);
    run_subcommand(&rig, "pause");
    assert_eq!(no_flood_count(), 0);
}

#[test]
fn pause_fails_without_an_agent() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    let output = rig.query(&["pause", "--output", "json"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("no agent answers"), "{stderr}");
}

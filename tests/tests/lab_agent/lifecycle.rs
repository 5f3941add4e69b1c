//! Tests what the agent writes and removes when it starts, stops and restarts, along with `cleanup`
//! and `--dry-run`.

use neighsteer_tests::{
    exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK},
    lab::{Daemon, Lab, Network},
    tools::run_checked,
};
use serde_json::Value;

use crate::rig::{FLOW_COUNT, Rig, STEER, TIMEOUT};

#[test]
fn sigterm_exits_cleanly_and_restart_restores_flows_and_flags() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    let mut agent = rig.steering_agent();
    let status = agent.terminate(TIMEOUT).unwrap();
    assert_eq!(status.code(), Some(EXIT_OK), "{}", agent.log());
    assert_eq!(rig.our_flows(), Vec::<String>::new());

    let _agent = rig.steering_agent();
    let bridge = &rig.status()["steering"][0];
    assert_eq!(bridge["flows_added"], FLOW_COUNT);
    // One no-flood flag for each UDN's patch port.
    assert_eq!(bridge["flags_changed"], 2);
    assert_eq!(bridge["fdb_changed"], 0);
}

#[test]
fn cleanup_reverts_only_the_agents_changes() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(3));
    rig.remove_ovnkube_flows();
    // Simulate another program having set no-flood on one port.
    for network in rig.lab.udns() {
        rig.lab
            .set_no_flood(network, network == Network(1))
            .unwrap();
    }
    assert!(!rig.lab.has_static_fdb_entry().unwrap());

    let flow_count_before = rig.lab.flows("br-ex").unwrap().len();
    let mut agent = rig.steering_agent();
    // While the agent is running, `cleanup` only works as a dry run.
    let refused = rig.run(&["cleanup"]);
    assert_eq!(refused.status.code(), Some(EXIT_ERROR));
    assert!(String::from_utf8_lossy(&refused.stderr).contains(&format!("pid {}", agent.pid())));

    let cleanup = |arguments: &[&str]| {
        let output = rig.run(&[&["cleanup", "--output", "json"], arguments].concat());
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let mut dry_run_report = cleanup(&["--dry-run"]);
    assert_eq!(rig.our_flows().len(), FLOW_COUNT);

    agent.kill().unwrap();
    assert_eq!(cleanup(&["--dry-run"]), dry_run_report);
    // The real run must report the same changes as the dry run.
    dry_run_report["dry_run"] = false.into();
    assert_eq!(cleanup(&[]), dry_run_report);
    assert_eq!(rig.lab.flows("br-ex").unwrap().len(), flow_count_before);
    assert_eq!(rig.lab.no_flood_ports().unwrap(), [Network(1).patch_port()]);
    assert!(!rig.lab.has_static_fdb_entry().unwrap());

    let tc_filters = rig
        .lab
        .node_netns()
        .command("tc")
        .args(["filter", "show", "dev", &rig.lab.uplink(), "ingress"])
        .output()
        .unwrap();
    assert!(tc_filters.stdout.is_empty(), "{tc_filters:?}");

    let second_cleanup = rig.run(&["cleanup"]);
    assert!(
        String::from_utf8_lossy(&second_cleanup.stdout).contains("nothing of ours"),
        "{second_cleanup:?}"
    );
}

/// ovnkube-node writes the same FDB entry, so it must remain however steering ends.
#[test]
fn shared_fdb_entry_survives_pause_gate_off_and_cleanup() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    for teardown in ["cleanup", "restart without steering", "pause"] {
        // Reproduce the order after an ovs-vswitchd restart: the agent writes the entry first, then
        // ovnkube-node writes it again.
        assert!(!rig.lab.has_static_fdb_entry().unwrap());
        let mut agent = rig.steering_agent();
        rig.lab.add_static_fdb_entry().unwrap();
        if teardown == "pause" {
            run_checked(&mut rig.query(&["pause"]));
        }
        agent.terminate(TIMEOUT).unwrap();
        if teardown == "cleanup" {
            assert!(rig.run(&["cleanup"]).status.success());
        } else if teardown == "restart without steering" {
            // Without flags the steering gate is off, so this agent undoes the steering.
            let _observer = rig.agent(&[]);
            rig.wait_until_status("steering to converge", |status| {
                status["steering"][0]["converged"] == true
            });
        }
        assert_eq!(rig.our_flows(), Vec::<String>::new(), "{teardown}");
        assert!(rig.lab.has_static_fdb_entry().unwrap(), "{teardown}");
        rig.lab.remove_static_fdb_entry().unwrap();
    }
}

#[test]
fn cleanup_restores_replaced_foreign_fdb_entry() {
    let rig = Rig::with_udns(1);
    let uplink = rig.lab.uplink();
    rig.lab.add_static_fdb_entry_to(&uplink).unwrap();
    let foreign_port = rig.lab.static_fdb_entry().unwrap();
    let mut agent = rig.steering_agent();
    let port_while_steering = rig.lab.static_fdb_entry().unwrap();
    assert_eq!(port_while_steering.as_deref(), Some("LOCAL"));
    agent.terminate(TIMEOUT).unwrap();
    // The second run must leave the restored entry alone.
    for _ in 0..2 {
        let cleanup_output = rig.run(&["cleanup"]);
        assert!(cleanup_output.status.success(), "{cleanup_output:?}");
        assert_eq!(rig.lab.static_fdb_entry().unwrap(), foreign_port);
    }
}

#[test]
fn cleanup_discards_state_for_deleted_bridge() {
    let rig = Rig::with_udns(1);
    let directory = rig.lab.state_directory();
    std::fs::create_dir_all(&directory).unwrap();
    let file = directory.join("state.json");
    let deleted_bridge = serde_json::json!({
        "no_flood_set": ["patch-x"], "no_flood_cleared": [], "static_fdb": []
    });
    let state = serde_json::json!({ "format": 2, "bridges": { "br-gone": deleted_bridge }, "paused": true });
    std::fs::write(&file, state.to_string()).unwrap();
    let cleanup_output = rig.run(&["cleanup"]);
    assert!(cleanup_output.status.success(), "{cleanup_output:?}");
    let state = std::fs::read(&file).unwrap();
    let state: serde_json::Value = serde_json::from_slice(&state).unwrap();
    assert_eq!(state["bridges"], serde_json::json!({}));
    assert_eq!(
        state["paused"], false,
        "cleanup should clear the paused state"
    );
}

#[test]
fn cleanup_removes_flows_despite_corrupt_state_file() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    let mut agent = rig.steering_agent();
    agent.terminate(TIMEOUT).unwrap();
    let file = rig.lab.state_directory().join("state.json");
    std::fs::write(&file, "{").unwrap();
    let cleanup_output = rig.run(&["cleanup"]);
    assert_eq!(
        cleanup_output.status.code(),
        Some(EXIT_ERROR),
        "{cleanup_output:?}"
    );
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert_eq!(
        std::fs::read(file.with_extension("json.damaged")).unwrap(),
        b"{",
        "the damaged file must be kept for diagnosis"
    );
    assert!(
        rig.lab.has_static_fdb_entry().unwrap(),
        "without a record of its owner, the FDB entry must stay"
    );
}

#[test]
fn dry_run_lists_attach_targets_and_the_frames_of_healing() {
    let rig = Rig::with_udns(1);
    let mut ip = rig.lab.node_netns().command("ip");
    ip.args("link add guest0 up type veth peer name guest1".split(' '));
    assert!(ip.status().unwrap().success());
    rig.lab.vsctl(["add-port", "br-ex", "guest0"]).unwrap();
    let report = rig.json(&["agent", "--dry-run"]);
    assert_eq!(
        report["attach"],
        serde_json::json!([rig.lab.uplink(), "guest0"])
    );
    assert_eq!(report["frames"], serde_json::json!([]));
    for (datapath, expected) in [
        ("tc", "to a neighbour that does not answer its traffic"),
        ("none", "send no frame"),
    ] {
        let output = rig.run(&["agent", "--heal", "--dry-run", "--datapath", datapath]);
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn dry_run_reports_changes_without_applying_them() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }
    rig.insert_source_binding("172.18.7.7");
    let flows = rig.lab.flows("br-ex").unwrap();
    let output = rig.run(&[&["agent", "--dry-run", "--output", "json"], &STEER[..]].concat());
    assert!(output.status.success(), "{output:?}");

    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let bridge = report["bridges"]
        .as_array()
        .unwrap()
        .iter()
        .find(|bridge| bridge["bridge"] == "br-ex")
        .unwrap();
    assert_eq!(
        bridge["add_flows"].as_array().unwrap().len(),
        // A dry run also lists 12 auxiliary flows: those that take over after a crash, those that
        // override them until then, those that tc offload needs, and the lease and its spacer.
        FLOW_COUNT + 12,
        "{report}"
    );
    assert_eq!(bridge["no_flood"].as_array().unwrap().len(), 2, "{report}");
    assert_eq!(report["attach"], serde_json::json!([rig.lab.uplink()]));
    assert_eq!(rig.lab.flows("br-ex").unwrap().len(), flows.len());
    assert_eq!(rig.lab.no_flood_ports().unwrap(), Vec::<String>::new());
    assert_eq!(
        rig.lab
            .mac_bindings("172.18.7.7".parse().unwrap())
            .unwrap()
            .len(),
        1
    );
    assert!(!rig.lab.state_directory().exists());
}

#[test]
fn read_only_commands_agree_with_the_agents_changes() {
    let rig = Rig::with_udns(2);
    let before = rig.run(&["flows", "--diff"]);
    assert_eq!(before.status.code(), Some(EXIT_FAULT), "{before:?}");
    let _agent = rig.steering_agent();
    let after = rig.run(&["flows", "--diff"]);
    assert_eq!(after.status.code(), Some(EXIT_OK), "{after:?}");
    rig.make_source_learn_next_hop("172.18.7.7");
    rig.wait_for_bindings_on_networks("172.18.7.7".parse().unwrap(), &[0, 1, 2]);
    let bindings = rig.run(&["bindings", "--output", "json"]);
    assert_eq!(bindings.status.code(), Some(EXIT_OK), "{bindings:?}");
}

#[test]
fn reconnects_are_counted_by_cause() {
    let mut rig = Rig::with_udns(1);
    let _agent = rig.agent(&[]);
    let southbound = |status: &Value| status["databases"]["OVN_Southbound"].clone();
    rig.wait_until_status("the agent to connect", |status| {
        southbound(status)["connected"] == true
    });

    rig.lab.kill_daemon(Daemon::Southbound).unwrap();
    rig.wait_until_status("the agent to lose its connection", |status| {
        southbound(status)["connected"] == false
    });

    rig.lab.start_daemon(Daemon::Southbound).unwrap();
    let causes = rig.wait_for_status("the agent to reconnect", |status| {
        let southbound = southbound(status);
        (southbound["connected"] == true).then(|| southbound["reconnects"].clone())
    });
    let reconnects = |cause: &str| causes[cause].as_u64().unwrap_or(0);
    assert!(reconnects("closed") + reconnects("broken") >= 1, "{causes}");
}

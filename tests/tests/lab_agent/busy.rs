//! Tests that the agent stays cheap and responsive under load: with a northbound database sized for
//! a large cluster, under a flood of updates, and while its main thread is stalled.
//!
//! A zone is the part of the cluster's OVN topology that one node's databases hold.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use neighsteer_tests::lab::{Daemon, Network, wait_until};
use nix::{
    sys::{ptrace, wait::waitpid},
    unistd::Pid,
};
use serde_json::{Value, json};

use crate::rig::{COOKIE, Rig, TIMEOUT};

fn transact(rig: &Rig, operations: Vec<Value>) {
    rig.lab
        .with_database(Daemon::Northbound, |database| database.transact(operations))
        .unwrap();
}

fn insert_port_op(name: &str, kind: &str) -> Value {
    let row = json!({"name": name, "type": kind});
    json!({"op": "insert", "table": "Logical_Switch_Port", "uuid-name": name, "row": row})
}

/// Starts a lab and kills northd, which would otherwise take minutes to process a large zone.
fn rig_without_northd() -> Rig {
    let mut rig = Rig::with_udns(1);
    rig.lab.kill_daemon(Daemon::Northd).unwrap();
    rig
}

/// Adds transit switches for 200 networks spanning 500 nodes. Node 0 is the local node.
fn add_transit_switches(rig: &Rig) {
    for network in 0..200 {
        let names = (0..500).map(|node| format!("tstor_{network}_{node}"));
        let ports: Vec<_> = names
            .clone()
            .map(|name| json!(["named-uuid", name]))
            .collect();
        let row = json!({"name": format!("transit_{network}"), "ports": ["set", ports]});
        let switch = json!({"op": "insert", "table": "Logical_Switch", "row": row});
        let mut operations: Vec<_> = names
            .enumerate()
            .map(|(node, name)| insert_port_op(&name, if node == 0 { "router" } else { "remote" }))
            .collect();
        operations.push(switch);
        transact(rig, operations);
    }
}

/// Makes a northbound change that triggers a topology rebuild and is visible in `status`.
fn set_northd_version(rig: &Rig, version: &str) {
    let row = json!({"options": ["map", [["northd_internal_version", version]]]});
    transact(
        rig,
        vec![json!({"op": "update", "table": "NB_Global", "where": [], "row": row})],
    );
}

#[test]
fn cpu_cost_per_pod_does_not_scale_with_zone_size() {
    let rig = rig_without_northd();
    let agent = rig.steering_agent();
    // Updates arrive in order, so seeing the marker version means that the agent has caught up.
    let cpu_after_all_updates = |marker: u8| {
        let version = format!("25.03.{marker}");
        set_northd_version(&rig, &version);
        wait_until(TIMEOUT * 4, "the agent to apply the last update", || {
            let status = rig.status();
            if status["ovn_version"] == version {
                Ok(())
            } else {
                Err(status)
            }
        })
        .unwrap();
        agent.cpu().unwrap()
    };

    // Returns the CPU time that the agent spends on 30 new pods. Each call needs a new `marker`.
    let cost_of_pods = |marker: u8| {
        let before = cpu_after_all_updates(marker);
        for name in (0..30).map(|number| format!("pod{marker}_{number}")) {
            let add_to_switch = json!({
                "op": "mutate",
                "table": "Logical_Switch",
                "where": [["name", "==", Network(1).pod_switch()]],
                "mutations": [["ports", "insert", ["named-uuid", name]]],
            });
            transact(&rig, vec![insert_port_op(&name, ""), add_to_switch]);
            let add_ovs_port = format!(
                "add-port br-int {name} -- set interface {name} type=internal -- set bridge \
                 br-int external_ids:ct-zone-{name}=9"
            );
            rig.lab.vsctl(add_ovs_port.split(' ')).unwrap();
            // The agent applies pending updates before it responds, so a status query keeps
            // consecutive pods from being batched together.
            rig.wait_until_status("a status response", |status| status["version"].is_string());
        }
        agent.cpu().unwrap() - before
    };

    let first_marker = 10;
    let second_marker = 20;
    let small_zone_cpu = cost_of_pods(first_marker);
    add_transit_switches(&rig);
    let big_zone_cpu = cost_of_pods(second_marker);
    println!(
        "CPU for 30 pods: {small_zone_cpu:?} in the small zone, {big_zone_cpu:?} in the big one"
    );
    // Both measurements include the status queries and the agent's periodic work.
    assert!(big_zone_cpu < small_zone_cpu * 3);
}

#[test]
fn status_and_mirroring_work_under_update_flood() {
    let rig = rig_without_northd();
    add_transit_switches(&rig);
    let _agent = rig.steering_agent();
    let update = |number: u32| set_northd_version(&rig, &format!("25.03.0-{number}"));
    for number in 0..100 {
        update(number);
    }
    thread::scope(|scope| {
        // The flood ends when `_stop` is dropped at the end of this closure.
        let (_stop, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            let pace = Duration::from_millis(2);
            let mut number = 100;
            while stopped.recv_timeout(pace) == Err(RecvTimeoutError::Timeout) {
                update(number);
                number += 1;
            }
        });
        // Trigger more transactions than the mirror can have in flight at once.
        for ip in (1..=6).map(|host| format!("172.18.7.{host}")) {
            rig.make_source_learn_next_hop(&ip);
            rig.wait_for_bindings_on_networks(ip.parse().unwrap(), &[0, 1]);
            rig.wait_until_status("a status response", |status| status["version"].is_string());
        }
    });
}

/// Uses ptrace to stop only the main thread, as a long query would.
#[test]
fn deleted_flows_are_restored_while_main_thread_is_stopped() {
    let rig = Rig::with_udns(1);
    let agent = rig.steering_agent();
    let main_thread = Pid::from_raw(agent.pid().cast_signed());
    ptrace::seize(main_thread, ptrace::Options::empty()).unwrap();
    ptrace::interrupt(main_thread).unwrap();
    waitpid(main_thread, None).unwrap();
    let cookie_filter = format!("cookie={COOKIE}/-1");
    rig.lab
        .ofctl_on("br-ex", &["del-flows"], &[&cookie_filter])
        .unwrap();
    // Stay below the watchdog's timeout.
    let restored = wait_until(TIMEOUT / 2, "the agent's flows to be restored", || {
        rig.our_flows().pop().ok_or("the flows are still missing")
    });
    ptrace::detach(main_thread, None).unwrap();
    restored.unwrap();
}

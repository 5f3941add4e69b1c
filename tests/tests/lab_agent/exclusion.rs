//! Tests mutual exclusion between agents: an agent may only mirror while it holds the OVSDB lock
//! for its chassis.
//!
//! To *mirror* is to copy MAC binding rows from the *source*, the gateway router of the default
//! network (network 0), to the *followers*, the routers of the UDNs (networks 1 and up).

use std::net::IpAddr;

use neighsteer_tests::exit_code::EXIT_FAULT;

use crate::rig::{LockHolder, Rig, STEER};

fn wait_for_lock(rig: &Rig, state: &str) {
    rig.wait_until_status(state, |status| status["mirror_lock"] == state);
}

/// Waits until the mirror has pending writes, and checks that only the source has the row.
fn assert_not_mirrored(rig: &Rig, address: IpAddr) {
    rig.wait_for_status("pending writes", |status| {
        status["mirror"]["br-ex"]["lag_ms"].as_u64()
    });
    rig.wait_for_bindings_on_networks(address, &[0]);
}

#[test]
fn agent_mirrors_only_while_holding_chassis_lock() {
    let rig = Rig::with_udns(2);
    // The routes precede the agent. If it read a row before its route, the copy would not count in
    // `lag_ms`.
    rig.add_next_hop("172.18.7.7");
    rig.add_next_hop("172.18.7.8");
    let first_holder = LockHolder::steal(&rig);
    let _agent = rig.agent(&STEER);
    // The holder steals the lock, so it has the lock even if the agent connected first.
    rig.wait_until_status("another client to hold the lock", |status| {
        status["mirror_lock"] == "waiting" || status["mirror_lock"] == "stolen"
    });

    let output = rig.status_command().output().unwrap();
    assert_eq!(output.status.code(), Some(EXIT_FAULT), "{output:?}");
    // Other tests query the agent directly, so check here that `status` prints the same fields.
    let keys = |status: serde_json::Value| -> Vec<String> {
        status.as_object().unwrap().keys().cloned().collect()
    };
    let printed = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(keys(printed), keys(rig.status()));

    // Wait for the initial snapshot, because rows loaded from it are not included in `lag_ms`.
    rig.wait_until_status("the first snapshot", |status| {
        status["mirror"]["br-ex"]["synced"] == true
    });

    let first_ip = "172.18.7.7".parse().unwrap();
    let second_ip = "172.18.7.8".parse().unwrap();
    // A row learnt without the lock is only mirrored once the other client releases it.
    rig.insert_source_binding("172.18.7.7");
    assert_not_mirrored(&rig, first_ip);
    drop(first_holder);
    wait_for_lock(&rig, "held");
    rig.wait_for_bindings_on_networks(first_ip, &[0, 1, 2]);

    // The same applies when the lock is stolen from an agent that is already mirroring.
    let second_holder = LockHolder::steal(&rig);
    wait_for_lock(&rig, "stolen");
    rig.insert_source_binding("172.18.7.8");
    assert_not_mirrored(&rig, second_ip);
    drop(second_holder);
    wait_for_lock(&rig, "held");
    rig.wait_for_bindings_on_networks(second_ip, &[0, 1, 2]);
}

//! Several agents want to mirror for one chassis: only one does.

use std::net::IpAddr;

use crate::rig::{Holder, Rig, STEER};

fn wait_for_lock(rig: &Rig, state: &str) {
    rig.wait_for_status(state, |status| {
        if status["mirror_lock"] == state {
            Some(())
        } else {
            None
        }
    });
}

/// Waits until the mirror would write, and checks that it has not.
fn only_the_source_has(rig: &Rig, address: IpAddr) {
    rig.wait_for_status("rows to be written", |status| {
        status["mirror"]["br-ex"]["lag_ms"].as_u64()
    });
    rig.wait_for_bindings(address, &[0]);
}

#[test]
fn an_agent_mirrors_only_while_it_has_the_lock_of_its_chassis() {
    let rig = Rig::start(2, &[]);
    let first = Holder::start(&rig, "steal");
    let _agent = rig.agent(&STEER);
    // Whichever of the two came first, the other one has it now.
    rig.wait_for_status("the lock to be somebody else's", |status| {
        ["waiting", "stolen"]
            .iter()
            .find(|state| status["mirror_lock"] == **state)
            .map(drop)
    });
    let output = rig.status_command().output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    // Other tests query the agent itself for what this prints.
    let keys = |status: serde_json::Value| -> Vec<String> {
        status.as_object().unwrap().keys().cloned().collect()
    };
    let printed = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(keys(printed), keys(rig.status()));
    // A row of the first snapshot has no lag.
    rig.wait_for_status("the first snapshot", |status| {
        if status["mirror"]["br-ex"]["synced"] == true {
            Some(())
        } else {
            None
        }
    });
    let [one, two] = ["172.18.7.7", "172.18.7.8"].map(|ip| ip.parse().unwrap());
    rig.source_learns_next_hop("172.18.7.7");
    only_the_source_has(&rig, one);
    drop(first);
    wait_for_lock(&rig, "held");
    rig.wait_for_bindings(one, &[0, 1, 2]);
    let thief = Holder::start(&rig, "steal");
    wait_for_lock(&rig, "stolen");
    rig.source_learns_next_hop("172.18.7.8");
    only_the_source_has(&rig, two);
    drop(thief);
    wait_for_lock(&rig, "held");
    rig.wait_for_bindings(two, &[0, 1, 2]);
}

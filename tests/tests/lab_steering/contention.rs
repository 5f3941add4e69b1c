//! Tests that the agent reports contention and keeps repairing the bridge while another program
//! deletes its flows in a tight loop.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use neighsteer_openflow::{ids::Cookie, switch::Switch};
use neighsteer_tests::lab::wait_until;

use crate::{
    rig::{COOKIE, TIMEOUT, bridge},
    support::{
        bridge_counter, start_event_driven_agent, unmanaged_rig_with_udns, wait_for_steered_udns,
    },
};

/// Delay between deletions.
const DELETE_INTERVAL: Duration = Duration::from_millis(5);
/// The agent reports contention above 20 repairs per second. The count resets whenever a process
/// stalls, so allow time for many attempts.
const CONTENTION_TIMEOUT: Duration = Duration::from_secs(300);

/// Repeatedly deletes our flows until the sender is dropped. This uses the OpenFlow client because
/// a busy machine cannot spawn ovs-ofctl fast enough.
fn keep_deleting(switch: &Switch, stopped: &mpsc::Receiver<()>) {
    let cookie = Cookie(u64::from_str_radix(COOKIE.trim_start_matches("0x"), 16).unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let flows: Vec<_> = runtime
        .block_on(switch.dump_flows("br-ex", Some(cookie)))
        .unwrap()
        .into_iter()
        .map(|installed| installed.flow)
        .collect();
    assert!(!flows.is_empty());
    while stopped.recv_timeout(DELETE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        runtime
            .block_on(switch.delete_flows("br-ex", &flows))
            .unwrap();
    }
}

#[test]
fn repairs_continue_under_contention_and_steering_recovers() {
    let rig = unmanaged_rig_with_udns(1);
    let agent = start_event_driven_agent(&rig);
    let (stop, stopped) = mpsc::channel::<()>();
    let switch = Switch::new(rig.lab.directory()).with_timeout(TIMEOUT);
    std::thread::scope(|scope| {
        scope.spawn(move || keep_deleting(&switch, &stopped));
        // Dropping the sender stops the thread, even if the test panics.
        let _stop_on_drop = stop;
        wait_until(CONTENTION_TIMEOUT, "the agent to report contention", || {
            let status = rig.status();
            if bridge(&status, "br-ex").is_some_and(|bridge| bridge["contended"] == true) {
                Ok(())
            } else {
                Err(status)
            }
        })
        .unwrap();

        // Flows can only be lost again if the agent keeps restoring them.
        let lost_so_far = bridge_counter(&rig, "flows_lost");
        rig.wait_for_bridge("more flows to be counted as lost", |bridge| {
            bridge["flows_lost"]
                .as_u64()
                .is_some_and(|count| count > lost_so_far)
        });
    });
    assert!(agent.log().contains("more than 20 times a second"));
    assert!(agent.log().contains("WARN"));

    wait_for_steered_udns(&rig, &[1]);
    rig.wait_for_bridge("contention to clear", |bridge| bridge["contended"] == false);
    rig.wait_for_lease();

    // A single later deletion is repaired without another contention warning.
    let warning_count = || agent.log().matches("times a second").count();
    let before = warning_count();
    rig.lab
        .ofctl_on("br-ex", &["del-flows"], &[&format!("cookie={COOKIE}/-1")])
        .unwrap();
    wait_for_steered_udns(&rig, &[1]);
    rig.wait_until_status("the agent to report that its flows get deleted", |status| {
        status["lasting_flows"]["br-ex"] == "no"
    });
    assert_eq!(warning_count(), before);
}

//! Tests that a reload or a restart does not make a faulty node look healthy.

use std::time::Duration;

use neighsteer_tests::{
    exit_code::EXIT_OK,
    lab::{Lab, Network},
};
use nix::sys::signal::Signal;

use crate::{
    UNUSED_IP,
    faults::{Mode, provoke_incidents, start_node},
    rig::eventually,
};

#[test]
fn status_is_never_ok_after_a_reload_during_an_outage() {
    let (rig, agent) = start_node(Lab::builder(), Mode::Observing);
    let ping = || {
        let timeout = Duration::from_millis(500);
        rig.lab.ping(Network(1), UNUSED_IP.into(), timeout).unwrap();
    };
    provoke_incidents(&rig, [(format!("no-answer {UNUSED_IP}"), "")], ping);

    agent.signal(Signal::SIGHUP).unwrap();
    for text in [
        "NOT OK: the agent has not judged the node yet",
        "(no-answer)",
    ] {
        eventually(text, || {
            let output = rig.query(&["status"]).output().unwrap();
            assert_ne!(output.status.code(), Some(EXIT_OK), "{output:?}");
            let printed = String::from_utf8(output.stdout).unwrap();
            if printed.contains(text) {
                return Ok(());
            }
            ping();
            Err(printed)
        });
    }
}

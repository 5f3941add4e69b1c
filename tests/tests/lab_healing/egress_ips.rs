//! EgressIPs that the agent must not announce, and what `why` says about them.

use neighsteer_tests::{
    healing::{
        EGRESS_IPS, OTHER_MAC, REMOTE, add_egress_ips, misdirect_egress_ips, routed_streams, status,
    },
    lab::{BRIDGE, Lab, Network},
    rig::{Rig, eventually},
};

use crate::{
    node,
    wire::{Host, with_hosts},
};

/// Waits until `why` for the default network's pod prints a text, and returns its exit code.
fn wait_for_why(rig: &Rig, text: &str) -> Option<i32> {
    eventually(text, || {
        let output = rig.run(&["why", "default", &REMOTE[1].to_string()]);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if printed.contains(text) {
            Ok(output.status.code())
        } else {
            Err(printed)
        }
    })
}

#[test]
fn an_egress_ip_stays_with_a_host_that_replies_late_and_why_names_that_host() {
    let (rig, _agent) = node(Lab::builder(), "--heal");
    add_egress_ips(&rig);
    let _streams = routed_streams(&rig, Network::DEFAULT);
    with_hosts(
        &rig,
        &EGRESS_IPS.map(|ip| Host::new(OTHER_MAC, ip, 1_500)),
        |_| {
            misdirect_egress_ips(&rig);
            assert_ne!(
                wait_for_why(&rig, &format!("{OTHER_MAC} has answered for it")),
                Some(0)
            );
            rig.wait_for_status("the time of an announcement to pass", |status| {
                let silent = status["healing"][BRIDGE]["silent_egress_ips"]
                    .as_array()?
                    .last()?;
                silent["silent_ms"].as_u64().filter(|ms| *ms > 6_000)
            });
        },
    );
    assert_eq!(status(&rig)["announcements"], 0);
}

#[test]
fn an_observer_sends_nothing_and_why_reports_the_missing_replies() {
    let rig = Rig::on(Lab::builder().pods([0]).start().unwrap());
    add_egress_ips(&rig);
    let _streams = routed_streams(&rig, Network::DEFAULT);
    misdirect_egress_ips(&rig);
    // The agent has never seen an answer, as after an EgressIP's move to this node.
    let _agent = rig.agent(&[]);
    assert_eq!(wait_for_why(&rig, "--heal"), Some(2));
    let status = status(&rig);
    assert_eq!(
        [
            &status["probes"],
            &status["requests"],
            &status["announcements"]
        ],
        [0; 3]
    );
}

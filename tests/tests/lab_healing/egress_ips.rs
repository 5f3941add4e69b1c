//! Tests the cases where the agent must not announce an EgressIP: when another host answers for it,
//! and when the agent is only observing. Also checks how `why` explains them.

use std::time::Duration;

use neighsteer_tests::{
    exit_code::{EXIT_OK, EXIT_UNKNOWN},
    healing::{
        EGRESS_IPS, OTHER_MAC, REMOTE, add_egress_ips, assert_recovered, misdirect_egress_ips,
        routed_streams, status,
    },
    lab::{BRIDGE, BRIDGE_MAC, Lab, Network},
    rig::{Rig, eventually, is_request, now_ms},
};

use crate::{
    start_node,
    wire::{Host, with_hosts},
};

/// Reruns `why` from the default network until its output contains `text`, and returns the exit
/// code.
pub(crate) fn wait_for_why(rig: &Rig, text: &str) -> Option<i32> {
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
fn egress_ip_is_not_announced_if_another_host_replies_late() {
    let (rig, _agent) = start_node(Lab::builder(), "--heal");
    add_egress_ips(&rig);
    let _streams = routed_streams(&rig, Network::DEFAULT);
    with_hosts(
        &rig,
        &EGRESS_IPS.map(|ip| Host::new(OTHER_MAC, ip, Duration::from_millis(1_500))),
        |_| {
            misdirect_egress_ips(&rig);
            assert_ne!(
                wait_for_why(&rig, &format!("{OTHER_MAC} has answered for it")),
                Some(EXIT_OK)
            );
            rig.wait_for_status("the announcement delay to elapse", |status| {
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
fn node_does_not_probe_its_own_mac_after_announcing_an_egress_ip() {
    /// Three requests precede an announcement, and three follow it.
    const REQUESTS_PER_ANNOUNCEMENT: u64 = 6;
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    add_egress_ips(&rig);
    let streams = routed_streams(&rig, Network::DEFAULT);
    // The routers still have rows from the time when another node had the addresses.
    for network in [Network::DEFAULT, Network(1)] {
        for ip in EGRESS_IPS {
            rig.lab
                .insert_mac_binding(network, &ip.to_string(), &OTHER_MAC.to_string(), now_ms())
                .unwrap();
        }
    }
    // A frame to the node's own MAC reaches the host, and not the wire.
    let capture = rig.lab.capture(rig.lab.node_netns(), BRIDGE).unwrap();

    assert_recovered(&rig, &streams, misdirect_egress_ips(&rig));
    rig.wait_until_status("the requests after the announcement", |status| {
        status["healing"][BRIDGE]["requests"].as_u64() >= Some(REQUESTS_PER_ANNOUNCEMENT)
    });

    let frames = capture.frames();
    let probes = frames.iter().filter(|frame| {
        frame.starts_with(&BRIDGE_MAC.0) && EGRESS_IPS.iter().any(|ip| is_request(frame, *ip))
    });
    assert_eq!(probes.count(), 0, "{}", status(&rig));
}

#[test]
fn observer_sends_nothing_and_why_reports_missing_replies() {
    let rig = Rig::from_lab(Lab::builder().pods_on_networks([0]).start().unwrap());
    add_egress_ips(&rig);
    let _streams = routed_streams(&rig, Network::DEFAULT);
    misdirect_egress_ips(&rig);
    // Start the agent last so that it never sees a reply, as if the EgressIP had just moved to this
    // node.
    let _agent = rig.agent(&[]);
    assert_eq!(wait_for_why(&rig, "--heal"), Some(EXIT_UNKNOWN));
    let status = status(&rig);
    for counter in ["probes", "requests", "announcements"] {
        assert_eq!(status[counter], 0, "{counter}");
    }
}

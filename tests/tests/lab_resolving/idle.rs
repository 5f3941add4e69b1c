//! Idle networks add nothing to the wire, on an OVN that probes rows which no packet uses.

use std::{net::Ipv4Addr, time::Duration};

use neighsteer_tests::{
    frames::who_has,
    lab::{BRIDGE_MAC, Capture, FlowSet, GATEWAY_MAC, Lab, NODE_IPV4, OvnVersion, wait_until},
};
use serde_json::{Value, json};

use crate::rig::{Rig, STEER, eventually};

const AGE: u32 = 16;
/// Rows live for one threshold of probes, and one or two more.
const LIFE: Duration = Duration::from_secs(6 * AGE as u64);

/// 20 idle networks, and 50 hosts that answer.
fn rig() -> Rig {
    let builder = Lab::builder().version(OvnVersion::newest());
    let rig = Rig::build(builder.age_threshold(AGE), 20, &[]);
    for host in hosts() {
        rig.lab.add_external_host(host.into()).unwrap();
    }
    rig
}

fn hosts() -> impl Iterator<Item = Ipv4Addr> {
    (1..=50).map(|host| Ipv4Addr::new(172, 18, 60, host))
}

/// Each host sends one request for the node's address, below the rate of OVN's meter.
fn come(rig: &Rig) -> Capture {
    let capture = rig.lab.capture_outside().unwrap();
    let requests: Vec<_> = hosts()
        .map(|host| who_has(GATEWAY_MAC, host, NODE_IPV4))
        .collect();
    rig.lab
        .send_from_outside(&requests, Duration::from_millis(50))
        .unwrap();
    capture
}

fn requests(capture: &Capture) -> usize {
    capture.count(|frame| {
        let is_request = frame[12..14] == [8, 6] && frame[21] == 1;
        is_request && frame[6..12] == BRIDGE_MAC.0 && frame[38..41] == [172, 18, 60]
    })
}

#[test]
fn with_default_settings_the_node_sends_no_more_requests_than_without_the_agent() {
    let (with, without) = (rig(), rig());
    without.lab.set_flows(FlowSet::Legacy).unwrap();
    let _agent = with.steering_agent();
    let captures = [come(&with), come(&without)];
    let mut max_rows = 0;
    wait_until(LIFE, "the end of all rows", || {
        let rows = with.lab.all_mac_bindings().unwrap();
        let rows = rows
            .iter()
            .filter(|row| row.ip.starts_with("172.18.60."))
            .count();
        max_rows = max_rows.max(rows);
        (max_rows > 0 && rows == 0).then_some(()).ok_or(rows)
    })
    .unwrap();
    let sent = requests(&captures[0]);
    eventually(format_args!("{sent} requests without the agent"), || {
        let legacy = requests(&captures[1]);
        (legacy >= sent).then_some(()).ok_or(legacy)
    });
    let state = with.lab.state_directory().display().to_string();
    let incidents = [
        "incidents",
        "--all",
        "--output",
        "json",
        "--state-dir",
        &state,
    ];
    let incidents = with.lab.neighsteer(&incidents).unwrap().output().unwrap();
    let incidents: Value = serde_json::from_slice(&incidents.stdout).unwrap();
    let none = json!({"node": incidents["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(incidents, none);
}

#[test]
fn status_and_doctor_say_which_mode_is_in_use_and_warn_of_probes() {
    let version = OvnVersion::newest();
    let rig = Rig::build(Lab::builder().version(version), 3, &[]);
    let probes = version < OvnVersion::V26_09;
    for (setting, in_use) in [
        ("auto", if probes { "asked" } else { "all" }),
        ("all", "all"),
    ] {
        let flags = [STEER[0], STEER[1], "--mirror", setting];
        let _agent = rig.steering_agent_with(&flags);
        let status = rig.query(&["status"]).output().unwrap().stdout;
        let doctor = rig.run(&[&["doctor"], &flags[..]].concat()).stdout;
        for (text, line) in [
            (status, "mirror br-ex: mode"),
            (doctor, "mirror on br-ex: mode"),
        ] {
            let text = String::from_utf8(text).unwrap();
            let warns = text.contains("expect up to 15 ARP requests");
            assert_eq!(warns, probes && setting == "all", "{text}");
            assert!(
                warns || text.contains(&format!("{line} {in_use}, because ")),
                "{text}"
            );
        }
    }
}

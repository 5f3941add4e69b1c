//! Tests how diagnostics account for the shared lookup. It lets a UDN's gateway router (a
//! *follower*) that has no MAC binding row use that of the default network's router (the *source*).

use std::time::Duration;

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    frames::broadcast_arp_request,
    lab::{AgentProcess, Daemon, GATEWAY_IPV4, Lab, NODE_IPV4, Network, Release},
    monitoring::http_get,
};

use super::{MAC_B, expect_output, expect_reachable, expect_why};
use crate::rig::{Rig, STEER};

const NO_FLAGS: &[&str] = &[];
const HOST: &str = "172.18.0.9";

/// Starts a steered node on which only the source has a row for [`HOST`], and waits for the shared
/// lookup to reach `state`.
fn start_node(flags: &[&str], state: &str) -> (Rig, AgentProcess) {
    let rig = Rig::new(
        Lab::builder()
            .release(Release::V1_4)
            .udns(2)
            .pods_on_networks([0, 1]),
    );
    let agent = rig.steering_agent_with(&[&STEER, flags].concat());
    rig.wait_until_status(state, |status| {
        status["shared_lookup"]["br-ex"]["state"] == state
    });
    rig.lab.add_external_host(HOST.parse().unwrap()).unwrap();
    expect_reachable(&rig, Network::DEFAULT, HOST);
    rig.wait_for_bindings_on_networks(HOST.parse().unwrap(), &[Network::DEFAULT.0]);
    (rig, agent)
}

/// Text that each command must print.
struct ExpectedReports {
    status_and_doctor: &'static str,
    why: &'static str,
    bindings: &'static str,
}

/// Checks the output on the live node, then repeats `why` and `bindings` against a bundle.
fn expect_reports(rig: &Rig, expected: &ExpectedReports) {
    let lookup_text = expected.status_and_doctor;
    expect_output(EXIT_OK, &[lookup_text], || {
        rig.query(&["status", "--details"]).output().unwrap()
    });
    let check = format!("ok      shared lookup on br-ex: {lookup_text}");
    expect_output(EXIT_OK, &[&check], || {
        rig.run(&[&["doctor"], &STEER[..]].concat())
    });
    expect_output(EXIT_OK, &["no findings"], || rig.run(&["audit"]));
    expect_why(rig, &format!("tenant-1 {HOST}"), EXIT_OK, &[expected.why]);
    let state_dir = rig.lab.state_directory().display().to_string();
    expect_output(EXIT_OK, &[expected.bindings], || {
        rig.run(&["bindings", "--state-dir", &state_dir])
    });

    let file = rig.lab.directory().join("bundle.tar.gz");
    let file = file.to_str().unwrap();
    expect_output(EXIT_OK, &[], || rig.run(&["bundle", file]));
    for (arguments, text) in [
        (&["why", "tenant-1", HOST][..], expected.why),
        (&["bindings"], expected.bindings),
    ] {
        let mut command = rig.lab.neighsteer(arguments).unwrap();
        command.args(["--from", file]);
        expect_output(EXIT_OK, &[text], || command.output().unwrap());
    }
}

#[test]
fn followers_share_source_binding_even_when_stale() {
    let (rig, _agent) = start_node(NO_FLAGS, "active");
    let why_text = "(shared lookup of the source's MAC_Binding)";
    expect_reports(
        &rig,
        &ExpectedReports {
            status_and_doctor: "the shared lookup is in use",
            why: why_text,
            bindings: "2 by the shared lookup",
        },
    );
    rig.wait_until_known_to_all(HOST.parse().unwrap());

    let moved_ip = "172.18.0.10";
    rig.lab
        .add_external_host(moved_ip.parse().unwrap())
        .unwrap();
    // Give the source a row with a MAC that is not the host's.
    rig.insert_source_binding(moved_ip);
    rig.lab.sync().unwrap();
    // A packet would start healing's repair, so only `why` shows that the row is stale.
    let expected = [why_text, "the probe has corrected the row"];
    expect_why(&rig, &format!("tenant-1 {moved_ip}"), EXIT_FAULT, &expected);
    expect_reachable(&rig, Network(1), moved_ip);
}

/// With the lookup turned off, only a router with its own row knows a neighbour. That is no fault.
#[test]
fn disabled_lookup_reports_only_rows_without_warning() {
    let (rig, _agent) = start_node(&["--no-shared-lookup"], "off");
    expect_reports(
        &rig,
        &ExpectedReports {
            status_and_doctor: "the shared lookup is off",
            why: "had no MAC",
            bindings: "2 not requested",
        },
    );
    let (neighbours, _) = rig.query_json(&["neighbors", HOST]);
    assert_eq!(
        neighbours[0]["routers"], 1,
        "only the source should know the host"
    );
}

#[test]
fn followers_keeping_mac_after_stray_frame_is_not_a_fault() {
    let (rig, _agent) = start_node(NO_FLAGS, "active");
    expect_reachable(&rig, Network::DEFAULT, &GATEWAY_IPV4.to_string());
    rig.wait_for_bindings_on_networks(GATEWAY_IPV4.into(), &[0, 1, 2]);
    let wrong_mac_request = [broadcast_arp_request(MAC_B, GATEWAY_IPV4, NODE_IPV4)];
    let state_dir = rig.lab.state_directory().display().to_string();
    expect_output(EXIT_OK, &["several MACs answer"], || {
        // Resend on each attempt: about 5 s after the ping, the gateway sends a request that
        // restores the correct MAC on the source.
        rig.lab
            .send_from_outside(&wrong_mac_request, Duration::ZERO)
            .unwrap();
        rig.run(&["bindings", "--state-dir", &state_dir])
    });
}

#[test]
fn unavailable_lookup_warns_and_zeroes_metric() {
    let http_address = "127.0.0.1:9410";
    let (mut rig, _agent) = start_node(&["--http", http_address], "active");
    let assert_metric = |rig: &Rig, value: u8| {
        let metrics = http_get(rig.lab.node_netns(), http_address, "/metrics").unwrap();
        let line = format!("neighsteer_shared_lookup_active{{bridge=\"br-ex\"}} {value}");
        assert!(metrics.contains(&line), "{metrics}");
    };
    assert_metric(&rig, 1);

    // Remove the flows that the lookup builds on, and keep ovn-controller from restoring them.
    rig.lab.kill_daemon(Daemon::Controller).unwrap();
    rig.lab.ofctl_on("br-int", &["del-flows"], &[]).unwrap();
    let expected = ["warning shared lookup on br-ex", "may wait a second"];
    expect_output(EXIT_FAULT, &expected, || {
        rig.run(&[&["doctor"], &STEER[..]].concat())
    });
    assert_metric(&rig, 0);
    let (neighbours, _) = rig.query_json(&["neighbors", HOST]);
    assert_eq!(
        neighbours[0]["routers"], 1,
        "only the source should know the host"
    );
}

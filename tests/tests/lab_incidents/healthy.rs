//! Guards against false positives. Traffic to the node's own addresses, OVN's probes and brief
//! stalls must not raise incidents, whether the agent is observing or steering.

use std::{
    net::Ipv4Addr,
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    exit_code::EXIT_OK,
    frames::{arp_reply, broadcast_arp_request},
    lab::{BRIDGE_MAC, Daemon, GATEWAY_IPV4, Lab, NODE_IPV4, Network, OvnVersion},
};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::{
    HOST_IP, MAC_A, MAC_B,
    faults::{
        Mode, add_host_address, all_incidents, send, send_from_pod, start_node,
        wait_for_counter_reading,
    },
    host::assert_says,
};

/// Long enough for any fault to raise an incident. The node checks, for example, wait 15.5 s.
const TRAFFIC_DURATION: Duration = Duration::from_secs(25);
const STALL: Duration = Duration::from_secs(6);

fn assert_no_incidents(mode: Mode) {
    // With this version and age threshold, OVN probes unused rows every 3 s from masquerade
    // addresses.
    let builder = Lab::builder().version(OvnVersion::newest());
    let (rig, agent) = start_node(builder.age_threshold(16), mode);
    let vip = Ipv4Addr::new(172, 18, 0, 60);
    add_host_address(&rig, vip);
    // These hosts disappear right after the routers learn them.
    let transient_hosts = (1..=12).map(|host| {
        arp_reply(
            Mac([2, 0, 0, 0, 6, host]),
            Ipv4Addr::new(172, 18, 6, host),
            BRIDGE_MAC,
            NODE_IPV4,
        )
    });

    // Each reply reaches three routers, so pace them to stay below OVN's meter limit of 25 packets
    // per second.
    let replies: Vec<_> = transient_hosts.collect();
    rig.lab
        .send_from_outside(&replies, Duration::from_millis(300))
        .unwrap();

    // Repeat traffic that only looks faulty: two nodes probing from the same masquerade address,
    // a request for 0.0.0.0, and pod traffic to the node's own addresses.
    let masquerade_ip = Network(1).snat_ipv4();
    let peer_probes =
        [MAC_A, MAC_B].map(|mac| broadcast_arp_request(mac, masquerade_ip, GATEWAY_IPV4));
    let request_for_unspecified_ip = [broadcast_arp_request(
        BRIDGE_MAC,
        NODE_IPV4,
        Ipv4Addr::UNSPECIFIED,
    )];
    let start = Instant::now();
    while start.elapsed() < TRAFFIC_DURATION {
        send(&rig, &peer_probes);
        rig.lab
            .send(
                rig.lab.node_netns(),
                &rig.lab.uplink(),
                &request_for_unspecified_ip,
                Duration::ZERO,
            )
            .unwrap();
        send_from_pod(
            &rig,
            Network(1),
            &[vip.into(), NODE_IPV4.into(), GATEWAY_IPV4.into()],
        );
    }

    // Change a host's MAC while ovs-vswitchd is stalled, then stall the agent.
    let moved_ip = Ipv4Addr::new(172, 18, 6, 100);
    send(&rig, &[arp_reply(MAC_A, moved_ip, BRIDGE_MAC, NODE_IPV4)]);
    // `start_node` has used the marker IDs 1 and 2.
    let marker_id = 3;
    wait_for_counter_reading(&rig, marker_id);
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGSTOP)
        .unwrap();
    send(&rig, &[arp_reply(MAC_B, moved_ip, BRIDGE_MAC, NODE_IPV4)]);
    // The stall must outlast the grace period for routers to learn a new MAC.
    thread::sleep(STALL + Duration::from_secs(3));
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGCONT)
        .unwrap();
    // The switch may have dropped the first reply.
    send(&rig, &[arp_reply(MAC_B, moved_ip, BRIDGE_MAC, NODE_IPV4)]);
    agent.signal(Signal::SIGSTOP).unwrap();
    // Stall the agent long enough to miss several counter readings.
    thread::sleep(STALL);
    agent.signal(Signal::SIGCONT).unwrap();
    // Let four more counter readings pass.
    for reading in 1..=4 {
        wait_for_counter_reading(&rig, marker_id + reading);
    }

    let (report, _) = rig.query_json(&["incidents", "--all"]);
    let empty_report = json!({"node": report["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(report, empty_report);
}

#[test]
fn healthy_node_raises_no_incidents_while_observing() {
    assert_no_incidents(Mode::Observing);
}

#[test]
fn healthy_node_raises_no_incidents_while_steering() {
    assert_no_incidents(Mode::Steering);
}

#[test]
fn trace_and_diff_of_flows_find_nothing_beside_an_observer() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    let trace = [
        "trace",
        "--arp-reply",
        "--from",
        "172.18.0.1/02:42:ac:12:00:01",
    ];
    let state = rig.lab.state_directory().display().to_string();
    for (command, text) in [
        (&trace[..], "only what steering would do"),
        (&["flows", "--diff"], "no difference"),
        (&["flows", "--diff", "--bridge", "br-int"], "no difference"),
    ] {
        assert_says(
            &rig,
            &[command, &["--state-dir", &state]].concat(),
            EXIT_OK,
            text,
        );
    }
}

/// OVN-Kubernetes v1.5 has no `NORMAL` in its flow for requests for a Service's address.
#[test]
fn host_that_only_asks_for_a_service_address_raises_nothing() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    rig.lab.pause_manager().unwrap();
    let service = Ipv4Addr::new(172, 18, 0, 50);
    let flow = format!("priority=110,arp,arp_op=1,arp_tpa={service},actions=LOCAL");
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[&flow]).unwrap();
    for reading in 3..=10 {
        send(&rig, &[broadcast_arp_request(MAC_A, HOST_IP, service)]);
        wait_for_counter_reading(&rig, reading);
    }
    assert_eq!(all_incidents(&rig), Vec::<serde_json::Value>::new());
}

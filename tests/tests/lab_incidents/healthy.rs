//! What a healthy node of OVN-Kubernetes does is no incident, whether the agent observes or steers.

use std::{
    net::Ipv4Addr,
    thread,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    frames::{Mac, arp_reply, who_has},
    lab::{BRIDGE_MAC, Daemon, GATEWAY_IPV4, Lab, NODE_IPV4, Network, OvnVersion},
};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::{
    ONE, OTHER,
    faults::{Mode, add_host_address, node, send, send_from_pod, wait_for_reading},
};

/// Longer than any fault needs to become an incident. The node's own checks wait 15.5 s.
const DURATION: Duration = Duration::from_secs(25);
const STALL: Duration = Duration::from_secs(6);

fn healthy(mode: Mode) {
    // This OVN probes unused rows every 3 s, from masquerade addresses.
    let builder = Lab::builder().version(OvnVersion::newest());
    let (rig, agent) = node(builder.age_threshold(16), mode);
    let vip = Ipv4Addr::new(172, 18, 0, 60);
    add_host_address(&rig, vip);
    // Hosts that routers learn, and that are gone at once.
    let gone = (1..=12).map(|host| {
        arp_reply(
            Mac([2, 0, 0, 0, 6, host]),
            Ipv4Addr::new(172, 18, 6, host),
            BRIDGE_MAC,
            NODE_IPV4,
        )
    });
    // Each reply reaches three routers, so this pace stays below OVN's meter of 25 a second.
    let replies: Vec<_> = gone.collect();
    rig.lab
        .send_from_outside(&replies, Duration::from_millis(300))
        .unwrap();
    let masquerade = Network(1).snat_ipv4();
    let probes_of_other_nodes = [ONE, OTHER].map(|mac| who_has(mac, masquerade, GATEWAY_IPV4));
    let for_nobody = [who_has(BRIDGE_MAC, NODE_IPV4, Ipv4Addr::UNSPECIFIED)];
    let start = Instant::now();
    while start.elapsed() < DURATION {
        send(&rig, &probes_of_other_nodes);
        rig.lab
            .send(
                rig.lab.node_netns(),
                &rig.lab.uplink(),
                &for_nobody,
                Duration::ZERO,
            )
            .unwrap();
        send_from_pod(
            &rig,
            Network(1),
            &[vip.into(), NODE_IPV4.into(), GATEWAY_IPV4.into()],
        );
    }

    // A host gets another MAC while the switch stalls; then the agent stalls.
    let moved = Ipv4Addr::new(172, 18, 6, 100);
    send(&rig, &[arp_reply(ONE, moved, BRIDGE_MAC, NODE_IPV4)]);
    wait_for_reading(&rig, 3);
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGSTOP)
        .unwrap();
    send(&rig, &[arp_reply(OTHER, moved, BRIDGE_MAC, NODE_IPV4)]);
    // The length of the stall is the input: longer than routers get to learn a new MAC.
    thread::sleep(STALL + Duration::from_secs(3));
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGCONT)
        .unwrap();
    // The switch may have dropped the first one.
    send(&rig, &[arp_reply(OTHER, moved, BRIDGE_MAC, NODE_IPV4)]);
    agent.signal(Signal::SIGSTOP).unwrap();
    // The length of the agent's stall, which spans several readings of the counters.
    thread::sleep(STALL);
    agent.signal(Signal::SIGCONT).unwrap();
    (4..8).for_each(|number| wait_for_reading(&rig, number));
    let (report, _) = rig.query_json(&["incidents", "--all"]);
    let none = json!({"node": report["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(report, none);
}

#[test]
fn own_addresses_probes_and_stalls_are_no_incident_for_an_observer() {
    healthy(Mode::Observing);
}

#[test]
fn own_addresses_probes_and_stalls_are_no_incident_for_an_agent_that_steers() {
    healthy(Mode::Steering);
}

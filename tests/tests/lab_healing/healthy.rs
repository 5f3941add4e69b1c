//! Counts the probes on the wire of a node whose neighbours all work.

use std::{net::IpAddr, ops::RangeInclusive, time::Duration};

use neighsteer_tests::{
    failovers::{Client, Failover, Kind, Machine, PACE, Tap, add_routes, on_link},
    frames::unicast_solicitation,
    healing::{healing_agent, status},
    lab::{BRIDGE_MAC, Lab, NODE_IPV6, Network},
    rig::{Rig, is_request, now_ms},
};

use crate::{assert_no_incident, start_node};

const NETWORK: Network = Network(1);

/// The neighbours that should get no probe.
struct Neighbours {
    gateway: Failover,
    two_way_server: Failover,
    idle_next_hops: [IpAddr; 2],
    _idle_gateway: Machine,
}

impl Neighbours {
    fn start(rig: &Rig) -> Self {
        let idle_next_hops = on_link(1, 1);
        let idle_gateway = Machine::start(&rig.lab, 1, &[]);
        idle_gateway.claim(&idle_next_hops);
        add_routes(rig, NETWORK, 1, idle_next_hops);
        let mac = idle_gateway.mac().to_string();
        for ip in idle_next_hops {
            rig.lab
                .insert_mac_binding(NETWORK, &ip.to_string(), &mac, now_ms())
                .unwrap();
        }
        Self {
            two_way_server: Failover::start(rig, NETWORK, 2, Kind::DeadServer),
            gateway: Failover::start(rig, NETWORK, 3, Kind::DeadGateway),
            idle_next_hops,
            _idle_gateway: idle_gateway,
        }
    }

    #[track_caller]
    fn assert_no_probes(&self, rig: &Rig, tap: &Tap) {
        let addresses = [&self.gateway, &self.two_way_server].map(|it| it.addresses);
        for ip in addresses.into_iter().flatten().chain(self.idle_next_hops) {
            let requests = tap.times(|frame| is_request(frame, ip));
            assert_eq!(requests.len(), 0, "requests for {ip}");
        }
        let status = status(rig);
        for counter in ["requests", "announcements", "neighbor_repairs"] {
            assert_eq!(status[counter], 0, "{status}");
        }
        assert_no_incident(rig);
    }
}

/// Asserts that `address` got at least `count` probes, with gaps in the range `allowed`.
#[track_caller]
fn assert_probes(tap: &Tap, address: IpAddr, count: usize, allowed: &RangeInclusive<Duration>) {
    let times = tap.probes(address);
    let gaps: Vec<_> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    let summary = format!("{address} got {} probes, {gaps:.1?} apart", times.len());
    println!("{summary}");
    assert!(
        times.len() >= count && gaps.iter().all(|gap| allowed.contains(gap)),
        "{summary}"
    );
}

#[test]
fn next_hop_that_answers_is_not_probed_whatever_the_interval() {
    let rig = Rig::from_lab(Lab::builder().pods_on_networks([1]).start().unwrap());
    let _agent = healing_agent(&rig, &["--heal", "--next-hop-probe-interval=2s"]);
    let neighbours = Neighbours::start(&rig);
    let tap = Tap::start(&rig.lab);
    neighbours.gateway.keep_sending_for(Duration::from_secs(11));
    neighbours.assert_no_probes(&rig, &tap);
}

#[test]
fn only_one_way_neighbour_is_probed_twice_a_minute() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let neighbours = Neighbours::start(&rig);
    let one_way_addresses = on_link(4, 1);
    let one_way_server = Machine::start(&rig.lab, 2, &one_way_addresses);
    one_way_server.set_hung(true);
    one_way_server.claim(&one_way_addresses);

    let tap = Tap::start(&rig.lab);
    let pod = rig.lab.pod_netns(NETWORK);
    let one_way_traffic = Client::queries(&pod, &one_way_addresses, PACE);
    one_way_traffic.keep_sending_for(Duration::from_secs(36));
    for ip in one_way_addresses {
        let gaps = Duration::from_secs(28)..=Duration::from_secs(34);
        assert_probes(&tap, ip, 2, &gaps);
    }
    neighbours.assert_no_probes(&rig, &tap);
}

/// The host learns the sender's MAC, so healing probes that MAC for up to half a minute.
fn assert_no_incident_after_stray_frames(mode: &str, min_two_way_probes: usize) {
    let (rig, _agent) = start_node(Lab::builder(), mode);
    let two_way_server = Failover::start(&rig, NETWORK, 1, Kind::DeadServer);
    let one_way_addresses = on_link(4, 1);
    let one_way_server = Machine::start(&rig.lab, 2, &one_way_addresses);
    one_way_server.set_hung(true);
    one_way_server.claim(&one_way_addresses);
    let pod = rig.lab.pod_netns(NETWORK);
    let one_way_traffic = Client::queries(&pod, &one_way_addresses, PACE);
    one_way_traffic.keep_sending_for(Duration::from_secs(8));

    let tap = Tap::start(&rig.lab);
    let addresses = [two_way_server.addresses[1], one_way_addresses[1]];
    let frames = addresses.map(|address| {
        let IpAddr::V6(ipv6) = address else {
            panic!("the second address must be IPv6");
        };
        unicast_solicitation(two_way_server.standby.mac(), ipv6, BRIDGE_MAC, NODE_IPV6)
    });
    rig.lab.send_from_outside(&frames, Duration::ZERO).unwrap();

    two_way_server.keep_sending_for(Duration::from_secs(60));
    for (address, min) in addresses.into_iter().zip([min_two_way_probes, 26]) {
        let requests = tap.times(|frame| is_request(frame, address)).len();
        assert!(requests >= min, "{requests} requests for {address}");
    }
    assert_no_incident(&rig);
}

#[test]
fn unanswered_probes_of_a_stray_sender_raise_no_incident() {
    assert_no_incident_after_stray_frames("--steer", 26);
}

#[test]
fn unanswered_probes_of_a_stray_sender_raise_no_incident_without_steering() {
    assert_no_incident_after_stray_frames("--heal", 3);
}

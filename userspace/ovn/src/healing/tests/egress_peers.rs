//! Tests that dead servers and one-way traffic are not taken for a stale MAC of an EgressIP.

use super::{hosts::Stream, node::Peer, *};

const EGRESS_IP: IpAddr = ip(60);
const SYSLOG: Stream = silent(Peer::Udp(514));

const fn healthy(peer: Peer) -> Stream {
    Stream {
        destination: ALL_OFF_LINK,
        neighbour: GATEWAY,
        egress_ip: Some(EGRESS_IP),
        peer,
        is_peer_silent: false,
    }
}

const fn silent(peer: Peer) -> Stream {
    Stream {
        is_peer_silent: true,
        ..healthy(peer)
    }
}

fn new_world() -> World {
    let mut world = World::with_neighbour(Mode::FanOut, GATEWAY, Host::two_way(mac(1)));
    world.node.egress_ips.insert(EGRESS_IP);
    world.assignment = Assignment::ThisNode;
    world
}

fn send(world: &mut World, streams: &[Stream], ms: u64) {
    world.streams = streams.to_vec();
    world.advance_ms(ms);
    world.healer.refresh_foreign_sources(&world.node, world.now);
}

#[track_caller]
fn assert_fault_heals(world: &mut World, streams: &[Stream]) {
    assert_eq!(world.repairs, []);
    world.misdirected.insert(EGRESS_IP);
    send(world, streams, 5_000);
    assert!(world.misdirected.is_empty());
    send(world, streams, 10_000);
    assert_eq!(world.repairs.len(), 1);
    let outage_ms = world.repairs.remove(0).duration_ms;
    assert!((1_000..5_000).contains(&outage_ms), "{outage_ms}");
}

#[test]
fn backup_of_a_dead_server_is_no_repair_and_delays_no_real_one() {
    for port in [Peer::Tcp, Peer::Udp] {
        for dead_ms in (1_000..6_000).step_by(500) {
            let mut world = new_world();
            for _ in 0..10 {
                send(&mut world, &[silent(port(1))], dead_ms);
                send(&mut world, &[healthy(port(2))], 15_000);
            }
            assert_fault_heals(&mut world, &[healthy(port(2))]);
        }
    }
}

#[test]
fn second_fault_heals_as_fast_as_the_first() {
    let mut world = new_world();
    for _ in 0..3 {
        assert_fault_heals(&mut world, &[healthy(Peer::Udp(53))]);
    }
}

#[test]
fn outage_of_an_address_that_returns_excludes_its_absence() {
    for (lost_ms, away_ms) in [(500, 90_000), (1_000, 90_000), (1_000, 7_000)] {
        let mut world = new_world();
        let streams = [healthy(Peer::Udp(53))];
        send(&mut world, &streams, 5_000);
        world.misdirected.insert(EGRESS_IP);
        send(&mut world, &streams, lost_ms);
        world.node.egress_ips.clear();
        send(&mut world, &[], away_ms);
        world.node.egress_ips.insert(EGRESS_IP);
        assert_fault_heals(&mut world, &streams);
    }
}

#[test]
fn syslog_between_queries_causes_one_lookup_and_none_by_an_observer() {
    for (healing, lookups) in [(Some(INTERVAL_MS), 1), (None, 0)] {
        let mut world = new_world();
        world.set_healing(healing);
        for _ in 0..80 {
            send(&mut world, &[SYSLOG], 14_500);
            send(&mut world, &[SYSLOG, healthy(Peer::Udp(53))], 500);
        }
        assert_eq!((world.lookups, world.repairs.len()), (lookups, 0));
    }
}

#[test]
fn endless_one_way_traffic_causes_one_lookup() {
    for healing in [Some(INTERVAL_MS), None] {
        for pause_ms in [0, 20_000, 600_000] {
            let mut world = new_world();
            world.set_healing(healing);
            for _ in 0..10 {
                send(&mut world, &[SYSLOG], 60_000);
                send(&mut world, &[], pause_ms);
            }
            assert_eq!(world.lookups, 1);
        }
    }
}

#[test]
fn one_way_traffic_delays_no_repair() {
    for peer in [Peer::Tcp(443), Peer::Udp(53)] {
        let mut world = new_world();
        send(&mut world, &[SYSLOG], 600_000);
        assert_fault_heals(&mut world, &[SYSLOG, healthy(peer)]);
    }
}

#[test]
fn scan_causes_five_lookups_and_then_one_a_minute() {
    let mut world = new_world();
    for port in 0..600 {
        send(&mut world, &[silent(Peer::Tcp(port))], 1_000);
    }
    assert!(world.lookups <= 5 + 10, "{}", world.lookups);
}

#[test]
fn one_way_traffic_to_changing_ports_causes_only_five_lookups() {
    let mut world = new_world();
    for port in 0..1_800 {
        send(&mut world, &[silent(Peer::Udp(port))], 1_000);
    }
    assert_eq!(world.lookups, 5);
}

/// Runs `test` for each kind of unconfirmed address, on a node whose other traffic has answers.
fn for_each_unconfirmed(test: impl Fn(&mut World)) {
    for assignment in [Assignment::Unknown, Assignment::NoAnswer] {
        for healing in [Some(INTERVAL_MS), None] {
            let mut world = new_world();
            world.assignment = assignment.clone();
            world.set_healing(healing);
            test(&mut world);
        }
    }
}

/// Sends `streams` beside answered traffic from the node's address. Returns whether the address had
/// an incident at any reading of the monitor.
fn raises_incident(world: &mut World, streams: &[Stream], ms: u64) -> bool {
    let from_node = Stream {
        egress_ip: None,
        ..healthy(Peer::Udp(53))
    };
    world.streams = [streams, &[from_node]].concat();
    let mut is_raised = false;
    for _ in 0..ms / 2_000 {
        world.advance_ms(2_000);
        let sources = world.healer.refresh_foreign_sources(&world.node, world.now);
        is_raised |= sources
            .iter()
            .any(|source| source.is_fault || source.lacks_answers);
    }
    is_raised
}

#[test]
fn unconfirmed_address_has_an_incident_while_two_peers_owe_answers() {
    for_each_unconfirmed(|world| {
        let streams = [healthy(Peer::Udp(53)), healthy(Peer::Tcp(443))];
        assert!(!raises_incident(world, &streams, 10_000));
        world.misdirected.insert(EGRESS_IP);
        assert!(!raises_incident(world, &streams[..1], 4_000));
        assert!(raises_incident(world, &streams, 10_000));
        assert!(world.misdirected.remove(&EGRESS_IP));
        assert!(!raises_incident(world, &streams, 10_000));
    });
}

#[test]
fn unconfirmed_address_has_an_incident_if_all_its_traffic_stops_at_once() {
    let streams = [healthy(Peer::Udp(53)), healthy(Peer::Tcp(443))];
    for count in [1, 2] {
        for_each_unconfirmed(|world| {
            assert!(!raises_incident(world, &streams[..count], 10_000));
            world.misdirected.insert(EGRESS_IP);
            assert!(raises_incident(world, &streams[..count], 16_000));
        });
    }
}

#[test]
fn syslog_and_a_dead_server_raise_no_incident_for_an_unconfirmed_address() {
    for port in [Peer::Tcp(443), Peer::Udp(53)] {
        for_each_unconfirmed(|world| {
            for streams in [
                &[SYSLOG][..],
                &[SYSLOG, silent(Peer::Udp(515))],
                &[SYSLOG, silent(port)],
                &[SYSLOG, healthy(port)],
                &[SYSLOG],
                &[SYSLOG, silent(port)],
            ] {
                assert!(!raises_incident(world, streams, 120_000));
            }
        });
    }
}

#[test]
fn dead_gateway_raises_no_incident_for_an_unconfirmed_address() {
    for_each_unconfirmed(|world| {
        let streams = [healthy(Peer::Udp(53)), healthy(Peer::Tcp(443))];
        assert!(!raises_incident(world, &streams, 10_000));
        world.is_uplink_down = true;
        assert!(!raises_incident(world, &streams[..1], 4_000));
        assert!(!raises_incident(world, &streams, 120_000));
        // The clients have backed off, so nothing comes back at first.
        world.is_uplink_down = false;
        assert!(!raises_incident(world, &[], 10_000));
        assert!(!raises_incident(world, &streams, 10_000));
    });
}

#[test]
fn syslog_from_a_vip_causes_one_lookup() {
    let mut world = new_world();
    world.assignment = Assignment::Unknown;
    send(&mut world, &[SYSLOG], 1_800_000);
    assert_eq!(world.lookups, 1);
}

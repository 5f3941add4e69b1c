//! Tests a network that sends single packets, seconds apart, to a host that has just moved.

use super::{hosts::Stream, *};

const LAST_MAC: Mac = mac(12);
/// The pause between the packets of the rare sender.
const PAUSE_MS: u64 = 5_000;
/// The frames with which the host reports its move to `NEW_MAC`.
const CLAIMS: [Event; 2] = [
    Event::Claim(NEW_MAC),
    Event::Stray(NEW_MAC, Stray::LearntBySource),
];

/// Returns a steered world without traffic, in which `claim` has just given all routers `NEW_MAC`.
/// The stream is the rare sender's.
fn world_after_move(claim: Event, has_static_bindings: bool) -> (World, Stream) {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
    if has_static_bindings {
        let binding = StaticBinding {
            node_mac: OLD_MAC,
            mac: OLD_MAC,
        };
        world.node.static_bindings.insert(HOST, binding);
    }
    world.advance_ms(15_000);
    let stream = world.streams.pop().unwrap();
    world.advance_ms(PAUSE_MS);

    world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
    world.receive(HOST, claim);
    let deadline = world.now.after(PAUSE_MS);
    while !world.all_rows_have(HOST, NEW_MAC) {
        assert!(world.now < deadline, "{claim:?}");
        world.step();
    }
    (world, stream)
}

impl World {
    /// Sends the first packet of a network without a row. Static bindings leave out the lookup.
    fn send_first_packet(&mut self, stream: Stream, mac: Mac) {
        if !self.node.static_bindings.contains_key(&stream.neighbour) {
            self.healer.on_first_lookup(stream.neighbour, self.now);
        }
        self.send_packet(stream, mac);
    }
}

/// Calls `check` with a world at each time after each kind of move, and with the name of that case.
fn for_each_move(check: impl Fn(World, Stream, &str)) {
    for has_static_bindings in [false, true] {
        for claim in CLAIMS {
            for delay_ms in (0..3_000).step_by(100) {
                let (mut world, stream) = world_after_move(claim, has_static_bindings);
                world.advance_ms(delay_ms);
                let case = format!("{delay_ms} ms after {claim:?}, static: {has_static_bindings}");
                check(world, stream, &case);
            }
        }
    }
}

#[test]
fn single_packet_heals_a_silent_move_right_after_another_move() {
    for_each_move(|mut world, stream, case| {
        world.hosts.insert(HOST, vec![Host::two_way(LAST_MAC)]);
        world.send_first_packet(stream, NEW_MAC);
        world.advance_ms(PAUSE_MS);
        assert!(world.all_rows_have(HOST, LAST_MAC), "{case}");
    });
}

#[test]
fn packet_and_its_quick_retry_heal_a_silent_move_right_after_another_move() {
    for_each_move(|mut world, stream, case| {
        world.hosts.insert(HOST, vec![Host::two_way(LAST_MAC)]);
        world.send_first_packet(stream, NEW_MAC);
        world.advance_ms(600);
        world.send_packet(stream, NEW_MAC);
        world.advance_ms(PAUSE_MS);
        assert!(world.all_rows_have(HOST, LAST_MAC), "{case}");
    });
}

#[test]
fn single_packet_right_after_a_move_gets_no_probe_if_it_is_answered() {
    for_each_move(|mut world, stream, case| {
        world.send_first_packet(stream, NEW_MAC);
        assert_eq!(world.frames_in(60_000), [], "{case}");
    });
}

#[test]
fn single_one_way_packet_right_after_a_move_gets_one_probe() {
    for_each_move(|mut world, stream, case| {
        world.hosts.insert(HOST, vec![Host::arp_only(NEW_MAC)]);
        world.send_first_packet(stream, NEW_MAC);
        let mut frames = world.frames_in(60_000);
        // The replaced MAC has its own probes, in case it was only away.
        frames.retain(|frame| *frame != Frame::Probe(HOST, OLD_MAC));
        assert_eq!(frames, [Frame::Probe(HOST, NEW_MAC)], "{case}");
    });
}

#[test]
fn check_that_found_a_mac_dead_does_not_mark_its_traffic_as_one_way() {
    for_each_move(|mut world, stream, case| {
        for _ in 0..2 {
            world.hosts.insert(HOST, vec![Host::two_way(LAST_MAC)]);
            world.send_first_packet(stream, NEW_MAC);
            world.advance_ms(PAUSE_MS);
            assert!(world.all_rows_have(HOST, LAST_MAC), "{case}");

            world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
            world.receive(HOST, Event::Claim(NEW_MAC));
            world.advance_ms(PAUSE_MS);
            world.send_packet(stream, NEW_MAC);
            world.advance_ms(PAUSE_MS);
        }
    });
}

#[test]
fn rare_sender_whose_packets_are_not_all_answered_gets_at_most_one_probe() {
    for_each_move(|mut world, stream, case| {
        world.sent_frames.clear();
        for is_peer_silent in [false, true].repeat(6) {
            world.advance_ms(PAUSE_MS);
            let stream = Stream {
                is_peer_silent,
                ..stream
            };
            world.send_packet(stream, NEW_MAC);
        }
        assert!(world.frames().len() <= 1, "{case}");
    });
}

#[test]
fn twenty_shared_rows_without_an_answer_are_resolved_by_the_second_packet() {
    let mut world = World::new(Mode::Steering);
    let hosts = 100..120;
    for host in hosts.clone() {
        world.add_neighbour(ip(host), Host::arp_only(mac(host)));
    }
    // Another network sends logs, so the checks are half a minute apart.
    world.advance_ms(10_000);
    for (stream, host) in world.streams.clone().into_iter().zip(hosts.clone()) {
        let successor = Host::two_way(mac(host + 100));
        world.hosts.insert(ip(host), vec![successor]);
        world.send_first_packet(stream, mac(host));
    }
    world.advance_ms(1_000);
    for host in hosts.clone() {
        assert!(world.unshared.contains(&ip(host)), "{host}");
        world.request_as_node(ip(host));
    }
    world.advance_ms(20);
    assert!(
        hosts
            .into_iter()
            .all(|host| world.all_rows_have(ip(host), mac(host + 100)))
    );
    assert_eq!(world.unshared, [].into());
}

#[test]
fn shared_rows_stay_shared_if_their_macs_answer_or_reply() {
    for new_host in [Host::two_way, Host::arp_only] {
        let mut world = World::new(Mode::Steering);
        for host in 100..103 {
            world.add_neighbour(ip(host), new_host(mac(host)));
            let stream = world.streams.pop().unwrap();
            world.send_first_packet(stream, mac(host));
        }
        world.advance_and_watch(5_000, |world| assert_eq!(world.unshared, [].into()));
    }
}

#[test]
fn first_packet_during_a_stall_does_not_give_other_networks_to_a_former_primary() {
    let (mut world, stream) = world_after_move(CLAIMS[0], false);
    world.streams.push(stream);
    world.advance_ms(PAUSE_MS);
    world.hosts.insert(HOST, vec![Host::two_way(OLD_MAC)]);
    world.advance_ms(1_000);
    world.send_first_packet(stream, NEW_MAC);
    world.advance_and_watch(20_000, |world| {
        assert!(world.unshared.is_empty() && world.all_rows_have(HOST, NEW_MAC));
    });
}

#[test]
fn slow_host_gets_its_shared_row_back_from_a_proxy() {
    let host = Host::arp_only(OLD_MAC).with_delay(1_000);
    let mut world = World::with_neighbour(Mode::Steering, HOST, host);
    world
        .hosts
        .insert(HOST, vec![host, Host::arp_only(PROXY_MAC)]);
    let stream = world.streams[0];
    world.send_first_packet(stream, OLD_MAC);
    world.advance_ms(900);
    assert!(world.unshared.contains(&HOST));
    world.request_as_node(HOST);
    world.advance_ms(1_100);
    world.advance_and_watch(20_000, |world| assert!(world.all_rows_have(HOST, OLD_MAC)));
}

#[test]
fn host_that_ignores_unicast_keeps_its_shared_row_against_a_proxy() {
    let host = Host::arp_only(OLD_MAC).ignoring_unicast();
    let mut world = World::with_neighbour(Mode::Steering, HOST, host);
    let proxy = Host::arp_only(PROXY_MAC).with_delay(300);
    world.hosts.insert(HOST, vec![host, proxy]);
    let stream = world.streams[0];
    world.send_first_packet(stream, OLD_MAC);
    world.advance_ms(900);
    assert!(world.unshared.contains(&HOST));
    world.request_as_node(HOST);
    world.advance_ms(500);
    world.advance_and_watch(20_000, |world| assert!(world.all_rows_have(HOST, OLD_MAC)));
}

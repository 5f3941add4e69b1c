//! Tests that a next hop gets periodic probes only if the uplink gives no evidence.

use super::*;

fn requests_to_all(frames: &[Frame]) -> usize {
    frames
        .iter()
        .filter(|frame| matches!(frame, Frame::Request(_)))
        .count()
}

/// A steered world whose uplink gives no evidence.
fn offloaded(gateway: Host) -> World {
    let mut world = World::with_neighbour(Mode::Steering, GATEWAY, gateway);
    world.node.has_evidence = false;
    world
}

#[test]
fn next_hop_gets_no_probe_if_it_answers_and_two_a_minute_with_a_virtual_mac() {
    for (host, probes) in [(Host::two_way(OLD_MAC), 0), (Host::arp_only(OLD_MAC), 20)] {
        for mode in MODES {
            let mut world = World::with_neighbour(mode, GATEWAY, host);
            let expected = vec![Frame::Probe(GATEWAY, OLD_MAC); probes];
            assert_eq!(world.frames_in(595_000), expected);
        }
    }
}

#[test]
fn next_hop_without_evidence_gets_six_probes_a_minute() {
    let mut world = offloaded(Host::two_way(OLD_MAC));
    let frames = world.frames_in(600_000);
    assert!((57..=63).contains(&frames.len()), "{}", frames.len());
    assert_eq!(requests_to_all(&frames), 0);
}

#[test]
fn idle_next_hop_is_not_probed() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, GATEWAY, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.streams.clear();
        world.advance_ms(INTERVAL_MS);
        assert_eq!(world.frames_in(120_000), []);
    }
}

/// Hundreds of nodes share a gateway that limits its rate of ARP.
#[test]
fn reply_to_another_request_replaces_our_probe() {
    let mut world = offloaded(Host::two_way(OLD_MAC));
    for _ in 0..20 {
        assert_eq!(world.frames_in(8_000), []);
        world.receive(GATEWAY, Event::Reply(OLD_MAC));
    }
}

#[test]
fn announcements_do_not_replace_probes() {
    let mut world = offloaded(Host::two_way(OLD_MAC));
    for _ in 0..12 {
        world.advance_ms(5_000);
        world.receive(GATEWAY, Event::Claim(OLD_MAC));
    }
    assert!(world.sent_frames.len() >= 5, "{:?}", world.sent_frames);
}

#[test]
fn gateway_that_ignores_unicast_gets_a_request_to_all_hosts_at_most_once_a_minute() {
    let gateway = Host::arp_only(OLD_MAC).ignoring_unicast();
    let with_evidence = MODES.map(|mode| World::with_neighbour(mode, GATEWAY, gateway));
    for mut world in with_evidence.into_iter().chain([offloaded(gateway)]) {
        let proxy = Host::arp_only(PROXY_MAC).with_delay(300);
        world.hosts.get_mut(&GATEWAY).unwrap().push(proxy);
        world.advance_ms(30_000);
        let requests = requests_to_all(&world.frames_in(600_000));
        assert!((1..=10).contains(&requests), "{requests}");
        assert_eq!(world.repairs, []);
    }
}

#[test]
fn short_outage_does_not_slow_down_later_probes() {
    for outage_ms in (1_000..6_000).step_by(250) {
        let mut world = World::with_neighbour(Mode::Steering, GATEWAY, Host::two_way(OLD_MAC));
        world.node.has_evidence = false;
        world.set_healing(Some(2_000));
        world.advance_ms(5_000);
        world.is_uplink_down = true;
        world.advance_ms(outage_ms);
        world.is_uplink_down = false;
        world.advance_ms(2_000);
        world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(4_500);
        assert!(world.all_rows_have(GATEWAY, NEW_MAC), "{outage_ms}");
    }
}

#[test]
fn reply_to_host_takes_effect_at_once_after_uplink_outage() {
    for outage_ms in (4_000..12_000).step_by(130) {
        let mut world = World::with_neighbour(Mode::Steering, GATEWAY, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.is_uplink_down = true;
        world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(outage_ms);
        world.is_uplink_down = false;
        world.receive(GATEWAY, Event::Reply(NEW_MAC));
        assert!(world.all_rows_have(GATEWAY, NEW_MAC), "{outage_ms}");
    }
}

#[test]
fn stale_next_hop_heals_beside_healthy_one() {
    for mode in MODES {
        let second = ip(2);
        let mut world = World::with_neighbour(mode, GATEWAY, Host::two_way(mac(1)));
        world.node.next_hops.insert(second);
        world.add_neighbour(second, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(second, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(2_500);
        assert!(world.all_rows_have(second, NEW_MAC));
    }
}

#[test]
fn gateway_is_probed_in_time_among_hundreds_of_next_hops() {
    let mut world = offloaded(Host::two_way(OLD_MAC));
    for number in 100..400 {
        world.node.next_hops.insert(ip(number));
        world.add_neighbour(ip(number), Host::two_way(mac(number)));
    }
    world.advance_ms(25_000);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(15_000);
    assert!(world.all_rows_have(GATEWAY, NEW_MAC));
}

#[test]
fn routers_that_missed_an_announcement_heal_although_old_gateway_still_sends() {
    let mut world = World::with_routers(Mode::FanOut, 40);
    world.add_neighbour(GATEWAY, Host::two_way(OLD_MAC));
    world.inbound.push((ALL_OFF_LINK, OLD_MAC));
    world.advance_ms(15_000);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
    world.receive(GATEWAY, Event::Claim(NEW_MAC));
    assert!(!world.all_rows_have(GATEWAY, NEW_MAC));
    world.advance_ms(15_000);
    assert!(world.all_rows_have(GATEWAY, NEW_MAC));
}

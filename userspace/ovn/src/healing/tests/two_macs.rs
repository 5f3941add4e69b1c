//! Tests which MAC the routers and the host get if two MACs reply, in cases that the search lacks.

use super::*;

/// A world in which the host and a pod have used `ip` for a while.
fn healthy(mode: Mode, routers: usize, ip: IpAddr, host: Host) -> World {
    let mut world = World::with_routers(mode, routers);
    world.add_neighbour(ip, host);
    world.add_host_traffic();
    world.advance_ms(15_000);
    world
}

impl World {
    fn all_have(&self, ip: IpAddr, mac: Mac) -> bool {
        self.all_rows_have(ip, mac) && self.node.host_mac(ip) == Some(mac)
    }

    /// Sets the old and the new machine, and lets the new one announce `ip`.
    fn announce_new_mac(&mut self, ip: IpAddr, old: fn(Mac) -> Host, new: fn(Mac) -> Host) {
        self.hosts
            .insert(ip, vec![old(OLD_MAC).with_delay(20), new(NEW_MAC)]);
        self.receive(ip, Event::Claim(NEW_MAC));
    }
}

#[test]
fn routers_beyond_the_meter_follow_an_announcement_and_the_host_keeps_it() {
    // The second new holder does not serve yet.
    for (ip, new) in [GATEWAY, HOST]
        .into_iter()
        .flat_map(|ip| [Host::two_way, Host::arp_only].map(|new| (ip, new)))
    {
        let mut world = healthy(Mode::FanOut, 31, ip, Host::two_way(OLD_MAC));
        world.announce_new_mac(ip, Host::arp_only, new);
        assert!(!world.all_rows_have(ip, NEW_MAC));
        world.advance_and_watch(2_500, |world| {
            assert_eq!(world.node.host_mac(ip), Some(NEW_MAC))
        });
        world.advance_and_watch(120_000, |world| assert!(world.all_have(ip, NEW_MAC)));
    }
}

#[test]
fn gateway_gets_its_address_back_ten_seconds_after_a_false_announcement() {
    for mode in MODES {
        let mut world = healthy(mode, 4, GATEWAY, Host::two_way(OLD_MAC));
        for _ in 0..3 {
            world.announce_new_mac(GATEWAY, Host::two_way, Host::arp_only);
            world.advance_ms(12_000);
            world.advance_and_watch(60_000, |world| assert!(world.all_have(GATEWAY, OLD_MAC)));
        }
        assert_eq!(world.repairs.len(), 3);
        for repair in &world.repairs {
            assert!((10_000..12_500).contains(&repair.duration_ms), "{repair}");
        }
    }
}

#[test]
fn previous_gateway_is_tried_only_once_while_the_new_one_starts() {
    for mode in MODES {
        let mut world = healthy(mode, 4, GATEWAY, Host::two_way(OLD_MAC));
        world.announce_new_mac(GATEWAY, Host::arp_only, Host::arp_only);
        assert!(
            world
                .frames_in(14_000)
                .contains(&Frame::Probe(GATEWAY, OLD_MAC))
        );
        world.advance_and_watch(700_000, |world| assert!(world.all_have(GATEWAY, NEW_MAC)));
        assert_eq!(world.repairs, []);
    }
}

#[test]
fn previous_gateway_that_delivers_the_answers_is_not_tried() {
    for mode in MODES {
        let mut world = healthy(mode, 4, GATEWAY, Host::two_way(OLD_MAC));
        world.inbound.push((ALL_OFF_LINK, OLD_MAC));
        world.announce_new_mac(GATEWAY, Host::arp_only, Host::arp_only);
        world.advance_and_watch(120_000, |world| assert!(world.all_have(GATEWAY, NEW_MAC)));
    }
}

/// The former primary of a database may still accept writes.
#[test]
fn announcement_of_a_vip_is_not_overruled() {
    for mode in MODES {
        let mut world = healthy(mode, 4, HOST, Host::two_way(OLD_MAC));
        world.announce_new_mac(HOST, Host::two_way, Host::arp_only);
        world.advance_and_watch(700_000, |world| assert!(world.all_have(HOST, NEW_MAC)));
    }
}

#[test]
fn announced_mac_that_does_not_reply_is_passed_over() {
    let mut world = healthy(Mode::FanOut, 4, HOST, Host::arp_only(OLD_MAC));
    world.announce_to_most_routers(HOST, NEW_MAC);
    world.advance_ms(4_000);
    assert!(world.all_have(HOST, OLD_MAC));
}

#[test]
fn serving_mac_that_ignores_unicast_is_found_by_a_request_to_all() {
    for mode in MODES {
        let mut world = healthy(mode, 4, HOST, Host::two_way(OLD_MAC));
        let new = Host::two_way(NEW_MAC).ignoring_unicast().with_delay(20);
        world.hosts.insert(HOST, vec![Host::arp_only(OLD_MAC), new]);
        world.receive(HOST, Event::Stray(NEW_MAC, Stray::LearntBySource));
        world.advance_ms(4_000);
        assert!(world.all_have(HOST, NEW_MAC));
    }
}

#[test]
fn probe_after_a_stray_frame_leaves_the_host_its_mac_while_healing_is_off() {
    let ip = "fd00::9".parse().unwrap();
    let mut world = healthy(Mode::Steering, 4, ip, Host::two_way(OLD_MAC));
    world.set_healing(None);
    world.receive(ip, Event::Stray(NEW_MAC, Stray::LearntBySource));
    for ms in [200, 160_000] {
        assert_eq!(world.frames_in(ms), [Frame::Probe(ip, OLD_MAC)]);
        assert_eq!(world.node.host_mac(ip), Some(NEW_MAC));
    }
}

#[test]
fn virtual_mac_returns_after_minutes_only_from_a_proxy_that_is_a_next_hop() {
    for (mode, gateway_mac, expected) in MODES
        .into_iter()
        .flat_map(|mode| [(mode, PROXY_MAC, OLD_MAC), (mode, mac(1), PROXY_MAC)])
    {
        let mut world = healthy(mode, 4, HOST, Host::arp_only(OLD_MAC));
        world.add_neighbour(GATEWAY, Host::two_way(gateway_mac));
        world.hosts.insert(HOST, vec![Host::arp_only(PROXY_MAC)]);
        world.advance_ms(200_000);
        world
            .hosts
            .insert(HOST, [OLD_MAC, PROXY_MAC].map(Host::arp_only).into());
        world.advance_ms(31_000);
        assert!(world.all_have(HOST, expected));
    }
}

#[test]
fn late_replies_of_a_proxy_do_not_slow_down_later_repairs() {
    let mut world = World::with_neighbour(Mode::FanOut, GATEWAY, Host::arp_only(OLD_MAC));
    for owner in (100..105).map(mac) {
        let proxy = Host::arp_only(PROXY_MAC).with_delay(300);
        world
            .hosts
            .insert(GATEWAY, vec![Host::arp_only(owner), proxy]);
        world.advance_ms(15_000);
        assert!(world.all_rows_have(GATEWAY, owner));
    }
}

#[test]
fn new_holder_is_tried_if_a_reply_has_overwritten_its_request() {
    let ip = "fd00::9".parse().unwrap();
    let mut world = healthy(Mode::FanOut, 4, ip, Host::two_way(OLD_MAC));
    world
        .hosts
        .insert(ip, vec![Host::arp_only(OLD_MAC), Host::two_way(NEW_MAC)]);
    while world.replies.is_empty() {
        world.step();
    }
    world.receive(ip, Event::Stray(NEW_MAC, Stray::LearntBySource));
    world.advance_ms(3_500);
    assert!(world.all_have(ip, NEW_MAC));
}

/// If both MACs reply to OVN's broadcast, Linux can keep the first reply and OVN the last.
#[test]
fn host_on_a_silent_mac_gets_the_one_that_answers_the_pods() {
    for (mode, ip) in MODES
        .into_iter()
        .flat_map(|mode| [(mode, HOST), (mode, GATEWAY)])
    {
        let mut world = healthy(mode, 4, ip, Host::two_way(NEW_MAC));
        world.receive(ip, Event::Reply(OLD_MAC));
        world.receive(ip, Event::Reply(NEW_MAC));
        assert_eq!(world.node.host_mac(ip), Some(OLD_MAC));
        assert_eq!(world.frames_in(3_600), []);
        assert!(world.all_have(ip, NEW_MAC));
    }
}

#[test]
fn proxy_that_replies_to_a_follower_does_not_keep_the_host() {
    let mut world = healthy(Mode::Steering, 4, HOST, Host::arp_only(OLD_MAC));
    world.healer.expect_replies(HOST, world.now);
    world.receive(HOST, Event::Reply(PROXY_MAC));
    world.advance_ms(200);
    assert!(world.all_have(HOST, OLD_MAC));
}

#[test]
fn announced_mac_that_starts_slowly_keeps_the_host_while_the_former_holder_drains() {
    for ip in [GATEWAY, HOST] {
        let mut world = healthy(Mode::FanOut, 31, ip, Host::two_way(OLD_MAC));
        world.announce_new_mac(ip, Host::two_way, Host::arp_only);
        world.advance_and_watch(9_000, |world| {
            assert_eq!(world.node.host_mac(ip), Some(NEW_MAC))
        });
    }
}

#[test]
fn overruled_mac_gets_the_address_once_the_former_holder_stops() {
    // The second new holder answers from another MAC.
    for (mode, new) in MODES
        .into_iter()
        .flat_map(|mode| [Host::two_way, Host::arp_only].map(|new| (mode, new)))
    {
        let mut world = healthy(mode, 4, HOST, Host::two_way(OLD_MAC));
        world
            .hosts
            .insert(HOST, vec![Host::two_way(OLD_MAC), Host::arp_only(NEW_MAC)]);
        world.receive(HOST, Event::Stray(NEW_MAC, Stray::LearntBySource));
        world.advance_ms(15_000);
        assert!(world.all_have(HOST, OLD_MAC));
        world
            .hosts
            .insert(HOST, vec![Host::arp_only(OLD_MAC), new(NEW_MAC)]);
        world.advance_ms(6_000);
        world.advance_and_watch(60_000, |world| assert!(world.all_have(HOST, NEW_MAC)));
    }
}

#[test]
fn former_holder_does_not_keep_an_address_that_the_host_has_resolved_again() {
    let cases = [
        (Host::arp_only(OLD_MAC), 25_000),
        (Host::two_way(OLD_MAC), 60_000),
    ];
    for (mode, (old, away_ms)) in MODES
        .into_iter()
        .flat_map(|mode| cases.map(|case| (mode, case)))
    {
        let mut world = healthy(mode, 4, HOST, old);
        world.hosts.insert(HOST, vec![Host::arp_only(NEW_MAC)]);
        for _ in 0..away_ms / 5_000 {
            world.advance_ms(5_000);
            if world.all_have(HOST, NEW_MAC) {
                world.receive(HOST, Event::Reply(NEW_MAC));
            }
        }
        world
            .hosts
            .insert(HOST, [OLD_MAC, NEW_MAC].map(Host::arp_only).into());
        world.advance_ms(3_500);
        world.advance_and_watch(60_000, |world| assert!(world.all_have(HOST, NEW_MAC)));
    }
}

#[test]
fn hosts_own_probe_decides_between_virtual_macs() {
    let mut world = healthy(Mode::FanOut, 4, HOST, Host::arp_only(OLD_MAC));
    world.receive(HOST, Event::Stray(NEW_MAC, Stray::LearntBySource));
    assert_eq!(world.frames_in(6_000), []);
}

#[test]
fn former_holder_only_gets_a_trial_against_a_successor_that_answers_from_another_mac() {
    for mode in MODES {
        let mut world = healthy(mode, 4, HOST, Host::two_way(OLD_MAC));
        world.hosts.insert(HOST, vec![Host::arp_only(NEW_MAC)]);
        world.advance_ms(60_000);
        world
            .hosts
            .insert(HOST, [OLD_MAC, NEW_MAC].map(Host::arp_only).into());
        world.advance_ms(3_500);
        world.advance_and_watch(60_000, |world| assert!(world.all_have(HOST, NEW_MAC)));
    }
}

#[test]
fn former_holder_gains_nothing_by_its_reply_to_the_probe_of_a_follower() {
    for repliers in [[OLD_MAC, NEW_MAC], [NEW_MAC, OLD_MAC]] {
        let mut world = healthy(Mode::Steering, 4, HOST, Host::arp_only(NEW_MAC));
        world
            .hosts
            .insert(HOST, repliers.map(Host::arp_only).into());
        world
            .healer
            .on_follower_probe((HOST, NEW_MAC), &world.node, world.now);
        for mac in repliers {
            world.receive(HOST, Event::Reply(mac));
        }
        world.advance_ms(500);
        world.advance_and_watch(60_000, |world| assert!(world.all_have(HOST, NEW_MAC)));
    }
}

#[test]
fn probe_of_a_follower_can_replace_a_mac_that_has_stopped_answering() {
    let mut world = healthy(Mode::Steering, 4, HOST, Host::two_way(OLD_MAC));
    world
        .hosts
        .insert(HOST, vec![Host::arp_only(OLD_MAC), Host::two_way(NEW_MAC)]);
    world.advance_ms(50_000);
    world
        .healer
        .on_follower_probe((HOST, OLD_MAC), &world.node, world.now);
    for mac in [OLD_MAC, NEW_MAC] {
        world.receive(HOST, Event::Reply(mac));
    }
    world.advance_ms(5_000);
    assert!(world.all_have(HOST, NEW_MAC));
}

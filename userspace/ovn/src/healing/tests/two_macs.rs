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

    /// Sends a follower's request to all hosts, which exists only because of steering.
    fn request_as_follower(&mut self, ip: IpAddr) {
        self.healer.expect_replies(ip, self.now);
        self.request(ip, Mac::BROADCAST);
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
        world.advance_and_watch(700_000, |world| {
            assert!(world.all_have(ip, NEW_MAC));
        });
    }
}

#[test]
fn rows_from_a_repair_follow_a_request_for_the_node_at_once_even_if_idle() {
    let third_mac = mac(103);
    // Right after the repair, a probe would wait for healing's share of OVN's meter.
    for pause_ms in [500, 3_000, 200_000] {
        let mut world = World::with_neighbour(Mode::FanOut, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(15_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        let deadline = world.now.after(3_000);
        while !world.all_rows_have(HOST, NEW_MAC) {
            assert!(world.now < deadline, "the move should heal");
            world.step();
        }
        world.streams.clear();
        world.advance_ms(pause_ms);

        world.hosts.insert(HOST, vec![Host::two_way(third_mac)]);
        world.receive(HOST, Event::Stray(third_mac, Stray::UnicastNs));
        world.advance_ms(130);
        assert!(world.all_rows_have(HOST, third_mac), "after {pause_ms} ms");
    }
}

#[test]
fn announced_mac_that_does_not_reply_is_passed_over() {
    let mut world = healthy(Mode::FanOut, 4, HOST, Host::arp_only(OLD_MAC));
    world.announce_past(&[3], HOST, NEW_MAC);
    world.advance_ms(36_000);
    assert!(world.all_have(HOST, OLD_MAC));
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

/// Gives the address of a host with a virtual MAC to `first`, and returns 3 s after the agent has asked
/// all hosts for the last time. Only `repliers` get that request.
fn asked_again_after_a_move(mode: Mode, first: Host, repliers: Vec<Host>) -> World {
    let [mut rehearsal, mut world] = [(); 2].map(|()| {
        let mut world = World::with_routers(mode, 4);
        world.add_neighbour(HOST, Host::arp_only(OLD_MAC));
        world.advance_ms(12_000);
        world.hosts.insert(HOST, vec![first]);
        world
    });
    rehearsal.advance_ms(120_000);
    let mut frames = rehearsal.sent_frames.iter();
    let (asked_at, _) = frames.rfind(|it| it.1 == Frame::Request(HOST)).unwrap();

    world.advance_ms(asked_at.since(world.now) - 100);
    assert!(world.all_rows_have(HOST, first.mac), "{mode:?}");
    world.hosts.insert(HOST, repliers);
    world.advance_ms(3_000);
    world
}

#[test]
fn new_holder_that_misses_the_second_request_gets_its_rows_back_from_a_proxy() {
    for mode in MODES {
        let [holder, proxy] = [NEW_MAC, PROXY_MAC].map(Host::arp_only);
        let mut world = asked_again_after_a_move(mode, holder, vec![proxy]);
        assert!(world.all_rows_have(HOST, PROXY_MAC), "{mode:?}");
        world.hosts.insert(HOST, vec![proxy, holder]);
        world.advance_ms(3_000);
        assert!(world.all_rows_have(HOST, NEW_MAC), "{mode:?}");
    }
}

#[test]
fn proxy_that_replies_late_to_the_second_request_does_not_get_its_rows_back() {
    for mode in MODES {
        let holder = Host::arp_only(NEW_MAC);
        let proxy = Host::arp_only(PROXY_MAC).with_delay(800);
        let mut world = asked_again_after_a_move(mode, proxy, vec![holder, proxy]);
        world.advance_ms(60_000);
        assert!(world.all_rows_have(HOST, NEW_MAC), "{mode:?}");
    }
}

#[test]
fn late_replies_of_a_proxy_do_not_stop_later_repairs() {
    let mut world = World::with_neighbour(Mode::FanOut, GATEWAY, Host::two_way(OLD_MAC));
    for owner in (100..105).map(mac) {
        let proxy = Host::arp_only(PROXY_MAC).with_delay(300);
        world
            .hosts
            .insert(GATEWAY, vec![Host::two_way(owner), proxy]);
        world.advance_ms(40_000);
        assert!(world.all_rows_have(GATEWAY, owner));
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

/// The host learns the sender's MAC, so a check asks that MAC for half a minute.
#[test]
fn routers_keep_the_holder_although_a_host_that_never_replies_repeats_its_solicitation() {
    for pause_ms in (500..70_000).step_by(1_500) {
        let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(15_000);
        for _ in 0..4 {
            world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
            world.advance_ms(300);
            world.advance_and_watch(pause_ms, |world| {
                assert!(world.all_rows_have(HOST, OLD_MAC), "every {pause_ms} ms");
            });
        }
    }
}

/// A world in which a check asks a MAC that has sent a unicast NS, and never replies.
fn checking_stray_sender() -> World {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
    world.advance_ms(15_000);
    world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
    assert!(
        world
            .frames_in(5_000)
            .contains(&Frame::Probe(HOST, NEW_MAC))
    );
    world
}

#[test]
fn late_write_of_a_stray_frame_is_undone_during_the_check_but_another_mac_is_not() {
    for (written, expected) in [(NEW_MAC, OLD_MAC), (mac(103), mac(103))] {
        let mut world = checking_stray_sender();
        assert!(world.learn(world.node.group.source.ofport, HOST, written));
        let write = Event::SourceRow(Some(written));
        world.healer.on_event(HOST, write, &world.node, world.now);
        world.advance_ms(100);
        assert!(world.all_rows_have(HOST, expected));
    }
}

#[test]
fn routers_follow_a_multicast_ns_that_ovn_learns_from_during_the_check() {
    for sender in [NEW_MAC, mac(103)] {
        let mut world = checking_stray_sender();
        world.hosts.insert(HOST, vec![Host::two_way(sender)]);
        assert!(world.learn(world.node.group.source.ofport, HOST, sender));
        for event in [Event::Solicitation(sender), Event::SourceRow(Some(sender))] {
            world.healer.on_event(HOST, event, &world.node, world.now);
        }
        world.advance_ms(20);
        assert!(world.all_rows_have(HOST, sender));
    }
}

#[test]
fn holder_that_is_briefly_away_keeps_its_rows_against_a_sender_that_ignores_the_check() {
    let mut world = checking_stray_sender();
    world.hosts.insert(HOST, Vec::new());
    world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
    world.advance_and_watch(1_000, |world| assert!(world.all_rows_have(HOST, OLD_MAC)));
}

#[test]
fn row_waits_for_no_reply_if_a_solicitation_explains_its_mac() {
    let mut world = healthy(Mode::Steering, 4, HOST, Host::arp_only(OLD_MAC));
    let may_lack_reply = |world: &World, mac| {
        let table = world.healer.table();
        table.may_lack_stray_reply(HOST, mac, world.now)
    };
    assert!(!may_lack_reply(&world, NEW_MAC));

    world.healer.expect_replies(HOST, world.now);
    let frame = Event::Solicitation(NEW_MAC);
    world.healer.on_event(HOST, frame, &world.node, world.now);
    assert!(!may_lack_reply(&world, NEW_MAC));
    assert!(may_lack_reply(&world, PROXY_MAC));

    world.healer.expect_replies(HOST, world.now);
    assert!(may_lack_reply(&world, NEW_MAC));
}

#[test]
fn first_of_two_proxies_that_reply_to_a_follower_does_not_keep_the_host() {
    let holder = Host::arp_only(OLD_MAC).with_delay(20);
    let mut world = healthy(Mode::Steering, 4, HOST, holder);
    let [first, second] = [PROXY_MAC, mac(12)].map(Host::arp_only);
    world.hosts.insert(HOST, vec![first, second, holder]);
    world.request_as_follower(HOST);
    world.advance_ms(500);
    world.advance_and_watch(60_000, |world| assert!(world.all_have(HOST, OLD_MAC)));
}

#[test]
fn host_gets_its_mac_back_although_the_view_shows_a_stray_reply_late() {
    let holder = Host::arp_only(OLD_MAC).with_delay(30);
    let mut world = healthy(Mode::Steering, 4, HOST, holder);
    let reply = Event::Reply(PROXY_MAC);
    world.healer.expect_replies(HOST, world.now);
    world.healer.on_event(HOST, reply, &world.node, world.now);
    assert_eq!(world.frames_in(10), [Frame::Probe(HOST, OLD_MAC)]);
    world.node.deliver_to_host(HOST, reply, world.now);
    world.advance_ms(300);
    world.advance_and_watch(60_000, |world| assert!(world.all_have(HOST, OLD_MAC)));
}

#[test]
fn host_gets_its_mac_back_after_a_repeated_stray_reply() {
    for pause_ms in (0..4_000).step_by(50) {
        let mut world = healthy(Mode::Steering, 4, HOST, Host::arp_only(OLD_MAC));
        world
            .hosts
            .insert(HOST, [OLD_MAC, PROXY_MAC].map(Host::arp_only).into());
        for ms in [pause_ms, 500] {
            world.healer.expect_replies(HOST, world.now);
            world.receive(HOST, Event::Reply(PROXY_MAC));
            world.receive(HOST, Event::Reply(OLD_MAC));
            world.advance_ms(ms);
        }
        world.advance_and_watch(60_000, |world| {
            assert!(world.all_have(HOST, OLD_MAC), "after {pause_ms} ms");
        });
    }
}

#[test]
fn former_holder_does_not_keep_an_address_that_the_host_has_resolved_again() {
    for mode in MODES {
        let mut world = healthy(mode, 4, HOST, Host::arp_only(OLD_MAC));
        world.hosts.insert(HOST, vec![Host::arp_only(NEW_MAC)]);
        for _ in 0..9 {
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

/// The reply is in the host's entry for a moment, and a check can start at any time.
#[test]
fn former_holder_gains_nothing_by_its_reply_to_the_probe_of_a_follower() {
    for repliers in [[OLD_MAC, NEW_MAC], [NEW_MAC, OLD_MAC]] {
        let mut before = healthy(Mode::Steering, 4, HOST, Host::arp_only(NEW_MAC));
        before
            .hosts
            .insert(HOST, repliers.map(Host::arp_only).into());
        for _ in 0..1_100 {
            before.advance_ms(30);
            let mut world = before.clone();
            world.healer.expect_replies(HOST, world.now);
            for mac in repliers {
                world.receive(HOST, Event::Reply(mac));
            }
            world.advance_ms(500);
            world.advance_and_watch(60_000, |world| {
                assert!(world.all_have(HOST, NEW_MAC), "at {:?}", before.now);
            });
        }
    }
}

#[test]
fn former_holder_gains_nothing_by_a_request_from_before_it_failed() {
    for ip in [HOST, GATEWAY] {
        let mut world = healthy(Mode::Steering, 4, ip, Host::arp_only(OLD_MAC));
        world.receive(ip, Event::Stray(OLD_MAC, Stray::LearntBySource));
        let successor = Host::arp_only(NEW_MAC).with_delay(20);
        world.hosts.insert(ip, vec![successor]);
        world.advance_ms(65_000);
        world
            .hosts
            .insert(ip, vec![Host::arp_only(OLD_MAC), successor]);
        world.request_as_follower(ip);
        world.advance_ms(500);
        world.advance_and_watch(60_000, |world| assert!(world.all_have(ip, NEW_MAC), "{ip}"));
    }
}

/// The former primary of a database may still accept writes, and a new gateway may start slowly.
#[test]
fn announced_mac_keeps_the_address_while_it_replies_and_is_no_repair() {
    for (mode, ip) in modes_and_addresses() {
        let mut world = healthy(mode, 31, ip, Host::two_way(OLD_MAC));
        world.announce_new_mac(ip, Host::two_way, Host::arp_only);
        world.advance_ms(4_000);
        world.advance_and_watch(700_000, |world| {
            assert!(world.all_have(ip, NEW_MAC));
        });
        assert_eq!(world.repairs, []);
    }
}

#[test]
fn host_that_ignores_announcements_does_not_take_the_routers_back() {
    let mut world = healthy(Mode::FanOut, 4, HOST, Host::arp_only(OLD_MAC));
    let entry = world.node.host_entries[&HOST];
    world.announce_new_mac(HOST, Host::arp_only, Host::arp_only);
    world.node.host_entries.insert(HOST, entry);
    world.advance_ms(4_000);
    world.advance_and_watch(60_000, |world| assert!(world.all_rows_have(HOST, NEW_MAC)));
}

/// Returns each mode with a neighbour and with a next hop.
fn modes_and_addresses() -> impl Iterator<Item = (Mode, IpAddr)> {
    MODES
        .into_iter()
        .flat_map(|mode| [(mode, HOST), (mode, GATEWAY)])
}

#[test]
fn stalled_primary_keeps_its_address_against_a_former_one_that_only_rows_have_shown() {
    for (mode, ip) in modes_and_addresses() {
        let mut world = healthy(mode, 4, ip, Host::two_way(OLD_MAC));
        world.announce_new_mac(ip, Host::two_way, Host::two_way);
        world.advance_ms(900_000);
        world.hosts.insert(ip, vec![Host::two_way(OLD_MAC)]);
        assert_eq!(world.frames_in(32_000), []);
        world.advance_ms(4_000);
        assert!(world.all_rows_have(ip, OLD_MAC));
    }
}

/// The path's last packet before the pause had no answer, so its silence looks minutes old.
#[test]
fn primary_that_stalls_after_a_pause_in_the_traffic_keeps_its_address() {
    for (mode, ip) in modes_and_addresses() {
        let mut world = healthy(mode, 4, ip, Host::two_way(OLD_MAC));
        world.host_streams.clear();
        world.announce_new_mac(ip, Host::two_way, Host::arp_only);
        world.advance_ms(PACKET_INTERVAL_MS);
        let streams = std::mem::take(&mut world.streams);
        world.advance_ms(120_000);
        world.hosts.insert(ip, vec![Host::two_way(OLD_MAC)]);
        world.streams = streams;
        world.advance_and_watch(7_000, |world| assert!(world.all_have(ip, NEW_MAC)));
    }
}

#[test]
fn silent_mac_that_replies_gets_one_probe_if_another_is_known() {
    for (mode, ip) in modes_and_addresses() {
        let mut world = healthy(mode, 4, ip, Host::two_way(OLD_MAC));
        world.announce_new_mac(ip, Host::two_way, Host::arp_only);
        assert_eq!(world.frames_in(500_000), [Frame::Probe(ip, NEW_MAC)]);
    }
}

#[test]
fn mac_that_was_found_dead_slows_no_repair_an_hour_later() {
    for (mode, ip) in modes_and_addresses() {
        let mut world = healthy(mode, 4, ip, Host::two_way(OLD_MAC));
        // Nothing shows that the first MAC is dead, until it misses a request to all hosts.
        world.hosts.insert(ip, vec![Host::two_way(NEW_MAC)]);
        world.receive(ip, Event::Claim(NEW_MAC));
        for (owner, limit_ms) in [(mac(100), 36_000), (mac(101), 2_500)] {
            let streams = std::mem::take(&mut world.streams);
            world.host_streams.clear();
            world.advance_ms(3_600_000);
            world.streams = streams;
            world.advance_ms(5_000);
            world.hosts.insert(ip, vec![Host::two_way(owner)]);
            world.advance_ms(limit_ms);
            assert!(world.all_rows_have(ip, owner), "{mode:?} {ip} {owner}");
        }
    }
}

/// Linux does not notice so short an absence.
#[test]
fn holder_that_is_away_for_seconds_gets_its_rows_back_from_a_former_primary() {
    for mode in MODES {
        let mut world = healthy(mode, 4, HOST, Host::two_way(NEW_MAC));
        world.hosts.insert(HOST, vec![Host::two_way(OLD_MAC)]);
        world.advance_ms(5_000);
        world
            .hosts
            .insert(HOST, [OLD_MAC, NEW_MAC].map(Host::two_way).into());
        world.advance_ms(2_000);
        world.advance_and_watch(60_000, |world| assert!(world.all_have(HOST, NEW_MAC)));
    }
}

#[test]
fn host_with_two_working_macs_gets_no_probe_if_the_rows_disagree() {
    let mut world = healthy(Mode::FanOut, 4, HOST, Host::two_way(OLD_MAC));
    world.receive(HOST, Event::Claim(OLD_MAC));
    world.advance_ms(500);
    world
        .hosts
        .insert(HOST, [OLD_MAC, NEW_MAC].map(Host::two_way).into());
    world.node.host_entries.clear();
    world.host_streams.clear();
    // OVN's meter keeps the second MAC's reply from the source.
    world.receive(HOST, Event::Reply(NEW_MAC));
    let source = world.port(0);
    world
        .node
        .rows
        .get_mut(&HOST)
        .unwrap()
        .insert(source, OLD_MAC);
    assert_eq!(world.frames_in(60_000), []);
}

#[test]
fn host_whose_two_macs_reply_together_just_after_its_announcement_gets_no_probe() {
    let mut world = World::with_neighbour(Mode::FanOut, HOST, Host::two_way(OLD_MAC));
    let macs = [OLD_MAC, NEW_MAC];
    world.hosts.insert(HOST, macs.map(Host::two_way).into());
    world.receive(HOST, Event::Reply(OLD_MAC));
    world.advance_ms(14_100);
    world.receive(HOST, Event::Claim(OLD_MAC));
    world.advance_ms(500);
    for mac in macs {
        world.receive(HOST, Event::Reply(mac));
    }
    assert!(world.all_rows_have(HOST, NEW_MAC));
    assert_eq!(world.frames_in(60_000), []);
}

/// The second NIC hands the packets to the first, which answers them.
#[test]
fn host_whose_two_macs_take_turns_gets_at_most_three_probes_a_minute() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        let nics = [Host::two_way(OLD_MAC), Host::arp_only(NEW_MAC)];
        world.hosts.insert(HOST, nics.into());
        for minute in 0..5 {
            let mut frames = Vec::new();
            for mac in [NEW_MAC, OLD_MAC].repeat(6) {
                // Unlike a request, an announcement creates no entry in the host.
                world.node.add_host_entry(HOST);
                world.receive(HOST, Event::Claim(mac));
                frames.extend(world.frames_in(5_000));
            }
            assert!(frames.len() <= 3, "{mode:?} {minute}: {frames:?}");
        }
    }
}

#[test]
fn routers_that_have_missed_an_announcement_count_as_repaired_if_they_have_lost_traffic() {
    // The monitor reads the announcement before or after the traffic has started a check.
    for (ip, delay_ms) in [HOST, GATEWAY]
        .into_iter()
        .flat_map(|ip| [0, 400, 1_000].map(|ms| (ip, ms)))
    {
        let mut world = healthy(Mode::FanOut, 31, ip, Host::two_way(OLD_MAC));
        world.advance_ms(delay_ms);
        world.hosts.insert(ip, vec![Host::two_way(NEW_MAC)]);
        world.receive(ip, Event::Claim(NEW_MAC));
        world.advance_ms(10_000);
        assert!(world.all_have(ip, NEW_MAC));
        assert_eq!(world.repairs.len(), 1, "{ip} {delay_ms}");
    }
}

#[test]
fn one_failed_check_of_a_virtual_mac_is_no_long_absence() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::arp_only(OLD_MAC));
        // The checks come after 1 and 31 s.
        world.advance_ms(30_000);
        world.is_uplink_down = true;
        world.advance_ms(5_000);
        world.is_uplink_down = false;
        world.hosts.insert(HOST, vec![Host::arp_only(PROXY_MAC)]);
        while !world.all_rows_have(HOST, PROXY_MAC) {
            world.step();
        }
        world.advance_ms(3_000);
        let hosts = [PROXY_MAC, OLD_MAC].map(Host::arp_only);
        world.hosts.insert(HOST, hosts.into());
        world.advance_ms(3_000);
        assert!(world.all_rows_have(HOST, OLD_MAC));
    }
}

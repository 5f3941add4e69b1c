//! Tests that neighbours are healed when their MAC changes, and that healthy neighbours are left
//! undisturbed when they merely appear silent.

use super::*;

/// Three unicast probes, followed by one request to all hosts.
const FRAMES_PER_ATTEMPT: usize = 4;

/// Each mode, and whether the agent reads a reply's rows before the reply.
const MODES_AND_ORDERS: [(Mode, bool); 3] = [
    (Mode::FanOut, false),
    (Mode::FanOut, true),
    (Mode::Steering, false),
];

#[test]
fn silent_mac_is_probed_three_times_and_healed_in_two_seconds() {
    for (mode, ip) in MODES
        .into_iter()
        .flat_map(|mode| [(mode, HOST), (mode, GATEWAY)])
    {
        let mut world = World::with_neighbour(mode, ip, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(ip, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(2_100);
        assert!(world.all_rows_have(ip, NEW_MAC));
        let probe = Frame::Probe(ip, OLD_MAC);
        assert_eq!(world.frames(), [probe, probe, probe, Frame::Request(ip)]);
        world.advance_ms(100_000);
        let [repair] = world.repairs[..] else {
            panic!("{:?}", world.repairs)
        };
        assert_eq!((repair.old_mac, repair.new_mac), (Some(OLD_MAC), NEW_MAC));
        assert!((1_000..2_000).contains(&repair.duration_ms), "{repair}");
    }
}

#[test]
fn replaced_mac_is_probed_only_briefly_if_its_successor_answers() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(2_100);
        assert!(world.frames_in(33_000).len() <= 19);
        assert_eq!(world.frames_in(700_000), []);
        assert!(
            world
                .healer
                .table()
                .watched_addresses()
                .all(|ip| ip != HOST)
        );
    }
}

#[test]
fn announcement_of_new_mac_ends_probes_of_replaced_mac() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::arp_only(NEW_MAC)]);
        world.advance_ms(5_000);
        let probe = Frame::Probe(HOST, OLD_MAC);
        assert!(world.frames_in(5_000).contains(&probe));
        world.receive(HOST, Event::Claim(NEW_MAC));
        assert!(!world.frames_in(60_000).contains(&probe));
    }
}

#[test]
fn move_after_a_stray_request_ends_probes_of_a_mac_that_was_just_replaced() {
    let third_mac = Mac([2, 0, 0, 0, 0, 0x33]);
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
    world.advance_ms(5_000);
    world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(2_500);
    assert!(world.all_rows_have(HOST, NEW_MAC));
    world.hosts.insert(HOST, vec![Host::two_way(third_mac)]);
    let stray = Event::Stray(third_mac, Stray::UnicastNs);
    world.receive(HOST, stray);
    world.advance_ms(3_000);
    assert!(world.all_rows_have(HOST, third_mac));
    assert_eq!(world.frames_in(60_000), []);
}

#[test]
fn flapping_host_is_healed_after_every_move() {
    // If the replaced MAC's probe finds it back before its successor is silent, both count as live.
    for (mode, (limit_ms, pause_ms)) in MODES
        .into_iter()
        .flat_map(|mode| [(2_500, 35_000), (36_000, 2_500)].map(|times| (mode, times)))
    {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        for mac in [NEW_MAC, OLD_MAC].repeat(8) {
            world.hosts.insert(HOST, vec![Host::two_way(mac)]);
            let deadline = world.now.after(limit_ms);
            while !world.all_rows_have(HOST, mac) {
                assert!(
                    world.now < deadline,
                    "{mode:?}, after pauses of {pause_ms} ms"
                );
                world.step();
            }
            world.advance_ms(pause_ms);
        }
    }
}

#[test]
fn two_way_traffic_is_never_probed() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        assert_eq!(world.frames_in(600_000), []);
    }
}

#[test]
fn one_way_traffic_is_probed_twice_a_minute_and_heals() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::arp_only(OLD_MAC).with_delay(300));
        assert_eq!(world.frames_in(290_000), [Frame::Probe(HOST, OLD_MAC); 10]);
        world.hosts.insert(HOST, vec![Host::arp_only(NEW_MAC)]);
        world.advance_ms(33_000);
        assert!(world.all_rows_have(HOST, NEW_MAC));
    }
}

#[test]
fn pauses_double_while_host_hangs_and_start_again_after_it_has_answered() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::arp_only(OLD_MAC)]);
        // The probes come after about 1, 2, 4, 8 and 16 s.
        assert_eq!(world.frames_in(25_000), [Frame::Probe(HOST, OLD_MAC); 5]);
        world.hosts.insert(HOST, vec![Host::two_way(OLD_MAC)]);
        world.advance_ms(2_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(2_500);
        assert!(world.all_rows_have(HOST, NEW_MAC));
    }
}

/// A tenant can make a path stop and start as often as it likes.
#[test]
fn intermittent_host_is_probed_twice_a_minute_after_a_burst() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        let silent_ms = 4_000;
        world.run_with_intermittent_host(HOST, Host::two_way(OLD_MAC), silent_ms);
        world.sent_frames.clear();
        for _ in 0..5 {
            world.run_with_intermittent_host(HOST, Host::two_way(OLD_MAC), silent_ms);
        }
        assert!(
            (8..=10).contains(&world.sent_frames.len()),
            "{:?}",
            world.sent_frames
        );
    }
}

#[test]
fn announcement_of_silent_mac_is_no_reply() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        while world.sent_frames.is_empty() {
            world.step();
        }
        world.receive(HOST, Event::Claim(OLD_MAC));
        world.advance_ms(1_000);
        assert!(world.all_rows_have(HOST, NEW_MAC));
    }
}

#[test]
fn claim_that_routers_do_not_learn_from_is_followed_when_linux_would_ask() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::arp_only(OLD_MAC));
        world.advance_ms(10_000);
        world.hosts.insert(HOST, vec![Host::arp_only(NEW_MAC)]);
        world.node.latest_claims.insert(
            HOST,
            OtherClaim {
                mac: NEW_MAC,
                at: world.now,
                requested_at: None,
                is_local: false,
            },
        );
        assert_eq!(world.frames_in(22_000), []);
        world.advance_ms(4_000);
        assert!(world.all_rows_have(HOST, NEW_MAC));
    }
}

#[test]
fn unanswered_packets_to_gateway_do_not_delay_healing() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, GATEWAY, Host::two_way(OLD_MAC));
        for _ in 0..20 {
            if world.record_unanswered_packet((GATEWAY, OLD_MAC)) {
                world
                    .healer
                    .on_unanswered_path((GATEWAY, OLD_MAC), &world.node, world.now);
            }
            world.advance_ms(500);
        }
        assert_eq!(world.frames().len(), 1);
        world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(2_500);
        assert!(world.all_rows_have(GATEWAY, NEW_MAC));
    }
}

#[test]
fn proxy_does_not_displace_slow_or_broadcast_only_host() {
    for mode in MODES {
        let ignores_unicast = Host::arp_only(OLD_MAC).ignoring_unicast();
        for host in [
            ignores_unicast,
            ignores_unicast.with_delay(600),
            Host::arp_only(OLD_MAC).with_delay(1_500),
        ] {
            for proxy_delay_ms in [0, 300, 800] {
                let mut world = World::with_neighbour(mode, HOST, host);
                world.hosts.insert(
                    HOST,
                    vec![host, Host::arp_only(PROXY_MAC).with_delay(proxy_delay_ms)],
                );
                world.advance_ms(5_000);
                assert!(world.all_rows_have(HOST, OLD_MAC), "{proxy_delay_ms}");
                world.advance_ms(20_000);
                assert!(
                    world.frames().len() <= FRAMES_PER_ATTEMPT + 1,
                    "{:?}",
                    world.sent_frames
                );
                assert_eq!(world.repairs, []);
            }
        }
    }
}

#[test]
fn late_proxy_does_not_displace_new_mac() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(
            HOST,
            vec![
                Host::two_way(NEW_MAC),
                Host::arp_only(PROXY_MAC).with_delay(800),
            ],
        );
        world.advance_ms(4_000);
        assert!(world.all_rows_have(HOST, NEW_MAC));
    }
}

#[test]
fn restarted_host_reclaims_address_from_proxy() {
    for (mode, reads_rows_first) in MODES_AND_ORDERS {
        for down_ms in [5_000, 30_000, 200_000] {
            let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
            world.reads_rows_first = reads_rows_first;
            world.advance_ms(5_000);
            world.hosts.insert(HOST, vec![Host::arp_only(PROXY_MAC)]);
            world.advance_ms(down_ms);
            world.hosts.insert(
                HOST,
                vec![Host::two_way(OLD_MAC), Host::arp_only(PROXY_MAC)],
            );
            world.advance_ms(1_600);
            assert!(world.all_rows_have(HOST, OLD_MAC), "{down_ms}");
            world.advance_ms(30_000);
            assert_eq!(world.repairs, []);
        }
    }
}

#[test]
fn no_row_is_written_back_after_a_reply() {
    let mut world = World::with_neighbour(Mode::FanOut, HOST, Host::arp_only(OLD_MAC));
    let source = world.node.group.source.ofport;
    let rows = world.node.rows.get_mut(&HOST).unwrap();
    rows.insert(source, NEW_MAC);
    world.advance_ms(35_000);
    world.advance_and_watch(20_000, |world| assert!(world.all_rows_have(HOST, OLD_MAC)));
}

#[test]
fn late_reply_from_old_owner_does_not_undo_announcement() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::arp_only(OLD_MAC).with_delay(300));
        while world.sent_frames.is_empty() {
            world.step();
        }
        world
            .hosts
            .entry(HOST)
            .or_default()
            .push(Host::two_way(NEW_MAC));
        world.receive(HOST, Event::Claim(NEW_MAC));
        world.advance_ms(5_000);
        assert!(world.all_rows_have(HOST, NEW_MAC));
        assert_eq!(world.repairs, []);
    }
}

#[test]
fn rapid_moves_settle_on_last_mac() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        while !world.all_rows_have(HOST, NEW_MAC) {
            world.step();
        }
        let last = Mac([2, 0, 0, 0, 9, 9]);
        for (mac, frame) in [(OLD_MAC, Event::Claim(OLD_MAC)), (last, Event::Reply(last))] {
            world.advance_ms(200);
            world.hosts.insert(HOST, vec![Host::two_way(mac)]);
            world.receive(HOST, frame);
        }
        // The reply may be a proxy's, so the announced MAC is probed first.
        world.advance_ms(500);
        for _ in 0..30 {
            world.advance_ms(100);
            assert!(world.all_rows_have(HOST, last));
        }
    }
}

#[test]
fn load_sharing_is_not_reported_as_repair() {
    for mode in MODES {
        // The virtual MACs of two GLBP forwarders in the same group.
        let [first, second] = [1, 2].map(|number| Mac([0, 7, 0xb4, 0, 1, number]));
        let mut world = World::with_neighbour(mode, GATEWAY, Host::arp_only(first));
        world.hosts.insert(
            GATEWAY,
            vec![Host {
                ignores_unicast: true,
                ..Host::arp_only(second)
            }],
        );
        assert!(
            world.frames_in(55_000).len() <= 2 * FRAMES_PER_ATTEMPT,
            "{:?}",
            world.sent_frames
        );
        assert_eq!(world.repairs, []);
    }
}

#[test]
fn dead_host_is_probed_with_backoff_and_heals_on_return() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, Vec::new());
        world.advance_ms(240_000);
        world.sent_frames.clear();
        world.advance_ms(60_000);
        // By now, a minute holds at most six attempts, each with one probe and two broadcast requests.
        assert!(world.sent_frames.len() <= 6 * 3, "{:?}", world.sent_frames);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(15_000);
        assert!(world.all_rows_have(HOST, NEW_MAC));
    }
}

/// No router has a row with this MAC, so the packets must come from the node's own host.
#[test]
fn host_traffic_does_not_trigger_probes() {
    for mode in MODES {
        let mut world = World::new(mode);
        for path in [(HOST, OLD_MAC), (ALL_OFF_LINK, OLD_MAC)].repeat(10) {
            world.record_unanswered_packet(path);
            world
                .healer
                .on_unanswered_path(path, &world.node, world.now);
            world.advance_ms(500);
        }
        assert_eq!(world.frames(), []);
    }
}

#[test]
fn disabling_healing_cancels_running_probe() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::arp_only(OLD_MAC));
        world.is_uplink_down = true;
        while world.sent_frames.is_empty() {
            world.step();
        }
        world.set_healing(None);
        world.advance_ms(700_000);
        assert_eq!(world.frames().len(), 1);
        assert_eq!(world.healer.next_deadline(), None);
    }
}

#[test]
fn interrupted_checks_of_slow_host_are_limited_too() {
    for (mode, host) in MODES.into_iter().flat_map(|mode| {
        let host = Host::arp_only(OLD_MAC);
        [
            (mode, host.ignoring_unicast()),
            (mode, host.with_delay(900)),
        ]
    }) {
        let mut world = World::with_neighbour(mode, HOST, host);
        // The silence starts a probe, which the next answered packet interrupts.
        let silent_ms = 1_500;
        world.run_with_intermittent_host(HOST, host, silent_ms);
        world.sent_frames.clear();
        world.run_with_intermittent_host(HOST, host, silent_ms);
        assert!(
            world.sent_frames.len() <= 2 * FRAMES_PER_ATTEMPT,
            "{:?}",
            world.sent_frames
        );
    }
}

#[test]
fn host_reclaims_address_from_proxy_after_idle_period() {
    for (mode, reads_rows_first) in MODES_AND_ORDERS {
        let ignores_unicast = Host::two_way(OLD_MAC).ignoring_unicast();
        for host in [
            Host::two_way(OLD_MAC),
            ignores_unicast,
            Host::two_way(NEW_MAC),
        ] {
            let proxy = Host::arp_only(PROXY_MAC).with_delay(300);
            let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
            world.reads_rows_first = reads_rows_first;
            world.advance_ms(5_000);
            world.hosts.insert(HOST, vec![proxy]);
            world.advance_ms(10_000);
            // Pause all traffic.
            let streams = std::mem::take(&mut world.streams);
            world.advance_ms(280_000);
            world.hosts.insert(HOST, vec![host, proxy]);
            world.streams = streams;
            world.advance_ms(2_000);
            assert!(world.all_rows_have(HOST, host.mac));
        }
    }
}

#[test]
fn move_right_after_repair_is_not_undone() {
    for mode in MODES {
        let third_mac = PROXY_MAC;
        for (mac, frame) in [
            (third_mac, Event::Reply as fn(_) -> _),
            (OLD_MAC, Event::Reply),
            (OLD_MAC, Event::Claim),
        ] {
            let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
            world.advance_ms(5_000);
            world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
            world.advance_ms(2_500);
            world.hosts.insert(HOST, vec![Host::two_way(mac)]);
            world.receive(HOST, frame(mac));
            // While a mirror probes the replaced MAC, the followers keep it.
            if mode == Mode::Steering {
                world.advance_ms(500);
            }
            for _ in 0..300 {
                world.step();
                assert!(world.all_rows_have(HOST, mac));
            }
        }
    }
}

#[test]
fn repair_is_reported_only_once_rows_can_be_written() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.node.has_southbound = false;
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(12_000);
        // The fault is an incident while the repair fails.
        assert_eq!(
            world
                .healer
                .refresh_expected_silence(&world.node, world.now),
            [].into()
        );
        world.advance_ms(12_000);
        assert_eq!(world.repairs, []);

        world.node.has_southbound = true;
        world.advance_ms(5_000);
        assert!(world.all_rows_have(HOST, NEW_MAC));
        assert_eq!(world.repairs.len(), 1);
    }
}

#[test]
fn former_holder_that_replies_but_does_not_serve_gets_no_rows() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(35_000);
        world
            .hosts
            .insert(HOST, vec![Host::two_way(NEW_MAC), Host::arp_only(OLD_MAC)]);
        for _ in 0..600 {
            world.advance_ms(1_000);
            assert!(world.all_rows_have(HOST, NEW_MAC));
        }
    }
}

#[test]
fn proxy_that_answers_the_traffic_keeps_the_rows() {
    for mode in MODES {
        let mut world = World::with_neighbour(mode, HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(PROXY_MAC)]);
        world.advance_ms(35_000);
        world
            .hosts
            .insert(HOST, vec![Host::two_way(PROXY_MAC), Host::two_way(OLD_MAC)]);
        world.advance_ms(1_100);
        for _ in 0..600 {
            assert!(world.all_rows_have(HOST, PROXY_MAC));
            world.advance_ms(1_000);
        }
    }
}

#[test]
fn static_bindings_get_moved_node_and_not_gateway_that_replies_first() {
    for node_delay_ms in [20, 200] {
        let mut world = World::with_neighbour(Mode::Steering, GATEWAY, Host::two_way(PROXY_MAC));
        world.add_neighbour(HOST, Host::two_way(OLD_MAC));
        let binding = StaticBinding {
            node_mac: OLD_MAC,
            mac: OLD_MAC,
        };
        world.node.static_bindings.insert(HOST, binding);
        world.advance_ms(5_000);
        let node = Host::two_way(NEW_MAC).with_delay(node_delay_ms);
        world
            .hosts
            .insert(HOST, vec![Host::arp_only(PROXY_MAC), node]);
        world.advance_ms(4_000);
        assert_eq!(
            world.node.static_bindings[&HOST].mac, NEW_MAC,
            "{node_delay_ms}"
        );
    }
}

#[test]
fn paused_agent_sends_nothing_for_address_with_two_macs() {
    for pause_after_ms in [0, 5_000] {
        let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
        world.receive(HOST, Event::Stray(NEW_MAC, Stray::LearntBySource));
        world.advance_ms(pause_after_ms);
        world.node.mode = Mode::FanOut;
        world.set_healing(None);
        assert_eq!(world.frames_in(400_000), []);
    }
}

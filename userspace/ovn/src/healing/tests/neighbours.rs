//! Neighbours that move, and healthy ones that only look silent.

use super::*;

#[test]
fn a_silent_mac_gets_three_probes_and_then_the_address_is_resolved_within_two_seconds() {
    for ip in [HOST, GATEWAY] {
        let mut world = World::with(ip, Host::two_way(OLD));
        world.pass(100_000);
        assert_eq!(world.healer.next_deadline(), None);
        world.hosts.insert(ip, vec![Host::two_way(NEW)]);
        world.pass(2_100);
        assert!(world.all_rows_have(ip, NEW));
        world.pass(100_000);
        let probe = Frame::Probe(ip, OLD);
        assert_eq!(world.frames(), [probe, probe, probe, Frame::Request(ip)]);
        let [repair] = world.repairs()[..] else {
            panic!("{:?}", world.outcomes)
        };
        assert_eq!((repair.old_mac, repair.new_mac), (Some(OLD), NEW));
        assert!((1_000..2_000).contains(&repair.duration_ms), "{repair}");
    }
}

#[test]
fn a_host_that_moves_back_and_forth_heals_each_time() {
    let mut world = World::with(HOST, Host::two_way(OLD));
    world.pass(5_000);
    for mac in [NEW, OLD].repeat(3) {
        world.hosts.insert(HOST, vec![Host::two_way(mac)]);
        world.pass(2_500);
        assert!(world.all_rows_have(HOST, mac));
        world.pass(2_500);
    }
    assert_eq!(world.repairs().len(), 6);
}

#[test]
fn one_way_traffic_costs_one_probe_a_minute_and_heals_within_about_that_time() {
    let mut world = World::with(HOST, Host::one_way(OLD).after(300));
    world.pass(260_000);
    assert_eq!(world.frames(), [Frame::Probe(HOST, OLD); 5]);
    world.hosts.insert(HOST, vec![Host::one_way(NEW)]);
    world.pass(65_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn a_healthy_host_whose_answers_come_and_go_is_probed_once_a_minute() {
    let mut world = World::with(HOST, Host::two_way(OLD));
    for host in [Host::two_way(OLD), Host::one_way(OLD)].repeat(6) {
        world.hosts.insert(HOST, vec![host]);
        world.pass(5_000);
    }
    assert_eq!(world.frames().len(), 1);
}

#[test]
fn a_frame_from_another_mac_ends_the_minute_without_probes() {
    let mut world = World::with(HOST, Host::one_way(OLD));
    world.pass(10_000);
    world.hosts.insert(HOST, vec![Host::one_way(NEW)]);
    world.node.claims.insert(
        HOST,
        OtherClaim {
            mac: NEW,
            at: world.now,
            is_local: false,
        },
    );
    world.pass(4_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn unanswered_packets_to_the_gateway_itself_do_not_delay_its_healing() {
    let mut world = World::with(GATEWAY, Host::two_way(OLD));
    for _ in 0..20 {
        if world.note_packet((GATEWAY, OLD), false) {
            world
                .healer
                .unanswered((GATEWAY, OLD), &world.node, world.now);
        }
        world.pass(500);
    }
    assert_eq!(world.frames().len(), 1);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW)]);
    world.pass(2_500);
    assert!(world.all_rows_have(GATEWAY, NEW));
}

#[test]
fn a_host_that_is_slow_or_ignores_unicast_keeps_its_address_against_a_proxy() {
    let ignores_unicast = Host {
        ignores_unicast: true,
        ..Host::one_way(OLD)
    };
    for host in [
        ignores_unicast,
        ignores_unicast.after(600),
        Host::one_way(OLD).after(1_500),
    ] {
        for proxy_ms in [0, 300, 800] {
            let mut world = World::with(HOST, host);
            world
                .hosts
                .insert(HOST, vec![host, Host::one_way(PROXY).after(proxy_ms)]);
            world.pass(5_000);
            assert!(world.all_rows_have(HOST, OLD), "{proxy_ms}");
            world.pass(50_000);
            assert_eq!(world.frames().len(), 4);
            assert_eq!(world.repairs(), []);
        }
    }
}

#[test]
fn a_late_proxy_does_not_displace_the_new_mac() {
    let mut world = World::with(HOST, Host::two_way(OLD));
    world.pass(5_000);
    world.hosts.insert(
        HOST,
        vec![Host::two_way(NEW), Host::one_way(PROXY).after(800)],
    );
    world.pass(4_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn a_host_that_restarts_gets_its_address_back_from_a_proxy() {
    for down_ms in [5_000, 30_000, 200_000] {
        let mut world = World::with(HOST, Host::two_way(OLD));
        world.pass(5_000);
        world.hosts.insert(HOST, vec![Host::one_way(PROXY)]);
        world.pass(down_ms);
        world
            .hosts
            .insert(HOST, vec![Host::two_way(OLD), Host::one_way(PROXY)]);
        world.pass(4_000 + down_ms / 32);
        assert!(world.all_rows_have(HOST, OLD), "{down_ms}");
    }
}

#[test]
fn the_reply_of_a_healthy_mac_takes_no_router_from_another_mac() {
    let mut world = World::with(HOST, Host::one_way(OLD));
    let follower = world.node.group.followers[0].ofport;
    world
        .node
        .rows
        .get_mut(&HOST)
        .unwrap()
        .insert(follower, NEW);
    let before = world.node.rows(HOST);
    world.pass(3_000);
    assert_eq!(world.frames().len(), 1);
    assert_eq!(world.node.rows(HOST), before);
}

#[test]
fn the_former_owners_late_reply_does_not_undo_an_announcement() {
    let mut world = World::with(HOST, Host::one_way(OLD).after(300));
    while world.wire.is_empty() {
        world.step();
    }
    let hosts = world.hosts.entry(HOST).or_default();
    hosts.push(Host::two_way(NEW));
    world.learn(HOST, NEW);
    world.healer.reply(HOST, NEW, true, world.now);
    world.pass(5_000);
    assert!(world.all_rows_have(HOST, NEW));
    assert_eq!(world.repairs(), []);
}

#[test]
fn the_last_of_several_quick_moves_wins() {
    let mut world = World::with(HOST, Host::two_way(OLD));
    world.pass(5_000);
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    while !world.all_rows_have(HOST, NEW) {
        world.step();
    }
    let last = Mac([2, 0, 0, 0, 9, 9]);
    for (mac, is_announcement) in [(OLD, true), (last, false)] {
        world.pass(200);
        world.hosts.insert(HOST, vec![Host::two_way(mac)]);
        world.learn(HOST, mac);
        world.healer.reply(HOST, mac, is_announcement, world.now);
    }
    for _ in 0..30 {
        world.pass(100);
        assert!(world.all_rows_have(HOST, last));
    }
}

#[test]
fn routers_that_share_load_are_no_repair() {
    let [first, second] = [1, 2].map(|number| Mac([0, 7, 0xb4, 0, 1, number]));
    let mut world = World::with(GATEWAY, Host::one_way(first));
    world.hosts.insert(
        GATEWAY,
        vec![Host {
            ignores_unicast: true,
            ..Host::one_way(second)
        }],
    );
    world.pass(55_000);
    assert_eq!(world.frames().len(), 4);
    assert_eq!(world.repairs(), []);
}

#[test]
fn a_dead_host_is_probed_ever_more_rarely_and_heals_when_it_is_back() {
    let mut world = World::with(HOST, Host::two_way(OLD));
    world.pass(5_000);
    world.hosts.insert(HOST, Vec::new());
    world.pass(240_000);
    world.wire.clear();
    world.pass(60_000);
    assert!(world.wire.len() <= 18, "{:?}", world.wire);
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    world.pass(15_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn the_hosts_own_packets_cause_no_probe() {
    let mut world = World::new();
    for path in [(HOST, OLD), (OFF_LINK, OLD)].repeat(10) {
        world.note_packet(path, false);
        world.healer.unanswered(path, &world.node, world.now);
        world.pass(500);
    }
    assert_eq!(world.frames(), []);
}

#[test]
fn turning_healing_off_ends_a_running_probe() {
    let mut world = World::with(HOST, Host::one_way(OLD));
    world.is_uplink_down = true;
    while world.wire.is_empty() {
        world.step();
    }
    world.healer.set_healing(false);
    world.pass(70_000);
    assert_eq!(world.frames().len(), 1);
    assert_eq!(world.healer.next_deadline(), None);
}

#[test]
fn a_probe_that_an_answer_cuts_short_counts_for_the_minute() {
    let ignores_unicast = Host {
        ignores_unicast: true,
        ..Host::one_way(OLD)
    };
    for host in [ignores_unicast, Host::one_way(OLD).after(900)] {
        let mut world = World::with(HOST, host);
        world.answer_rarely(HOST, host, 1_500);
        assert!((1..=4).contains(&world.wire.len()), "{:?}", world.wire);
    }
}

#[test]
fn a_proxy_keeps_no_address_after_an_idle_time_whichever_way_the_host_comes_back() {
    let ignores_unicast = Host {
        ignores_unicast: true,
        ..Host::two_way(OLD)
    };
    for host in [Host::two_way(OLD), ignores_unicast, Host::two_way(NEW)] {
        let proxy = Host::one_way(PROXY).after(300);
        let mut world = World::with(HOST, Host::two_way(OLD));
        world.pass(5_000);
        world.hosts.insert(HOST, vec![proxy]);
        world.pass(10_000);
        let streams = std::mem::take(&mut world.streams);
        world.pass(280_000);
        world.hosts.insert(HOST, vec![host, proxy]);
        world.streams = streams;
        world.pass(2_000);
        assert!(world.all_rows_have(HOST, host.mac));
    }
}

#[test]
fn a_further_move_right_after_a_repair_is_not_undone() {
    for (mac, is_reply) in [(PROXY, true), (OLD, true), (OLD, false)] {
        let mut world = World::with(HOST, Host::two_way(OLD));
        world.pass(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
        world.pass(2_500);
        world.hosts.insert(HOST, vec![Host::two_way(mac)]);
        world.learn(HOST, mac);
        if is_reply {
            world.healer.reply(HOST, mac, false, world.now);
        }
        for _ in 0..300 {
            world.step();
            assert!(world.all_rows_have(HOST, mac));
        }
    }
}

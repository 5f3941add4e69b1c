//! Tests that neighbours are healed when their MAC changes, and that healthy neighbours are left
//! undisturbed when they merely appear silent.

use super::*;

#[test]
fn silent_mac_is_probed_three_times_and_healed_in_two_seconds() {
    for ip in [HOST, GATEWAY] {
        let mut world = World::with_neighbour(ip, Host::two_way(OLD));
        world.advance(100_000);
        assert_eq!(world.healer.next_deadline(), None);
        world.hosts.insert(ip, vec![Host::two_way(NEW)]);
        world.advance(2_100);
        assert!(world.all_rows_have(ip, NEW));
        world.advance(100_000);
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
fn flapping_host_is_healed_after_every_move() {
    let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
    world.advance(5_000);
    for mac in [NEW, OLD].repeat(3) {
        world.hosts.insert(HOST, vec![Host::two_way(mac)]);
        world.advance(2_500);
        assert!(world.all_rows_have(HOST, mac));
        world.advance(2_500);
    }
    assert_eq!(world.repairs().len(), 6);
}

#[test]
fn one_way_traffic_is_probed_once_per_minute_and_heals() {
    let mut world = World::with_neighbour(HOST, Host::one_way(OLD).with_delay(300));
    world.advance(260_000);
    assert_eq!(world.frames(), [Frame::Probe(HOST, OLD); 5]);
    world.hosts.insert(HOST, vec![Host::one_way(NEW)]);
    world.advance(65_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn intermittent_host_is_probed_once_per_minute() {
    let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
    for host in [Host::two_way(OLD), Host::one_way(OLD)].repeat(6) {
        world.hosts.insert(HOST, vec![host]);
        world.advance(5_000);
    }
    assert_eq!(world.frames().len(), 1);
}

#[test]
fn claim_from_new_mac_triggers_early_probe() {
    let mut world = World::with_neighbour(HOST, Host::one_way(OLD));
    world.advance(10_000);
    world.hosts.insert(HOST, vec![Host::one_way(NEW)]);
    world.node.claims.insert(
        HOST,
        OtherClaim {
            mac: NEW,
            at: world.now,
            is_local: false,
        },
    );
    world.advance(4_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn unanswered_packets_to_gateway_do_not_delay_healing() {
    let mut world = World::with_neighbour(GATEWAY, Host::two_way(OLD));
    for _ in 0..20 {
        if world.note_packet((GATEWAY, OLD), false) {
            world
                .healer
                .on_unanswered_path((GATEWAY, OLD), &world.node, world.now);
        }
        world.advance(500);
    }
    assert_eq!(world.frames().len(), 1);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW)]);
    world.advance(2_500);
    assert!(world.all_rows_have(GATEWAY, NEW));
}

#[test]
fn proxy_does_not_displace_slow_or_broadcast_only_host() {
    let ignores_unicast = Host {
        ignores_unicast: true,
        ..Host::one_way(OLD)
    };
    for host in [
        ignores_unicast,
        ignores_unicast.with_delay(600),
        Host::one_way(OLD).with_delay(1_500),
    ] {
        for proxy_ms in [0, 300, 800] {
            let mut world = World::with_neighbour(HOST, host);
            world
                .hosts
                .insert(HOST, vec![host, Host::one_way(PROXY).with_delay(proxy_ms)]);
            world.advance(5_000);
            assert!(world.all_rows_have(HOST, OLD), "{proxy_ms}");
            world.advance(50_000);
            assert_eq!(world.frames().len(), 4);
            assert_eq!(world.repairs(), []);
        }
    }
}

#[test]
fn late_proxy_does_not_displace_new_mac() {
    let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
    world.advance(5_000);
    world.hosts.insert(
        HOST,
        vec![Host::two_way(NEW), Host::one_way(PROXY).with_delay(800)],
    );
    world.advance(4_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn restarted_host_reclaims_address_from_proxy() {
    for down_ms in [5_000, 30_000, 200_000] {
        let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
        world.advance(5_000);
        world.hosts.insert(HOST, vec![Host::one_way(PROXY)]);
        world.advance(down_ms);
        world
            .hosts
            .insert(HOST, vec![Host::two_way(OLD), Host::one_way(PROXY)]);
        world.advance(4_000 + down_ms / 32);
        assert!(world.all_rows_have(HOST, OLD), "{down_ms}");
    }
}

#[test]
fn healthy_reply_preserves_rows_with_other_macs() {
    let mut world = World::with_neighbour(HOST, Host::one_way(OLD));
    let follower = world.node.group.followers[0].ofport;
    world
        .node
        .rows
        .get_mut(&HOST)
        .unwrap()
        .insert(follower, NEW);
    let before = world.node.row_macs(HOST);
    world.advance(3_000);
    assert_eq!(world.frames().len(), 1);
    assert_eq!(world.node.row_macs(HOST), before);
}

#[test]
fn late_reply_from_old_owner_does_not_undo_announcement() {
    let mut world = World::with_neighbour(HOST, Host::one_way(OLD).with_delay(300));
    while world.wire.is_empty() {
        world.step();
    }
    world
        .hosts
        .entry(HOST)
        .or_default()
        .push(Host::two_way(NEW));
    world.learn(HOST, NEW);
    world
        .healer
        .on_reply(HOST, NEW, ReplyKind::Announcement, world.now);
    world.advance(5_000);
    assert!(world.all_rows_have(HOST, NEW));
    assert_eq!(world.repairs(), []);
}

#[test]
fn rapid_moves_settle_on_last_mac() {
    let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
    world.advance(5_000);
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    while !world.all_rows_have(HOST, NEW) {
        world.step();
    }
    let last = Mac([2, 0, 0, 0, 9, 9]);
    for (mac, kind) in [(OLD, ReplyKind::Announcement), (last, ReplyKind::Solicited)] {
        world.advance(200);
        world.hosts.insert(HOST, vec![Host::two_way(mac)]);
        world.learn(HOST, mac);
        world.healer.on_reply(HOST, mac, kind, world.now);
    }
    for _ in 0..30 {
        world.advance(100);
        assert!(world.all_rows_have(HOST, last));
    }
}

#[test]
fn load_sharing_is_not_reported_as_repair() {
    let [first, second] = [1, 2].map(|number| Mac([0, 7, 0xb4, 0, 1, number]));
    let mut world = World::with_neighbour(GATEWAY, Host::one_way(first));
    world.hosts.insert(
        GATEWAY,
        vec![Host {
            ignores_unicast: true,
            ..Host::one_way(second)
        }],
    );
    world.advance(55_000);
    assert_eq!(world.frames().len(), 4);
    assert_eq!(world.repairs(), []);
}

#[test]
fn dead_host_is_probed_with_backoff_and_heals_on_return() {
    let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
    world.advance(5_000);
    world.hosts.insert(HOST, Vec::new());
    world.advance(240_000);
    world.wire.clear();
    world.advance(60_000);
    assert!(world.wire.len() <= 18, "{:?}", world.wire);
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    world.advance(15_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn host_traffic_does_not_trigger_probes() {
    let mut world = World::new();
    for path in [(HOST, OLD), (OFF_LINK, OLD)].repeat(10) {
        world.note_packet(path, false);
        world
            .healer
            .on_unanswered_path(path, &world.node, world.now);
        world.advance(500);
    }
    assert_eq!(world.frames(), []);
}

#[test]
fn disabling_healing_cancels_running_probe() {
    let mut world = World::with_neighbour(HOST, Host::one_way(OLD));
    world.is_uplink_down = true;
    while world.wire.is_empty() {
        world.step();
    }
    world.healer.set_enabled(false);
    world.advance(70_000);
    assert_eq!(world.frames().len(), 1);
    assert_eq!(world.healer.next_deadline(), None);
}

#[test]
fn interrupted_probe_counts_towards_rate_limit() {
    let ignores_unicast = Host {
        ignores_unicast: true,
        ..Host::one_way(OLD)
    };
    for host in [ignores_unicast, Host::one_way(OLD).with_delay(900)] {
        let mut world = World::with_neighbour(HOST, host);
        world.answer_rarely(HOST, host, 1_500);
        assert!((1..=4).contains(&world.wire.len()), "{:?}", world.wire);
    }
}

#[test]
fn host_reclaims_address_from_proxy_after_idle_period() {
    let ignores_unicast = Host {
        ignores_unicast: true,
        ..Host::two_way(OLD)
    };
    for host in [Host::two_way(OLD), ignores_unicast, Host::two_way(NEW)] {
        let proxy = Host::one_way(PROXY).with_delay(300);
        let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
        world.advance(5_000);
        world.hosts.insert(HOST, vec![proxy]);
        world.advance(10_000);
        let streams = std::mem::take(&mut world.streams);
        world.advance(280_000);
        world.hosts.insert(HOST, vec![host, proxy]);
        world.streams = streams;
        world.advance(2_000);
        assert!(world.all_rows_have(HOST, host.mac));
    }
}

#[test]
fn move_right_after_repair_is_not_undone() {
    for (mac, is_reply) in [(PROXY, true), (OLD, true), (OLD, false)] {
        let mut world = World::with_neighbour(HOST, Host::two_way(OLD));
        world.advance(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
        world.advance(2_500);
        world.hosts.insert(HOST, vec![Host::two_way(mac)]);
        world.learn(HOST, mac);
        if is_reply {
            world
                .healer
                .on_reply(HOST, mac, ReplyKind::Solicited, world.now);
        }
        for _ in 0..300 {
            world.step();
            assert!(world.all_rows_have(HOST, mac));
        }
    }
}

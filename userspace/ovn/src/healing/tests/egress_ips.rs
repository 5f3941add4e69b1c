//! EgressIPs to which nothing comes back.

use super::*;

const EGRESS_IP: IpAddr = ip(60);

/// A world whose gateway has just got a wrong MAC for the EgressIP.
fn misdirected() -> World {
    let mut world = World::with(GATEWAY, Host::two_way(mac(1)));
    world.streams[0].source = Some(EGRESS_IP);
    world.node.egress_ips.insert(EGRESS_IP);
    world.pass(5_000);
    assert_eq!(world.frames(), []);
    world.misdirected.insert(EGRESS_IP);
    world
}

fn announcements(world: &World) -> usize {
    world
        .frames()
        .into_iter()
        .filter(|frame| matches!(frame, Frame::Announcement(_)))
        .count()
}

#[test]
fn an_egress_ip_that_no_other_host_has_is_announced_once_and_again_at_the_next_fault() {
    let mut world = misdirected();
    for count in 1..=3 {
        world.pass(4_500);
        assert_eq!(announcements(&world), count);
        world.pass(60_000);
        assert_eq!(world.repairs().len(), count);
        assert_eq!(world.healer.silent_egress_ips(&world.node, world.now), []);
        world.misdirected.insert(EGRESS_IP);
    }
}

#[test]
fn a_new_owner_keeps_the_address_even_if_it_replies_late() {
    for delay_ms in [0, 1_000, 2_300] {
        let mut world = misdirected();
        world
            .hosts
            .insert(EGRESS_IP, vec![Host::one_way(NEW).after(delay_ms)]);
        world.pass(300_000);
        assert_eq!(announcements(&world), 0);
        let silent = world.healer.silent_egress_ips(&world.node, world.now);
        assert_eq!(silent[0].other_mac, Some(NEW));
    }
}

#[test]
fn a_node_that_was_cut_off_takes_no_address_whenever_its_uplink_returns() {
    for outage_ms in (1_000..8_000).step_by(250) {
        let mut world = misdirected();
        world
            .hosts
            .insert(EGRESS_IP, vec![Host::one_way(NEW).after(2_000)]);
        world.is_uplink_down = true;
        world.pass(outage_ms);
        world.is_uplink_down = false;
        world.pass(10_000);
        assert_eq!(announcements(&world), 0, "{outage_ms}");
    }
}

#[test]
fn another_hosts_announcement_postpones_ours_by_ten_seconds() {
    let mut world = misdirected();
    world.node.claims.insert(
        EGRESS_IP,
        OtherClaim {
            mac: NEW,
            at: world.now,
            is_local: false,
        },
    );
    world.pass(10_000);
    assert_eq!(announcements(&world), 0);
    world.pass(5_000);
    assert_eq!(world.repairs()[0].old_mac, Some(NEW));
}

#[test]
fn an_address_that_is_not_or_no_longer_ours_is_not_announced() {
    for ours_ms in [0, 3_600] {
        let mut world = misdirected();
        world.pass(ours_ms);
        world.node.egress_ips.clear();
        world.pass(100_000);
        assert_eq!(announcements(&world), 0);
    }
}

#[test]
fn announcements_without_an_effect_back_off() {
    let mut world = misdirected();
    world.hosts.insert(GATEWAY, vec![Host::one_way(mac(1))]);
    world.pass(600_000);
    assert_eq!(announcements(&world), 4 * 2);
    assert_eq!(world.repairs(), []);
}

#[test]
fn an_observer_lists_the_silence_and_sends_nothing() {
    let mut world = misdirected();
    world.healer.set_healing(false);
    world.pass(10_000);
    assert_eq!(world.frames(), []);
    assert_eq!(
        world.healer.silent_egress_ips(&world.node, world.now)[0].address,
        EGRESS_IP
    );
}

#[test]
fn rare_answers_cost_one_attempt_a_minute_and_are_no_repair() {
    for silent_ms in [1_500, 2_500, 6_000] {
        let mut world = misdirected();
        world.misdirected.clear();
        world.answer_rarely(GATEWAY, Host::one_way(mac(1)), silent_ms);
        assert!(world.wire.len() <= 6, "{:?}", world.wire);
        assert_eq!(world.repairs(), []);
    }
}

#[test]
fn an_owner_that_misses_one_attempt_keeps_the_address() {
    let mut world = misdirected();
    for (hosts, ms) in [(1, 55_000), (0, 20_000), (1, 200_000)] {
        world
            .hosts
            .insert(EGRESS_IP, vec![Host::one_way(NEW); hosts]);
        world.pass(ms);
    }
    assert_eq!(announcements(&world), 0);
}

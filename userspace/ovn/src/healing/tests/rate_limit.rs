//! Tests probe scheduling under load, during ovs-vswitchd stalls, and when stray frames need
//! probes too.

use std::ops::Range;

use super::*;

/// The host numbers of one rack.
const RACK: Range<u16> = 100..200;
/// The host numbers covered by a scan or a flood.
const MANY_HOSTS: Range<u16> = 100..400;

impl World {
    /// Adds a neighbour for each host number, and a stream to it.
    fn add_hosts(&mut self, numbers: Range<u16>, new_host: impl Fn(Mac) -> Host) {
        for number in numbers {
            self.add_neighbour(ip(number), new_host(mac(number)));
        }
    }

    /// Adds the rack's hosts, and runs two-way traffic for five seconds.
    fn start_rack(&mut self) {
        self.add_hosts(RACK, Host::two_way);
        self.advance_ms(5_000);
    }

    fn power_off_rack(&mut self) {
        for number in RACK {
            self.hosts.insert(ip(number), Vec::new());
        }
    }
}

#[test]
fn gateway_has_priority_over_powered_off_rack() {
    let mut world = World::with_neighbour(Mode::Steering, GATEWAY, Host::two_way(OLD_MAC));
    world.start_rack();
    world.power_off_rack();
    world.advance_ms(3_000);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(2_500);
    assert!(world.all_rows_have(GATEWAY, NEW_MAC));
}

#[test]
fn addresses_that_leave_one_mac_together_heal_within_forty_seconds() {
    let hosts = 100..350;
    let mut world = World::new(Mode::Steering);
    world.add_hosts(hosts.clone(), |_| Host::two_way(OLD_MAC));
    world.advance_ms(5_000);
    world
        .hosts
        .extend(hosts.map(|host| (ip(host), vec![Host::two_way(NEW_MAC)])));
    world.advance_ms(40_000);
    assert_eq!(world.repairs.len(), 250);
}

#[test]
fn many_moves_without_steering_use_a_third_of_the_meter() {
    for reads_rows_first in [false, true] {
        let hosts = 100..150;
        let mut world = World::with_routers(Mode::FanOut, 21);
        world.reads_rows_first = reads_rows_first;
        world.add_hosts(hosts.clone(), Host::two_way);
        world.advance_ms(5_000);
        world
            .hosts
            .extend(hosts.map(|host| (ip(host), vec![Host::two_way(mac(host + 1_000))])));
        world.advance_ms(200_000);
        assert_eq!(world.repairs.len(), 50, "rows first: {reads_rows_first}");
        let most = world.most_metered_in_ten_seconds();
        assert!(most <= 83, "{most} packets, rows first: {reads_rows_first}");
    }
}

#[test]
fn next_hop_heals_although_other_repairs_have_used_their_share_of_the_meter() {
    let mut world = World::with_routers(Mode::FanOut, 40);
    world.add_neighbour(GATEWAY, Host::two_way(OLD_MAC));
    world.start_rack();
    world
        .hosts
        .extend(RACK.map(|host| (ip(host), vec![Host::two_way(mac(host + 1_000))])));
    world.advance_ms(8_000);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(5_000);
    assert!(world.all_rows_have(GATEWAY, NEW_MAC));
}

#[test]
fn single_move_without_steering_heals_in_five_seconds_up_to_the_resubmit_limit() {
    for routers in [21, 41, 60] {
        let mut world = World::with_routers(Mode::FanOut, routers);
        world.add_neighbour(HOST, Host::two_way(OLD_MAC));
        world.advance_ms(5_000);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(4_500);
        assert!(world.all_rows_have(HOST, NEW_MAC), "{routers}");
    }
}

#[test]
fn probes_do_not_push_node_over_switch_limit() {
    let rates = [0, 6, 10, 12, 14].into_iter();
    for (own_frames, burst_interval_ms) in rates.flat_map(|rate| [(rate, 10), (rate, 1_000)]) {
        let mut world = World::new(Mode::Steering);
        world.own_burst_interval_ms = burst_interval_ms;
        world.own_frames_per_second = own_frames;
        world.start_rack();
        world.power_off_rack();
        world.advance_ms(30_000);
        assert!(world.most_frames_in_one_second() <= 15, "{own_frames}");
        assert!(world.sent_frames.len() >= 25, "{own_frames}");
    }
}

#[test]
fn own_frames_that_begin_during_probes_stay_within_switch_limit() {
    let mut world = World::new(Mode::Steering);
    world.start_rack();
    world.power_off_rack();
    world.advance_ms(5_000);
    world.own_frames_per_second = 6;
    world.advance_ms(20_000);
    assert!(world.most_frames_in_one_second() <= 15);
}

#[test]
fn bursts_of_own_frames_seconds_apart_stay_within_switch_limit() {
    let mut world = World::new(Mode::Steering);
    // Twelve frames every four seconds.
    (world.own_frames_per_second, world.own_burst_interval_ms) = (3, 4_000);
    world.advance_ms(5_000);
    world.start_rack();
    world.power_off_rack();
    world.advance_ms(30_000);
    assert!(world.most_frames_in_one_second() <= 15);
}

#[test]
fn single_burst_of_own_frames_does_not_slow_down_later_repairs() {
    let mut world = World::new(Mode::Steering);
    let hosts = 100..104;
    world.add_hosts(hosts.clone(), Host::two_way);
    world.own_frames_per_second = 14;
    world.advance_ms(1_000);
    world.own_frames_per_second = 0;
    world.advance_ms(2_000);
    world.hosts.extend(
        hosts
            .clone()
            .map(|host| (ip(host), vec![Host::two_way(NEW_MAC)])),
    );
    world.advance_ms(3_700);
    assert!(
        hosts
            .into_iter()
            .all(|host| world.all_rows_have(ip(host), NEW_MAC))
    );
}

#[test]
fn node_with_many_own_frames_still_heals() {
    for own_frames in [10, 12, 14, 15, 16, 25, 50] {
        let mut world = World::with_neighbour(Mode::Steering, GATEWAY, Host::two_way(OLD_MAC));
        world.own_frames_per_second = own_frames;
        world.advance_ms(5_000);
        world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(3_000);
        assert!(world.all_rows_have(GATEWAY, NEW_MAC), "{own_frames}");
    }
}

#[test]
fn scan_does_not_delay_other_tenants() {
    for (make_scan_target, healthy_ms) in [
        (Host::arp_only as fn(_) -> _, 5_000),
        (Host::two_way, 5_000),
        (Host::arp_only, 0),
    ] {
        let mut world = World::new(Mode::Steering);
        // One tenant scans many hosts, which answer packets for five seconds at most.
        world.add_hosts(MANY_HOSTS, make_scan_target);
        world.advance_ms(5_000);
        world
            .hosts
            .extend(MANY_HOSTS.map(|host| (ip(host), vec![Host::arp_only(mac(host))])));

        // Another tenant's neighbour works for `healthy_ms`, then changes its MAC.
        world.add_neighbour(HOST, Host::two_way(OLD_MAC));
        world.advance_ms(healthy_ms);
        world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        world.advance_ms(3_500);
        assert!(world.all_rows_have(HOST, NEW_MAC));
    }
}

#[test]
fn routine_probes_slow_down_with_large_fan_out() {
    // Fifty routers receive each reply, so routine probes are two seconds apart.
    let mut world = World::with_routers(Mode::FanOut, 50);
    world.add_hosts(RACK, Host::arp_only);
    world.advance_ms(20_000);
    assert_eq!(world.frames().len(), 10);
}

#[test]
fn probes_do_not_time_out_while_ovs_vswitchd_stalls() {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::arp_only(OLD_MAC));
    world.is_stalled = true;
    world.advance_ms(10_000);
    world.is_stalled = false;
    world.advance_ms(10_000);
    assert_eq!(world.frames(), [Frame::Probe(HOST, OLD_MAC)]);
}

#[test]
fn uplink_outage_leaves_no_changed_rows_or_running_probes() {
    let mut world = World::new(Mode::Steering);
    world.start_rack();
    let before = world.node.rows.clone();
    world.is_uplink_down = true;
    world.advance_ms(10_000);
    world.is_uplink_down = false;
    world.advance_ms(PACKET_INTERVAL_MS);
    world.sent_frames.clear();
    world.advance_ms(10_000);
    assert_eq!(world.frames(), []);
    assert_eq!(world.node.rows, before);
}

#[test]
fn stray_frames_are_probed_while_healing_is_off() {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
    world.set_healing(None);
    world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
    world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
    world.advance_ms(400);
    assert!(world.all_rows_have(HOST, NEW_MAC));
    world.advance_ms(60_000);
    assert_eq!(world.frames(), [Frame::Probe(HOST, OLD_MAC); 3]);
    assert_eq!(world.repairs, []);
}

#[test]
fn stray_frame_flood_does_not_starve_healing() {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::arp_only(OLD_MAC));
    for host in MANY_HOSTS {
        world.set_all_rows(ip(host), mac(host));
        world.receive(ip(host), Event::Stray(PROXY_MAC, Stray::UnicastNs));
    }
    world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(4_000);
    assert!(world.all_rows_have(HOST, NEW_MAC));
}

#[test]
fn unanswered_probes_after_stray_frame_do_not_raise_incident() {
    let mut world = World::new(Mode::Steering);
    world.set_all_rows(HOST, OLD_MAC);
    world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
    world.advance_ms(10_000);
    let expected_silence = |world: &mut World| {
        world
            .healer
            .refresh_expected_silence(&world.node, world.now)
    };
    assert_eq!(expected_silence(&mut world), [HOST].into());
    world.advance_ms(20_000);
    assert_eq!(expected_silence(&mut world), [].into());
}

#[test]
fn unanswered_probes_of_a_stray_sender_raise_no_incident_while_the_holder_answers() {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::two_way(OLD_MAC));
    world.advance_ms(15_000);
    world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
    let explained = |world: &mut World| {
        world
            .healer
            .refresh_asked_at_other_mac(&world.node, world.now)
    };
    assert!(
        world
            .frames_in(20_000)
            .contains(&Frame::Probe(HOST, NEW_MAC))
    );
    assert_eq!(explained(&mut world), [HOST]);

    world.hosts.insert(HOST, Vec::new());
    world.advance_ms(6_000);
    assert!(explained(&mut world).is_empty());
}

#[test]
fn one_way_traffic_shows_no_fault_while_a_stray_sender_is_probed() {
    // The time of the frame decides whether the silence or the other MAC starts the check.
    for seconds in 1..=35 {
        let mut world = World::with_neighbour(Mode::Steering, HOST, Host::arp_only(OLD_MAC));
        world.advance_ms(seconds * 1_000);
        world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
        let mut probes = 0;
        for elapsed in 0..90 {
            let frames = world.frames_in(1_000);
            let explained = world
                .healer
                .refresh_asked_at_other_mac(&world.node, world.now);
            if frames.contains(&Frame::Probe(HOST, NEW_MAC)) {
                probes += 1;
                assert_eq!(explained, [HOST], "{seconds} s + {elapsed} s");
            }
        }
        assert!(probes > 30, "{probes} probes for a frame after {seconds} s");
    }
}

#[test]
fn dead_holder_of_one_way_traffic_shows_a_fault_after_the_stray_senders_check() {
    let mut world = World::with_neighbour(Mode::Steering, HOST, Host::arp_only(OLD_MAC));
    world.advance_ms(8_000);
    world.receive(HOST, Event::Stray(NEW_MAC, Stray::UnicastNs));
    world.advance_ms(5_000);
    world.hosts.insert(HOST, Vec::new());
    for elapsed in 0..90 {
        world.advance_ms(1_000);
        let explained = world
            .healer
            .refresh_asked_at_other_mac(&world.node, world.now);
        assert!(elapsed < 40 || explained.is_empty(), "after {elapsed} s");
    }
}

#[test]
fn ongoing_scan_does_not_starve_other_paths() {
    let mut world = World::new(Mode::Steering);
    for step in 0..30 {
        // The scan reaches five new hosts per step, and keeps sending to the previous 15.
        let first_new = MANY_HOSTS.start + 5 * step;
        world.add_hosts(first_new..first_new + 5, Host::arp_only);
        world
            .streams
            .retain(|stream| stream.neighbour == HOST || stream.neighbour >= ip(first_new - 15));
        // Halfway through, another tenant starts sending to a stale MAC.
        if step == 14 {
            world.add_neighbour(HOST, Host::arp_only(OLD_MAC));
            world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
        }
        world.advance_ms(PACKET_INTERVAL_MS);
    }
    assert!(world.all_rows_have(HOST, NEW_MAC));
}

#[test]
fn powered_off_rack_does_not_starve_neighbour_that_replied_only_once() {
    let mut world = World::new(Mode::Steering);
    world.start_rack();
    world.power_off_rack();
    world.add_neighbour(HOST, Host::two_way(OLD_MAC));
    world.advance_ms(PACKET_INTERVAL_MS);
    world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(5_000);
    assert!(world.all_rows_have(HOST, NEW_MAC));
}

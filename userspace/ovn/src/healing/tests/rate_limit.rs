//! Tests probe scheduling under load, during ovs-vswitchd stalls, and when the mirror or the static
//! bindings request probes too.

use std::ops::Range;

use super::*;

/// The host numbers of one rack.
const RACK: Range<u16> = 100..200;

impl World {
    /// Adds a neighbour for each host number, and a stream to it.
    fn add_hosts(&mut self, numbers: Range<u16>, new_host: impl Fn(Mac) -> Host) {
        for number in numbers {
            self.add(ip(number), new_host(mac(number)));
        }
    }

    /// Adds the rack's hosts, and runs two-way traffic for five seconds.
    fn start_rack(&mut self) {
        self.add_hosts(RACK, Host::two_way);
        self.advance(5_000);
    }

    fn power_off_rack(&mut self) {
        for number in RACK {
            self.hosts.insert(ip(number), Vec::new());
        }
    }
}

#[test]
fn gateway_has_priority_over_powered_off_rack() {
    let mut world = World::with_neighbour(GATEWAY, Host::two_way(OLD));
    world.start_rack();
    world.power_off_rack();
    world.advance(3_000);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW)]);
    world.advance(2_500);
    assert!(world.all_rows_have(GATEWAY, NEW));
}

#[test]
fn hundred_simultaneous_moves_heal_within_rate_limit() {
    let mut world = World::new();
    world.add_hosts(RACK, |_| Host::two_way(OLD));
    world.advance(5_000);
    world
        .hosts
        .extend(RACK.map(|host| (ip(host), vec![Host::two_way(NEW)])));
    world.advance(45_000);
    assert_eq!(world.repairs().len(), 100);
}

#[test]
fn scan_does_not_delay_other_tenants() {
    for (make_scan_target, healthy_ms) in [
        (Host::one_way as fn(_) -> _, 5_000),
        (Host::two_way, 5_000),
        (Host::one_way, 0),
    ] {
        let mut world = World::new();
        world.add_hosts(100..400, make_scan_target);
        world.advance(5_000);
        world
            .hosts
            .extend((100..400).map(|host| (ip(host), vec![Host::one_way(mac(host))])));
        world.add(HOST, Host::two_way(OLD));
        world.advance(healthy_ms);
        world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
        world.advance(3_500);
        assert!(world.all_rows_have(HOST, NEW));
    }
}

#[test]
fn routine_probes_slow_down_with_large_fan_out() {
    let mut world = World::new();
    let followers = &mut world.node.group.followers;
    followers.resize(49, followers[0].clone());
    world.add_hosts(RACK, Host::one_way);
    world.advance(20_000);
    assert_eq!(world.frames().len(), 10);
}

#[test]
fn probes_do_not_time_out_while_ovs_vswitchd_stalls() {
    let mut world = World::with_neighbour(HOST, Host::one_way(OLD));
    world.is_stalled = true;
    world.advance(10_000);
    world.is_stalled = false;
    world.advance(10_000);
    assert_eq!(world.frames(), [Frame::Probe(HOST, OLD)]);
}

#[test]
fn uplink_outage_leaves_no_changed_rows_or_running_probes() {
    let mut world = World::new();
    world.start_rack();
    let before = world.node.rows.clone();
    world.is_uplink_down = true;
    world.advance(10_000);
    world.is_uplink_down = false;
    world.advance(PACKET_MS);
    world.wire.clear();
    world.advance(10_000);
    assert_eq!(world.frames(), []);
    assert_eq!(world.node.rows, before);
}

#[test]
fn requesters_use_unicast_probes_while_healing_is_off() {
    let mut world = World::with_neighbour(HOST, Host::two_way(NEW));
    world.healer.set_enabled(false);
    for mac in [OLD, NEW] {
        world.node.awaited.insert((HOST, mac));
        for requester in [Requester::Mirror, Requester::StaticBindings] {
            world.healer.start_probe(HOST, mac, requester, world.now);
        }
        world.advance(350);
    }
    assert_eq!(
        world.frames(),
        [OLD, OLD, OLD, NEW].map(|mac| Frame::Probe(HOST, mac))
    );
    assert_eq!(
        world.outcomes,
        [
            Outcome::Unreachable(HOST, OLD),
            Outcome::Reachable(HOST, NEW)
        ]
    );
}

#[test]
fn stray_frame_flood_does_not_starve_healing() {
    let mut world = World::with_neighbour(HOST, Host::one_way(OLD));
    for host in 100..400 {
        world.node.awaited.insert((ip(host), mac(host)));
        world
            .healer
            .start_probe(ip(host), mac(host), Requester::Mirror, world.now);
    }
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    world.advance(4_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn unanswered_probes_to_old_mac_do_not_raise_incident() {
    let mut world = World::new();
    world.node.awaited.insert((HOST, OLD));
    world
        .healer
        .start_probe(HOST, OLD, Requester::Mirror, world.now);
    world.advance(10_000);
    assert_eq!(
        world
            .healer
            .refresh_expected_silence(&world.node, world.now),
        [HOST].into()
    );
    world.advance(20_000);
    assert_eq!(
        world
            .healer
            .refresh_expected_silence(&world.node, world.now),
        [].into()
    );
}

#[test]
fn ongoing_scan_does_not_starve_other_paths() {
    let mut world = World::new();
    for step in 0..30 {
        world.add_hosts(100 + 5 * step..105 + 5 * step, Host::one_way);
        world
            .streams
            .retain(|stream| stream.neighbour == HOST || stream.neighbour >= ip(85 + 5 * step));
        if step == 14 {
            world.add(HOST, Host::one_way(OLD));
            world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
        }
        world.advance(PACKET_MS);
    }
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn powered_off_rack_does_not_starve_path_with_one_answer() {
    let mut world = World::new();
    world.start_rack();
    world.power_off_rack();
    world.add(HOST, Host::two_way(OLD));
    world.advance(PACKET_MS);
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    world.advance(5_000);
    assert!(world.all_rows_have(HOST, NEW));
}

//! Tests probe scheduling under load, during ovs-vswitchd stalls, and when the mirror or the static
//! bindings request probes too.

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
    let mut world = World::with_neighbour(GATEWAY, Host::two_way(OLD_MAC));
    world.start_rack();
    world.power_off_rack();
    world.advance_ms(3_000);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(2_500);
    assert!(world.all_rows_have(GATEWAY, NEW_MAC));
}

#[test]
fn hundred_simultaneous_moves_heal_within_rate_limit() {
    let mut world = World::new();
    world.add_hosts(RACK, |_| Host::two_way(OLD_MAC));
    world.advance_ms(5_000);
    world
        .hosts
        .extend(RACK.map(|host| (ip(host), vec![Host::two_way(NEW_MAC)])));
    world.advance_ms(45_000);
    assert_eq!(world.repairs().len(), 100);
}

#[test]
fn scan_does_not_delay_other_tenants() {
    for (make_scan_target, healthy_ms) in [
        (Host::arp_only as fn(_) -> _, 5_000),
        (Host::two_way, 5_000),
        (Host::arp_only, 0),
    ] {
        let mut world = World::new();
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
    let mut world = World::new();
    let followers = &mut world.node.group.followers;
    // The source and 49 followers receive each reply, so routine probes are two seconds apart.
    followers.resize(49, followers[0].clone());
    world.add_hosts(RACK, Host::arp_only);
    world.advance_ms(20_000);
    assert_eq!(world.frames().len(), 10);
}

#[test]
fn probes_do_not_time_out_while_ovs_vswitchd_stalls() {
    let mut world = World::with_neighbour(HOST, Host::arp_only(OLD_MAC));
    world.is_stalled = true;
    world.advance_ms(10_000);
    world.is_stalled = false;
    world.advance_ms(10_000);
    assert_eq!(world.frames(), [Frame::Probe(HOST, OLD_MAC)]);
}

#[test]
fn uplink_outage_leaves_no_changed_rows_or_running_probes() {
    let mut world = World::new();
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
fn requesters_use_unicast_probes_while_healing_is_off() {
    let mut world = World::with_neighbour(HOST, Host::two_way(NEW_MAC));
    world.healer.set_enabled(false);
    for mac in [OLD_MAC, NEW_MAC] {
        world.node.pending_probe_requests.insert((HOST, mac));
        for requester in [Requester::Mirror, Requester::StaticBindings] {
            world.healer.start_probe(HOST, mac, requester, world.now);
        }
        world.advance_ms(350);
    }
    assert_eq!(
        world.frames(),
        [OLD_MAC, OLD_MAC, OLD_MAC, NEW_MAC].map(|mac| Frame::Probe(HOST, mac))
    );
    assert_eq!(
        world.outcomes,
        [
            Outcome::Unreachable(HOST, OLD_MAC),
            Outcome::Reachable(HOST, NEW_MAC)
        ]
    );
}

/// A stray frame advertises a new MAC for a known neighbour, so the mirror probes the old one.
#[test]
fn stray_frame_flood_does_not_starve_healing() {
    let mut world = World::with_neighbour(HOST, Host::arp_only(OLD_MAC));
    for host in MANY_HOSTS {
        world
            .node
            .pending_probe_requests
            .insert((ip(host), mac(host)));
        world
            .healer
            .start_probe(ip(host), mac(host), Requester::Mirror, world.now);
    }
    world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(4_000);
    assert!(world.all_rows_have(HOST, NEW_MAC));
}

#[test]
fn unanswered_probes_to_old_mac_do_not_raise_incident() {
    let mut world = World::new();
    world.node.pending_probe_requests.insert((HOST, OLD_MAC));
    world
        .healer
        .start_probe(HOST, OLD_MAC, Requester::Mirror, world.now);
    world.advance_ms(10_000);
    assert_eq!(
        world
            .healer
            .refresh_expected_silence(&world.node, world.now),
        [HOST].into(),
        "the probed address should be exempt from incidents"
    );
    world.advance_ms(20_000);
    assert_eq!(
        world
            .healer
            .refresh_expected_silence(&world.node, world.now),
        [].into(),
        "the exemption should expire"
    );
}

#[test]
fn ongoing_scan_does_not_starve_other_paths() {
    let mut world = World::new();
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
    let mut world = World::new();
    world.start_rack();
    world.power_off_rack();
    world.add_neighbour(HOST, Host::two_way(OLD_MAC));
    world.advance_ms(PACKET_INTERVAL_MS);
    world.hosts.insert(HOST, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(5_000);
    assert!(world.all_rows_have(HOST, NEW_MAC));
}

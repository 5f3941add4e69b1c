//! Many probes at once, stalls, and the probes of other users.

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
        self.pass(5_000);
    }

    fn power_off_rack(&mut self) {
        for number in RACK {
            self.hosts.insert(ip(number), Vec::new());
        }
    }
}

#[test]
fn the_gateway_goes_before_a_rack_that_has_lost_power() {
    let mut world = World::with(GATEWAY, Host::two_way(OLD));
    world.start_rack();
    world.power_off_rack();
    world.pass(3_000);
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW)]);
    world.pass(2_500);
    assert!(world.all_rows_have(GATEWAY, NEW));
}

#[test]
fn a_hundred_hosts_that_move_at_once_heal_at_the_pace_of_the_limit() {
    let mut world = World::new();
    world.add_hosts(RACK, |_| Host::two_way(OLD));
    world.pass(5_000);
    world
        .hosts
        .extend(RACK.map(|host| (ip(host), vec![Host::two_way(NEW)])));
    world.pass(45_000);
    assert_eq!(world.repairs().len(), 100);
}

#[test]
fn a_scan_does_not_delay_another_tenant_even_if_it_got_answers_before() {
    for (scanned, healthy_ms) in [
        (Host::one_way as fn(_) -> _, 5_000),
        (Host::two_way, 5_000),
        (Host::one_way, 0),
    ] {
        let mut world = World::new();
        world.add_hosts(100..400, scanned);
        world.pass(5_000);
        world
            .hosts
            .extend((100..400).map(|host| (ip(host), vec![Host::one_way(mac(host))])));
        world.add(HOST, Host::two_way(OLD));
        world.pass(healthy_ms);
        world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
        world.pass(3_500);
        assert!(world.all_rows_have(HOST, NEW));
    }
}

#[test]
fn routine_probes_are_rare_if_each_reply_reaches_many_routers() {
    let mut world = World::new();
    let followers = &mut world.node.group.followers;
    followers.resize(49, followers[0].clone());
    world.add_hosts(RACK, Host::one_way);
    world.pass(20_000);
    assert_eq!(world.frames().len(), 10);
}

#[test]
fn no_probe_times_out_while_ovs_vswitchd_stalls() {
    let mut world = World::with(HOST, Host::one_way(OLD));
    world.is_stalled = true;
    world.pass(10_000);
    world.is_stalled = false;
    world.pass(10_000);
    assert_eq!(world.frames(), [Frame::Probe(HOST, OLD)]);
}

#[test]
fn an_outage_of_the_uplink_changes_no_row_and_its_probes_end_with_it() {
    let mut world = World::new();
    world.start_rack();
    let before = world.node.rows.clone();
    world.is_uplink_down = true;
    world.pass(10_000);
    world.is_uplink_down = false;
    world.pass(PACKET_MS);
    world.wire.clear();
    world.pass(10_000);
    assert_eq!(world.frames(), []);
    assert_eq!(world.node.rows, before);
}

#[test]
fn other_users_get_their_results_without_healing_and_without_a_broadcast() {
    let mut world = World::with(HOST, Host::two_way(NEW));
    world.healer.set_healing(false);
    for mac in [OLD, NEW] {
        world.node.awaited.insert((HOST, mac));
        for requester in [Requester::Mirror, Requester::StaticBindings] {
            world.healer.probe(HOST, mac, requester, world.now);
        }
        world.pass(350);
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
fn a_flood_of_stray_frames_does_not_starve_healing() {
    let mut world = World::with(HOST, Host::one_way(OLD));
    for host in 100..400 {
        world.node.awaited.insert((ip(host), mac(host)));
        world
            .healer
            .probe(ip(host), mac(host), Requester::Mirror, world.now);
    }
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    world.pass(4_000);
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn the_unanswered_probes_of_a_former_mac_are_no_incident() {
    let mut world = World::new();
    world.node.awaited.insert((HOST, OLD));
    world.healer.probe(HOST, OLD, Requester::Mirror, world.now);
    world.pass(10_000);
    assert_eq!(world.healer.healing(&world.node, world.now), [HOST].into());
    world.pass(20_000);
    assert_eq!(world.healer.healing(&world.node, world.now), [].into());
}

#[test]
fn a_scan_that_keeps_adding_addresses_starves_no_other_path() {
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
        world.pass(PACKET_MS);
    }
    assert!(world.all_rows_have(HOST, NEW));
}

#[test]
fn a_rack_that_has_lost_power_does_not_starve_a_path_with_one_answer() {
    let mut world = World::new();
    world.start_rack();
    world.power_off_rack();
    world.add(HOST, Host::two_way(OLD));
    world.pass(PACKET_MS);
    world.hosts.insert(HOST, vec![Host::two_way(NEW)]);
    world.pass(5_000);
    assert!(world.all_rows_have(HOST, NEW));
}

//! Tests when the healer announces an EgressIP that has lost its return traffic, and when it must
//! hold back.

use super::*;

const EGRESS_IP: IpAddr = ip(60);

/// Creates a world where the gateway has just learnt a wrong MAC for the EgressIP.
fn world_with_stale_gateway() -> World {
    let mut world = World::with_neighbour(Mode::FanOut, GATEWAY, Host::two_way(mac(1)));
    world.streams[0].egress_ip = Some(EGRESS_IP);
    world.node.egress_ips.insert(EGRESS_IP);
    world.assignment = Assignment::ThisNode;
    world.advance_ms(5_000);
    assert_eq!(world.frames(), []);
    world.misdirected.insert(EGRESS_IP);
    world
}

fn announcement_count(world: &World) -> usize {
    world
        .frames()
        .into_iter()
        .filter(|frame| matches!(frame, Frame::Announcement(_)))
        .count()
}

#[test]
fn unclaimed_egress_ip_is_announced_once_per_fault() {
    let mut world = world_with_stale_gateway();
    for count in 1..=3 {
        world.advance_ms(4_500);
        assert_eq!(announcement_count(&world), count);
        world.advance_ms(60_000);
        assert_eq!(world.repairs.len(), count);
        assert_eq!(world.healer.silent_egress_ips(&world.node, world.now), []);
        world.misdirected.insert(EGRESS_IP);
    }
}

/// The frames that name the address. Even a request is a write, because routers learn its reply.
fn frames_for_address(world: &World) -> Vec<Frame> {
    let mut frames = world.frames();
    frames.retain(|frame| !matches!(frame, Frame::Probe(GATEWAY, _) | Frame::Request(GATEWAY)));
    frames
}

#[test]
fn no_frame_is_sent_for_an_unconfirmed_address_whether_or_not_its_holder_is_away() {
    for assignment in [Assignment::Unknown, Assignment::NoAnswer] {
        for holders in [vec![], vec![Host::arp_only(NEW_MAC)]] {
            let mut world = world_with_stale_gateway();
            world.assignment = assignment.clone();
            world.hosts.insert(EGRESS_IP, holders);
            world.advance_ms(600_000);
            assert_eq!(frames_for_address(&world), []);
            assert!(world.lookups <= 4 + 10, "{}", world.lookups);
        }
    }
}

#[test]
fn unassigned_address_is_not_announced() {
    // The address is unassigned either at once or just before it would be announced.
    for assigned_ms in [0, 1_700] {
        let mut world = world_with_stale_gateway();
        world.advance_ms(assigned_ms);
        world.node.egress_ips.clear();
        world.advance_ms(100_000);
        assert_eq!(announcement_count(&world), 0);
    }
}

#[test]
fn ineffective_announcements_back_off() {
    let mut world = world_with_stale_gateway();
    world.hosts.insert(GATEWAY, vec![Host::arp_only(mac(1))]);
    world.advance_ms(600_000);
    // Four attempts fit into ten minutes, with two rounds each.
    assert_eq!(announcement_count(&world), 4 * 2);
    assert_eq!(world.repairs, []);
}

#[test]
fn observer_reports_silent_address_without_sending() {
    let mut world = world_with_stale_gateway();
    world.set_healing(None);
    world.advance_ms(10_000);
    assert_eq!(world.frames(), []);
    assert_eq!(
        world.healer.silent_egress_ips(&world.node, world.now)[0].address,
        EGRESS_IP
    );
}

#[test]
fn sporadic_answers_cause_one_attempt_per_minute_and_no_repair_unless_they_follow_it() {
    // After 2.5 s, the peer answers the first packet after the announcement, as it would after a repair.
    for (silent_ms, repairs) in [(1_500, 0), (2_500, 1), (4_500, 0), (6_000, 0)] {
        let mut world = world_with_stale_gateway();
        world.misdirected.clear();
        world.run_with_intermittent_host(GATEWAY, Host::arp_only(mac(1)), silent_ms);
        // One attempt is a request, and two rounds of three frames.
        world
            .sent_frames
            .retain(|(_, frame)| !matches!(frame, Frame::Probe(GATEWAY, _)));
        assert!(world.sent_frames.len() <= 7, "{:?}", world.sent_frames);
        assert_eq!(world.repairs.len(), repairs, "{silent_ms}");
    }
}

#[test]
fn owner_keeps_address_after_missing_one_attempt() {
    let mut world = world_with_stale_gateway();
    // The other owner is away during the second attempt, which starts after a minute.
    let owner = Host::arp_only(NEW_MAC);
    for (hosts, ms) in [
        (vec![owner], 55_000),
        (vec![], 20_000),
        (vec![owner], 200_000),
    ] {
        world.hosts.insert(EGRESS_IP, hosts);
        world.advance_ms(ms);
    }
    assert_eq!(announcement_count(&world), 0);
}

#[test]
fn switch_that_replies_with_our_own_mac_is_no_other_owner() {
    let mut world = world_with_stale_gateway();
    world
        .hosts
        .insert(EGRESS_IP, vec![Host::arp_only(world.node.group.bridge_mac)]);
    world.advance_ms(4_500);
    assert_eq!(announcement_count(&world), 1);
}

fn foreign_sources(world: &mut World) -> Vec<ForeignSource> {
    world.healer.refresh_foreign_sources(&world.node, world.now)
}

fn other_node() -> Assignment {
    Assignment::OtherNode {
        node: "other".into(),
    }
}

/// The gateway's own MAC, with which its proxy ARP replies.
const GATEWAY_PROXY: Host = Host::arp_only(mac(1));
const FORMER_NODE: Host = Host::arp_only(OLD_MAC);
/// A Linux proxy, or a switch that suppresses ARP for a MAC that is gone.
const OTHER_PROXY: Host = Host::arp_only(PROXY_MAC).ignoring_unicast();
const SERVER: Host = Host::two_way(NEW_MAC);

/// Creates a world where `hosts` reply for an EgressIP that is assigned to this node.
fn world_with_repliers(hosts: &[Host]) -> World {
    let mut world = world_with_stale_gateway();
    world.node.node_macs.insert(OLD_MAC);
    world.hosts.insert(EGRESS_IP, hosts.to_vec());
    world
}

#[test]
fn assigned_address_is_announced_although_its_former_node_or_a_proxy_replies() {
    let slow_proxies = (0..=800)
        .step_by(100)
        .map(|ms| (OTHER_PROXY.with_delay(ms), 4_000));
    for (host, limit_ms) in [(FORMER_NODE, 2_500), (GATEWAY_PROXY, 2_500)]
        .into_iter()
        .chain(slow_proxies)
    {
        let mut world = world_with_repliers(&[host]);
        let claim = OtherClaim {
            mac: host.mac,
            at: world.now,
            requested_at: None,
            is_local: false,
        };
        world.node.latest_claims.insert(EGRESS_IP, claim);
        world.advance_ms(limit_ms);
        assert!(world.misdirected.is_empty(), "{host:?}");
        world.advance_ms(5_000);
        assert_eq!((world.repairs.len(), world.lookups), (1, 1));
        assert_eq!(foreign_sources(&mut world), []);
    }
}

#[test]
fn proxys_reply_to_another_request_does_not_make_it_a_server() {
    for ms in (0..4_000).step_by(100) {
        let mut world = world_with_repliers(&[OTHER_PROXY]);
        world
            .replies
            .push((world.now.after(ms), EGRESS_IP, PROXY_MAC));
        world.advance_ms(4_000);
        assert!(world.misdirected.is_empty(), "{ms}");
    }
}

#[test]
fn replies_to_the_probes_stop_a_repair_only_with_the_override_flag() {
    const OVERRIDE: bool = true;
    // Each probe's reply as the healer gets it. A steering agent also gets a packet-in, which looks
    // like a reply with the flag, before or after the eBPF program's report.
    for (copies, is_server) in [
        (&[!OVERRIDE][..], false),
        (&[OVERRIDE, !OVERRIDE], false),
        (&[!OVERRIDE, OVERRIDE], false),
        (&[OVERRIDE], true),
        (&[OVERRIDE, OVERRIDE], true),
    ] {
        let mut world = world_with_repliers(&[OTHER_PROXY]);
        let end = world.now.after(4_000);
        let mut answered = 0;
        while world.now < end {
            world.step();
            let probe = Frame::OwnerProbe(EGRESS_IP, PROXY_MAC);
            let probes = world.frames().into_iter().filter(|frame| *frame == probe);
            if probes.count() == answered {
                continue;
            }
            answered += 1;
            let (healer, node, now) = (&mut world.healer, &world.node, world.now);
            for &has_override in copies {
                if has_override {
                    healer.on_event(EGRESS_IP, Event::Reply(PROXY_MAC), node, now);
                } else {
                    healer.on_reply_without_override(EGRESS_IP, PROXY_MAC, node, now);
                }
            }
        }
        assert!(answered >= 2, "{copies:?}");
        assert_eq!(announcement_count(&world) == 0, is_server, "{copies:?}");
    }
}

#[test]
fn server_that_only_replies_keeps_an_assigned_address_and_is_named() {
    for hosts in [
        &[SERVER][..],
        &[SERVER.with_delay(350)],
        &[
            FORMER_NODE,
            GATEWAY_PROXY,
            OTHER_PROXY,
            Host::two_way(mac(12)),
        ],
    ] {
        let mut world = world_with_repliers(hosts);
        for ms in [6_000, 60_000, 900_000] {
            world.advance_ms(ms);
            let [source] = foreign_sources(&mut world).try_into().unwrap();
            assert!(source.is_fault);
            assert_eq!(source.other_mac, hosts.last().map(|host| host.mac));
        }
        assert_eq!((announcement_count(&world), world.repairs.len()), (0, 0));
    }
}

/// The neighbour table probes the same target faster, and needs only one reply.
#[test]
fn server_is_named_although_the_neighbour_table_probes_it_too() {
    for delay_ms in [0, 250] {
        for ms in (0..3_000).step_by(50) {
            let mut world = world_with_repliers(&[SERVER.with_delay(delay_ms)]);
            world.set_all_rows(EGRESS_IP, SERVER.mac);
            world.set_mode(Mode::Steering);
            world.advance_ms(ms);
            world.receive(EGRESS_IP, Event::Stray(PROXY_MAC, Stray::Reply));
            world.advance_ms(8_000);
            assert_eq!(announcement_count(&world), 0, "{delay_ms}, {ms}");
            let [source] = foreign_sources(&mut world).try_into().unwrap();
            assert!(source.is_fault, "{delay_ms}, {ms}");
            assert_eq!(source.other_mac, Some(SERVER.mac), "{delay_ms}, {ms}");
        }
    }
}

#[test]
fn server_keeps_an_assigned_address_each_time_it_takes_it_back() {
    let mut world = world_with_repliers(&[SERVER]);
    for _ in 0..10 {
        world.advance_ms(8_000);
        // ovn-controller announces the address.
        world.misdirected.clear();
        world.advance_ms(4_000);
        world.misdirected.insert(EGRESS_IP);
    }
    assert_eq!((announcement_count(&world), world.repairs.len()), (0, 0));
}

#[test]
fn assigned_address_heals_once_its_server_has_missed_two_attempts() {
    let mut world = world_with_repliers(&[SERVER]);
    world.advance_ms(10_000);
    world.hosts.remove(&EGRESS_IP);
    world.advance_ms(100_000);
    assert_eq!(announcement_count(&world), 0);
    world.advance_ms(120_000);
    assert_eq!(world.repairs.len(), 1);
}

#[test]
fn host_on_a_local_port_keeps_an_assigned_address() {
    let mut world = world_with_repliers(&[]);
    let claim = OtherClaim {
        mac: NEW_MAC,
        at: world.now,
        requested_at: None,
        is_local: true,
    };
    world.node.latest_claims.insert(EGRESS_IP, claim);
    world.advance_ms(100_000);
    assert_eq!(announcement_count(&world), 0);
    assert_eq!(foreign_sources(&mut world)[0].other_mac, Some(NEW_MAC));
}

#[test]
fn gateway_that_learns_from_only_one_kind_of_frame_is_corrected() {
    let kinds: [fn(&Frame) -> bool; 3] = [
        |frame| *frame == Frame::Announcement(EGRESS_IP),
        |frame| *frame == Frame::GratuitousReply(EGRESS_IP),
        |frame| *frame == Frame::ProbeFrom(EGRESS_IP, (GATEWAY, mac(1))),
    ];
    for kind in kinds {
        let mut world = world_with_stale_gateway();
        world.gateway_learns_from = kind;
        world.advance_ms(5_000);
        assert!(world.misdirected.is_empty());
        world.advance_ms(10_000);
        assert_eq!(world.repairs.len(), 1);
    }
}

#[test]
fn address_is_not_announced_until_the_cluster_confirms_it() {
    for assignment in [other_node(), Assignment::NoNode, Assignment::NoAnswer] {
        let mut world = world_with_stale_gateway();
        world.assignment = assignment.clone();
        world.advance_ms(600_000);
        assert_eq!(announcement_count(&world), 0);
        assert!(world.lookups <= 4 + 10, "{}", world.lookups);
        let [source] = foreign_sources(&mut world).try_into().unwrap();
        assert_eq!(source.is_fault, assignment != Assignment::NoAnswer);

        world.assignment = Assignment::ThisNode;
        world.advance_ms(65_000);
        assert_eq!(world.repairs.len(), 1);
    }
}

#[test]
fn claim_of_an_unconfirmed_address_is_a_fault_unless_it_is_the_next_hops() {
    for assignment in [Assignment::Unknown, Assignment::NoAnswer] {
        for (claimant, other_mac) in [(NEW_MAC, Some(NEW_MAC)), (GATEWAY_PROXY.mac, None)] {
            let mut world = world_with_stale_gateway();
            world.assignment = assignment.clone();
            world
                .node
                .note_claim(EGRESS_IP, Event::Claim(claimant), world.now);
            world.advance_ms(4_500);
            let [source] = foreign_sources(&mut world).try_into().unwrap();
            assert_eq!(
                (source.is_fault, source.other_mac),
                (other_mac.is_some(), other_mac)
            );
        }
    }
}

#[test]
fn assignment_is_read_after_the_uplink_returns() {
    // The next hop's last periodic probe may be just before the outage.
    for healthy_ms in (0..INTERVAL_MS).step_by(500) {
        let mut world = world_with_stale_gateway();
        world.misdirected.clear();
        world.assignment = Assignment::ThisNode;
        world.advance_ms(healthy_ms);
        world.is_uplink_down = true;
        world.advance_ms(3_000);
        world.assignment = other_node();
        world.misdirected.insert(EGRESS_IP);
        world.is_uplink_down = false;
        world.advance_ms(20_000);
        assert_eq!(announcement_count(&world), 0, "{healthy_ms}");
    }
}

#[test]
fn move_of_the_gateway_causes_no_announcement() {
    let mut world = world_with_stale_gateway();
    world.misdirected.clear();
    world.hosts.insert(GATEWAY, vec![Host::two_way(NEW_MAC)]);
    world.advance_ms(10_000);
    assert_eq!((world.lookups, world.repairs.len()), (0, 1));
}

#[test]
fn address_that_its_former_node_takes_back_heals_again() {
    let mut world = world_with_stale_gateway();
    world.advance_ms(10_000);
    let claim = OtherClaim {
        mac: OLD_MAC,
        at: world.now,
        requested_at: None,
        is_local: false,
    };
    world.node.latest_claims.insert(EGRESS_IP, claim);
    world.misdirected.insert(EGRESS_IP);
    world.advance_ms(4_000);
    assert_eq!(world.repairs.len(), 2);
}

#[test]
fn observer_looks_up_the_assignment_without_sending() {
    let mut world = world_with_stale_gateway();
    world.set_healing(None);
    world.assignment = other_node();
    assert_eq!(world.frames_in(4_000), []);
    assert!(foreign_sources(&mut world)[0].is_fault);
}

#[test]
fn nothing_is_announced_while_ovnkube_drops_its_announcements() {
    let mut world = world_with_stale_gateway();
    world.has_drop_flow = true;
    world.advance_ms(100_000);
    assert_eq!((announcement_count(&world), world.lookups), (0, 1));
    world.has_drop_flow = false;
    world.advance_ms(6_000);
    assert_eq!((announcement_count(&world), world.lookups), (1, 2));
}

#[test]
fn tenant_that_starts_and_stops_its_traffic_causes_one_lookup_a_minute() {
    let mut world = world_with_stale_gateway();
    world.misdirected.clear();
    world.run_with_intermittent_host(GATEWAY, Host::arp_only(mac(1)), 2_500);
    assert_eq!(world.lookups, 1);
}

#[test]
fn address_that_the_agent_notices_late_heals_without_further_delay() {
    let mut world = world_with_stale_gateway();
    world.node.egress_ips.clear();
    world.advance_ms(2_200);
    world.node.egress_ips.insert(EGRESS_IP);
    world.advance_ms(2_800);
    assert!(world.misdirected.is_empty());
}

#[test]
fn address_heals_behind_a_gateway_that_ignores_unicast_probes() {
    let mut world = world_with_stale_gateway();
    world
        .hosts
        .insert(GATEWAY, vec![Host::two_way(mac(1)).ignoring_unicast()]);
    world.advance_ms(4_000);
    assert!(world.misdirected.is_empty());
}

#[test]
fn fifty_addresses_that_arrive_at_once_each_get_a_whole_round() {
    let mut world = world_with_stale_gateway();
    world.gateway_learns_from = |frame| matches!(frame, Frame::ProbeFrom(..));
    for egress_ip in (61..110).map(ip) {
        let mut stream = world.streams[0];
        stream.egress_ip = Some(egress_ip);
        world.streams.push(stream);
        world.node.egress_ips.insert(egress_ip);
        world.misdirected.insert(egress_ip);
    }
    world.advance_ms(30_000);
    assert_eq!(world.misdirected.len(), 0);
    assert_eq!(world.lookups, 50);
}

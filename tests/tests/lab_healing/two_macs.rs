//! Tests that the host and the pods keep or find the MAC that serves, while another MAC also
//! answers ARP and NDP for the address.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    control_plane::wait_for_meter_refill,
    failovers::{
        Failover, INTERFACE, Kind,
        two_macs::{ABSENCE, Role, TwoMacs, assert_outages_within_limits},
    },
    frames::{arp_announcement, unsolicited_advertisement},
    healing::{MAX_OUTAGE, healing_agent},
    lab::{Lab, Network},
    rig::Rig,
};

/// How long an announced machine takes to serve.
const TIME_TO_SERVE: Duration = Duration::from_secs(15);
/// Linux keeps a MAC through a stall this long if it has answered TCP.
const STALL: Duration = Duration::from_secs(20);

/// The faults mostly wait, so they overlap on one lab. Each has its own machines and addresses.
fn assert_traffic_stays_with_serving_mac(mode_flag: &str) {
    let rig = Rig::from_lab(Lab::builder().pods_on_networks([0, 1]).start().unwrap());
    let _agent = healing_agent(&rig, &[mode_flag]);
    let mut moved = TwoMacs::start(&rig, 1, Role::Vips(1));
    let mut moved_virtual = TwoMacs::start(&rig, 2, Role::VipWithVirtualMac);
    // The agent checks a virtual MAC after a second, and then only after half a minute.
    moved_virtual.move_silently();
    moved.move_silently();

    let [mut missed, mut slow] = [3, 4].map(|number| TwoMacs::start(&rig, number, Role::Gateway));
    let mut slow_vip = TwoMacs::start(&rig, 5, Role::Vips(1));
    let mut requesting = TwoMacs::start(&rig, 6, Role::Vips(1));
    let mut many = TwoMacs::start(&rig, 7, Role::Vips(8));
    many.warm_up();
    missed.fail_over_missed_by(&[Network::DEFAULT, Network(1)]);
    requesting.fail_over_with_request();
    wait_for_meter_refill();
    slow.begin_slow_failover(&[]);
    slow_vip.begin_slow_failover(&[Network(1)]);
    slow.end_slow_failover(TIME_TO_SERVE);
    slow_vip.end_slow_failover(TIME_TO_SERVE);
    // OVN's meter drops further copies of these announcements.
    many.fail_over_missed_by(&[Network(1)]);

    moved_virtual.keep_sending_until(ABSENCE);
    moved_virtual.bring_former_holder_back();
    moved.bring_former_holder_back();
    // Only a follower gets no replies that refresh its row.
    if mode_flag == "--steer" {
        // The agent answers a probe itself for 5 s after a reply, so one of two may miss the wire.
        for age in [2, 8].map(Duration::from_secs) {
            moved_virtual.keep_sending_until(age);
            moved_virtual.probe_as_router(Network(1));
        }
    }
    let cases = [
        missed,
        many,
        requesting,
        moved,
        moved_virtual,
        slow,
        slow_vip,
    ];
    assert_outages_within_limits(&rig, &cases);
}

#[test]
fn traffic_stays_with_the_mac_that_serves_with_steering() {
    assert_traffic_stays_with_serving_mac("--steer");
}

#[test]
fn traffic_stays_with_the_mac_that_serves_without_steering() {
    assert_traffic_stays_with_serving_mac("--heal");
}

/// The former holder keeps the addresses and answers. The holder of a server's addresses stalls, and
/// that of a gateway's only stops replying.
fn assert_former_holder_gets_no_traffic(mode_flag: &str) {
    let rig = Rig::from_lab(Lab::builder().pods_on_networks([1]).start().unwrap());
    let _agent = healing_agent(&rig, &[mode_flag]);
    let cases = [(1, Kind::DeadServer), (2, Kind::DeadGateway)]
        .map(|(number, kind)| Failover::start(&rig, Network(1), number, kind));
    for case in &cases {
        let (holder, start) = (&case.standby, Instant::now());
        holder.claim(&case.addresses);
        let frames = case.addresses.map(|address| match address {
            IpAddr::V4(ip) => arp_announcement(holder.mac(), ip),
            IpAddr::V6(ip) => unsolicited_advertisement(holder.mac(), ip),
        });
        let sent = rig
            .lab
            .send(holder.namespace(), INTERFACE, &frames, Duration::ZERO);
        sent.unwrap();
        case.assert_heals(&rig, start, MAX_OUTAGE);
    }
    cases[0].warm_up();

    let start = Instant::now();
    cases[0].standby.set_hung(true);
    for case in &cases {
        case.standby.release(&case.addresses);
    }
    cases[0].keep_sending_for(STALL);
    cases[0].standby.set_hung(false);
    for case in &cases {
        case.assert_heals(&rig, Instant::now(), MAX_OUTAGE);
        let answers = case.clients.iter().flat_map(|client| client.answers());
        let wrong: Vec<_> = answers
            .filter(|answer| answer.time > start && answer.signature == case.first.signature())
            .collect();
        assert!(wrong.is_empty(), "{wrong:?}");
    }
}

#[test]
fn stalled_holder_keeps_its_address_with_steering() {
    assert_former_holder_gets_no_traffic("--steer");
}

#[test]
fn stalled_holder_keeps_its_address_without_steering() {
    assert_former_holder_gets_no_traffic("--heal");
}

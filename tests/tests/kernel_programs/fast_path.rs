//! Tests that only a flow's first packet in a tick takes the slow path, and that no evidence is
//! lost by that.

use std::net::IpAddr;

use neighsteer_common::{
    abi::{
        Direction::{Egress, Ingress},
        TC_INGRESS,
    },
    ids::Mac,
    policy::Policy,
    reachability::TICK_SHIFT,
};
use neighsteer_datapath::{packet::PacketSocket, read::now_ns};
use neighsteer_tests::{
    kernel::{Programs, SHIPPED},
    lab::wait_until,
};

use crate::{
    paths::{ACK, SYN, Transport, VLAN, attach_and_track, on_link, packet, subnets, tagged, tcp},
    veth::*,
};

/// Stands for Geneve too, because the program does not read ports.
const UDP: Transport = (17, [0; 20]);

fn tick() -> u64 {
    now_ns() >> TICK_SHIFT
}

#[test]
fn fast_stream_takes_the_slow_path_only_a_few_times_in_a_tick() {
    let Some(_pair) = VethPair::new() else { return };
    let policy = Policy {
        gateway_vlan: Some(VLAN),
        ..POLICY
    };
    let mut programs = Programs::open(SHIPPED, Some(&policy), None).unwrap();
    programs.load_tc(TC_INGRESS).unwrap();
    let [(IpAddr::V4(ipv4), _), (IpAddr::V6(ipv6), _)] = subnets() else {
        panic!("the node needs an address of each family");
    };
    assert_streams_are_fast(&programs, 10);
    // Until here, the program was an observer's.
    programs.track_reachability(ipv4, ipv6).unwrap();
    assert_streams_are_fast(&programs, 20);
}

fn assert_streams_are_fast(programs: &Programs, first_host: u8) {
    let kinds = [
        (tcp(ACK), None),
        (tcp(ACK), Some(VLAN)),
        (UDP, None),
        (UDP, Some(VLAN)),
    ];
    for (node, _) in subnets() {
        for (number, (transport, vlan)) in (first_host..).zip(kinds) {
            let (own, host) = ((BRIDGE_MAC, node), (SENDER_MAC, on_link(node, number)));
            // After a repeated SYN, the program looks for packets from the host's MAC.
            let syn = tagged(packet(own, host, tcp(SYN)), vlan);
            programs.repeat_tc(TC_INGRESS, &syn, Egress, 2).unwrap();
            for (from, to, direction) in [(own, host, Egress), (host, own, Ingress)] {
                let frame = tagged(packet(from, to, transport), vlan);
                let (first_tick, before) = (tick(), programs.slow_packets().unwrap());
                programs
                    .repeat_tc(TC_INGRESS, &frame, direction, 10_000)
                    .unwrap();
                let slow = programs.slow_packets().unwrap() - before;
                let ticks = tick() - first_tick + 1;
                assert!(
                    (1..=3 * ticks).contains(&slow),
                    "{slow} slow packets in {ticks} ticks: {frame:02x?}"
                );
            }
        }
    }
}

/// The addresses alone select a set of the table, which has room for four flows.
#[test]
fn busy_paths_that_share_a_set_are_all_tracked_in_later_ticks() {
    let Some(pair) = VethPair::new() else { return };
    let (uplink, outside) = (PacketSocket::open(UPLINK).unwrap(), sender());
    let paths = attach_and_track(&pair, None);
    let macs = [1, 2, 3, 4, 5, 6].map(|number| [2, 0xaa, 0, 0, 0, number]);
    for (node, _) in subnets() {
        let (own, host) = ((BRIDGE_MAC, node), on_link(node, 9));
        let first_tick = tick();
        wait_until(TIMEOUT, "three ticks with traffic on each path", || {
            let slots = macs.map(|mac| {
                uplink.send(&packet(own, (mac, host), UDP)).unwrap();
                outside.send(&packet((mac, host), own, UDP)).unwrap();
                paths.slot(host, Mac(mac)).unwrap()
            });
            let is_current = |sent| u64::from(sent) >= first_tick + 2;
            if slots
                .iter()
                .all(|slot| slot.answers >= 3 && is_current(slot.sent))
            {
                Ok(())
            } else {
                Err(format!("{slots:?}"))
            }
        })
        .unwrap();
    }
}

#[test]
fn packet_on_another_vlan_or_before_the_path_began_hides_no_answer() {
    let Some(pair) = VethPair::new() else { return };
    let (uplink, outside) = (PacketSocket::open(UPLINK).unwrap(), sender());
    let paths = attach_and_track(&pair, Some(VLAN));
    for (node, _) in subnets() {
        let (own, host) = ((BRIDGE_MAC, node), (SENDER_MAC, on_link(node, 9)));
        let (sent, received) = (packet(own, host, UDP), packet(host, own, UDP));
        for (socket, frame, vlan) in [
            (&outside, &received, VLAN),
            (&uplink, &sent, 300),
            (&uplink, &sent, VLAN),
            (&outside, &received, 300),
            (&outside, &received, VLAN),
        ] {
            socket.send(&tagged(frame.clone(), Some(vlan))).unwrap();
        }
        wait_until(TIMEOUT, "the answer", || {
            match paths.slot(host.1, Mac(SENDER_MAC)) {
                Some(slot) if slot.answers > 0 => Ok(()),
                slot => Err(format!("{slot:?}")),
            }
        })
        .unwrap();
    }
}

/// A timestamp of the precise clock, which costs more, would be ahead of the coarse clock.
#[test]
fn loader_chooses_the_coarse_clock() {
    let Some(_pair) = VethPair::new() else { return };
    let mut programs = Programs::open(SHIPPED, Some(&POLICY), None).unwrap();
    programs.load_tc(TC_INGRESS).unwrap();
    for _ in 0..10 {
        let before = now_ns();
        programs.run_tc(TC_INGRESS, &arp_reply(BRIDGE_MAC)).unwrap();
        let after = now_ns();
        let (_, counter) = programs.counters().unwrap()[0];
        assert!((before..=after).contains(&counter.last_seen_ns));
    }
}

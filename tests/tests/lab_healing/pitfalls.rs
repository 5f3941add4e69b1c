//! Tests situations that could mislead healing: one-way traffic, slow hosts, proxies that answer
//! for other hosts, and many dead hosts at once.
//!
//! To *heal* is to probe a neighbour whose traffic goes unanswered, and correct its stale MAC.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    failovers::Tap,
    healing::{self, OTHER_MAC, assert_recovered, routed_streams, status},
    lab::{BRIDGE, BRIDGE_MAC, Daemon, Lab, NODE_IPV4, Network},
    responder::reply,
    rig::{Rig, eventually, is_request, now_ms},
    stale_macs::{Kind, MovingHost, Stream},
};
use nix::sys::signal::Signal;

use crate::{
    assert_no_incident, start_node,
    wire::{Host, is_udp_for, while_sending_udp, with_hosts},
};

const OWNER_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 7]);
const PROXY_MAC: Mac = OTHER_MAC;
/// The rate at which [`while_sending_udp`] sends to each address.
const PACKETS_PER_SECOND: usize = 5;

fn has_destination(frame: &[u8], mac: Mac) -> bool {
    frame.starts_with(&mac.0)
}

/// Returns how many unicast probes, broadcast requests and announcements the agent has sent.
fn frames_sent(rig: &Rig) -> [u64; 3] {
    let status = status(rig);
    ["probes", "requests", "announcements"].map(|kind| status[kind].as_u64().unwrap())
}

#[test]
fn one_way_neighbour_is_probed_once_and_two_way_neighbour_never() {
    let (rig, agent) = start_node(Lab::builder(), "--steer");
    // Keep the host from probing its own neighbours, so that every probe is the agent's.
    for family in ["ipv4", "ipv6"] {
        let key = format!("net/{family}/neigh/{BRIDGE}/delay_first_probe_time");
        rig.lab.node_netns().sysctl(&key, "3600").unwrap();
    }
    let tap = Tap::start(&rig.lab);
    let probes = |host: &MovingHost| -> Vec<usize> {
        let addresses = host.streams.iter().map(|(address, _)| *address);
        addresses.map(|address| tap.probes(address).len()).collect()
    };
    let pod = rig.lab.pod_netns(Network(1));
    let two_way_host_number = 20;
    let one_way_host_number = 21;
    let two_way = MovingHost::start(&rig.lab, two_way_host_number, &pod, &Kind::TWO_WAY).unwrap();
    let [routed_stream, _ipv6] = routed_streams(&rig, Network(1));

    let one_way = MovingHost::start(&rig.lab, one_way_host_number, &pod, &[Kind::OneWay]).unwrap();
    // Stall the agent, then let it run. Both periods are timed by counting the stream's exchanges.
    agent.signal(Signal::SIGSTOP).unwrap();
    routed_stream.wait_for_exchanges(6).unwrap();
    agent.signal(Signal::SIGCONT).unwrap();
    routed_stream.wait_for_exchanges(24).unwrap();
    assert_eq!(probes(&one_way), [1, 1]);
    assert_eq!(probes(&two_way), [0; 6]);
    assert_eq!(frames_sent(&rig), [2, 0, 0]);
    assert_no_incident(&rig);
}

/// Asserts that hosts keep their traffic when a proxy also answers, even if they are slow or ignore
/// unicast requests.
fn assert_proxy_does_not_displace_owner(mode_flag: &str) {
    let (rig, _agent) = start_node(Lab::builder(), mode_flag);
    let addresses = ["172.18.0.7", "fd00:18::7", "172.18.0.8", "fd00:18::8"]
        .map(|literal| literal.parse::<IpAddr>().unwrap());
    let mut hosts = Vec::new();
    for (index, ip) in addresses.into_iter().enumerate() {
        // The first two owners ignore unicast requests. The other two are slower than the proxy.
        let ignores_unicast = index < 2;
        let delay_ms = if ignores_unicast { 0 } else { 700 };
        hosts.push(Host {
            ignores_unicast,
            ..Host::new(OWNER_MAC, ip, Duration::from_millis(delay_ms))
        });
        hosts.push(Host::new(PROXY_MAC, ip, Duration::from_millis(300)));
        rig.lab
            .send_from_outside(&[reply(OWNER_MAC, ip)], Duration::ZERO)
            .unwrap();
    }

    for ip in addresses {
        rig.wait_until_known_to_all(ip);
    }
    with_hosts(&rig, &hosts, |frames| {
        while_sending_udp(&rig, Network(1), &addresses, || {
            for ip in addresses {
                let packets = eventually("seven seconds of packets", || {
                    let packets = frames.matching(|frame| is_udp_for(frame, ip));
                    if packets.len() >= 7 * PACKETS_PER_SECOND {
                        Ok(packets)
                    } else {
                        Err(packets.len())
                    }
                });
                // OVN learns the proxy's MAC from its reply, so a few packets may be lost before
                // the agent corrects it.
                let lost = packets
                    .iter()
                    .filter(|packet| !has_destination(packet, OWNER_MAC))
                    .count();
                // A follower whose shared row is slow to reply asks all hosts itself. It then has
                // the proxy's MAC until the owner replies, 0.4 s later.
                let is_slow = mode_flag == "--steer" && addresses[2..].contains(&ip);
                let max = 2 + usize::from(is_slow) * PACKETS_PER_SECOND * 2 / 5;
                assert!(lost <= max, "{lost} packets for {ip} went to the wrong MAC");
                let rows = rig.lab.mac_bindings(ip).unwrap();
                assert!(
                    rows.iter().all(|row| row.mac == OWNER_MAC.to_string()),
                    "{rows:?}"
                );
            }
        });
    });
    let status = status(&rig);
    // Only the two owners that ignore unicast needed a broadcast request. A follower usually sends it.
    let min = if mode_flag == "--steer" { 0 } else { 2 };
    let requests = status["requests"].as_u64().unwrap();
    assert!((min..=2).contains(&requests), "{status}");
    assert_eq!(status["neighbor_repairs"], 0, "{status}");
}

#[test]
fn proxy_does_not_displace_live_host_with_steering() {
    assert_proxy_does_not_displace_owner("--steer");
}

#[test]
fn proxy_does_not_displace_live_host_without_steering() {
    assert_proxy_does_not_displace_owner("--heal");
}

#[test]
fn moved_host_wins_over_later_proxy_reply() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let addresses = ["172.18.0.7", "fd00:18::7"].map(|literal| literal.parse::<IpAddr>().unwrap());
    let mut hosts = Vec::new();
    for ip in addresses {
        hosts.extend([
            Host::new(OWNER_MAC, ip, Duration::ZERO),
            Host::new(PROXY_MAC, ip, Duration::from_millis(500)),
        ]);
        let old_mac_reply = reply(Mac([2, 0xaa, 0, 0, 0, 6]), ip);
        rig.lab
            .send_from_outside(&[old_mac_reply], Duration::ZERO)
            .unwrap();
        rig.wait_until_known_to_all(ip);
    }

    with_hosts(&rig, &hosts, |frames| {
        while_sending_udp(&rig, Network(1), &addresses, || {
            for ip in addresses {
                let sent_to = |mac: Mac| {
                    frames
                        .matching(|frame| is_udp_for(frame, ip) && has_destination(frame, mac))
                        .len()
                };
                eventually("four seconds of packets to the new MAC", || {
                    let count = sent_to(OWNER_MAC);
                    if count >= 4 * PACKETS_PER_SECOND {
                        Ok(())
                    } else {
                        Err(count)
                    }
                });
                assert!(
                    sent_to(PROXY_MAC) <= 3,
                    "{} packets for {ip} went to the proxy",
                    sent_to(PROXY_MAC)
                );
            }
        });
    });
    assert_no_incident(&rig);
}

#[test]
fn moved_address_heals_despite_traffic_from_old_and_new_mac() {
    let (rig, _agent) = start_node(Lab::builder(), "--heal");
    let lab = &rig.lab;
    let old_owner = lab.add_peer_node(1).unwrap();
    let new_owner = lab.add_peer_node(2).unwrap();
    let address = IpAddr::from([172, 18, 0, 70]);
    let pod = lab.pod_netns(Network(1));
    old_owner
        .namespace()
        .ip(&format!("addr add {address}/16 dev eth0\n"))
        .unwrap();
    let _old_owner_traffic = Stream::start(
        &pod,
        old_owner.namespace(),
        old_owner.ipv4().into(),
        Kind::Queries,
    )
    .unwrap();
    rig.ping(Network(1), address);

    // The old owner gives up the address, and must not forward packets to the new owner.
    old_owner
        .namespace()
        .sysctl("net/ipv4/ip_forward", "0")
        .unwrap();
    old_owner
        .namespace()
        .ip(&format!("addr del {address}/16 dev eth0\n"))
        .unwrap();
    // Give the new owner a static entry for the node. Otherwise it would send an ARP request that
    // corrects the rows.
    let ip_commands = format!(
        "addr add {address}/16 dev eth0\n\
         neigh replace {NODE_IPV4} lladdr {BRIDGE_MAC} dev eth0\n\
         route add {NODE_IPV4} dev eth0 src {address}\n"
    );
    new_owner.namespace().ip(&ip_commands).unwrap();
    let inbound = Stream::start(
        new_owner.namespace(),
        lab.node_netns(),
        NODE_IPV4.into(),
        Kind::OneWay,
    )
    .unwrap();
    inbound.wait_for_exchanges(1).unwrap();
    let fault_time = Instant::now();
    let stream = Stream::start(&pod, new_owner.namespace(), address, Kind::Queries).unwrap();
    assert_recovered(&rig, &[stream], fault_time);
}

#[test]
fn probes_to_dead_hosts_are_rate_limited_and_fair_across_tenants() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let mut dead_hosts = Vec::new();
    for host in 1..=60 {
        let ip = IpAddr::from(Ipv4Addr::new(172, 18, 30, host));
        let mac = Mac([2, 0xaa, 0, 0, 30, host]).to_string();
        rig.lab
            .insert_mac_binding(Network::DEFAULT, &ip.to_string(), &mac, now_ms())
            .unwrap();
        dead_hosts.push(ip);
    }

    rig.lab.sync().unwrap();
    let capture = rig.lab.capture_outside().unwrap();
    let requests = || capture.count(|frame| dead_hosts.iter().any(|ip| is_request(frame, *ip)));
    while_sending_udp(&rig, Network::DEFAULT, &dead_hosts, || {
        let start = Instant::now();
        // Another tenant's host must still heal while the dead hosts are being probed.
        healing::assert_host_move_heals(&rig, Network(1));
        let request_count = requests() as u64;
        let max_per_second = 8;
        let max_requests = max_per_second * (start.elapsed().as_secs() + 1);
        assert!(
            (20..=max_requests).contains(&request_count),
            "sent {request_count} requests"
        );

        // Probes that fall due while ovs-vswitchd is stalled must not pile up and be sent in a
        // burst.
        rig.lab
            .signal_daemon(Daemon::Vswitchd, Signal::SIGSTOP)
            .unwrap();
        let before: u64 = frames_sent(&rig).iter().sum();
        // Keep ovs-vswitchd stalled for two seconds.
        std::thread::sleep(Duration::from_secs(2));
        let queued = frames_sent(&rig).iter().sum::<u64>() - before;
        rig.lab
            .signal_daemon(Daemon::Vswitchd, Signal::SIGCONT)
            .unwrap();
        assert!(queued <= 2, "{queued} frames were queued during the stall");
    });
}

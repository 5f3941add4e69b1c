//! Tests that an ARP reply or NA is relayed to every router with a pending request for that
//! address, and that the relay's meters are maintained and cleaned up.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::steering::plan::METERS;
use neighsteer_tests::{
    control_plane,
    frames::{
        BROADCAST, arp::Arp, arp_reply, hex, neighbor_advertisement, unsolicited_advertisement,
    },
    lab::{BRIDGE_MAC, Lab, NODE_IPV4, NODE_IPV6, Network, OvnVersion},
};
use serde_json::json;

use crate::{
    rig::{Rig, STEER, TIMEOUT, eventually, is_request, now_ms},
    scenarios::{HOSTS, MIRROR_ON_DEMAND},
};

const UDNS: [u16; 5] = [1, 2, 3, 4, 5];
const DEFAULT_NETWORK: u16 = 0;
const ALL_NETWORKS: [u16; 6] = [DEFAULT_NETWORK, 1, 2, 3, 4, 5];
const MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 9]);

pub fn host_ipv4(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(172, 18, 7, host)
}

pub fn host_ipv6(host: u16) -> Ipv6Addr {
    Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, host)
}

/// Asserts that the agent wrote no row in response to a request, so OVN must have learnt the rows
/// from relayed replies.
fn assert_no_on_demand_writes(rig: &Rig) {
    let writes = &rig.status()["mirror"]["br-ex"]["counters"]["writes"];
    let on_demand_writes = &writes["asked"];
    assert_eq!(*on_demand_writes, json!(0), "{writes}");
}

/// Sends one packet to `ip` from each of five networks, then calls `send_reply`. Asserts that OVN
/// creates a row for every network and that at most five requests are sent.
///
/// The source is seeded with the MAC beforehand, so the agent cannot detect the reply by watching
/// the source's row.
fn assert_all_learn(rig: &Rig, ip: IpAddr, send_reply: impl FnOnce()) {
    let address = ip.to_string();
    let mac = MAC.to_string();
    rig.lab
        .insert_mac_binding(Network::DEFAULT, &address, &mac, now_ms())
        .unwrap();
    rig.lab.sync().unwrap();

    let capture = rig.lab.capture_outside().unwrap();
    let request_count = || capture.count(|frame| is_request(frame, ip));
    let pending_requests = || rig.status()["mirror"]["br-ex"]["unanswered"].as_u64();
    thread::scope(|scope| {
        for udn in UDNS {
            scope.spawn(move || {
                rig.lab
                    .ping(Network(udn), ip, Duration::from_secs(1))
                    .unwrap()
            });
        }
        let check_all_sent = || {
            if pending_requests() == Some(5) && request_count() > 0 {
                Ok(())
            } else {
                Err(request_count())
            }
        };
        eventually("all five routers to send a request", check_all_sent);
    });
    assert_eq!(
        rig.lab.mac_bindings(ip).unwrap().len(),
        1,
        "only the source should have a row before the reply"
    );
    send_reply();
    assert_eq!(
        rig.wait_for_bindings_on_networks(ip, &ALL_NETWORKS),
        [&*mac; 6]
    );
    assert!(request_count() <= UDNS.len());
    assert_no_on_demand_writes(rig);
}

pub fn every_reply_type_reaches_all_waiting_routers(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(5)
            .pods_on_networks(UDNS),
    );
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    let broadcast_reply = Arp::reply(MAC, host_ipv4(2), BRIDGE_MAC, NODE_IPV4).frame(BROADCAST);
    for (ip, reply) in [
        (
            host_ipv4(1).into(),
            arp_reply(MAC, host_ipv4(1), BRIDGE_MAC, NODE_IPV4),
        ),
        (host_ipv4(2).into(), broadcast_reply.to_bytes()),
        (
            host_ipv6(1).into(),
            neighbor_advertisement(MAC, host_ipv6(1), BRIDGE_MAC, NODE_IPV6),
        ),
        (
            host_ipv6(2).into(),
            unsolicited_advertisement(MAC, host_ipv6(2)),
        ),
    ] {
        assert_all_learn(&rig, ip, || {
            rig.lab.send_from_outside(&[reply], Duration::ZERO).unwrap()
        });
    }
}

pub fn reply_is_relayed_on_gateway_vlan_and_from_localnet(version: OvnVersion) {
    const VLAN: u8 = 117;
    let mut rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(5)
            .pods_on_networks(UDNS),
    );
    let localnet = rig.lab.add_secondary_localnet("storage").unwrap();
    let lab = &rig.lab;
    lab.set_gateway_vlan(Some(VLAN.into())).unwrap();
    lab.sync().unwrap();

    let _agent = rig.agent(&MIRROR_ON_DEMAND);
    rig.wait_until_status("the agent to settle with two ingress ports", |status| {
        let Some(ports) = status["groups"][0]["external_ingress_ports"].as_array() else {
            return false;
        };
        let is_synced = status["mirror"]["br-ex"]["synced"] == true;
        ports.len() == 2 && status["settled"] == true && is_synced
    });

    // Insert an 802.1Q tag after the two MACs.
    let add_vlan_tag = |frame: Vec<u8>| [&frame[..12], &[0x81, 0, 0, VLAN], &frame[12..]].concat();
    let tagged_replies = |host| {
        let v4 = host_ipv4(host);
        let v6 = host_ipv6(host.into());
        let advertisement = neighbor_advertisement(MAC, v6, BRIDGE_MAC, NODE_IPV6);
        [
            (
                IpAddr::from(v4),
                add_vlan_tag(arp_reply(MAC, v4, BRIDGE_MAC, NODE_IPV4)),
            ),
            (IpAddr::from(v6), add_vlan_tag(advertisement)),
        ]
    };

    // Replies that arrive on the uplink.
    for (ip, reply) in tagged_replies(1) {
        assert_all_learn(&rig, ip, || {
            lab.send_from_outside(&[reply], Duration::ZERO).unwrap()
        });
    }

    // Replies that arrive on the secondary localnet port.
    let port = lab.ofport(&localnet.patch_port()).unwrap();
    for (ip, reply) in tagged_replies(2) {
        let packet = format!("in_port={port} packet={} actions=table", hex(&reply));
        assert_all_learn(&rig, ip, || {
            lab.ofctl_on("br-ex", &["packet-out"], &[&packet]).unwrap();
        });
    }
}

fn ping_together(rig: &Rig, host: IpAddr) {
    thread::scope(|scope| {
        for udn in UDNS {
            scope.spawn(move || rig.ping(Network(udn), host));
        }
    });
}

/// Any lost reply fails this test: each pod sends a single packet, and OVN must learn each row
/// from a relayed reply.
pub fn first_pings_succeed_during_reply_flood(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(5)
            .pods_on_networks(ALL_NETWORKS),
    );
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    let new_host = IpAddr::from(host_ipv4(1));
    let known_host = IpAddr::from(host_ipv4(2));
    for host in HOSTS.into_iter().chain([new_host, known_host]) {
        rig.lab.add_external_host(host).unwrap();
    }

    for host in HOSTS {
        ping_together(&rig, host);
    }
    rig.ping(Network::DEFAULT, known_host);

    // Flood with replies from a neighbour that the source has already learnt, so that OVN's own
    // meter is not involved.
    rig.insert_source_binding(&host_ipv4(9).to_string());
    rig.lab.sync().unwrap();
    let flood = vec![arp_reply(MAC, host_ipv4(9), BRIDGE_MAC, NODE_IPV4); 100];
    let stop_flood = AtomicBool::new(false);
    let start = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| {
            while !stop_flood.load(Ordering::Relaxed) && start.elapsed() < TIMEOUT * 2 {
                rig.lab
                    .send_from_outside(&flood, Duration::from_micros(400))
                    .unwrap();
            }
        });
        eventually("the meter to drop packet-ins", || {
            let [unicast_meter, _] = METERS;
            let meter = format!("meter={unicast_meter}");
            let stats = rig
                .lab
                .ofctl_on("br-ex", &["-OOpenFlow13", "meter-stats"], &[&meter])
                .unwrap();
            // Band 0 of the meter counts the dropped packets.
            let has_drops =
                stats.contains("0: packet_count:") && !stats.contains("0: packet_count:0 ");
            if has_drops { Ok(()) } else { Err(stats) }
        });
        ping_together(&rig, new_host);
        ping_together(&rig, known_host);
        stop_flood.store(true, Ordering::Relaxed);
    });
    assert_no_on_demand_writes(&rig);
}

pub fn followers_resolve_after_crash_and_cleanup_removes_meters(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .run_manager(false)
            .udns(2)
            .pods_on_networks([1, 2]),
    );
    let mut agent = rig.steering_agent_with(&STEER);
    agent.kill().unwrap();
    rig.wait_for_lease_removal();

    for (udn, host) in [1, 2].into_iter().zip(HOSTS) {
        rig.lab.add_external_host(host).unwrap();
        rig.ping(Network(udn), host);
    }
    let ofctl = |command, arguments: &[&str]| {
        rig.lab
            .ofctl_on("br-ex", &["-OOpenFlow13", command], arguments)
            .unwrap()
    };
    assert_eq!(ofctl("dump-meters", &[]).matches("meter=").count(), 2);

    // Simulate another program using one of our meter IDs.
    let foreign = format!("meter={},pktps,band=type=drop,rate=7", METERS[1]);
    ofctl("mod-meter", &[&foreign]);
    rig.lab
        .ofctl_on(
            "br-ex",
            &["del-flows"],
            &[&format!("cookie={}/-1", crate::rig::COOKIE)],
        )
        .unwrap();
    let cleanup = rig.run(&["cleanup"]);
    let printed = String::from_utf8_lossy(&cleanup.stdout);
    assert!(cleanup.status.success(), "{cleanup:?}");
    assert!(printed.contains("1 meter deleted"), "{cleanup:?}");
    let meters = ofctl("dump-meters", &[]);
    assert_eq!(meters.matches("meter=").count(), 1, "{meters}");
    assert!(meters.contains("rate=7"), "{meters}");
}

pub fn deleted_meters_are_restored(version: OvnVersion) {
    let rig = Rig::new(Lab::builder().version(version).udns(1));
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--check-interval", "1"]].concat());
    let ofctl = |command| {
        rig.lab
            .ofctl_on("br-ex", &["-OOpenFlow13", command], &[])
            .unwrap()
    };
    ofctl("del-meters");
    eventually("both meters to be restored", || {
        let meters = ofctl("dump-meters");
        if meters.matches("meter=").count() == 2 {
            Ok(())
        } else {
            Err(meters)
        }
    });
}

/// One pod scans unused addresses. This exhausts the meter shared by all routers, so the others
/// cannot send requests. They must still reach a neighbour that the source knows.
pub fn known_neighbours_stay_reachable_during_scan_by_default(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(2)
            .pods_on_networks([0, 1, 2]),
    );
    let _agent = rig.steering_agent_with(&STEER);
    let host = HOSTS[0];
    rig.lab.add_external_host(host).unwrap();
    rig.ping(Network::DEFAULT, host);
    let packets_per_second = 200;
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let lab = &rig.lab;
    thread::scope(|scope| {
        scope
            .spawn(move || control_plane::scan_at_rate(lab, packets_per_second, &stopped).unwrap());
        let _stop_on_drop = stop;
        rig.wait_for_bindings_on_networks(host, &[DEFAULT_NETWORK]);
        rig.wait_for_lookup("br-ex", "active");
        lab.sync_datapath().unwrap();
        rig.ping(Network(2), host);
    });
}

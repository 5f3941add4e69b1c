//! Tests that a running agent copies the MAC bindings learned by the source to its followers, keeps
//! them up to date and skips invalid ones.
//!
//! To *mirror* is to copy MAC binding rows from the *source*, the gateway router of the default
//! network (network 0), to the *followers*, the routers of the UDNs (networks 1 and up).

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{arp_announcement, arp_reply},
    lab::{BRIDGE_MAC, GATEWAY_IPV4, Lab, NODE_IPV4, Network},
};

use crate::rig::{LockHolder, PING_TIMEOUT, Rig, eventually, now_ms};

const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 18, 7, 7));
const HOST6: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, 7));
const HOST_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 9]);

/// Gives a network's router a MAC binding with the current time as its timestamp.
#[track_caller]
fn insert_binding(rig: &Rig, network: Network, ip: &str, mac: &str) {
    rig.lab
        .insert_mac_binding(network, ip, mac, now_ms())
        .unwrap();
}

#[test]
fn first_packet_to_unresolved_host_is_answered() {
    let rig = Rig::new(Lab::builder().udns(3).pods_on_networks([3])).mirroring_to_all();
    let _agent = rig.steering_agent();
    for host in [HOST, HOST6] {
        rig.lab.add_external_host(host).unwrap();
        assert!(rig.lab.mac_bindings(host).unwrap().is_empty());
        let answer = rig.lab.ping(Network(3), host, PING_TIMEOUT).unwrap();
        assert!(
            answer.is_some(),
            "the packet to {host} that OVN buffered was not answered: {}",
            rig.status()
        );
        rig.wait_for_bindings_on_networks(host, &[0, 1, 2, 3]);
    }
    // Other clients may see the rows before the server acknowledges the commit to the agent.
    rig.wait_until_status("no lag, and a latency sample for each host", |status| {
        let mirror = &status["mirror"]["br-ex"];
        let Some(samples) = mirror["counters"]["latency"]["count"].as_u64() else {
            return false;
        };
        mirror["lag_ms"].is_null() && samples >= 2
    });
}

#[test]
fn new_follower_receives_existing_bindings() {
    let mut rig = Rig::with_udns(1).mirroring_to_all();
    let _agent = rig.steering_agent();
    rig.lab
        .send_from_outside(
            &[arp_reply(
                HOST_MAC,
                Ipv4Addr::new(172, 18, 7, 7),
                BRIDGE_MAC,
                NODE_IPV4,
            )],
            Duration::ZERO,
        )
        .unwrap();
    rig.wait_for_bindings_on_networks(HOST, &[0, 1]);
    rig.lab.add_udn(2).unwrap();
    rig.wait_for_bindings_on_networks(HOST, &[0, 1, 2]);
}

#[test]
fn announced_mac_change_reaches_every_follower() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([2]));
    let _agent = rig.steering_agent();
    assert!(
        rig.lab
            .ping(Network(2), IpAddr::V4(GATEWAY_IPV4), PING_TIMEOUT)
            .unwrap()
            .is_some()
    );
    rig.wait_for_bindings_on_networks(IpAddr::V4(GATEWAY_IPV4), &[0, 1, 2]);
    rig.lab
        .send_from_outside(&[arp_announcement(HOST_MAC, GATEWAY_IPV4)], Duration::ZERO)
        .unwrap();
    eventually("the new MAC on every router", || {
        let rows = rig.lab.mac_bindings(IpAddr::V4(GATEWAY_IPV4)).unwrap();
        if rows.len() == 3 && rows.iter().all(|row| row.mac == HOST_MAC.to_string()) {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    });
}

#[test]
fn deleted_follower_row_is_restored_from_source() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([2]));
    let _agent = rig.steering_agent();
    let gateway = IpAddr::V4(GATEWAY_IPV4);
    rig.ping(Network(2), gateway);
    rig.wait_for_bindings_on_networks(gateway, &[0, 1, 2]);
    rig.lab
        .delete_mac_binding(Network(2), &gateway.to_string())
        .unwrap();
    rig.wait_for_bindings_on_networks(gateway, &[0, 1, 2]);
    rig.ping(Network(2), gateway);
}

/// OVN does not validate the IP or MAC address that it learns from a reply.
#[test]
fn off_subnet_and_invalid_mac_bindings_are_not_mirrored() {
    let rig = Rig::with_udns(2).mirroring_to_all();
    let _agent = rig.steering_agent();
    let off_subnet = Ipv4Addr::new(8, 8, 8, 8);
    let reply = |ip| arp_reply(HOST_MAC, ip, BRIDGE_MAC, NODE_IPV4);
    rig.lab
        .send_from_outside(&[reply(off_subnet)], Duration::ZERO)
        .unwrap();
    rig.wait_for_bindings_on_networks(off_subnet.into(), &[0]);

    for (ip, mac) in [
        ("172.18.7.8", "ff:ff:ff:ff:ff:ff"),
        ("172.18.7.9", "00:00:00:00:00:00"),
    ] {
        insert_binding(&rig, Network::DEFAULT, ip, mac);
    }

    // The mirror works in order: once the next binding is mirrored, the rows above have been
    // processed.
    rig.lab
        .send_from_outside(&[reply(Ipv4Addr::new(172, 18, 7, 7))], Duration::ZERO)
        .unwrap();
    rig.wait_for_bindings_on_networks(HOST, &[0, 1, 2]);
    for ip in [off_subnet, [172, 18, 7, 8].into(), [172, 18, 7, 9].into()] {
        rig.wait_for_bindings_on_networks(ip.into(), &[0]);
    }
}

#[test]
fn deleting_a_source_row_keeps_the_followers_rows() {
    let rig = Rig::with_udns(2).mirroring_to_all();
    let _agent = rig.steering_agent();
    insert_binding(&rig, Network::DEFAULT, "172.18.7.7", &HOST_MAC.to_string());
    rig.wait_for_bindings_on_networks(HOST, &[0, 1, 2]);

    rig.lab
        .delete_mac_binding(Network::DEFAULT, "172.18.7.7")
        .unwrap();
    // The mirror works in order: once the next binding is mirrored, the deletion has been
    // processed.
    insert_binding(&rig, Network::DEFAULT, "172.18.7.8", &HOST_MAC.to_string());
    rig.wait_for_bindings_on_networks("172.18.7.8".parse().unwrap(), &[0, 1, 2]);
    rig.wait_for_bindings_on_networks(HOST, &[1, 2]);
}

#[test]
fn malformed_rows_are_counted_and_skipped() {
    let rig = Rig::with_udns(1).mirroring_to_all();
    let _agent = rig.steering_agent();
    for (ip, mac) in [
        ("", "02:aa:00:00:00:09"),
        ("not-an-address", "02:aa:00:00:00:09"),
        ("172.18.7.9", ""),
        ("172.18.7.10", "zz"),
    ] {
        insert_binding(&rig, Network::DEFAULT, ip, mac);
    }

    insert_binding(&rig, Network::DEFAULT, "172.18.7.7", "02:AA:00:00:00:09");
    rig.wait_for_bindings_on_networks(HOST, &[0, 1]);

    let rows = rig.lab.all_mac_bindings().unwrap();
    let follower_ips: Vec<&str> = rows
        .iter()
        .filter(|row| row.logical_port == Network(1).external_port())
        .map(|row| row.ip.as_str())
        .collect();
    assert!(
        !follower_ips
            .iter()
            .any(|ip| ["", "not-an-address", "172.18.7.9", "172.18.7.10"].contains(ip)),
        "{follower_ips:?}"
    );
    let bad = rig.status()["bad_bindings"].as_u64().unwrap();
    assert_eq!(bad, 4, "{}", rig.status());
}

#[test]
fn missing_follower_rows_are_inserted_at_startup() {
    let rig = Rig::with_udns(2).mirroring_to_all();
    insert_binding(&rig, Network::DEFAULT, "172.18.7.7", &HOST_MAC.to_string());
    insert_binding(&rig, Network(1), "172.18.7.7", &HOST_MAC.to_string());
    rig.wait_for_bindings_on_networks(HOST, &[0, 1]);

    let _agent = rig.steering_agent();
    // At startup, the mirror inserts missing rows and leaves correct rows alone.
    rig.wait_for_bindings_on_networks(HOST, &[0, 1, 2]);
    let writes = &rig.status()["mirror"]["br-ex"]["counters"]["writes"];
    let written: u64 = writes
        .as_object()
        .unwrap()
        .values()
        .filter_map(serde_json::Value::as_u64)
        .sum();
    let rows = rig.lab.mac_bindings(HOST).unwrap();
    assert_eq!(rows.len(), 3);
    // The gateway's own binding may have been mirrored to both followers meanwhile.
    assert!(written <= 3, "{writes}");
}

#[test]
fn unanswered_requests_expire_while_lock_is_lost() {
    let rig = Rig::new(Lab::builder().udns(1).pods_on_networks([1]));
    let _agent = rig.steering_agent_with(&[
        "--steer",
        "--mirror-compare-interval=1",
        crate::rig::LONG_MIRROR_GRACE_FLAG,
    ]);
    rig.wait_for_lease();

    // Another client takes the agent's database lock, so the agent stops mirroring and steering.
    let _holder = LockHolder::steal(&rig);
    rig.wait_for_lease_removal();
    let pod = rig.lab.pod_netns(Network(1));
    let socket = pod.enter(|| UdpSocket::bind("[::]:0")).unwrap().unwrap();
    let discard_port = 9;
    // Nobody has this address, so the router's Neighbor Solicitation stays unanswered.
    rig.wait_until_status("the request to be counted as unanswered", |status| {
        socket.send_to(b"absent", (HOST6, discard_port)).unwrap();
        status["mirror"]["br-ex"]["unanswered"] == 1
    });
    rig.wait_until_status("the unanswered request to expire", |status| {
        status["mirror"]["br-ex"]["unanswered"] == 0
    });
}

//! Tests that the agent repairs a stale MAC that a router inherits through the shared lookup.
//!
//! The shared lookup lets a UDN's gateway router (a *follower*) that has no MAC binding row use
//! that of the default network's router (the *source*).

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    failovers::{Client, Machine, Tap, on_link},
    frames::broadcast_arp_request,
    healing::{OTHER_MAC, assert_recovered},
    lab::{Lab, NODE_IPV4, Network, PeerNode},
    rig::{Rig, eventually, now_ms},
    stale_macs::{Kind, Stream},
};

use crate::start_node;

/// Adds a host that only the default network has used.
fn add_known_host(rig: &Rig, number: u8) -> PeerNode {
    let host = rig.lab.add_peer_node(number).unwrap();
    rig.ping(Network::DEFAULT, host.ipv4().into());
    host
}

/// Asserts that a pod behind a follower can soon open connections to `host`.
#[track_caller]
fn assert_connects(rig: &Rig, host: &PeerNode) {
    let start = Instant::now();
    let pod = rig.lab.pod_netns(Network(1));
    let stream = Stream::start(
        &pod,
        host.namespace(),
        host.ipv4().into(),
        Kind::NewConnections,
    );
    assert_recovered(rig, &[stream.unwrap()], start);
}

#[test]
fn recreated_host_is_reachable_even_after_follower_row_is_deleted() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");

    // Case 1: a host comes back with a new MAC, and the follower never had a row for it.
    let mut first_host = add_known_host(&rig, 1);
    first_host.set_mac(OTHER_MAC).unwrap();
    assert_connects(&rig, &first_host);
    first_host.remove().unwrap();

    // Case 2: the follower has its own row when the MAC changes.
    let mut second_host = add_known_host(&rig, 2);
    let ip = second_host.ipv4().to_string();
    rig.lab
        .insert_mac_binding(Network(1), &ip, &second_host.mac().to_string(), now_ms())
        .unwrap();
    second_host.set_mac(Mac([2, 0xaa, 0, 0, 0, 2])).unwrap();
    // Deleting the stale row does not help: the follower then inherits the source's stale MAC.
    rig.lab.delete_mac_binding(Network(1), &ip).unwrap();
    assert_connects(&rig, &second_host);
}

#[test]
fn traffic_moves_to_second_mac_once_first_stops_answering() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let mut host = add_known_host(&rig, 1);
    // A second MAC claims the host's address while the first still answers.
    let request = broadcast_arp_request(OTHER_MAC, host.ipv4(), NODE_IPV4);
    rig.lab
        .send_from_outside(&[request], Duration::ZERO)
        .unwrap();
    eventually(
        "the source to learn the new MAC while the shared lookup keeps the old one",
        || {
            let (neighbours, _) = rig.query_json(&["neighbors", &host.ipv4().to_string()]);
            let rows = rig.lab.mac_bindings(host.ipv4().into()).unwrap();
            let has_second_claim = neighbours[0]["claims"][1].is_object();
            let lookup_has_old_mac =
                neighbours[0]["record"]["shared_lookup"] == host.mac().to_string();
            if has_second_claim && rows[0].mac == OTHER_MAC.to_string() && lookup_has_old_mac {
                Ok(())
            } else {
                Err(neighbours)
            }
        },
    );

    // The first MAC stops answering.
    host.set_mac(OTHER_MAC).unwrap();
    assert_connects(&rig, &host);
}

#[test]
fn new_network_reaches_twenty_replaced_servers_although_their_checks_pause() {
    const PERIOD: Duration = Duration::from_secs(1);
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let addresses: Vec<IpAddr> = (1..=10).flat_map(|host| on_link(4, host)).collect();
    let [mut old, new] = [1, 2].map(|number| Machine::start(&rig.lab, number, &addresses));
    old.set_hung(true);
    old.claim(&addresses);
    // The default network sends logs. After the first check, the next is half a minute away.
    let tap = Tap::start(&rig.lab);
    let _logs = Client::queries(&rig.lab.pod_netns(Network::DEFAULT), &addresses, PERIOD);
    eventually("the first check of each address", || {
        let unchecked = addresses.iter().find(|ip| tap.probes(**ip).is_empty());
        unchecked.map_or(Ok(()), Err)
    });
    old.release(&addresses);
    old.close_ports();
    new.claim(&addresses);

    let (pod, start) = (rig.lab.pod_netns(Network(1)), Instant::now());
    let connect = |ip: &IpAddr| Client::connections(&pod, *ip);
    let clients: Vec<_> = addresses.iter().map(connect).collect();
    for (ip, client) in addresses.iter().zip(&clients) {
        let outage = client.time_to_answer(new.signature(), start, 3 * PERIOD);
        assert!(outage.is_some(), "{ip}");
    }
}

//! Tests that one unanswered packet starts a check, but only where the host used to answer.

use std::{
    net::{IpAddr, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    failovers::{Client, Machine, Tap, on_link},
    lab::{Lab, Network},
    rig::{Rig, eventually},
};

use crate::start_node;

const PERIOD: Duration = Duration::from_secs(5);

/// Starts a client for each address, which sends a query once per [`PERIOD`].
fn start_rare_senders(rig: &Rig, addresses: [IpAddr; 2]) -> [Client; 2] {
    let pod = rig.lab.pod_netns(Network(1));
    addresses.map(|ip| Client::queries(&pod, &[ip], PERIOD))
}

#[test]
fn rare_sender_loses_only_its_first_packet_to_a_replaced_server() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let addresses = on_link(4, 1);
    let [mut old, new] = [1, 2].map(|number| Machine::start(&rig.lab, number, &addresses));
    old.claim(&addresses);
    for ip in addresses {
        rig.ping(Network::DEFAULT, ip);
    }
    // The pause is part of the traffic, so there is no condition to wait for.
    thread::sleep(PERIOD);
    old.release(&addresses);
    old.close_ports();
    new.claim(&addresses);

    let start = Instant::now();
    for client in start_rare_senders(&rig, addresses) {
        let answer = eventually("an answer", || {
            client.answers().first().copied().ok_or("none")
        });
        assert_eq!(answer.signature, new.signature());
        assert!(
            answer.time < start + PERIOD * 2,
            "the second query to {} was lost",
            answer.address
        );
    }
}

#[test]
fn answered_queries_and_a_single_one_way_datagram_cause_no_probe() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let (answering, one_way) = (on_link(4, 1), on_link(5, 1));
    let server = Machine::start(&rig.lab, 1, &answering);
    server.claim(&answering);
    let collector = Machine::start(&rig.lab, 2, &one_way);
    collector.set_hung(true);
    collector.claim(&one_way);

    let tap = Tap::start(&rig.lab);
    let clients = start_rare_senders(&rig, answering);
    let pod = rig.lab.pod_netns(Network(1));
    let socket = pod.enter(|| UdpSocket::bind("[::]:0")).unwrap().unwrap();
    for ip in one_way {
        socket.send_to(b"log", (ip, 7000)).unwrap();
    }
    // By the third answer, a probe for any earlier packet would have been sent.
    for client in &clients {
        eventually("three answers", || {
            let count = client.answers().len();
            (count >= 3).then_some(()).ok_or(count)
        });
    }
    for ip in [answering, one_way].concat() {
        assert_eq!(tap.probes(ip).len(), 0, "probes for {ip}");
    }
}

//! Hosts that take another MAC without any frame, while routers send to the old one.

use std::{net::IpAddr, thread, time::Duration};

use neighsteer_tests::lab::{EXTERNAL_INTERFACE, GATEWAY_IPV4, Lab, Network, wait_until};
use serde_json::json;

use crate::{
    ONE, OTHER,
    faults::{Mode, addresses, node, provoke, wait_for_reading},
    rig::{PING, Rig, TIMEOUT},
};

fn ping_each(rig: &Rig, addresses: &[IpAddr]) {
    thread::scope(|scope| {
        for address in addresses {
            let timeout = Duration::from_secs(1);
            scope.spawn(move || rig.lab.ping(Network(1), *address, timeout).unwrap());
        }
    });
}

fn silent_hosts(mode: Mode) {
    // OVN's probes would end the silence.
    let (rig, _agent) = node(Lab::builder().age_threshold(3_600).meter(false), mode);
    let mut peer = rig.lab.add_peer_node(1).unwrap();
    let firewall = rig.lab.add_peer_node(2).unwrap();
    let ignore = "net/ipv4/icmp_echo_ignore_all";
    firewall.namespace().sysctl(ignore, "1").unwrap();
    let [remote, blocked] = ["192.0.2.1", "198.51.100.1"].map(|it| it.parse().unwrap());
    rig.lab.add_external_host(remote).unwrap();
    let [ipv4, ipv6] = peer.addresses();
    for address in [ipv4, ipv6, remote] {
        wait_until(TIMEOUT, "an answered ping", || {
            let answer = rig.lab.ping(Network(1), address, PING).unwrap();
            answer.ok_or(address)
        })
        .unwrap();
    }
    wait_for_reading(&rig, 3);

    let old = peer.mac();
    peer.set_mac(OTHER).unwrap();
    let expected = [ipv4, ipv6].map(|it| (format!("silent-host {it}"), "nothing comes from"));
    let pinged = [firewall.ipv4().into(), blocked, ipv4, ipv6];
    for incident in provoke(&rig, expected, || ping_each(&rig, &pinged)) {
        let figures = &incident["figures"];
        assert_eq!(figures["macs"], json!([old.to_string()]), "{incident}");
        let networks = figures["networks"].as_array().unwrap();
        assert!(networks.contains(&json!("tenant-1")), "{incident}");
    }
    assert_eq!(addresses(&rig), [ipv4, ipv6].into());

    let mut ip = rig.lab.external_netns().command("ip");
    ip.args([
        "link",
        "set",
        EXTERNAL_INTERFACE,
        "address",
        &ONE.to_string(),
    ]);
    assert!(ip.status().unwrap().success());
    let expected = [(format!("silent-host {GATEWAY_IPV4}"), "the next hop")];
    let [incident] = provoke(&rig, expected, || ping_each(&rig, &[remote]));
    assert_eq!(incident["figures"]["is_next_hop"], true, "{incident}");
}

#[test]
fn an_observer_names_a_host_and_a_gateway_with_a_new_mac_but_no_firewall_and_no_blocked_address() {
    silent_hosts(Mode::Observing);
}

#[test]
fn an_agent_that_steers_names_them_too() {
    silent_hosts(Mode::Steering);
}

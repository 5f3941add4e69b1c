//! Tests that a bare-metal setup with a bonded uplink, host VLANs and a second NIC does not trigger
//! false incidents.

use std::{
    env,
    net::{IpAddr, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    lab::{
        BOND_MEMBERS, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, HOST_VLANS, Lab, NODE_IPV4, Namespace,
        Network, SECOND_NIC, SECOND_NIC_IPV4, SECOND_NIC_MAC, vlan_host,
    },
    rig::{Rig, eventually},
    vm,
};
use serde_json::{Value, json};

use super::{query, start_steering_agent};

/// Environment variable that sets how many seconds to send traffic for. The default is twice as
/// long as a false incident would take to open.
const DURATION_VARIABLE: &str = "NEIGHSTEER_LAB_SECONDS";
const DEFAULT_SECONDS: u64 = 20;
/// Delay between rounds of traffic.
const ROUND: Duration = Duration::from_secs(2);
const DISCARD_PORT: u16 = 9;

// Host numbers within each VLAN's subnet.
const NODE_HOST: u8 = 1;
const EXTERNAL_HOST: u8 = 2;

fn ip(namespace: &Namespace, arguments: &str) -> String {
    let output = namespace
        .command("ip")
        .args(arguments.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Makes the external host resolve the node's addresses on all VLANs again, and pings the gateway
/// from a pod.
fn send_traffic(rig: &Rig) {
    let outside = rig.lab.external_netns();
    ip(outside, "neigh flush all");
    let addresses = HOST_VLANS
        .map(|vlan| vlan_host(vlan, NODE_HOST))
        .into_iter()
        .chain([NODE_IPV4, SECOND_NIC_IPV4]);
    let send = || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        for address in addresses {
            socket.send_to(b"", (address, DISCARD_PORT)).unwrap();
        }
    };
    outside.enter(send).unwrap();
    for gateway in [IpAddr::from(GATEWAY_IPV4), GATEWAY_IPV6.into()] {
        eventually("an echo reply", || {
            rig.lab
                .ping(Network(1), gateway, ROUND)
                .unwrap()
                .ok_or("the ping got no reply")
        });
    }
}

/// Sends traffic for `duration`, fails each bond member once, and checks that no incident opened.
fn assert_no_incident(with_steering: bool, duration: Duration) {
    let rig = Rig::new(
        Lab::builder()
            .kernel_datapath()
            .udns(2)
            .pods_on_networks([1]),
    );
    let lab = &rig.lab;
    lab.make_bare_metal(FlowSet::Legacy).unwrap();
    let _agent = if with_steering {
        start_steering_agent(&rig, &[])
    } else {
        rig.agent(&[])
    };
    eventually("the agent to see the gateway's frames", || {
        send_traffic(&rig);
        let neighbours = query(&rig, &["neighbors", &GATEWAY_IPV4.to_string()]);
        // A claim records a MAC that was seen using the address.
        if neighbours[0]["claims"][0].is_object() {
            Ok(())
        } else {
            Err(neighbours)
        }
    });
    let bond_details = || ip(lab.node_netns(), &format!("-d link show {}", lab.uplink()));

    for (failed, other) in [
        (BOND_MEMBERS[0], BOND_MEMBERS[1]),
        (BOND_MEMBERS[1], BOND_MEMBERS[0]),
    ] {
        lab.set_linux_bond_carrier(failed, false).unwrap();
        eventually("a failover", || {
            let bond_details = bond_details();
            if bond_details.contains(&format!("active_slave {other}")) {
                Ok(())
            } else {
                Err(bond_details)
            }
        });
        lab.set_linux_bond_carrier(failed, true).unwrap();
        let start = Instant::now();
        while start.elapsed() < duration / 2 {
            send_traffic(&rig);
            thread::sleep(ROUND);
        }
    }

    for vlan in HOST_VLANS {
        let entries = ip(lab.node_netns(), &format!("neigh show dev vlan{vlan}"));
        assert!(
            entries.contains(&format!("{} lladdr", vlan_host(vlan, EXTERNAL_HOST))),
            "{entries}"
        );
    }

    let incidents = query(&rig, &["incidents", "--all"]);
    // `over` lists closed incidents, and `left_out` counts omitted ones.
    let no_incidents = json!({"node": incidents["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(incidents, no_incidents, "steering enabled: {with_steering}");
    let neighbours = query(&rig, &["neighbors"]);
    assert!(
        neighbours
            .as_array()
            .unwrap()
            .iter()
            .all(|neighbour| neighbour["vlan"] == 0),
        "{neighbours}"
    );
    if !with_steering {
        assert_second_nic_is_reported(&rig);
    }
}

/// Lets the second NIC reply to ARP requests for the node's address. This is a real fault, so it
/// must raise an incident.
fn assert_second_nic_is_reported(rig: &Rig) {
    let lab = &rig.lab;
    let key = format!("net/ipv4/conf/{SECOND_NIC}/arp_ignore");
    lab.node_netns().sysctl(&key, "0").unwrap();
    // Simulate the second NIC's reply winning the race. The entry is permanent so that later
    // requests from the node cannot correct it.
    let entry = format!("neigh replace {NODE_IPV4} lladdr {SECOND_NIC_MAC} dev ext0 nud permanent");
    ip(lab.external_netns(), &entry);
    let open = eventually("an incident", || {
        lab.ping(Network(1), GATEWAY_IPV4.into(), ROUND / 4)
            .unwrap();
        let open = query(rig, &["incidents"])["open"]
            .as_array()
            .unwrap()
            .clone();
        if open.is_empty() {
            Err("no incident is open")
        } else {
            Ok(open)
        }
    });
    let mentions_nic = |incident: &Value| incident["what"].as_str().unwrap().contains(SECOND_NIC);
    assert!(open.iter().all(mentions_nic), "{open:?}");
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn vlan_traffic_and_bond_failovers_raise_no_incident() {
    if vm::skip_outside_vm() {
        return;
    }
    let seconds = env::var(DURATION_VARIABLE)
        .ok()
        .filter(|text| !text.is_empty());
    let duration =
        Duration::from_secs(seconds.map_or(DEFAULT_SECONDS, |text| text.parse().unwrap()));
    thread::scope(|scope| {
        for with_steering in [false, true] {
            scope.spawn(move || assert_no_incident(with_steering, duration));
        }
    });
}

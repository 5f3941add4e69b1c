//! Tests that routers track a neighbour whose Linux bond fails over, and a bond as the uplink.
//! This has to run in a VM because only the VM kernels support bonding.

use std::{net::Ipv4Addr, process::Command, time::Duration};

use neighsteer_tests::{
    lab::{BRIDGE, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab, Network},
    rig::eventually,
    vm,
};
use serde_json::json;

use super::{query, start_rig, start_steering_agent};

const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of ARP requests that each bond sends for this node.
const REQUESTS: u64 = 3;
/// The MAC addresses of the bond's ports.
const FIRST_MAC: &str = "02:aa:00:00:00:01";
const SECOND_MAC: &str = "02:aa:00:00:00:02";

/// A bonding mode under test.
struct BondCase {
    address: Ipv4Addr,
    mode: &'static str,
    /// The MACs that routers may have for the bond while its first port is down.
    macs_without_first_port: &'static [&'static str],
    macs_without_second_port: &'static [&'static str],
}

const CASES: [BondCase; 3] = [
    BondCase {
        address: Ipv4Addr::new(172, 18, 3, 1),
        mode: "active-backup",
        macs_without_first_port: &[FIRST_MAC],
        macs_without_second_port: &[FIRST_MAC],
    },
    BondCase {
        address: Ipv4Addr::new(172, 18, 3, 2),
        mode: "active-backup fail_over_mac active",
        macs_without_first_port: &[SECOND_MAC],
        macs_without_second_port: &[FIRST_MAC],
    },
    // In this mode, replies use the port's own MAC while requests use the bond's MAC.
    BondCase {
        address: Ipv4Addr::new(172, 18, 3, 3),
        mode: "balance-alb",
        macs_without_first_port: &[FIRST_MAC, SECOND_MAC],
        macs_without_second_port: &[FIRST_MAC, SECOND_MAC],
    },
];

/// Runs each line as an `ip` command in `namespace`.
fn ip(namespace: &str, lines: &str) {
    for line in lines.lines() {
        let status = Command::new("ip")
            .args(["-n", namespace])
            .args(line.split_whitespace())
            .status()
            .unwrap();
        assert!(status.success(), "{line}");
    }
}

/// Waits until a pod can reach the bond and all routers agree on one of `macs`.
fn wait_for_bond(lab: &Lab, bond_ip: Ipv4Addr, macs: &[&str]) {
    let mut router_ports: Vec<String> = lab
        .networks()
        .map(|network| network.external_port())
        .collect();
    router_ports.sort();
    eventually("a binding on every router", || {
        let round_trip = lab.ping(Network(1), bond_ip.into(), PING_TIMEOUT).unwrap();
        let rows = lab.mac_bindings(bond_ip.into()).unwrap();
        let ports_with_row: Vec<_> = rows.iter().map(|row| row.logical_port.clone()).collect();
        let is_in_all_rows = |mac: &&str| rows.iter().all(|row| row.mac == *mac);
        let routers_agree = ports_with_row == router_ports && macs.iter().any(is_in_all_rows);
        if routers_agree && round_trip.is_some() {
            Ok(())
        } else {
            Err(format!("ping time: {round_trip:?}, rows: {rows:?}"))
        }
    });
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn bond_failover_updates_all_routers_without_incident() {
    let Some(rig) = start_rig() else { return };
    let lab = &rig.lab;
    let _agent = start_steering_agent(&rig, &["--mirror=all"]);
    let outside = lab.external_netns().name();

    // Do not use `ip -n` here: its mounts disappear when it exits.
    let created = Command::new("ip").args(["netns", "add", "bond"]).status();
    assert!(created.unwrap().success());
    // Create a switch that connects the bond's two ports and acts as the gateway.
    ip(
        outside,
        &format!(
            "link add switch address {GATEWAY_MAC} type bridge
             link set ext0 master switch
             addr flush dev ext0
             addr add {GATEWAY_IPV4}/16 dev switch
             link set switch up
             link add one type veth peer name eth0 address {FIRST_MAC} netns bond
             link add two type veth peer name eth1 address {SECOND_MAC} netns bond
             link set one master switch up
             link set two master switch up"
        ),
    );

    for case in CASES {
        let bond_ip = case.address;
        let mode = case.mode;
        ip(
            "bond",
            &format!(
                "link add bond0 type bond mode {mode} miimon 100
                 link set eth0 down
                 link set eth1 down
                 link set eth0 master bond0
                 link set eth1 master bond0
                 link set bond0 up
                 addr add {bond_ip}/16 dev bond0"
            ),
        );
        wait_for_bond(lab, bond_ip, &[FIRST_MAC, SECOND_MAC]);
        for (port, macs) in [
            ("one", case.macs_without_first_port),
            ("two", case.macs_without_second_port),
        ] {
            ip(outside, &format!("link set {port} down"));
            wait_for_bond(lab, bond_ip, macs);
            ip(outside, &format!("link set {port} up"));
        }
        // Flushing the bond's neighbour table makes it send an ARP request for the node.
        for _ in 0..REQUESTS {
            ip("bond", "neigh flush all");
            wait_for_bond(lab, bond_ip, &[FIRST_MAC, SECOND_MAC]);
        }
        eventually("the agent to see the bond's last request", || {
            let neighbours = query(&rig, &["neighbors", &bond_ip.to_string()]);
            // A claim records a MAC seen using the address. `asked` counts its requests.
            let requests: u64 = neighbours[0]["claims"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|claim| claim["asked"].as_u64())
                .sum();
            if requests >= REQUESTS {
                Ok(())
            } else {
                Err(neighbours)
            }
        });
        ip("bond", "link del bond0");
    }
    let incidents = query(&rig, &["incidents", "--all"]);
    // `over` lists closed incidents, and `left_out` counts omitted ones.
    let no_incidents = json!({"node": incidents["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(incidents, no_incidents);
}

/// With `hw-offload`, ovs-vswitchd gives a Linux bond a tc block that its members share.
#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn offloaded_bond_is_steered_without_a_problem() {
    let Some(mut rig) = start_rig() else { return };
    let uplink = rig.lab.uplink();
    rig.lab.vsctl(["del-port", BRIDGE, &uplink]).unwrap();
    let offload = "other_config:hw-offload=true";
    rig.lab
        .vsctl(["set", "Open_vSwitch", ".", offload])
        .unwrap();
    rig.lab.restart_daemon(Daemon::Vswitchd).unwrap();
    ip(
        rig.lab.node_netns().name(),
        &format!(
            "link set {uplink} down
             link set {uplink} name member0
             link add {uplink} type bond mode active-backup
             link set member0 master {uplink}
             link set {uplink} up"
        ),
    );
    rig.lab.vsctl(["add-port", BRIDGE, &uplink]).unwrap();
    rig.lab.set_flows(FlowSet::Legacy).unwrap();

    let _agent = rig.steering_agent();
    let lacks_tcx = vm::kernel().as_deref() == Some("6.1");
    rig.wait_until_status("a status without problems", |status| {
        status["problems"] == json!([])
            && status["groups"][0]["not_counted"].is_string() == lacks_tcx
    });
    let checks = rig.json(&["doctor"]).to_string();
    for note in ["shared tc block", "clsact instead of TCX"] {
        assert_eq!(checks.contains(note), lacks_tcx, "{checks}");
    }
}

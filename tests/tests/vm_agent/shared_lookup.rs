//! Tests the shared lookup on the kernel datapath. A follower should immediately reach any host the
//! source has resolved, and be given its own row if it keeps sending.
//!
//! The source is the one gateway router that receives ARP and NDP replies; the others are
//! followers. The shared lookup lets a follower use the source's `MAC_Binding` rows.

use std::{net::IpAddr, thread, time::Duration};

use neighsteer_tests::{
    busy,
    lab::{BRIDGE, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network, TCP_RETRY},
    rig::{PING_TIMEOUT, eventually, now_ms},
    vm,
};

use crate::{start_rig, start_steering_agent};

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn known_host_needs_no_retry_and_sustained_use_creates_row() {
    let Some(rig) = start_rig() else { return };
    let lab = &rig.lab;
    let _agent = start_steering_agent(&rig, &[]);
    // Warm up so that the pod has already resolved its router.
    rig.wait_for_lease();
    rig.ping(Network(1), GATEWAY_IPV4.into());
    rig.ping(Network(1), GATEWAY_IPV6.into());
    let hosts: [IpAddr; 2] = ["172.18.7.7", "fd00:18::7:7"].map(|ip| ip.parse().unwrap());

    for host in hosts {
        lab.add_external_host(host).unwrap();
        let ip = host.to_string();
        let mac = GATEWAY_MAC.to_string();
        lab.insert_mac_binding(Network::DEFAULT, &ip, &mac, now_ms())
            .unwrap();
    }

    rig.wait_for_lookup(BRIDGE, "active");
    lab.sync_datapath().unwrap();
    for host in hosts {
        let connections_per_pod = 20;
        let times = lab
            .connect_together(&[Network(1)], connections_per_pod, host, PING_TIMEOUT)
            .unwrap();
        let connected_first_try =
            |time: &Option<Duration>| time.is_some_and(|time| time < TCP_RETRY);
        assert!(times.iter().all(connected_first_try), "{host}: {times:?}");
        assert_eq!(
            lab.mac_bindings(host).unwrap().len(),
            1,
            "only the source should have a row for {host}"
        );
    }

    // These packets match cached datapath flows, so the packet-ins originate in the kernel.
    eventually("the follower's rows", || {
        lab.connect_pairs(&hosts.map(|host| (Network(1), host)), PING_TIMEOUT)
            .unwrap();
        thread::sleep(Duration::from_millis(500));
        let row_counts = hosts.map(|host| lab.mac_bindings(host).unwrap().len());
        // Each host has one row on the source and one on the follower.
        if row_counts == [2, 2] {
            Ok(())
        } else {
            Err(format!("{row_counts:?}"))
        }
    });
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn steady_traffic_and_new_neighbours_cause_few_revalidations() {
    if !vm::skip_outside_vm() {
        busy::assert_few_revalidations(Lab::builder().kernel_datapath());
    }
}

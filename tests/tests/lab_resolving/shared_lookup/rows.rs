//! Tests when a follower that reaches a neighbour through the shared lookup is given its own
//! `MAC_Binding` row.
//!
//! The shared lookup lets a router without a binding (a follower) use the binding of the one router
//! that receives ARP/NDP (the source).

use std::{net::IpAddr, thread, time::Duration};

use neighsteer_tests::lab::{Daemon, GATEWAY_IPV4, Lab, Network};

use super::{
    MACS, NodeSize, add_hosts_known_to_source, lookup_flows, on_two_releases, row_count,
    start_lookup_agent, start_node,
};
use crate::{
    known_neighbours::assert_connects_without_retry,
    rig::{Rig, eventually, now_ms},
};

/// Lists one connection from `network` to each host.
fn connections_from(network: Network, hosts: &[IpAddr]) -> Vec<(Network, IpAddr)> {
    hosts.iter().map(|host| (network, *host)).collect()
}

/// Opens all the connections twice a second until `has_rows` returns true.
fn connect_until(rig: &Rig, connections: &[(Network, IpAddr)], has_rows: impl Fn() -> bool) {
    eventually("sustained connections to create rows", || {
        assert_connects_without_retry(rig, connections);
        thread::sleep(Duration::from_millis(500));
        if has_rows() {
            Ok(())
        } else {
            Err(rig.status())
        }
    });
}

#[test]
fn only_sustained_traffic_creates_rows() {
    on_two_releases(|builder| {
        let rig = start_node(builder, NodeSize { udns: 10, pods: 3 });
        let _agent = start_lookup_agent(&rig, &[]);
        let hosts = add_hosts_known_to_source(&rig, 1..=25);
        let bursting_network = Network(1);
        let scanning_network = Network(2);
        let steady_network = Network(3);

        // Neither a burst of connections to one host nor a single pass over all hosts is sustained.
        for host in &hosts[..6] {
            assert_connects_without_retry(&rig, &[(bursting_network, *host); 20]);
        }
        assert_connects_without_retry(&rig, &connections_from(scanning_network, &hosts));

        // This traffic starts last. Once its rows appear, any rows caused by the traffic above
        // would exist too.
        let steady_hosts = &hosts[..2];
        connect_until(
            &rig,
            &connections_from(steady_network, steady_hosts),
            || row_count(&rig, steady_network, steady_hosts) == 2,
        );
        let rows: usize = rig.lab.udns().map(|udn| row_count(&rig, udn, &hosts)).sum();
        assert_eq!(rows, steady_hosts.len(), "OVN {}", rig.lab.state().ovn);

        let state_directory = rig.lab.state_directory().display().to_string();
        for command in [
            &["bindings", "--state-dir", &state_directory][..],
            &["audit"],
        ] {
            let output = rig.run(command);
            assert!(output.status.success(), "{output:?}");
        }
        let (incidents, _) = rig.query_json(&["incidents"]);
        assert_eq!(incidents["open"], serde_json::json!([]));
    });
}

#[test]
fn capped_follower_uses_lookup_without_blocking_others() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 2 });
    let _agent = start_lookup_agent(&rig, &["--mirror-neighbours=6"]);
    let hosts = add_hosts_known_to_source(&rig, 1..=8);
    let busy = Network(1);
    let other = Network(2);
    let mut connections = connections_from(busy, &hosts);
    connect_until(&rig, &connections, || row_count(&rig, busy, &hosts) > 0);
    let last_two_hosts = &hosts[hosts.len() - 2..];
    connections.extend(connections_from(other, last_two_hosts));
    connect_until(&rig, &connections, || row_count(&rig, other, &hosts) == 2);
    let rows = row_count(&rig, busy, &hosts);
    assert!(
        rows <= 6,
        "the busy follower has {rows} rows, which exceeds its cap"
    );
    connect_until(&rig, &connections, || {
        // Only the follower below its cap still needs packet-ins.
        let flows = lookup_flows(&rig);
        let packet_in_flows = flows.iter().filter(|flow| flow.contains("controller("));
        packet_in_flows.count() == 1
    });
}

/// Expired rows can linger after a boot, because ovn-northd is what deletes them and it may start
/// last.
#[test]
fn expired_rows_are_not_refreshed_or_copied_after_boot() {
    let mut rig = start_node(Lab::builder(), NodeSize { udns: 3, pods: 1 });
    rig.lab.clear_mac_bindings().unwrap();
    rig.lab.stop_daemon(Daemon::Northd).unwrap();
    let gateway = IpAddr::from(GATEWAY_IPV4);
    let yesterday = now_ms() - 24 * 3_600_000;

    // One follower's row is older than the source's, and one is newer.
    for (network, offset_ms) in [
        (Network::DEFAULT, 60_000),
        (Network(1), 0),
        (Network(2), 120_000),
    ] {
        let ip = gateway.to_string();
        let mac = MACS[0].to_string();
        rig.lab
            .insert_mac_binding(network, &ip, &mac, yesterday + offset_ms)
            .unwrap();
    }

    let expired = rig.lab.mac_bindings(gateway).unwrap();
    let _agent = start_lookup_agent(&rig, &[]);
    // Use a new row as a barrier: the mirror processes its initial snapshot first.
    rig.make_source_learn_next_hop("172.18.7.7");
    rig.wait_for_bindings_on_networks([172, 18, 7, 7].into(), &[0, 1, 2, 3]);
    assert_eq!(rig.lab.mac_bindings(gateway).unwrap(), expired);

    rig.lab.start_daemon(Daemon::Northd).unwrap();
    eventually("the expired rows to be deleted", || {
        let rows = rig.lab.mac_bindings(gateway).unwrap();
        match rows.iter().find(|row| row.mac == MACS[0].to_string()) {
            Some(row) => Err(format!("{row:?}")),
            None => Ok(()),
        }
    });
    rig.lab.sync_datapath().unwrap();
    rig.ping(Network(1), gateway);
}

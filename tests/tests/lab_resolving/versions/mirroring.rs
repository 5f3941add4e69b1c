//! Tests that the agent mirrors the source's MAC bindings to the followers, keeps them up to date
//! and restores them if they are deleted.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{arp_announcement, unsolicited_advertisement},
    lab::{Daemon, GATEWAY_IPV4, GATEWAY_IPV6, Network, OvnVersion},
};
use serde_json::{Value, json};

use super::rig_with_udns;
use crate::rig::{Rig, eventually, gateway_reply};

const HOSTS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(172, 18, 7, 7)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, 7)),
];
const NEW_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 9]);
const GATEWAYS: [IpAddr; 2] = [IpAddr::V4(GATEWAY_IPV4), IpAddr::V6(GATEWAY_IPV6)];

/// Deletes every follower's row for `address` in one transaction, as ovn-northd does when they
/// expire.
fn delete_followers_rows(rig: &Rig, address: IpAddr) {
    // Let the agent catch up first. An OVSDB monitor never reports a row that is inserted and
    // deleted between two updates.
    rig.wait_until_status("the agent to see all rows", |status| {
        let rows = rig.lab.all_mac_bindings().unwrap().into_iter();
        let external = rows.filter(|row| row.logical_port.starts_with("rtoe-"));
        status["mirror"]["br-ex"]["rows"] == external.count()
    });
    let conditions = json!([
        ["ip", "==", address.to_string()],
        ["logical_port", "!=", Network::DEFAULT.external_port()],
    ]);
    let deleted = rig
        .lab
        .with_database(Daemon::Southbound, |southbound| {
            southbound.transact(vec![
                json!({"op": "delete", "table": "MAC_Binding", "where": conditions}),
            ])
        })
        .unwrap();
    let followers = rig.lab.udns().count();
    assert_eq!(deleted[0]["count"], followers, "{deleted:?}");
}

fn wait_for_mac(rig: &Rig, address: IpAddr, mac: Mac) {
    let routers = rig.lab.networks().count();
    eventually(
        format_args!("{address} at {mac} on {routers} routers"),
        || {
            let rows = rig.lab.mac_bindings(address).unwrap();
            let up_to_date = rows.iter().filter(|row| row.mac == mac.to_string()).count();
            if up_to_date == routers {
                Ok(())
            } else {
                Err(format!("{rows:?}"))
            }
        },
    );
}

pub fn first_packet_to_unresolved_host_is_answered(version: OvnVersion) {
    let rig = rig_with_udns(version, 3);
    let _agent = rig.steering_agent();
    for host in HOSTS {
        rig.lab.add_external_host(host).unwrap();
        assert!(rig.lab.mac_bindings(host).unwrap().is_empty());
        rig.ping(Network(3), host);
        let default_and_pod_networks = [0, 3];
        rig.wait_for_bindings_on_networks(host, &default_and_pod_networks);
    }
}

pub fn gateway_mac_change_reaches_every_follower(version: OvnVersion) {
    let rig = rig_with_udns(version, 3);
    let _agent = rig.steering_agent();
    for gateway in GATEWAYS {
        rig.ping(Network(3), gateway);
        rig.wait_for_bindings_on_networks(gateway, &[0, 1, 2, 3]);
    }
    let announcements = [
        arp_announcement(NEW_MAC, GATEWAY_IPV4),
        unsolicited_advertisement(NEW_MAC, GATEWAY_IPV6),
    ];
    rig.lab
        .send_from_outside(&announcements, Duration::ZERO)
        .unwrap();
    for gateway in GATEWAYS {
        wait_for_mac(&rig, gateway, NEW_MAC);
    }
}

pub fn deleted_follower_row_is_restored(version: OvnVersion) {
    let rig = rig_with_udns(version, 2);
    let _agent = rig.steering_agent();
    for gateway in GATEWAYS {
        rig.ping(Network(2), gateway);
        rig.wait_for_bindings_on_networks(gateway, &[0, 1, 2]);
        rig.lab
            .delete_mac_binding(Network(2), &gateway.to_string())
            .unwrap();
        rig.wait_for_bindings_on_networks(gateway, &[0, 1, 2]);
        rig.ping(Network(2), gateway);
    }
}

pub fn source_update_restores_all_follower_rows(version: OvnVersion) {
    let rig = rig_with_udns(version, 6);
    let _agent = rig.steering_agent();
    let gateway = IpAddr::V4(GATEWAY_IPV4);
    let all_networks = [0, 1, 2, 3, 4, 5, 6];

    // Inject a reply instead of having a follower send a request. Otherwise OVN would recreate rows
    // from late replies, leaving fewer for the agent to restore.
    let reply = gateway_reply();
    rig.lab.send_from_outside(&[reply], Duration::ZERO).unwrap();
    rig.wait_for_bindings_on_networks(gateway, &all_networks);
    delete_followers_rows(&rig, gateway);
    rig.wait_for_bindings_on_networks(gateway, &all_networks);
    let restore_count = |status: &Value| {
        let writes = &status["mirror"]["br-ex"]["counters"]["writes"];
        writes["put_back"].as_u64()
    };
    rig.wait_until_status("the agent to restore six rows", |status| {
        restore_count(status) == Some(6)
    });

    // A second restore is blocked by the cooldown, so this time the rows are recreated because the
    // source's row changes.
    delete_followers_rows(&rig, gateway);
    let announcement = arp_announcement(NEW_MAC, GATEWAY_IPV4);
    rig.lab
        .send_from_outside(&[announcement], Duration::ZERO)
        .unwrap();
    wait_for_mac(&rig, gateway, NEW_MAC);
    let status = rig.status();
    assert_eq!(restore_count(&status), Some(6), "{status}");
}

//! Tests that followers pick up a neighbour's new MAC in every case where OVN would have updated
//! their `MAC_Binding` rows without steering.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{BROADCAST, arp::Arp, arp_announcement, broadcast_arp_request},
    lab::{Lab, Network, OvnVersion, wait_until},
};

use crate::{
    rig::{Rig, STEER, TIMEOUT, eventually, now_ms},
    scenarios::MIRROR_ON_DEMAND,
};

const ORIGINAL_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 1]);
const SECOND_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);
const THIRD_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 3]);
const IP: Ipv4Addr = Ipv4Addr::new(172, 18, 7, 7);

fn insert_bindings(rig: &Rig, networks: &[Network], ip: IpAddr) {
    let ip = ip.to_string();
    let mac = ORIGINAL_MAC.to_string();
    for network in networks {
        rig.lab
            .insert_mac_binding(*network, &ip, &mac, now_ms())
            .unwrap();
    }
    rig.lab.sync().unwrap();
}

fn send(rig: &Rig, frame: Vec<u8>) {
    rig.lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
}

fn wait_for_mac(rig: &Rig, ip: IpAddr, mac: Mac, timeout: Duration) {
    wait_until(timeout, format_args!("{mac} in all rows for {ip}"), || {
        let rows = rig.lab.mac_bindings(ip).unwrap();
        let all_updated = !rows.is_empty() && rows.iter().all(|row| row.mac == mac.to_string());
        if all_updated {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    })
    .unwrap();
}

pub fn failover_reaches_followers_when_source_has_no_row(version: OvnVersion) {
    let rig = Rig::new(Lab::builder().version(version).udns(3));
    insert_bindings(&rig, &[Network(1), Network(3)], IP.into());
    let _agent = rig.steering_agent_with(&STEER);
    send(&rig, arp_announcement(SECOND_MAC, IP));
    wait_for_mac(&rig, IP.into(), SECOND_MAC, TIMEOUT);
    send(
        &rig,
        broadcast_arp_request(THIRD_MAC, IP, Ipv4Addr::new(172, 18, 7, 8)),
    );
    wait_for_mac(&rig, IP.into(), THIRD_MAC, TIMEOUT);
    // Routers that had no row must not learn the address, just as they wouldn't without steering.
    rig.wait_for_bindings_on_networks(IP.into(), &[1, 3]);
}

pub fn multicast_mac_reaches_followers(version: OvnVersion) {
    const MULTICAST_MAC: Mac = Mac([3, 0xbf, 172, 18, 7, 7]);
    let rig = Rig::new(Lab::builder().version(version).udns(2));
    insert_bindings(&rig, &[Network::DEFAULT, Network(1)], IP.into());
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    // Only the ARP payload carries the multicast MAC. The Ethernet source is an ordinary host MAC.
    let mut frame = Arp::announcement(MULTICAST_MAC, IP)
        .frame(BROADCAST)
        .to_bytes();
    frame[6..12].copy_from_slice(&ORIGINAL_MAC.0);
    send(&rig, frame);
    wait_for_mac(&rig, IP.into(), MULTICAST_MAC, TIMEOUT);
}

pub fn final_mac_reaches_followers_soon_after_flapping_stops(version: OvnVersion) {
    let rig = Rig::new(Lab::builder().version(version).udns(2));
    insert_bindings(&rig, &[Network::DEFAULT, Network(1)], IP.into());
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    let mut macs = [SECOND_MAC, ORIGINAL_MAC].into_iter().cycle();
    eventually("the neighbour to be reported as moving", || {
        send(&rig, arp_announcement(macs.next().unwrap(), IP));
        let moving = rig.status()["mirror"]["br-ex"]["moving"].clone();
        if moving
            .as_array()
            .is_some_and(|neighbours| !neighbours.is_empty())
        {
            Ok(())
        } else {
            Err(moving)
        }
    });
    // Updates for a flapping address are paused for at least 10 s. The final MAC must not wait that
    // long. Keep resending the announcement in case OVN's meter drops it.
    wait_until(Duration::from_secs(7), "the last MAC in both rows", || {
        send(&rig, arp_announcement(THIRD_MAC, IP));
        let rows = rig.lab.mac_bindings(IP.into()).unwrap();
        let all_updated = rows.iter().all(|row| row.mac == THIRD_MAC.to_string());
        if all_updated {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    })
    .unwrap();
}

/// The agent misses the announcement because it is down. It would also miss it if the packet-in
/// were lost in a broadcast storm.
pub fn missed_failover_reaches_followers_after_restart(version: OvnVersion) {
    let rig = Rig::new(Lab::builder().version(version).udns(2));
    insert_bindings(&rig, &[Network(1)], IP.into());
    let mut agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    agent.kill().unwrap();
    send(&rig, arp_announcement(SECOND_MAC, IP));
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    wait_for_mac(&rig, IP.into(), SECOND_MAC, TIMEOUT);
}

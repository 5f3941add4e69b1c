//! Tests which frames make OVN itself learn a binding.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{
        arp::Arp, arp_reply, broadcast_arp_request, neighbor_advertisement, neighbor_solicitation,
        unicast_solicitation,
    },
    lab::{BRIDGE_MAC, NODE_IPV4, NODE_IPV6, Network, OvnVersion},
};

use super::rig_with_udns;
use crate::rig::{Rig, eventually};

/// An unassigned IPv4 address on the external network.
const UNUSED_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 77);
/// An unassigned IPv6 address on the external network.
const UNUSED_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 0x77);

#[derive(Debug, Clone, Copy)]
struct Neighbour {
    mac: Mac,
    ipv4: Ipv4Addr,
    ipv6: Ipv6Addr,
}

impl Neighbour {
    const fn new(number: u8) -> Self {
        Self {
            mac: Mac([0x02, 0xbb, 0, 0, 0, number]),
            ipv4: Ipv4Addr::new(172, 18, 9, number),
            ipv6: Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 9, number as u16),
        }
    }

    const fn with_mac(self, mac: Mac) -> Self {
        Self { mac, ..self }
    }
}

/// Sends `frames` and waits until OVN has processed them. OVN handles frames in order, so this
/// follows them with an ARP reply and an NA from `marker` and waits for those bindings to appear.
fn send_and_wait(rig: &Rig, frames: &[Vec<u8>], marker: Neighbour) {
    let markers = [
        arp_reply(marker.mac, marker.ipv4, BRIDGE_MAC, NODE_IPV4),
        neighbor_advertisement(marker.mac, marker.ipv6, BRIDGE_MAC, NODE_IPV6),
    ];
    for frame in frames.iter().chain(&markers) {
        let frame = std::slice::from_ref(frame);
        rig.lab.send_from_outside(frame, Duration::ZERO).unwrap();
    }
    rig.wait_for_bindings_on_networks(marker.ipv4.into(), &[0]);
    rig.wait_for_bindings_on_networks(marker.ipv6.into(), &[0]);
}

/// Returns the source's MACs for a neighbour's IPv4 and IPv6 addresses.
fn source_macs(rig: &Rig, neighbour: Neighbour) -> [Option<String>; 2] {
    [neighbour.ipv4.into(), neighbour.ipv6.into()].map(|address| {
        let source = Network::DEFAULT.external_port();
        rig.lab
            .mac_bindings(address)
            .unwrap()
            .into_iter()
            .find(|row| row.logical_port == source)
            .map(|row| row.mac)
    })
}

/// Waits until the source has the expected MACs. OVN delays learning from a broadcast by up to 50
/// ms, so later frames may overtake it.
fn wait_for_source_macs(rig: &Rig, neighbour: Neighbour, expected: &[Option<String>; 2]) {
    eventually(format!("{expected:?} for {neighbour:?}"), || {
        let source_macs = source_macs(rig, neighbour);
        if source_macs == *expected {
            Ok(())
        } else {
            Err(format!("{source_macs:?}"))
        }
    });
}

pub fn request_for_the_node_creates_binding_and_others_only_update(version: OvnVersion) {
    let rig = rig_with_udns(version, 1);
    let _agent = rig.steering_agent();
    let broadcaster = Neighbour::new(1);
    let unicaster = Neighbour::new(2);
    let bystander = Neighbour::new(3);
    let first_replier = Neighbour::new(4);
    let second_replier = Neighbour::new(5);
    let marker = Neighbour::new(6);

    // Only a request for the node's own address creates a binding.
    let requests = [
        broadcast_arp_request(broadcaster.mac, broadcaster.ipv4, NODE_IPV4),
        neighbor_solicitation(broadcaster.mac, broadcaster.ipv6, NODE_IPV6),
        Arp::request(unicaster.mac, unicaster.ipv4, NODE_IPV4)
            .frame(BRIDGE_MAC)
            .to_bytes(),
        unicast_solicitation(unicaster.mac, unicaster.ipv6, BRIDGE_MAC, NODE_IPV6),
        broadcast_arp_request(bystander.mac, bystander.ipv4, UNUSED_IPV4),
        neighbor_solicitation(bystander.mac, bystander.ipv6, UNUSED_IPV6),
    ];
    // The two repliers act as markers here. Their replies also create the bindings that the second
    // half of the test updates.
    send_and_wait(&rig, &requests, first_replier);
    let learned_macs = |neighbour: Neighbour| {
        let mac = neighbour.mac.to_string();
        // An NS creates a binding only in OVN 25.09.5, 26.03.3 and later.
        let from_ns = (version >= OvnVersion::V26_03).then(|| mac.clone());
        [Some(mac), from_ns]
    };
    wait_for_source_macs(&rig, broadcaster, &learned_macs(broadcaster));
    send_and_wait(&rig, &[], second_replier);

    for neighbour in [broadcaster, unicaster] {
        let expected = learned_macs(neighbour);
        assert_eq!(source_macs(&rig, neighbour), expected, "{neighbour:?}");
    }
    assert_eq!(source_macs(&rig, bystander), [None, None]);

    // Once a binding exists, any request from that neighbour updates it.
    let first_moved = first_replier.with_mac(Mac([0x02, 0xcc, 0, 0, 0, 1]));
    let second_moved = second_replier.with_mac(Mac([0x02, 0xcc, 0, 0, 0, 2]));
    let updates = [
        broadcast_arp_request(first_moved.mac, first_moved.ipv4, UNUSED_IPV4),
        neighbor_solicitation(first_moved.mac, first_moved.ipv6, UNUSED_IPV6),
        broadcast_arp_request(second_moved.mac, second_moved.ipv4, NODE_IPV4),
        unicast_solicitation(second_moved.mac, second_moved.ipv6, BRIDGE_MAC, NODE_IPV6),
    ];
    send_and_wait(&rig, &updates, marker);
    let mac_text = |neighbour: Neighbour| Some(neighbour.mac.to_string());
    wait_for_source_macs(
        &rig,
        second_moved,
        &[mac_text(second_moved), mac_text(second_moved)],
    );

    // Since 26.03, the external switch no longer floods an NS to the routers if it targets another
    // host.
    let ipv6_owner = if version < OvnVersion::V26_03 {
        first_moved
    } else {
        first_replier
    };
    wait_for_source_macs(
        &rig,
        first_moved,
        &[mac_text(first_moved), mac_text(ipv6_owner)],
    );
}

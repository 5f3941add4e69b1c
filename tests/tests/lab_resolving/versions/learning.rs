//! Tests which frames make OVN itself learn a binding.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use neighsteer::ids::Mac;
use neighsteer_tests::{
    frames::{
        Arp, arp_reply, neighbor_advertisement, neighbor_solicitation, unicast_solicitation,
        who_has,
    },
    lab::{BRIDGE_MAC, NODE_IPV4, NODE_IPV6, Network, OvnVersion},
};

use super::rig;
use crate::rig::{Rig, eventually};

/// Addresses on the external network that no host has.
const UNUSED: (Ipv4Addr, Ipv6Addr) = (
    Ipv4Addr::new(172, 18, 0, 77),
    Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 0x77),
);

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

/// Sends `frames`, then an ARP reply and an NA from `last`, and waits for the bindings of `last`.
/// OVN processes frames in order, so it has then processed `frames` too.
fn send(rig: &Rig, frames: &[Vec<u8>], last: Neighbour) {
    let markers = [
        arp_reply(last.mac, last.ipv4, BRIDGE_MAC, NODE_IPV4),
        neighbor_advertisement(last.mac, last.ipv6, BRIDGE_MAC, NODE_IPV6),
    ];
    for frame in frames.iter().chain(&markers) {
        let frame = std::slice::from_ref(frame);
        rig.lab.send_from_outside(frame, Duration::ZERO).unwrap();
    }
    rig.wait_for_bindings(last.ipv4.into(), &[0]);
    rig.wait_for_bindings(last.ipv6.into(), &[0]);
}

/// Returns the source's MACs for a neighbour's IPv4 and IPv6 addresses.
fn known(rig: &Rig, neighbour: Neighbour) -> [Option<String>; 2] {
    [neighbour.ipv4.into(), neighbour.ipv6.into()].map(|address| {
        let source = Network::DEFAULT.external_port();
        let mut rows = rig.lab.mac_bindings(address).unwrap().into_iter();
        rows.find(|row| row.logical_port == source)
            .map(|row| row.mac)
    })
}

/// Waits until the source has the expected MACs. OVN delays learning from a broadcast by up to 50
/// ms, so later frames may overtake it.
fn wait_until_known(rig: &Rig, neighbour: Neighbour, expected: &[Option<String>; 2]) {
    eventually(format!("{expected:?} of {neighbour:?}"), || {
        let known = known(rig, neighbour);
        if known == *expected {
            Ok(())
        } else {
            Err(format!("{known:?}"))
        }
    });
}

pub fn a_request_for_the_routers_address_makes_a_binding_and_a_solicitation_only_changes_one(
    version: OvnVersion,
) {
    let rig = rig(version, 1);
    let _agent = rig.steering_agent();
    let by_broadcast = Neighbour::new(1);
    let by_unicast = Neighbour::new(2);
    let by_others = Neighbour::new(3);
    let by_reply = Neighbour::new(4);
    let by_reply_too = Neighbour::new(5);
    let last = Neighbour::new(6);
    let first = [
        who_has(by_broadcast.mac, by_broadcast.ipv4, NODE_IPV4),
        neighbor_solicitation(by_broadcast.mac, by_broadcast.ipv6, NODE_IPV6),
        Arp::request(by_unicast.mac, by_unicast.ipv4, NODE_IPV4)
            .frame(BRIDGE_MAC)
            .to_bytes(),
        unicast_solicitation(by_unicast.mac, by_unicast.ipv6, BRIDGE_MAC, NODE_IPV6),
        who_has(by_others.mac, by_others.ipv4, UNUSED.0),
        neighbor_solicitation(by_others.mac, by_others.ipv6, UNUSED.1),
    ];
    send(&rig, &first, by_reply);
    let ipv4_alone = |neighbour: Neighbour| [Some(neighbour.mac.to_string()), None];
    wait_until_known(&rig, by_broadcast, &ipv4_alone(by_broadcast));
    send(&rig, &[], by_reply_too);

    for neighbour in [by_broadcast, by_unicast] {
        let expected = ipv4_alone(neighbour);
        assert_eq!(known(&rig, neighbour), expected, "{neighbour:?}");
    }
    assert_eq!(known(&rig, by_others), [None, None]);

    // Any request of a known neighbour updates its binding.
    let moved = by_reply.with_mac(Mac([0x02, 0xcc, 0, 0, 0, 1]));
    let moved_too = by_reply_too.with_mac(Mac([0x02, 0xcc, 0, 0, 0, 2]));
    let updates = [
        who_has(moved.mac, moved.ipv4, UNUSED.0),
        neighbor_solicitation(moved.mac, moved.ipv6, UNUSED.1),
        who_has(moved_too.mac, moved_too.ipv4, NODE_IPV4),
        unicast_solicitation(moved_too.mac, moved_too.ipv6, BRIDGE_MAC, NODE_IPV6),
    ];
    send(&rig, &updates, last);
    let mac_text = |neighbour: Neighbour| Some(neighbour.mac.to_string());
    wait_until_known(&rig, moved_too, &[mac_text(moved_too), mac_text(moved_too)]);

    // From 26.03 on, the external switch floods no NS for another host's address to routers.
    let by_ipv6 = if version < OvnVersion::V26_03 {
        moved
    } else {
        by_reply
    };
    wait_until_known(&rig, moved, &[mac_text(moved), mac_text(by_ipv6)]);
}

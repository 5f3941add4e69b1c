//! Builders for valid and malformed test frames.
//!
//! Each builder defaults to a well-formed frame and exposes its fields so that tests can corrupt
//! them individually. The builders are independent of the classifier's parser.

mod addresses;
pub mod arp;
pub mod ethernet;
pub mod ipv6;
pub mod ndp;
pub mod tcp;

use std::net::{Ipv4Addr, Ipv6Addr};

pub(crate) use addresses::ZERO_MAC;
pub use addresses::{BRIDGE_MAC, BROADCAST, HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6};
use arp::Arp;
use ndp::Ndp;
use neighsteer_common::ids::Mac;

/// Hex-encodes a frame for `ovs-appctl ofproto/trace`.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Builds a unicast ARP reply that maps `from_ip` to `from_mac`.
#[must_use]
pub fn arp_reply(from_mac: Mac, from_ip: Ipv4Addr, to_mac: Mac, to_ip: Ipv4Addr) -> Vec<u8> {
    Arp::reply(from_mac, from_ip, to_mac, to_ip)
        .frame(to_mac)
        .to_bytes()
}

/// Builds a broadcast ARP request for `target_ip`.
#[must_use]
pub fn broadcast_arp_request(from_mac: Mac, from_ip: Ipv4Addr, target_ip: Ipv4Addr) -> Vec<u8> {
    Arp::request(from_mac, from_ip, target_ip)
        .frame(BROADCAST)
        .to_bytes()
}

/// Builds a broadcast gratuitous ARP that maps `ip` to `mac` (RFC 5227, 3).
#[must_use]
pub fn arp_announcement(mac: Mac, ip: Ipv4Addr) -> Vec<u8> {
    Arp::announcement(mac, ip).frame(BROADCAST).to_bytes()
}

/// Builds a solicited unicast Neighbor Advertisement that maps `target` to `from_mac`. `target` is
/// also the source address.
#[must_use]
pub fn neighbor_advertisement(
    from_mac: Mac,
    target: Ipv6Addr,
    to_mac: Mac,
    to_ip: Ipv6Addr,
) -> Vec<u8> {
    Ndp::solicited_advertisement(target, from_mac)
        .packet(target, to_ip)
        .frame(from_mac, to_mac)
        .to_bytes()
}

/// Builds an unsolicited all-nodes Neighbor Advertisement that maps `target` to `from_mac` (RFC
/// 4861, 7.2.6).
#[must_use]
pub fn unsolicited_advertisement(from_mac: Mac, target: Ipv6Addr) -> Vec<u8> {
    Ndp::unsolicited_advertisement(target, from_mac)
        .packet(target, ndp::ALL_NODES)
        .frame(from_mac, ethernet::multicast_mac(ndp::ALL_NODES))
        .to_bytes()
}

/// Builds a Neighbor Solicitation addressed to the solicited-node multicast group for `target`.
#[must_use]
pub fn neighbor_solicitation(from_mac: Mac, from_ip: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
    let group = ndp::solicited_node(target);
    Ndp::solicitation(target, from_mac)
        .packet(from_ip, group)
        .frame(from_mac, ethernet::multicast_mac(group))
        .to_bytes()
}

/// Builds a unicast Neighbor Solicitation, as used for reachability probes (RFC 4861, 7.3.3).
#[must_use]
pub fn unicast_solicitation(
    from_mac: Mac,
    from_ip: Ipv6Addr,
    to_mac: Mac,
    target: Ipv6Addr,
) -> Vec<u8> {
    Ndp::solicitation(target, from_mac)
        .packet(from_ip, target)
        .frame(from_mac, to_mac)
        .to_bytes()
}

#[cfg(test)]
mod tests;

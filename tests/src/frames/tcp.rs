//! Builds TCP frames to represent ordinary traffic, which the datapath must pass through without
//! overhead.

use std::net::{Ipv4Addr, Ipv6Addr};

use etherparse::PacketBuilder;
use neighsteer_common::ids::Mac;

const HOP_LIMIT: u8 = 64;
const SOURCE_PORT: u16 = 40_000;
const DESTINATION_PORT: u16 = 443;
const SEQUENCE_NUMBER: u32 = 1;
const WINDOW_SIZE: u16 = 65_000;

/// Builds a TCP/IPv4 frame with a zero-filled payload of the given length.
#[must_use]
pub fn tcp_ipv4(from: (Mac, Ipv4Addr), to: (Mac, Ipv4Addr), payload: usize) -> Vec<u8> {
    let (Mac(source_mac), source_ip) = from;
    let (Mac(destination_mac), destination_ip) = to;
    let builder = PacketBuilder::ethernet2(source_mac, destination_mac)
        .ipv4(source_ip.octets(), destination_ip.octets(), HOP_LIMIT)
        .tcp(SOURCE_PORT, DESTINATION_PORT, SEQUENCE_NUMBER, WINDOW_SIZE);
    let mut frame = Vec::with_capacity(builder.size(payload));
    builder
        .write_to_vec(&mut frame, &vec![0; payload])
        .expect("test payload should fit in one packet");
    frame
}

/// Builds a TCP/IPv6 frame with a zero-filled payload of the given length.
#[must_use]
pub fn tcp_ipv6(from: (Mac, Ipv6Addr), to: (Mac, Ipv6Addr), payload: usize) -> Vec<u8> {
    let (Mac(source_mac), source_ip) = from;
    let (Mac(destination_mac), destination_ip) = to;
    let builder = PacketBuilder::ethernet2(source_mac, destination_mac)
        .ipv6(source_ip.octets(), destination_ip.octets(), HOP_LIMIT)
        .tcp(SOURCE_PORT, DESTINATION_PORT, SEQUENCE_NUMBER, WINDOW_SIZE);
    let mut frame = Vec::with_capacity(builder.size(payload));
    builder
        .write_to_vec(&mut frame, &vec![0; payload])
        .expect("test payload should fit in one packet");
    frame
}

//! Proptest strategies for valid and malformed ARP packets.

use std::net::Ipv4Addr;

use proptest::prelude::*;

use super::link::{self, Body};
use crate::frames::{
    HOST_IP, NODE_IP,
    arp::{Arp, REPLY, REQUEST},
    ethernet::{ETHERTYPE_ARP, ETHERTYPE_IPV4},
};

/// The ARP hardware type for Ethernet.
const ETHERNET: u16 = 1;
const MAC_LEN: u8 = 6;
const IPV4_LEN: u8 = 4;
const ARP_LEN: usize = 28;
const MIN_ETHERNET_PAYLOAD_LEN: usize = 46;

pub(super) fn body() -> impl Strategy<Value = Body> {
    (packet(), length_override()).prop_map(|(arp, length)| {
        let mut bytes = arp.to_bytes().to_vec();
        // Optionally truncate the packet, or pad it to Ethernet's 46-byte minimum payload.
        bytes.resize(length.unwrap_or(bytes.len()), 0);
        Body {
            ethertype: ETHERTYPE_ARP,
            bytes,
        }
    })
}

fn length_override() -> impl Strategy<Value = Option<usize>> {
    prop_oneof![
        6 => Just(None),
        3 => Just(Some(MIN_ETHERNET_PAYLOAD_LEN)),
        2 => (0..ARP_LEN).prop_map(Some),
    ]
}

fn packet() -> impl Strategy<Value = Arp> {
    let operation = prop_oneof![
        5 => Just(REQUEST),
        5 => Just(REPLY),
        // Rare or reserved opcodes, and values whose low byte alone looks valid.
        2 => prop::sample::select(vec![0, 3, 4, 8, 9, 10, 25, 0x0101, 0x0102, 0x0201]),
        1 => any::<u16>(),
    ];
    (
        operation,
        (link::source(), address()),
        (link::source(), address()),
        address_format(),
    )
        .prop_map(|(operation, sender, target, format)| {
            let (hardware_type, protocol_type, hardware_length, protocol_length) = format;
            Arp {
                hardware_type,
                protocol_type,
                hardware_length,
                protocol_length,
                ..Arp::new(operation, sender, target)
            }
        })
}

fn address() -> impl Strategy<Value = Ipv4Addr> {
    prop_oneof![
        4 => Just(HOST_IP),
        3 => Just(NODE_IP),
        2 => Just(Ipv4Addr::UNSPECIFIED),
        1 => any::<Ipv4Addr>(),
    ]
}

/// Generates `(hardware type, protocol type, hardware length, protocol length)`, occasionally
/// randomising one field.
fn address_format() -> impl Strategy<Value = (u16, u16, u8, u8)> {
    prop_oneof![
        12 => Just((ETHERNET, ETHERTYPE_IPV4, MAC_LEN, IPV4_LEN)),
        1 => any::<u16>().prop_map(|value| (value, ETHERTYPE_IPV4, MAC_LEN, IPV4_LEN)),
        1 => any::<u16>().prop_map(|value| (ETHERNET, value, MAC_LEN, IPV4_LEN)),
        1 => any::<u8>().prop_map(|value| (ETHERNET, ETHERTYPE_IPV4, value, IPV4_LEN)),
        1 => any::<u8>().prop_map(|value| (ETHERNET, ETHERTYPE_IPV4, MAC_LEN, value)),
        // InfiniBand (RFC 4391) has 20-byte hardware addresses.
        1 => Just((32, ETHERTYPE_IPV4, 20, IPV4_LEN)),
    ]
}

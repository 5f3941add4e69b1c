//! Classifier unit tests and the frame builders they share. Corpus and oracle tests live in the
//! `tests` crate.

use crate::{
    check::{Check, Validate},
    classify::classify,
    frame::{Bytes, OuterTag},
    node_addresses::NodeAddresses,
    policy::Policy,
    verdict::{Decision, Kind, Notes, Verdict},
    wire,
};

mod arp;
mod check;
mod data;
mod ndp;
mod neighbour;
mod reachability;
mod vlan;

extern crate std;
use std::vec::Vec;

const BRIDGE: [u8; 6] = [0x02, 0x42, 0xac, 0x12, 0x00, 0x0f];
const SENDER: [u8; 6] = [0x52, 0x54, 0x00, 0x12, 0x34, 0x56];
const BROADCAST: [u8; 6] = [0xff; 6];
const ALL_NODES: [u8; 6] = [0x33, 0x33, 0, 0, 0, 1];

// ICMPv6 types.
const ICMPV6_ECHO_REQUEST: u8 = 128;
const RS: u8 = 133;
const RA: u8 = 134;
const NS: u8 = 135;
const NA: u8 = 136;
const REDIRECT: u8 = 137;

// IP protocol numbers.
const ICMP: u8 = 1;
const TCP: u8 = 6;
const UDP: u8 = 17;
const ESP: u8 = 50;
const ICMPV6: u8 = 58;

// ARP opcodes.
const REQUEST: u16 = 1;
const REPLY: u16 = 2;

const ARP_TYPE: &[u8] = &[0x08, 0x06];
const IPV6_TYPE: &[u8] = &[0x86, 0xdd];

fn policy(gateway_vlan: Option<u16>) -> Policy {
    Policy {
        bridge_mac: BRIDGE,
        gateway_vlan,
        node_addresses: NodeAddresses::NONE,
    }
}

fn verdict_of(frame: &[u8]) -> Verdict {
    classify(&Bytes::from(frame), Some(&policy(None)))
}

fn join(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}

/// An ARP body from `SENDER`.
fn arp_body(operation: u16, sender_ip: [u8; 4], target_ip: [u8; 4]) -> Vec<u8> {
    join(&[
        &[0, 1, 8, 0, 6, 4], // Ethernet, IPv4 and their address lengths
        &operation.to_be_bytes(),
        &SENDER,
        &sender_ip,
        &[0; 6],
        &target_ip,
    ])
}

fn arp_reply() -> Vec<u8> {
    arp_body(REPLY, [172, 18, 0, 1], [172, 18, 0, 3])
}

/// Wraps `payload` in an IPv6 header with the correct length and a hop limit of 255.
fn ipv6_packet(next: u8, payload: &[u8]) -> Vec<u8> {
    let length = u16::try_from(payload.len()).unwrap();
    join(&[
        &[0x60, 0, 0, 0],
        &length.to_be_bytes(),
        &[next, 255],
        &[0xfd; 32], // Source and destination
        payload,
    ])
}

/// An NDP message of `length` bytes, code 0.
fn icmpv6(kind: u8, length: usize) -> Vec<u8> {
    let mut message = std::vec![0; length];
    message[0] = kind;
    message
}

fn advertisement() -> Vec<u8> {
    ipv6_packet(wire::NEXT_ICMPV6, &icmpv6(NA, 32))
}

#[test]
fn other_protocols_are_forwarded_normally() {
    let ipv4 = join(&[&BRIDGE, &SENDER, &[8, 0], &[0x45; 40]]);
    let rarp = join(&[&BRIDGE, &SENDER, &[0x80, 0x35], &arp_reply()]);
    let tcp = join(&[&BRIDGE, &SENDER, IPV6_TYPE, &ipv6_packet(TCP, &[0; 20])]);
    let echo = join(&[
        &BRIDGE,
        &SENDER,
        IPV6_TYPE,
        &ipv6_packet(ICMPV6, &icmpv6(ICMPV6_ECHO_REQUEST, 8)),
    ]);
    for frame in [ipv4, rarp, tcp, echo] {
        let expected = Verdict {
            kind: Kind::NotNeighbour,
            decision: Decision::Normal,
            notes: Notes::default(),
        };
        assert_eq!(verdict_of(&frame), expected, "{frame:02x?}");
    }
}

#[test]
fn frame_is_undecided_without_policy() {
    let frame = join(&[&BRIDGE, &SENDER, ARP_TYPE, &arp_reply()]);
    let verdict = classify(&Bytes::from(&frame[..]), None);
    assert_eq!(verdict.kind, Kind::ArpReply);
    assert_eq!(verdict.decision, Decision::Undecided);
}

#[test]
fn truncation_is_handled_at_every_length() {
    let frame = join(&[&BRIDGE, &SENDER, IPV6_TYPE, &advertisement()]);
    for end in 0..frame.len() {
        let verdict = verdict_of(&frame[..end]);
        let is_ndp = end >= wire::ETHERNET_HEADER + wire::IPV6_HEADER + wire::ICMPV6_MIN;
        assert_eq!(verdict.kind == Kind::NeighborAdvertisement, is_ndp, "{end}");
        assert_eq!(verdict.notes.contains(Notes::TRUNCATED), !is_ndp, "{end}");
    }
}

#[test]
fn names_and_numbers_round_trip() {
    for (number, kind) in (0..).zip(Kind::ALL) {
        assert_eq!(kind as u8, number);
        assert_eq!(Kind::from_number(number), Some(kind));
        assert_eq!(Kind::from_name(kind.name()), Some(kind));
    }
    for (number, decision) in (0..).zip(Decision::ALL) {
        assert_eq!(decision as u8, number);
        assert_eq!(Decision::from_number(number), Some(decision));
        assert_eq!(Decision::from_name(decision.name()), Some(decision));
    }
    for (note, name) in Notes::ALL {
        assert_eq!(Notes::from_name(name), Some(note));
    }
    // The first unassigned numbers.
    assert_eq!(Kind::from_number(11), None);
    assert_eq!(Decision::from_number(7), None);
    let both = Notes::TRUNCATED | Notes::ODD_SENDER;
    assert_eq!(std::format!("{both}"), "truncated,odd-sender");
}

#[test]
fn packed_verdict_round_trips() {
    let verdict = Verdict {
        kind: Kind::Redirect,
        decision: Decision::SteerRa,
        notes: Notes::ODD_SENDER | Notes::TRUNCATED,
    };
    assert_eq!(Verdict::unpack(verdict.pack()), Some(verdict));
    assert_eq!(Verdict::unpack(u32::MAX), None);
}

#[test]
fn policy_round_trips_through_settings() {
    use crate::abi::{Direction, Settings};
    for gateway_vlan in [None, Some(5)] {
        let policy = Policy {
            node_addresses: NodeAddresses::new(
                [172, 18, 0, 3].into(),
                [[0xfd; 16].into(), [0xfe; 16].into()],
            ),
            ..policy(gateway_vlan)
        };
        let mark_base = Some(7);
        let settings = Settings::new(Direction::Ingress, Some(&policy), mark_base, Validate::Drop);
        assert_eq!(settings.policy(), Some(policy));
        assert_eq!(settings.validate, Validate::Drop as u8);
    }
    assert_eq!(Settings::default().policy(), None);
    // Plain bpftool and tc load the program with all-zero settings.
    assert_eq!(Settings::default().validate, Validate::default() as u8);
}

//! Tests how the tc program tracks outgoing TCP connection attempts: when it expects a reply to a
//! SYN, and which incoming packets clear the unanswered count.

use std::net::IpAddr;

use etherparse::PacketBuilder;
use neighsteer_datapath::{attach::attach, attempts, hook::Hook, load, packet::PacketSocket};
use neighsteer_tests::lab::wait_until;

use crate::veth::*;

/// Addresses for each IP family, as `[node, egress IP, host, other host]`.
const FAMILIES: [[&str; 4]; 2] = [
    ["172.18.0.3", "172.18.0.200", "172.18.0.9", "172.18.0.10"],
    ["fd00:18::3", "fd00:18::200", "fd00:18::9", "fd00:18::10"],
];
const NODE_PORT: u16 = 40_000;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// One end of a TCP connection.
#[derive(Clone, Copy)]
struct Endpoint<'a> {
    mac: [u8; 6],
    ip: &'a str,
    port: u16,
}

impl<'a> Endpoint<'a> {
    fn node(ip: &'a str) -> Self {
        Self {
            mac: BRIDGE_MAC,
            ip,
            port: NODE_PORT,
        }
    }

    fn host(ip: &'a str, port: u16) -> Self {
        Self {
            mac: SENDER_MAC,
            ip,
            port,
        }
    }
}

/// Builds a frame with an empty TCP segment.
fn segment(source: Endpoint<'_>, destination: Endpoint<'_>, flags: u8) -> Vec<u8> {
    let builder = PacketBuilder::ethernet2(source.mac, destination.mac);
    let builder = match [source.ip, destination.ip].map(|address| address.parse().unwrap()) {
        [IpAddr::V4(from), IpAddr::V4(to)] => builder.ipv4(from.octets(), to.octets(), 64),
        [IpAddr::V6(from), IpAddr::V6(to)] => builder.ipv6(from.octets(), to.octets(), 64),
        mixed => panic!("the addresses are of different families: {mixed:?}"),
    };
    let mut frame = Vec::new();
    let builder = builder.tcp(source.port, destination.port, 1, 65_000);
    builder.write_to_vec(&mut frame, &[]).unwrap();
    // The flags precede the window, the checksum and the urgent pointer, which take 6 bytes.
    let flags_offset = frame.len() - 7;
    frame[flags_offset] = flags;
    frame
}

fn send_syn(node: &str, host: &str, port: u16) {
    let frame = segment(Endpoint::node(node), Endpoint::host(host, port), SYN);
    PacketSocket::open(UPLINK).unwrap().send(&frame).unwrap();
}

/// Delivers a segment from `host` to the node.
fn receive_segment(node: &str, host: &str, port: u16, flags: u8) {
    send(&segment(
        Endpoint::host(host, port),
        Endpoint::node(node),
        flags,
    ));
}

/// The number of unanswered SYNs sent to one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Unanswered {
    total: u32,
    /// SYNs sent to a port that has replied before.
    to_open_ports: u32,
}

impl Unanswered {
    const NONE: Self = Self {
        total: 0,
        to_open_ports: 0,
    };
}

fn unanswered_syns(pair: &VethPair, host: &str) -> Option<Unanswered> {
    let host: IpAddr = host.parse().unwrap();
    let entry = attempts::destinations(UPLINK, &pair.bpffs())
        .unwrap()
        .into_iter()
        .find(|destination| IpAddr::from(destination.attempts.address).to_canonical() == host)?;
    Some(Unanswered {
        total: entry.attempts.count,
        to_open_ports: entry.expected.count,
    })
}

fn wait_for_syns(pair: &VethPair, host: &str, expected: Unanswered) {
    wait_until(
        TIMEOUT,
        format!("the SYN counts to be {expected:?}"),
        || {
            let counts = unanswered_syns(pair, host);
            if counts == Some(expected) {
                Ok(())
            } else {
                Err(format!("{counts:?}"))
            }
        },
    )
    .unwrap();
}

#[test]
fn reply_is_only_expected_from_known_open_ports() {
    let Some(pair) = VethPair::new() else { return };
    attach(&pair.options(Hook::Tc)).unwrap();
    for [node, egress_ip, host, _] in FAMILIES {
        send_syn(node, host, 80);
        wait_for_syns(
            &pair,
            host,
            Unanswered {
                total: 1,
                to_open_ports: 0,
            },
        );
        receive_segment(node, host, 80, SYN | ACK);
        wait_for_syns(&pair, host, Unanswered::NONE);

        // Reattach, as a restarted agent does. Port 80 must still count as open afterwards.
        attach(&pair.options(Hook::Tc)).unwrap();
        // No reply is expected from another port, or for another source address.
        send_syn(node, host, 81);
        send_syn(egress_ip, host, 80);
        wait_for_syns(
            &pair,
            host,
            Unanswered {
                total: 2,
                to_open_ports: 0,
            },
        );
        send_syn(node, host, 80);
        wait_for_syns(
            &pair,
            host,
            Unanswered {
                total: 3,
                to_open_ports: 1,
            },
        );
        // A host that sends other traffic but ignores SYNs to port 80 is filtering that port, so
        // the port eventually stops counting as open.
        wait_until(TIMEOUT, "port 80 to stop counting as open", || {
            receive_segment(node, host, 22, ACK);
            wait_for_syns(&pair, host, Unanswered::NONE);
            send_syn(node, host, 80);
            let counts = unanswered_syns(&pair, host);
            let expected = Unanswered {
                total: 1,
                to_open_ports: 0,
            };
            if counts == Some(expected) {
                Ok(())
            } else {
                Err(format!("{counts:?}"))
            }
        })
        .unwrap();
    }
}

/// If other hosts send through the same MAC, a host's ACK only resets its count of unanswered SYNs
/// once a SYN has been retried.
#[test]
fn data_amid_other_traffic_clears_attempts_only_after_retry() {
    let Some(pair) = VethPair::new() else { return };
    // Reuse one socket. Closing a packet socket waits for RCU, so on a slow machine a socket per
    // frame could put more than `ATTEMPT_PAUSE_NS` between the two attempts.
    let outside = sender();
    for [node, _, host, other] in FAMILIES {
        let other_hosts_ack = segment(Endpoint::host(other, 22), Endpoint::node(node), ACK);
        // Reattach to reset the number of incoming packets that the program still has to inspect.
        attach(&pair.options(Hook::Tc)).unwrap();
        send_syn(node, host, 80);
        // After a first SYN, the program inspects only one packet from that MAC. The other host
        // shares the MAC and sends first, so the host's ACK is missed and both SYNs count.
        for _ in 0..100 {
            outside.send(&other_hosts_ack).unwrap();
        }
        receive_segment(node, host, 22, ACK);
        send_syn(node, host, 80);
        wait_for_syns(
            &pair,
            host,
            Unanswered {
                total: 2,
                to_open_ports: 0,
            },
        );

        // The second SYN was a retry, so this time the host's ACK clears the count.
        for _ in 0..200 {
            outside.send(&other_hosts_ack).unwrap();
        }
        receive_segment(node, host, 22, ACK);
        wait_for_syns(&pair, host, Unanswered::NONE);
    }
}

#[test]
fn unsolicited_syn_ack_does_not_mark_port_as_open() {
    let Some(pair) = VethPair::new() else { return };
    attach(&pair.options(Hook::Tc)).unwrap();
    for [node, _, host, _] in FAMILIES {
        send_syn(node, host, 80);
        receive_segment(node, host, 80, SYN | ACK);
        // This SYN-ACK is unsolicited, because no SYN went to port 81.
        receive_segment(node, host, 81, SYN | ACK);
        wait_for_syns(&pair, host, Unanswered::NONE);
        send_syn(node, host, 81);
        send_syn(node, host, 80);
        wait_for_syns(
            &pair,
            host,
            Unanswered {
                total: 2,
                to_open_ports: 1,
            },
        );
    }
}

#[test]
fn attempts_outside_gateway_vlan_are_ignored() {
    let Some(pair) = VethPair::new() else { return };
    let uplink = PacketSocket::open(UPLINK).unwrap();
    // IPv4 runs without a gateway VLAN, and IPv6 with VLAN 5.
    for (gateway_vlan, [node, _, host, _]) in [None, Some(5)].into_iter().zip(FAMILIES) {
        let mut options = pair.options(Hook::Tc);
        options.policy.as_mut().unwrap().gateway_vlan = gateway_vlan;
        attach(&options).unwrap();
        for vlan in [None, Some(5), Some(300)] {
            let mut frame = segment(Endpoint::node(node), Endpoint::host(host, 80), SYN);
            let tag = vlan.map(|vlan: u16| [[0x81, 0], vlan.to_be_bytes()].concat());
            // Insert the VLAN tag, if any, after the MACs.
            frame.splice(12..12, tag.unwrap_or_default());
            let before = unanswered_syns(&pair, host).unwrap_or_default().total;
            // The egress program runs before `send` returns.
            uplink.send(&frame).unwrap();
            let new_attempts = unanswered_syns(&pair, host).unwrap_or_default().total - before;
            assert_eq!(new_attempts, u32::from(vlan == gateway_vlan), "{vlan:?}");
        }
    }
}

#[test]
fn verifying_programs_leaves_no_pins() {
    let Some(pair) = VethPair::new() else { return };
    for &hook in hooks() {
        load::check_program(hook).unwrap();
    }
    assert!(pair.is_clean());
}

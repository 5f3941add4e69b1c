//! Tests the evidence that the tc program collects for healing.

use std::{fs, net::IpAddr, time::Duration};

use etherparse::PacketBuilder;
use neighsteer_common::{ids::Mac, reachability::TICK_SHIFT};
use neighsteer_datapath::{attach::attach, hook::Hook, packet::PacketSocket, paths::Paths, read};
use neighsteer_tests::lab::wait_until;
use nix::time::{ClockId, clock_gettime};

use crate::veth::*;

pub const VLAN: u16 = 5;
const ICMP: u8 = 1;
const TCP: u8 = 6;
const ICMPV6: u8 = 58;
pub const SYN: u8 = 0x02;
const RST: u8 = 0x04;
pub const ACK: u8 = 0x10;

/// The node's address and prefix length in each IP family.
pub fn subnets() -> [(IpAddr, u8); 2] {
    [("172.18.0.3", 16), ("fd00:18::3", 64)].map(|(ip, length)| (ip.parse().unwrap(), length))
}

/// The address in the node's subnet that ends with `last_byte`.
pub fn on_link(node: IpAddr, last_byte: u8) -> IpAddr {
    match node {
        IpAddr::V4(ip) => IpAddr::V4((ip.to_bits() & !0xff | u32::from(last_byte)).into()),
        IpAddr::V6(ip) => IpAddr::V6((ip.to_bits() & !0xff | u128::from(last_byte)).into()),
    }
}

/// Inserts a VLAN tag, if any, after the MACs.
pub fn tagged(mut frame: Vec<u8>, vlan: Option<u16>) -> Vec<u8> {
    let tag = vlan.map(|vlan| [[0x81, 0], vlan.to_be_bytes()].concat());
    frame.splice(12..12, tag.unwrap_or_default());
    frame
}

/// An IP protocol and its header.
pub type Transport = (u8, [u8; 20]);

pub const fn tcp(flags: u8) -> Transport {
    let mut header = [0; 20];
    header[13] = flags;
    (TCP, header)
}

const fn icmp(protocol: u8, icmp_type: u8) -> Transport {
    let mut header = [0; 20];
    header[0] = icmp_type;
    (protocol, header)
}

pub fn packet(from: ([u8; 6], IpAddr), to: ([u8; 6], IpAddr), transport: Transport) -> Vec<u8> {
    let builder = PacketBuilder::ethernet2(from.0, to.0);
    let builder = match (from.1, to.1) {
        (IpAddr::V4(from), IpAddr::V4(to)) => builder.ipv4(from.octets(), to.octets(), 64),
        (IpAddr::V6(from), IpAddr::V6(to)) => builder.ipv6(from.octets(), to.octets(), 64),
        mixed => panic!("the addresses are of different families: {mixed:?}"),
    };
    let (protocol, header) = transport;
    let mut frame = Vec::new();
    builder.write(&mut frame, protocol.into(), &header).unwrap();
    frame
}

pub fn attach_and_track(pair: &VethPair, gateway_vlan: Option<u16>) -> Paths {
    // An unused slot looks as if it had a packet at boot, so it is not free for the first 4 s. A
    // virtual machine can get here sooner.
    wait_until(TIMEOUT, "an uptime of 5 s", || match read::now_ns() {
        5_000_000_000.. => Ok(()),
        uptime_ns => Err(uptime_ns),
    })
    .unwrap();
    let mut options = pair.options(Hook::Tc);
    options.policy.as_mut().unwrap().gateway_vlan = gateway_vlan;
    attach(&options).unwrap();
    let mut paths = Paths::open(UPLINK, &pair.bpffs()).unwrap();
    let with_neighbours = true;
    paths.track(&subnets(), with_neighbours).unwrap();
    paths
}

#[test]
fn refusal_is_an_answer_for_an_egress_ip_but_not_for_a_neighbour() {
    let Some(pair) = VethPair::new() else { return };
    let (uplink, outside) = (PacketSocket::open(UPLINK).unwrap(), sender());
    for vlan in [None, Some(VLAN)] {
        let paths = attach_and_track(&pair, vlan);
        for (node, _) in subnets() {
            let (protocol, errors, echo_reply) = if node.is_ipv4() {
                (ICMP, &[3, 5, 11, 12][..], 0)
            } else {
                (ICMPV6, &[1, 2, 3, 4][..], 129)
            };
            let errors = errors.iter().map(|error| icmp(protocol, *error));
            let refusals = errors.chain([tcp(RST), tcp(RST | ACK)]);
            let answers = [tcp(ACK), tcp(SYN | ACK), icmp(protocol, echo_reply)];
            let cases = refusals
                .map(|refusal| (refusal, false))
                .chain(answers.map(|answer| (answer, true)));

            // Each case has addresses, and therefore paths, of its own.
            for (number, (response, is_answer)) in (10..).zip(cases) {
                let host = (SENDER_MAC, on_link(node, number));
                let egress_ip = (BRIDGE_MAC, on_link(node, 100 + number));
                let syn = packet(egress_ip, host, tcp(SYN));
                uplink.send(&tagged(syn, vlan)).unwrap();
                let frame = packet(host, egress_ip, response);
                outside.send(&tagged(frame, vlan)).unwrap();

                let answers = |(mac, ip)| paths.slot(ip, Mac(mac)).unwrap().answers;
                // The program notes the EgressIP's path after the neighbour's.
                wait_until(TIMEOUT, "an answer for the EgressIP", || {
                    match answers(egress_ip) {
                        1 => Ok(()),
                        count => Err(format!("{count} after {response:?} on VLAN {vlan:?}")),
                    }
                })
                .unwrap();
                assert_eq!(
                    answers(host),
                    u32::from(is_answer),
                    "{response:?} on VLAN {vlan:?}"
                );
            }
        }
    }
}

const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;
const NS: u8 = 135;
const NA: u8 = 136;

/// Builds an ARP request or NS, or else an ARP reply or NA.
fn neighbour_frame(from: ([u8; 6], IpAddr), to: ([u8; 6], IpAddr), is_request: bool) -> Vec<u8> {
    match (from.1, to.1) {
        (IpAddr::V4(sender), IpAddr::V4(target)) => {
            let operation = if is_request { ARP_REQUEST } else { ARP_REPLY };
            let header = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0, operation];
            let (sender, target) = (sender.octets(), target.octets());
            [
                &to.0[..],
                &from.0,
                &header,
                &from.0,
                &sender,
                &[0; 6],
                &target,
            ]
            .concat()
        }
        (IpAddr::V6(sender), IpAddr::V6(receiver)) => {
            // The flags of the NA are Solicited and Override.
            let (icmp_type, flags, target, option) = if is_request {
                (NS, 0, receiver, 1)
            } else {
                (NA, 0x60, sender, 2)
            };
            let header = [icmp_type, 0, 0, 0, flags, 0, 0, 0];
            let message = [&header[..], &target.octets(), &[option, 1], &from.0].concat();
            let mut frame = Vec::new();
            PacketBuilder::ethernet2(from.0, to.0)
                .ipv6(sender.octets(), receiver.octets(), 255)
                .write(&mut frame, ICMPV6.into(), &message)
                .unwrap();
            frame
        }
        mixed => panic!("the addresses are of different families: {mixed:?}"),
    }
}

fn count_sent(paths: &Paths, family_of: IpAddr) -> u32 {
    let ticks = paths.sent_frames(family_of);
    ticks.iter().map(|(_, count)| count).sum()
}

#[test]
fn all_arp_and_ndp_frames_that_leave_are_counted_by_family_and_tick() {
    let Some(pair) = VethPair::new() else { return };
    let (uplink, outside) = (PacketSocket::open(UPLINK).unwrap(), sender());
    let paths = attach_and_track(&pair, Some(VLAN));
    let tick = |clock| {
        let now = Duration::from(clock_gettime(clock).unwrap());
        u32::try_from(now.as_nanos() >> TICK_SHIFT).unwrap()
    };
    for (node, _) in subnets() {
        assert_eq!(paths.sent_frames(node), []);
        let first_tick = tick(ClockId::CLOCK_MONOTONIC_COARSE);
        let host = (SENDER_MAC, on_link(node, 9));
        let localnet_pod = ([2, 0, 0, 0, 0, 7], on_link(node, 7));
        let own = (BRIDGE_MAC, node);

        // Neither received frames nor data packets count.
        let received = pair.all_packets();
        outside.send(&neighbour_frame(host, own, true)).unwrap();
        wait_until(TIMEOUT, "the request to arrive", || {
            if pair.all_packets() > received {
                Ok(())
            } else {
                Err("no packet was counted")
            }
        })
        .unwrap();
        uplink.send(&packet(own, host, tcp(SYN))).unwrap();
        assert_eq!(paths.sent_frames(node), []);

        let mut sent = 0;
        for vlan in [None, Some(VLAN), Some(300)] {
            for (from, is_request) in [(own, true), (own, false), (localnet_pod, true)] {
                let frame = neighbour_frame(from, host, is_request);
                // The egress program runs before `send` returns.
                uplink.send(&tagged(frame, vlan)).unwrap();
                sent += 1;
                assert_eq!(count_sent(&paths, node), sent, "VLAN {vlan:?}");
            }
        }
        // Before Linux 5.11, the program reads the precise clock, which is ahead of the coarse one.
        let period = first_tick..=tick(ClockId::CLOCK_MONOTONIC);
        let ticks = paths.sent_frames(node);
        assert!(
            ticks.iter().all(|(tick, _)| period.contains(tick)),
            "{ticks:?} are not all in {period:?}"
        );

        // A hairpinned reply looks to the program like this frame.
        outside.send(&neighbour_frame(own, host, false)).unwrap();
        wait_until(TIMEOUT, "the hairpinned reply to count", || {
            let count = count_sent(&paths, node);
            if count == sent + 1 {
                Ok(())
            } else {
                Err(count)
            }
        })
        .unwrap();
    }
}

#[test]
fn maps_of_a_program_that_counts_no_sent_frames_can_be_opened() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    fs::remove_file(pair.pins().join("sent_frames")).unwrap();
    let paths = Paths::open(UPLINK, &pair.bpffs()).unwrap();
    for (node, _) in subnets() {
        assert_eq!(paths.sent_frames(node), []);
    }
}

#[test]
fn probe_of_a_replaced_mac_is_not_counted_as_a_request() {
    const NEW_MAC: [u8; 6] = [2, 0xaa, 0, 0, 0, 2];
    let Some(pair) = VethPair::new() else { return };
    let uplink = PacketSocket::open(UPLINK).unwrap();
    for vlan in [None, Some(VLAN)] {
        let mut paths = attach_and_track(&pair, vlan);
        for (node, _) in subnets() {
            let (own, host) = ((BRIDGE_MAC, node), on_link(node, 9));
            let requests = || -> u64 {
                let all = read::sent_requests(UPLINK, &pair.bpffs()).unwrap();
                all.iter().map(|sent| sent.requests).sum()
            };
            let is_counted = |mac| {
                let before = requests();
                let request = neighbour_frame(own, (mac, host), true);
                uplink.send(&tagged(request, vlan)).unwrap();
                requests() > before
            };
            let probed = [(host, neighsteer_common::ids::Mac(SENDER_MAC))].into();
            for is_replaced in [false, true] {
                paths.set_probed(&probed, |_, _| is_replaced).unwrap();
                assert_eq!(is_counted(SENDER_MAC), !is_replaced);
            }
            assert!(is_counted(NEW_MAC) && is_counted(BROADCAST));
        }
    }
}

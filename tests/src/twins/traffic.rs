//! Builds the IP packets of the simulated hosts: replies to pings, refusals, and the traffic that a
//! former gateway still delivers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context as _, Result};
use etherparse::{
    IcmpEchoHeader, Icmpv4Type, Icmpv6Type, IpHeaders, NetSlice, PacketBuilder, PacketBuilderStep,
    SlicedPacket, TransportSlice, icmpv4, icmpv6,
};
use neighsteer_common::ids::Mac;

use super::{
    history::{Address, Host, Refusal},
    hosts::Hosts,
    packets::AddressPlan,
    sent::{Content, Log},
};
use crate::lab::{BRIDGE_MAC, NODE_IPV4, NODE_IPV6};

/// The TTL or hop limit of the hosts' packets.
const HOP_LIMIT: u8 = 64;
/// The senders of the traffic in a `deliver` step.
const REMOTE_IPV4: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 9);
const REMOTE_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 9, 0, 0, 0, 0, 9);
/// The ports of a reset.
const SERVER_PORT: u16 = 7000;
const CLIENT_PORT: u16 = 40_000;

impl AddressPlan {
    /// Notes an IP packet to the MAC `to` in `log`. If it is a ping, returns the reply or refusal.
    pub(super) fn answer_packet(
        self,
        hosts: &Hosts,
        log: &mut Log,
        packet: &SlicedPacket<'_>,
        to: Mac,
    ) -> Option<Vec<u8>> {
        let (node, destination, header): (IpAddr, IpAddr, _) = match packet.net.as_ref()? {
            NetSlice::Ipv4(ip) => {
                let ip = ip.header();
                (ip.source().into(), ip.destination().into(), ip.slice())
            }
            NetSlice::Ipv6(ip) => {
                let ip = ip.header();
                (ip.source().into(), ip.destination().into(), ip.slice())
            }
            NetSlice::Arp(_) => return None,
        };
        let gateway = [Address::Gateway4, Address::Gateway6]
            .into_iter()
            .find(|gateway| self.destination(*gateway) == destination);
        let address = gateway.or_else(|| self.address_of(destination))?;
        let neighbour = gateway.map_or(destination, |gateway| self.ip(gateway));

        let ping = echo_request(packet);
        let receiver = ping.and(hosts.receiver(address, to));
        let answered_by = receiver.map(|owner| owner.host.mac());
        log.note(address, neighbour, to, Content::Packet { answered_by });

        let (echo, payload) = ping?;
        if let Some(owner) = receiver {
            return echo_reply(owner.host, destination, node, echo, payload);
        }
        match hosts.refusal(address, to)? {
            (host, Refusal::Resets) => reset(host, destination, node),
            (host, Refusal::WrongAnswers) => {
                // No ping in progress has this sequence number.
                let seq = echo.seq ^ 0x8000;
                echo_reply(
                    host,
                    destination,
                    node,
                    IcmpEchoHeader { seq, ..echo },
                    payload,
                )
            }
            (host, Refusal::IcmpErrors) => {
                let from = gateway.map_or(destination, |gateway| own_ip(host, gateway));
                let quote = [header, packet.ip_payload()?.payload].concat();
                unreachable(host, from, node, &quote)
            }
        }
    }
}

/// Builds a packet from another subnet that `host` forwards to the node. It is an echo reply, so
/// that the node sends nothing back.
pub(super) fn delivered_packet(address: Address, host: Host) -> Result<Vec<u8>> {
    let (remote, node) = if address.is_ipv6() {
        (REMOTE_IPV6.into(), NODE_IPV6.into())
    } else {
        (REMOTE_IPV4.into(), NODE_IPV4.into())
    };
    let echo = IcmpEchoHeader { id: 1, seq: 1 };
    echo_reply(host, remote, node, echo, &[]).context("cannot build a delivered packet")
}

/// Returns the address from which a router sends its errors.
fn own_ip(host: Host, gateway: Address) -> IpAddr {
    if gateway.is_ipv6() {
        Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xa, host.0.into()).into()
    } else {
        Ipv4Addr::new(172, 18, 8, host.0).into()
    }
}

/// Returns the header and payload of a ping.
fn echo_request<'a>(packet: &SlicedPacket<'a>) -> Option<(IcmpEchoHeader, &'a [u8])> {
    match packet.transport.as_ref()? {
        TransportSlice::Icmpv4(icmp) => match icmp.icmp_type() {
            Icmpv4Type::EchoRequest(echo) => Some((echo, icmp.payload())),
            _ => None,
        },
        TransportSlice::Icmpv6(icmp) => match icmp.icmp_type() {
            Icmpv6Type::EchoRequest(echo) => Some((echo, icmp.payload())),
            _ => None,
        },
        _ => None,
    }
}

/// Starts a frame from `host` to the node. Returns `None` if the families differ.
fn headers(host: Host, from: IpAddr, to: IpAddr) -> Option<PacketBuilderStep<IpHeaders>> {
    let link = PacketBuilder::ethernet2(host.mac().0, BRIDGE_MAC.0);
    match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            Some(link.ipv4(from.octets(), to.octets(), HOP_LIMIT))
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            Some(link.ipv6(from.octets(), to.octets(), HOP_LIMIT))
        }
        _ => None,
    }
}

fn echo_reply(
    host: Host,
    from: IpAddr,
    to: IpAddr,
    echo: IcmpEchoHeader,
    payload: &[u8],
) -> Option<Vec<u8>> {
    let types = (Icmpv4Type::EchoReply(echo), Icmpv6Type::EchoReply(echo));
    icmp(host, from, to, types, payload)
}

fn unreachable(host: Host, from: IpAddr, to: IpAddr, quote: &[u8]) -> Option<Vec<u8>> {
    let types = (
        Icmpv4Type::DestinationUnreachable(icmpv4::DestUnreachableHeader::FilterProhibited),
        Icmpv6Type::DestinationUnreachable(icmpv6::DestUnreachableCode::Prohibited),
    );
    icmp(host, from, to, types, quote)
}

/// Builds an ICMP message with the type for the addresses' family.
fn icmp(
    host: Host,
    from: IpAddr,
    to: IpAddr,
    (ipv4_type, ipv6_type): (Icmpv4Type, Icmpv6Type),
    payload: &[u8],
) -> Option<Vec<u8>> {
    let headers = headers(host, from, to)?;
    let mut frame = Vec::new();
    if from.is_ipv6() {
        headers.icmpv6(ipv6_type).write(&mut frame, payload).ok()?;
    } else {
        headers.icmpv4(ipv4_type).write(&mut frame, payload).ok()?;
    }
    Some(frame)
}

fn reset(host: Host, from: IpAddr, to: IpAddr) -> Option<Vec<u8>> {
    let (sequence, window) = (0, 0);
    let segment = headers(host, from, to)?.tcp(SERVER_PORT, CLIENT_PORT, sequence, window);
    let mut frame = Vec::new();
    segment.rst().ack(1).write(&mut frame, &[]).ok()?;
    Some(frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::twins::history::History;

    /// Plays `steps`, pings through host 1's MAC for the last step's address, and describes what
    /// comes back.
    fn answer_after(steps: &str) -> String {
        let history: History = steps.parse().unwrap();
        let mut hosts = Hosts::new(&history);
        for step in &history.steps {
            hosts.apply(step);
        }
        let address = history.steps.last().unwrap().address().unwrap();
        let plan = AddressPlan::default();
        let node = if address.is_ipv6() {
            NODE_IPV6.into()
        } else {
            NODE_IPV4.into()
        };
        let echo = IcmpEchoHeader { id: 1, seq: 1 };
        let types = (Icmpv4Type::EchoRequest(echo), Icmpv6Type::EchoRequest(echo));
        let ping = icmp(Host(1), node, plan.destination(address), types, &[]).unwrap();
        let ping = SlicedPacket::from_ethernet(&ping).unwrap();
        let Some(frame) = plan.answer_packet(&hosts, &mut Log::default(), &ping, Host(1).mac())
        else {
            return "nothing".to_owned();
        };

        let answer = SlicedPacket::from_ethernet(&frame).unwrap();
        let from: IpAddr = match answer.net.unwrap() {
            NetSlice::Ipv4(ip) => ip.header().source().into(),
            NetSlice::Ipv6(ip) => ip.header().source().into(),
            NetSlice::Arp(_) => panic!("the answer is ARP"),
        };
        match answer.transport.unwrap() {
            TransportSlice::Icmpv4(icmp) => format!("type {} from {from}", icmp.type_u8()),
            TransportSlice::Icmpv6(icmp) => format!("type {} from {from}", icmp.type_u8()),
            TransportSlice::Tcp(tcp) if tcp.rst() => format!("reset from {from}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn hung_owner_drops_pings_until_the_address_moves() {
        assert_eq!(answer_after("hang gateway4 h1"), "nothing");
        assert_eq!(answer_after("fabric; hang gateway4 h1"), "nothing");
        assert_eq!(
            answer_after("hang gateway4 h1; move gateway4 h1"),
            "type 0 from 192.0.2.1"
        );
    }

    #[test]
    fn host_refuses_only_what_it_does_not_own() {
        for (steps, answer) in [
            ("refuse gateway4 h1 resets", "type 0 from 192.0.2.1"),
            ("refuse a4 h1 resets", "reset from 172.18.10.10"),
            ("refuse a6 h1 icmp-errors", "type 1 from fd00:18::a:c"),
            (
                "refuse gateway4 h1 icmp-errors; move gateway4 h2",
                "type 3 from 172.18.8.1",
            ),
            (
                "refuse gateway6 h1 icmp-errors; move gateway6 h2",
                "type 1 from fe80::a:1",
            ),
            ("refuse a4 h1 resets; leave a4 h1", "nothing"),
            ("refuse a4 h2 resets", "nothing"),
        ] {
            assert_eq!(answer_after(steps), answer, "{steps}");
        }
    }
}

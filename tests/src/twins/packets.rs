//! Builds the ARP and NDP frames sent by the simulated hosts, including their replies to
//! frames from the node.
//!
//! A test scenario (a `History`) uses symbolic addresses such as `Gateway4` instead of IPs. The
//! host that has an address is its *owner*. A *block* is a symbolic address that stands for many
//! IPs, its *members*.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use clap::ValueEnum as _;
use etherparse::{LinkSlice, NetSlice, SlicedPacket, TransportSlice};
use neighsteer_common::ids::Mac;

use super::{
    history::{Address, FrameKind, Owner, Reply},
    hosts::Hosts,
    sent::{Content, Log},
};
use crate::{
    frames::{
        BROADCAST,
        arp::{self, Arp},
        ethernet::{EthernetFrame, multicast_mac},
        ndp::{ALL_NODES, NEIGHBOR_SOLICITATION, Ndp, solicited_node},
    },
    lab::{BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_IPV6, NODE_IPV4, NODE_IPV6},
};

/// The targets of [`FrameKind::RequestForOther`]. No host has these addresses.
const OTHER_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 77);
const OTHER_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 0x77);

/// Number of hosts that send [`noise`].
const NOISY_HOSTS: u32 = 32;

/// Maps symbolic addresses to IPs. Each run uses different IPs so that buffered packets,
/// connections and neighbour entries from the previous run cannot affect it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AddressPlan {
    run: u8,
}

impl AddressPlan {
    pub(super) fn next(self) -> Self {
        // Wrap around so that the third IPv4 octets of addresses (10 to 129) and blocks (130 to
        // 249) never overlap.
        Self {
            run: (self.run + 1) % 120,
        }
    }

    pub(super) fn ipv4(self, address: Address) -> Ipv4Addr {
        Ipv4Addr::new(172, 18, 10 + self.run, 10 + address as u8)
    }

    pub(super) fn ipv6(self, address: Address) -> Ipv6Addr {
        let run = 10 + u16::from(self.run);
        let last = 10 + address as u16;
        Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, run, last)
    }

    /// Returns the IP that a router resolves. For a block, that is its first member.
    pub(super) fn ip(self, address: Address) -> IpAddr {
        match address {
            Address::Gateway4 => GATEWAY_IPV4.into(),
            Address::Gateway6 => GATEWAY_IPV6.into(),
            Address::Block4 | Address::Block6 => self.member(address, 0),
            _ if address.is_ipv6() => self.ipv6(address).into(),
            _ => self.ipv4(address).into(),
        }
    }

    /// Returns the IP of an address's `nth` member.
    pub(super) fn member(self, address: Address, nth: u16) -> IpAddr {
        let run = u16::from(self.run);
        let [_, low_byte] = nth.to_be_bytes();
        match address {
            Address::Block4 => Ipv4Addr::new(172, 18, 130 + self.run, low_byte).into(),
            Address::Block6 => Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 1, run, nth).into(),
            _ => self.ip(address),
        }
    }

    /// Finds the address or block that an IP belongs to.
    pub(super) fn address_of(self, ip: IpAddr) -> Option<Address> {
        let nth = match ip {
            IpAddr::V4(ip) => ip.octets()[3],
            IpAddr::V6(ip) => ip.octets()[15],
        };
        Address::value_variants()
            .iter()
            .copied()
            .find(|address| self.member(*address, nth.into()) == ip)
    }

    /// Returns all IPs that a pod pings for an address.
    pub(super) fn destinations(self, address: Address) -> Vec<IpAddr> {
        if address.is_block() {
            address
                .used_ip_indexes()
                .map(|nth| self.member(address, nth))
                .collect::<Vec<_>>()
        } else {
            vec![self.destination(address)]
        }
    }

    /// Returns the IP that a pod pings. For a block, that is its first member. For the gateway, it
    /// is a remote IP that is routed through the gateway.
    pub(super) fn destination(self, address: Address) -> IpAddr {
        match address {
            Address::Gateway4 => Ipv4Addr::new(192, 0, 2, 1 + self.run).into(),
            Address::Gateway6 => {
                Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 1, self.run.into()).into()
            }
            _ => self.ip(address),
        }
    }

    /// Builds an owner's unsolicited frames, one for each member of the address.
    pub(super) fn unsolicited_frames(
        self,
        address: Address,
        owner: Owner,
        kind: FrameKind,
    ) -> Vec<Vec<u8>> {
        let mac = owner.mac_for(address);
        address
            .ip_indexes()
            .map(|nth| match self.member(address, nth) {
                IpAddr::V4(ip) => unsolicited_arp(ip, mac, kind),
                IpAddr::V6(ip) => unsolicited_ndp(ip, mac, owner, kind),
            })
            .map(|frame| sent_by(owner, frame))
            .collect()
    }

    /// Returns the hosts' response to a frame from the node, and notes the frame in `log`.
    pub(super) fn simulate_response(
        self,
        hosts: &mut Hosts,
        log: &mut Log,
        frame: &[u8],
    ) -> Option<Reaction> {
        let packet = SlicedPacket::from_ethernet(frame).ok()?;
        let Some(LinkSlice::Ethernet2(link)) = &packet.link else {
            return None;
        };
        if Mac(link.source()) != BRIDGE_MAC {
            return None;
        }
        let destination_mac = Mac(link.destination());
        // Anything other than an ARP request or NS may be a ping.
        let Some((sender, target)) = parse_request(&packet) else {
            let answer = self.answer_packet(hosts, log, &packet, destination_mac);
            return answer.map(Reaction::Answer);
        };
        // Ignore ovn-controller's periodic announcements for the node's addresses.
        if sender == target {
            return None;
        }
        let Some(address) = self.address_of(target) else {
            return Some(Reaction::Request {
                target: None,
                owner_replies: Vec::new(),
                proxy_reply: None,
            });
        };

        let owners = hosts.on_request(address, destination_mac);
        let proxy = hosts
            .proxy(address)
            .filter(|proxy| destination_mac.is_multicast() || destination_mac == proxy.mac())
            .map(Owner::with_defaults);
        log.note(address, target, destination_mac, Content::Request);

        let reply_of = |owner| reply(address, owner, sender, target);
        Some(Reaction::Request {
            target: Some(address),
            owner_replies: owners.into_iter().filter_map(reply_of).collect(),
            proxy_reply: proxy.and_then(reply_of),
        })
    }
}

/// The kind of frame that the node sent, with the hosts' replies.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    /// An ARP request or NS.
    Request {
        /// The requested address, or `None` if it is unknown.
        target: Option<Address>,
        owner_replies: Vec<Vec<u8>>,
        proxy_reply: Option<Vec<u8>>,
    },
    /// A ping, with its reply or refusal.
    Answer(Vec<u8>),
}

/// Builds the `nth` broadcast request between hosts that are unrelated to the node. Every fourth is
/// an NS.
pub(super) fn noise(nth: u32) -> Vec<u8> {
    let host = |index: u32| 1 + u8::try_from(index % NOISY_HOSTS).unwrap_or_default();
    let sender = host(nth);
    // The offset makes the target a different host from the sender.
    let target = host(nth + 7);
    let mac = Mac([0x02, 0, 0, 0, 0x0b, sender]);
    if !sender.is_multiple_of(4) {
        let sender = Ipv4Addr::new(172, 18, 9, sender);
        let target = Ipv4Addr::new(172, 18, 9, target);
        return Arp::request(mac, sender, target)
            .frame(BROADCAST)
            .to_bytes();
    }
    let sender = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 9, sender.into());
    let target = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 9, target.into());
    let message = Ndp::solicitation(target, mac);
    ndp_frame(&message, mac, sender, solicited_node(target)).to_bytes()
}

/// Serialises `frame` with the MAC of the owner's host as its Ethernet source.
fn sent_by(owner: Owner, frame: EthernetFrame) -> Vec<u8> {
    let source = owner.host.mac();
    EthernetFrame { source, ..frame }.to_bytes()
}

fn unsolicited_arp(ip: Ipv4Addr, mac: Mac, kind: FrameKind) -> EthernetFrame {
    let reply = Arp::reply(mac, ip, BRIDGE_MAC, NODE_IPV4);
    match kind {
        // ARP has no override flag or link-layer option to leave out.
        FrameKind::Announcement | FrameKind::NoOverride | FrameKind::NoLinkLayer => {
            Arp::announcement(mac, ip).frame(BROADCAST)
        }
        FrameKind::GratuitousReply => Arp::reply(mac, ip, mac, ip).frame(BROADCAST),
        FrameKind::BroadcastReply => reply.frame(BROADCAST),
        FrameKind::UnicastReply => reply.frame(BRIDGE_MAC),
        FrameKind::Probe => Arp::probe(mac, ip).frame(BROADCAST),
        FrameKind::RequestForNode => Arp::request(mac, ip, NODE_IPV4).frame(BROADCAST),
        FrameKind::UnicastRequest => Arp::request(mac, ip, NODE_IPV4).frame(BRIDGE_MAC),
        FrameKind::RequestForOther => Arp::request(mac, ip, OTHER_IPV4).frame(BROADCAST),
    }
}

fn unsolicited_ndp(ip: Ipv6Addr, mac: Mac, owner: Owner, kind: FrameKind) -> EthernetFrame {
    let announcement = Ndp::unsolicited_advertisement(ip, mac);
    let solicit = |target| (Ndp::solicitation(target, mac), ip, solicited_node(target));
    let (message, from, to) = match kind {
        FrameKind::Announcement | FrameKind::BroadcastReply => (announcement, ip, ALL_NODES),
        // NDP has no gratuitous reply, so this kind is an NA from a link-local address.
        FrameKind::GratuitousReply => {
            let link_local = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xa, owner.host.0.into());
            (announcement, link_local, ALL_NODES)
        }
        FrameKind::UnicastReply => (announcement, ip, NODE_IPV6),
        FrameKind::NoOverride => {
            // The first four bytes hold the flags, which are all cleared.
            let body = [[0; 4].as_slice(), &ip.octets()].concat();
            let message = Ndp {
                body,
                ..announcement
            };
            (message, ip, ALL_NODES)
        }
        FrameKind::NoLinkLayer => (without_options(announcement), ip, ALL_NODES),
        FrameKind::Probe => (
            without_options(Ndp::solicitation(ip, mac)),
            Ipv6Addr::UNSPECIFIED,
            solicited_node(ip),
        ),
        FrameKind::RequestForNode => solicit(NODE_IPV6),
        FrameKind::UnicastRequest => (Ndp::solicitation(NODE_IPV6, mac), ip, NODE_IPV6),
        FrameKind::RequestForOther => solicit(OTHER_IPV6),
    };
    ndp_frame(&message, mac, from, to)
}

fn without_options(mut message: Ndp) -> Ndp {
    message.options.clear();
    message
}

fn ndp_frame(message: &Ndp, mac: Mac, from: Ipv6Addr, to: Ipv6Addr) -> EthernetFrame {
    let destination = if to.is_multicast() {
        multicast_mac(to)
    } else {
        BRIDGE_MAC
    };
    message.packet(from, to).frame(mac, destination)
}

/// Parses an ARP request or NS into (sender, target).
pub(super) fn parse_request(packet: &SlicedPacket<'_>) -> Option<(IpAddr, IpAddr)> {
    match (packet.net.as_ref()?, &packet.transport) {
        (NetSlice::Arp(body), _) if body.operation().0 == arp::REQUEST => {
            let ip = |bytes| <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from);
            let sender = ip(body.sender_protocol_addr())?;
            Some((sender, ip(body.target_protocol_addr())?))
        }
        (NetSlice::Ipv6(ip), Some(TransportSlice::Icmpv6(icmp)))
            if icmp.type_u8() == NEIGHBOR_SOLICITATION =>
        {
            let target = *icmp.payload().first_chunk::<16>()?;
            Some((ip.header().source_addr().into(), target.into()))
        }
        _ => None,
    }
}

/// Builds the owner's reply to a request from `sender` for `target`.
fn reply(address: Address, owner: Owner, sender: IpAddr, target: IpAddr) -> Option<Vec<u8>> {
    let mac = owner.mac_for(address);
    let frame = match (sender, target) {
        (IpAddr::V4(sender), IpAddr::V4(ip)) => {
            Arp::reply(mac, ip, BRIDGE_MAC, sender).frame(match owner.reply {
                Reply::BroadcastReplies => BROADCAST,
                Reply::UnicastReplies | Reply::BareReplies => BRIDGE_MAC,
            })
        }
        (IpAddr::V6(sender), IpAddr::V6(ip)) => {
            let solicited = Ndp::solicited_advertisement(ip, mac);
            let (message, to) = match owner.reply {
                Reply::UnicastReplies => (solicited, sender),
                // RFC 4861, 7.1.2: the solicited flag is invalid in a multicast.
                Reply::BroadcastReplies => (Ndp::unsolicited_advertisement(ip, mac), ALL_NODES),
                // The NA omits the target link-layer address option.
                Reply::BareReplies => (without_options(solicited), sender),
            };
            ndp_frame(&message, mac, ip, to)
        }
        _ => return None,
    };
    Some(sent_by(owner, frame))
}

#[cfg(test)]
mod tests {
    use etherparse::PacketBuilder;

    use super::*;
    use crate::{
        frames::{arp_announcement, arp_reply, broadcast_arp_request},
        twins::{
            history::{History, Host, Step},
            hosts::FABRIC,
        },
    };

    const ADDRESS_PLAN: AddressPlan = AddressPlan { run: 0 };
    // The initial owners of `Gateway4` and `Peer4`.
    const GATEWAY_HOST: Host = Host(1);
    const PEER_HOST: Host = Host(2);

    fn react(frame: &[u8]) -> Option<Reaction> {
        ADDRESS_PLAN.simulate_response(&mut Hosts::default(), &mut Log::default(), frame)
    }

    #[test]
    fn host_only_answers_requests_to_broadcast_or_own_mac() {
        let request = Arp::request(BRIDGE_MAC, NODE_IPV4, GATEWAY_IPV4);
        let reply = arp_reply(GATEWAY_HOST.mac(), GATEWAY_IPV4, BRIDGE_MAC, NODE_IPV4);
        for (to, replies) in [
            (BROADCAST, vec![reply.clone()]),
            (GATEWAY_HOST.mac(), vec![reply]),
            (PEER_HOST.mac(), vec![]),
        ] {
            let expected = Reaction::Request {
                target: Some(Address::Gateway4),
                owner_replies: replies,
                proxy_reply: None,
            };
            assert_eq!(react(&request.frame(to).to_bytes()), Some(expected));
        }
    }

    #[test]
    fn ping_to_wrong_mac_is_dropped() {
        let echo = |host: Host| {
            let mut frame = Vec::new();
            let peer = ADDRESS_PLAN.ipv4(Address::Peer4);
            PacketBuilder::ethernet2(BRIDGE_MAC.0, host.mac().0)
                .ipv4(NODE_IPV4.octets(), peer.octets(), 63)
                .icmpv4_echo_request(1, 1)
                .write(&mut frame, &[])
                .unwrap();
            react(&frame)
        };
        assert!(matches!(echo(PEER_HOST), Some(Reaction::Answer(_))));
        assert_eq!(echo(GATEWAY_HOST), None);
    }

    #[test]
    fn fabric_answers_all_requests_and_only_accepts_own_mac() {
        // In this scenario, the network fabric answers every request with its own MAC, even for
        // an address that no host owns.
        let mut hosts = Hosts::new(&"fabric".parse::<History>().unwrap());
        let vacant = ADDRESS_PLAN.ipv4(Address::A4);
        let fabric = FABRIC.mac();
        let reply = arp_reply(fabric, vacant, BRIDGE_MAC, NODE_IPV4);
        assert_eq!(
            ADDRESS_PLAN.simulate_response(
                &mut hosts,
                &mut Log::default(),
                &broadcast_arp_request(BRIDGE_MAC, NODE_IPV4, vacant)
            ),
            Some(Reaction::Request {
                target: Some(Address::A4),
                owner_replies: vec![reply],
                proxy_reply: None
            })
        );
        assert!(hosts.accepts(Address::Peer4, fabric));
        assert!(!hosts.accepts(Address::Peer4, PEER_HOST.mac()));
        assert!(!hosts.accepts(Address::A4, fabric));
    }

    #[test]
    fn balanced_hosts_alternate_replies_and_accept_traffic() {
        let mut hosts = Hosts::default();
        // Two hosts now share the gateway's address and take turns answering, as in GLBP.
        hosts.apply(&Step::Balance(Address::Gateway4, PEER_HOST));
        let request = broadcast_arp_request(BRIDGE_MAC, NODE_IPV4, GATEWAY_IPV4);
        for host in [PEER_HOST, GATEWAY_HOST, PEER_HOST] {
            let reply = arp_reply(host.mac(), GATEWAY_IPV4, BRIDGE_MAC, NODE_IPV4);
            let expected = Reaction::Request {
                target: Some(Address::Gateway4),
                owner_replies: vec![reply],
                proxy_reply: None,
            };
            assert_eq!(
                ADDRESS_PLAN.simulate_response(&mut hosts, &mut Log::default(), &request),
                Some(expected)
            );
            assert!(hosts.accepts(Address::Gateway4, host.mac()));
        }
    }

    #[test]
    fn member_ips_map_back_to_their_block() {
        for block in [Address::Block4, Address::Block6] {
            let mut members = block
                .ip_indexes()
                .map(|nth| ADDRESS_PLAN.member(block, nth));
            assert!(members.all(|ip| ADDRESS_PLAN.address_of(ip) == Some(block)));
            assert_eq!(ADDRESS_PLAN.destinations(block).len(), 16);
        }
    }

    #[test]
    fn requests_are_recorded_but_announcements_are_ignored() {
        let stray = broadcast_arp_request(BRIDGE_MAC, NODE_IPV4, Ipv4Addr::UNSPECIFIED);
        assert_eq!(
            react(&stray),
            Some(Reaction::Request {
                target: None,
                owner_replies: vec![],
                proxy_reply: None
            })
        );
        assert_eq!(react(&arp_announcement(BRIDGE_MAC, NODE_IPV4)), None);
    }
}

//! Healthy setups that the agent could mistake for faults during a soak run: a firewall, an
//! unannounced service, load-balancing routers, a redundant switch pair and a drained node.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::fd::{AsRawFd as _, OwnedFd},
    time::Duration,
};

use anyhow::{Result, ensure};
use etherparse::{LinkSlice, NetSlice, SlicedPacket};
use nix::{
    errno::Errno,
    sys::socket::{MsgFlags, recv, send},
};

use crate::{
    frames::{Arp, EthernetFrame, Mac, arp},
    lab::{BRIDGE_MAC, EXTERNAL_INTERFACE, Lab, Network, PeerNode, packet_socket, run, wait_until},
};

/// The load-balancer addresses of a service that no host announces.
pub(super) const SERVICE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(172, 18, 5, 2)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 5, 2)),
];
/// An address for which two routers reply in turn, each with its own MAC.
const LOAD_BALANCED_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 5, 3);
/// An address for which two switches reply to each request, both with the same MAC.
const SWITCH_PAIR_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 5, 4);
/// Long enough to send four SYNs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);

/// The external hosts that simulate these setups.
pub(super) struct Lookalikes {
    /// These two hosts act as both the load-balancing routers and the switch pair.
    routers: [PeerNode; 2],
    drained_node: PeerNode,
    socket: OwnedFd,
}

impl Lookalikes {
    pub(super) fn new(lab: &Lab) -> Result<Self> {
        let outside = lab.external_netns();
        for family in ["-4", "-6"] {
            // Drop TCP (protocol 6) resets from port 9, so that the closed port looks filtered.
            let rule = [
                family,
                "rule",
                "add",
                "ipproto",
                "6",
                "sport",
                "9",
                "blackhole",
            ];
            run(outside.command("ip").args(rule))?;
        }

        let routers = [lab.add_peer_node(1)?, lab.add_peer_node(2)?];
        for router in &routers {
            // Make the kernel accept packets for these addresses without answering ARP, which
            // `answer_arp_requests` handles.
            let namespace = router.namespace();
            namespace.sysctl("net/ipv4/conf/all/arp_ignore", "1")?;
            namespace.sysctl("net/ipv4/conf/all/arp_announce", "2")?;
            namespace.ip(&format!(
                "link set lo up\naddr add {LOAD_BALANCED_IP}/32 dev lo\naddr add {SWITCH_PAIR_IP}/32 dev lo\n"
            ))?;
        }

        let drained_node = lab.add_peer_node(3)?;
        drained_node
            .namespace()
            .sysctl("net/ipv6/conf/all/keep_addr_on_down", "1")?;
        for address in drained_node.addresses() {
            lab.import_node_route(address)?;
        }
        let (socket, _) = outside.enter(|| packet_socket(EXTERNAL_INTERFACE))??;
        Ok(Self {
            routers,
            drained_node,
            socket,
        })
    }

    /// Replies to ARP requests for the routers' addresses until the run ends.
    pub(super) fn answer_arp_requests(&self, is_running: impl Fn() -> bool) -> Result<()> {
        let mut macs = self.routers.each_ref().map(PeerNode::mac);
        let virtual_mac = macs[0];
        let mut buffer = [0; 2048];
        while is_running() {
            let length = match recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Err(Errno::EAGAIN | Errno::EINTR) => continue,
                received => received?,
            };
            let Some(ArpRequest {
                destination,
                sender,
                target,
            }) = parse_request(&buffer[..length])
            else {
                continue;
            };
            if target != SWITCH_PAIR_IP && target != LOAD_BALANCED_IP {
                continue;
            }
            // Pairs of (Ethernet source, advertised MAC).
            let replies = if target == SWITCH_PAIR_IP {
                macs.map(|source| (source, virtual_mac)).to_vec()
            } else if destination.is_multicast() {
                // The routers take turns to answer broadcast requests.
                macs.reverse();
                let [next_router, _] = macs;
                vec![(next_router, next_router)]
            } else {
                // A unicast request is answered by the router that it was sent to.
                vec![(destination, destination)]
            };
            for (source, mac) in replies {
                let reply = Arp::reply(mac, target, BRIDGE_MAC, sender).frame(BRIDGE_MAC);
                let frame = EthernetFrame { source, ..reply }.to_bytes();
                send(self.socket.as_raw_fd(), &frame, MsgFlags::empty())?;
            }
        }
        Ok(())
    }

    /// Sends traffic from a pod to each host. `round` selects the address family and whether the
    /// drained node is up.
    pub(super) fn send_traffic(&self, lab: &Lab, network: Network, round: u32) -> Result<()> {
        let ping_until_reply = |address: IpAddr| {
            wait_until(TIMEOUT, format!("a reply from {address}"), || {
                ensure!(
                    lab.ping(network, address, PING_TIMEOUT)?.is_some(),
                    "no reply"
                );
                Ok(())
            })
        };

        // Index 0 is IPv4, and index 1 is IPv6.
        let family_index = (round % 2) as usize;
        // Any external host acts as a firewall, because `new` blocks their resets.
        let firewall = host_addresses(1)[family_index];
        for address in [LOAD_BALANCED_IP.into(), SWITCH_PAIR_IP.into(), firewall] {
            ping_until_reply(address)?;
        }
        // The drained node is up for one round in five, so that its MAC bindings expire in between.
        match round % 5 {
            0 => {
                self.drained_node.namespace().ip("link set eth0 up\n")?;
                for address in self.drained_node.addresses() {
                    ping_until_reply(address)?;
                }
            }
            1 => self.drained_node.namespace().ip("link set eth0 down\n")?,
            _ => {}
        }
        // Neither the firewall nor the unannounced service may answer a connection.
        let connections_per_pod = 1;
        for address in [firewall, SERVICE[family_index]] {
            let answers =
                lab.connect_together(&[network], connections_per_pod, address, CONNECT_TIMEOUT)?;
            ensure!(answers == [None], "unexpected response from {address}");
        }
        Ok(())
    }
}

struct ArpRequest {
    destination: Mac,
    sender: Ipv4Addr,
    target: Ipv4Addr,
}

/// Parses `frame` if it is an ARP request sent by the node.
fn parse_request(frame: &[u8]) -> Option<ArpRequest> {
    let packet = SlicedPacket::from_ethernet(frame).ok()?;
    let (Some(LinkSlice::Ethernet2(link)), Some(NetSlice::Arp(body))) = (&packet.link, &packet.net)
    else {
        return None;
    };
    let ip = |bytes| <[u8; 4]>::try_from(bytes).ok().map(Ipv4Addr::from);
    let sender = ip(body.sender_protocol_addr())?;
    let target = ip(body.target_protocol_addr())?;
    let is_request_from_node =
        body.operation().0 == arp::REQUEST && Mac(link.source()) == BRIDGE_MAC;
    if !is_request_from_node {
        return None;
    }
    Some(ArpRequest {
        destination: Mac(link.destination()),
        sender,
        target,
    })
}

/// Returns the IPv4 and IPv6 addresses of an external host.
pub(super) fn host_addresses(host: u8) -> [IpAddr; 2] {
    let ipv6 = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, host.into());
    [Ipv4Addr::new(172, 18, 7, host).into(), ipv6.into()]
}

//! The other hosts of the simulated segment, and the streams of packets to them.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::node::Peer;

/// A host that replies to ARP requests or NS for one address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Host {
    pub(super) mac: Mac,
    pub(super) delay_ms: u64,
    pub(super) ignores_unicast: bool,
    pub(super) ignores_broadcast: bool,
    pub(super) answers_packets: bool,
}

impl Host {
    /// A host that answers both ARP requests and IP packets.
    pub(super) const fn two_way(mac: Mac) -> Self {
        Self {
            mac,
            delay_ms: 0,
            ignores_unicast: false,
            ignores_broadcast: false,
            answers_packets: true,
        }
    }

    /// A host whose MAC replies to ARP requests, but sends no answers. It may hang, refuse the
    /// packets, or answer from another MAC.
    pub(super) const fn arp_only(mac: Mac) -> Self {
        Self {
            answers_packets: false,
            ..Self::two_way(mac)
        }
    }

    /// Whether the host replies to a request to `destination`, which may be the broadcast MAC.
    pub(super) fn replies_to(self, destination: Mac) -> bool {
        (destination == Mac::BROADCAST && !self.ignores_broadcast)
            || (destination == self.mac && !self.ignores_unicast)
    }

    pub(super) const fn with_delay(self, delay_ms: u64) -> Self {
        Self { delay_ms, ..self }
    }

    pub(super) const fn ignoring_unicast(self) -> Self {
        Self {
            ignores_unicast: true,
            ..self
        }
    }
}

/// A stream of packets to `destination` via `neighbour`. It uses the last router, which is the
/// first to miss a reply.
#[derive(Clone, Copy)]
pub(super) struct Stream {
    pub(super) destination: IpAddr,
    pub(super) neighbour: IpAddr,
    /// The EgressIP that the packets are sent from, if any.
    pub(super) egress_ip: Option<IpAddr>,
    pub(super) peer: Peer,
    /// Whether the peer is dead, or only receives.
    pub(super) is_peer_silent: bool,
}

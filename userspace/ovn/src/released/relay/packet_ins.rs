//! Handles a bridge's ARP and NDP packet-ins, and decides which packet-outs to send in response.
//!
//! The source is the gateway router that learns neighbours from the wire, and followers are the
//! bridge's other routers. A claim is the MAC that a sender reports for its address.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use neighsteer_common::{Bytes, MessageRole, ParsedHeaders};

use super::recipients::{Frame, Relay};
use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
    model::gateway::announcement::Announcement,
    openflow::{FrameCopy, Port},
};

/// The maximum number of requests queued per port between calls to `take_requests`. Replies are
/// still relayed for requests over the limit.
pub(super) const MAX_REQUESTS_PER_PORT: usize = 64;
/// The maximum number of queued claims. The announcement queue has the same limit.
pub(super) const MAX_CLAIMS: usize = 1_024;

/// A gateway router's ARP request or NS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeighborRequest {
    /// The address being resolved.
    pub ip: IpAddr,
    /// Whether the request is unicast, meaning that the router already has a binding and is only
    /// checking reachability.
    pub is_probe: bool,
}

/// Requests grouped by follower port.
pub type RequestsByPort = BTreeMap<OfPort, BTreeSet<NeighborRequest>>;

/// The latest external frame that advertised a MAC for each address, excluding unicast replies.
pub type Claims = BTreeMap<IpAddr, (Mac, Frame)>;

/// A list of output ports and the frame to send to them.
pub type PacketOut = (Vec<OfPort>, Frame);

/// A frame that followers may need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offer {
    /// A reply synthesised from an existing source row. It is only sent during a reply flood, when
    /// the meter may drop the packet-in for the real reply.
    Known(IpAddr, Frame),
    /// A reply synthesised from a newly learnt source row, for followers that missed the real
    /// reply.
    Resolved(IpAddr, Frame),
    /// A frame that corrects stale rows in the routers on these ports.
    Forward(Vec<OfPort>, Frame),
}

/// Relays replies to a bridge's waiting followers, and queues requests and sender MACs for the
/// mirror.
#[derive(Debug, Default)]
pub struct Inbox {
    relay: Relay,
    requests: RequestsByPort,
    claims: Claims,
    announcements: VecDeque<Announcement>,
}

impl Inbox {
    /// Records a follower's ARP request or NS. If the packet-ins were reordered and the reply has
    /// already arrived, returns it.
    pub fn request(&mut self, packet_in: &FrameCopy, now: Millis) -> Option<PacketOut> {
        let Port::Number(port) = packet_in.in_port else {
            return None;
        };
        let bytes = Bytes::from(&*packet_in.bytes);
        let ip = ParsedHeaders::parse(&bytes).target(&bytes)?;
        let port_requests = self.requests.entry(port).or_default();
        if port_requests.len() < MAX_REQUESTS_PER_PORT {
            let is_probe = is_unicast(packet_in);
            port_requests.insert(NeighborRequest { ip, is_probe });
        }
        let early_reply = self.relay.request(port, ip, now)?;
        Some((vec![port], early_reply))
    }

    /// Queues an external frame for `take_announcements` and `take_claims`. Unless the frame is a
    /// request, returns a packet-out for any followers that are resolving its sender. The port list
    /// may be empty.
    pub fn ingress(&mut self, packet_in: FrameCopy, now: Millis) -> Option<PacketOut> {
        if is_unicast(&packet_in) {
            self.relay.count_unicast(now);
        }

        if let Some(announcement) = Announcement::parse(&packet_in.bytes) {
            self.announcements.push_back(announcement);
        }
        if self.announcements.len() > MAX_CLAIMS {
            self.announcements.pop_front();
        }
        let bytes = Bytes::from(&*packet_in.bytes);
        let sender = ParsedHeaders::parse(&bytes).sender(&bytes)?;
        let ip = Ipv6Addr::from(sender.address).to_canonical();
        let frame = Frame::from(packet_in.bytes);
        let role = sender.role();
        let is_reply = role == MessageRole::REPLY;
        if !is_reply && self.claims.len() < MAX_CLAIMS {
            self.claims
                .insert(ip, (Mac(sender.mac), Arc::clone(&frame)));
        }

        let is_request = role == MessageRole::REQUEST;
        if is_request {
            return None;
        }
        Some((self.relay.reply(ip, &frame, now), frame))
    }

    /// Converts an offer into a packet-out, whose port list may be empty. Returns `None` for
    /// `Offer::Known` unless a reply flood is in progress.
    pub fn offer(&mut self, offer: Offer, now: Millis) -> Option<PacketOut> {
        match offer {
            Offer::Known(..) if !self.relay.is_flooded(now) => None,
            Offer::Known(ip, frame) | Offer::Resolved(ip, frame) => {
                let waiting_ports = self.relay.substitute(ip, &frame, now);
                Some((waiting_ports, frame))
            }
            Offer::Forward(mut ports, frame) => {
                // Each port counts once against the rate limit.
                ports.retain(|_| self.relay.may_forward(now));
                Some((ports, frame))
            }
        }
    }

    /// Whether the request, claim and announcement queues are all empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty() && !self.has_claims()
    }

    /// Whether any claims or announcements are queued.
    #[must_use]
    pub fn has_claims(&self) -> bool {
        !self.claims.is_empty() || !self.announcements.is_empty()
    }

    /// Drains the queued requests, returning `None` if there are none.
    pub fn take_requests(&mut self) -> Option<RequestsByPort> {
        if self.requests.is_empty() {
            return None;
        }
        Some(mem::take(&mut self.requests))
    }

    /// Drains the queued frames that OVN would learn from, in arrival order.
    pub fn take_announcements(&mut self) -> Vec<Announcement> {
        mem::take(&mut self.announcements).into()
    }

    /// Drains the latest MAC and frame from each sender, excluding unicast replies.
    pub fn take_claims(&mut self) -> Claims {
        mem::take(&mut self.claims)
    }
}

fn is_unicast(packet_in: &FrameCopy) -> bool {
    // The lowest bit of the destination MAC's first byte marks multicast.
    const MULTICAST_BIT: u8 = 0x01;
    packet_in
        .bytes
        .first()
        .is_some_and(|first| first & MULTICAST_BIT == 0)
}

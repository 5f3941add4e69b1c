//! Reads the packet-ins of one bridge, and decides which packet-outs follow.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use neighsteer_common::{Act, Bytes, Recognised};

use super::recipients::{Frame, Relay};
use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
    model::gateway::announcement::Announcement,
    openflow::{FrameCopy, Port},
};

/// The most requests of one port that an `Inbox` holds until `take_requests`. Further ones still get their replies.
pub(super) const MAX_REQUESTS_PER_PORT: usize = 64;
/// The capacity of an `Inbox` for sender addresses (`Claims`) and, separately, for frames that OVN learns from.
pub(super) const MAX_CLAIMS: usize = 1_024;

/// A gateway router's ARP request or NS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeighborRequest {
    /// The target.
    pub ip: IpAddr,
    /// Whether it is unicast: the router has a binding, and only checks that the neighbour is still there.
    pub is_probe: bool,
}

/// The requests of each follower's port.
pub type RequestsByPort = BTreeMap<OfPort, BTreeSet<NeighborRequest>>;

/// For each address, the last frame from outside that names its MAC and is not a unicast reply.
pub type Claims = BTreeMap<IpAddr, (Mac, Frame)>;

/// The ports that get a frame, and the frame.
pub type PacketOut = (Vec<OfPort>, Frame);

/// A frame that followers may need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Offer {
    /// A reply made from an older row of the source. It is sent only during a flood of replies, in which the meter may
    /// drop the packet-in of the real one.
    Known(IpAddr, Frame),
    /// A reply made from a row that the source has just learnt, for followers that have missed the real one.
    Resolved(IpAddr, Frame),
    /// A frame that corrects the rows of these routers.
    Forward(Vec<OfPort>, Frame),
}

/// Relays replies to the waiting followers of one bridge, and queues requests and senders' MACs for the mirror.
#[derive(Debug, Default)]
pub struct Inbox {
    relay: Relay,
    requests: RequestsByPort,
    claims: Claims,
    announcements: VecDeque<Announcement>,
}

impl Inbox {
    /// Records a follower's ARP request or NS. Returns the reply, if its packet-in arrived just before the request's.
    pub fn request(&mut self, copy: &FrameCopy, now: Millis) -> Option<PacketOut> {
        let Port::Number(port) = copy.in_port else {
            return None;
        };
        let bytes = Bytes::from(&*copy.bytes);
        let ip = Recognised::in_frame(&bytes).target(&bytes)?;
        let by_port = self.requests.entry(port).or_default();
        if by_port.len() < MAX_REQUESTS_PER_PORT {
            let is_probe = is_unicast(copy);
            by_port.insert(NeighborRequest { ip, is_probe });
        }
        Some((vec![port], self.relay.request(port, ip, now)?))
    }

    /// Queues a frame from outside for `take_announcements` and `take_claims`. Unless it is a request, returns its
    /// packet-out to the followers that wait for its sender; the port list may be empty.
    pub fn ingress(&mut self, copy: FrameCopy, now: Millis) -> Option<PacketOut> {
        if is_unicast(&copy) {
            self.relay.count_unicast(now);
        }
        self.announcements.extend(Announcement::parse(&copy.bytes));
        if self.announcements.len() > MAX_CLAIMS {
            self.announcements.pop_front();
        }
        let bytes = Bytes::from(&*copy.bytes);
        let sender = Recognised::in_frame(&bytes).sender(&bytes)?;
        let ip = Ipv6Addr::from(sender.address).to_canonical();
        let frame = Frame::from(copy.bytes);
        if sender.act != Act::Answers && self.claims.len() < MAX_CLAIMS {
            self.claims
                .insert(ip, (Mac(sender.mac), Arc::clone(&frame)));
        }
        if sender.act == Act::Asks {
            return None;
        }
        Some((self.relay.reply(ip, &frame, now), frame))
    }

    /// The packet-out for an offer; its port list may be empty. `None` for `Offer::Known` outside a flood of replies.
    pub fn offer(&mut self, offer: Offer, now: Millis) -> Option<PacketOut> {
        match offer {
            Offer::Known(..) if !self.relay.is_flooded(now) => None,
            Offer::Known(ip, frame) | Offer::Resolved(ip, frame) => {
                Some((self.relay.substitute(ip, &frame, now), frame))
            }
            Offer::Forward(mut ports, frame) => {
                ports.retain(|_| self.relay.may_forward(now));
                Some((ports, frame))
            }
        }
    }

    /// Whether no requests, claims or announcements wait to be taken.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty() && !self.has_claims()
    }

    /// Whether claims or announcements wait to be taken.
    #[must_use]
    pub fn has_claims(&self) -> bool {
        !self.claims.is_empty() || !self.announcements.is_empty()
    }

    /// The requests since the last call, if there are any.
    pub fn take_requests(&mut self) -> Option<RequestsByPort> {
        (!self.requests.is_empty()).then(|| mem::take(&mut self.requests))
    }

    /// The frames that OVN learns from since the last call, in their order.
    pub fn take_announcements(&mut self) -> Vec<Announcement> {
        mem::take(&mut self.announcements).into()
    }

    /// Removes and returns each sender's last MAC and frame since the previous call. Unicast replies do not count.
    pub fn take_claims(&mut self) -> Claims {
        mem::take(&mut self.claims)
    }
}

fn is_unicast(copy: &FrameCopy) -> bool {
    copy.bytes.first().is_some_and(|first| first & 1 == 0)
}

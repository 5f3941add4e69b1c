//! The transitions of the resolver.

use std::{
    collections::BTreeMap,
    mem,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use neighsteer_common::{Act, Bytes, Recognised};
use serde::Serialize;

use super::{
    Frame, RETRY_MS,
    frame_order::{Order, Origin},
    pending_requests::Pending,
    report_to_mirror::Report,
    request_floods::Floods,
};
use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
    mirroring::mirror::Stray,
    model::{
        frames::Neighbour,
        gateway::{Gateway, announcement::Announcement},
        topology::BridgeGroup,
    },
    openflow::{PACKET_IN_RATE, Port},
};

/// For how long a cached reply answers the followers' requests, ms.
pub(super) const FRESH_MS: u64 = 5_000;
/// For how long after its arrival a cached reply can go to the same router again, ms. OVN's probes
/// are further apart, so each one reaches the wire.
pub(super) const REPEAT_MS: u64 = 500;
/// The most cached replies: more than our packet-in meters let pass within [`FRESH_MS`].
pub(super) const MAX_FRESH: usize = 8_192;
const SECOND_MS: u64 = 1_000;

/// A frame to send on the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PacketOut {
    /// A request, to be switched as if it had come by this port.
    Request(OfPort, Frame),
    /// A reply to output to this port.
    Reply(OfPort, Frame),
}

/// An event in the `MAC_Binding` rows of an address that concerns the resolver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowEvent {
    /// The source already had this MAC for the address when a follower requested it.
    Known(IpAddr, Mac),
    /// The source has just learnt this MAC.
    Learnt(IpAddr, Mac),
    /// A row of the address was deleted, for example to make a router resolve it again.
    Deleted(IpAddr),
}

/// Counts the followers' requests by outcome, and the entries that the resolver dropped at its size limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counters {
    /// Requests that the agent has forwarded, including gratuitous and unreadable ones. Resends do not count.
    pub sent: u64,
    /// Requests that the bridge forwarded itself, because the agent had no lease. The agent got only a copy.
    pub bypassed: u64,
    /// Requests that were not sent, because an equal one had just gone out.
    pub merged: u64,
    /// Requests that were answered with a cached reply, except those in `bypassed`.
    pub answered: u64,
    /// Requests that were dropped, because their router had just got the reply.
    pub repeated: u64,
    /// Requests that were forgotten before their reply, because their router had requested too many
    /// other addresses.
    pub displaced: u64,
    /// Requests that were served but not reported to the mirror, because the report was full for their port.
    pub unreported_requests: u64,
    /// Senders' MACs that were not reported to the mirror, because the report was full.
    pub unreported_claims: u64,
}

/// A neighbour's cached reply, which answers further requests for that neighbour for up to `FRESH_MS`.
#[derive(Debug)]
struct CachedReply {
    frame: Frame,
    mac: Mac,
    at: Millis,
    /// When each port got a reply with this MAC.
    served: BTreeMap<OfPort, Millis>,
}

/// The result of looking up a follower's request in the reply cache: reply now, ignore a repeat, or wait for a reply.
enum Served {
    Now(Frame),
    Already,
    Later,
}

/// The resolver of one bridge. Each method takes the time, and returns the frames to send.
#[derive(Debug)]
pub struct Resolver {
    group: Arc<BridgeGroup>,
    gateway: Gateway,
    /// Whether ovnkube-node keeps requests for the node, and all floods, from the followers (after v1.3).
    filters_requests: bool,
    pending: Pending,
    fresh: BTreeMap<IpAddr, CachedReply>,
    order: Order,
    floods: Floods,
    report: Report,
    /// The number of unicast packet-ins in the second before `second_began`, and the number since.
    unicasts: [u32; 2],
    second_began: Millis,
    counters: Counters,
}

impl Resolver {
    /// A resolver without requests.
    #[must_use]
    pub fn new(group: Arc<BridgeGroup>) -> Self {
        Self {
            gateway: Gateway::of(&group),
            group,
            filters_requests: false,
            pending: Pending::default(),
            fresh: BTreeMap::new(),
            order: Order::default(),
            floods: Floods::default(),
            report: Report::default(),
            unicasts: [0; 2],
            second_began: Millis::default(),
            counters: Counters::default(),
        }
    }

    /// Replaces the group. Cached replies are dropped if the shared MAC or the VLAN has changed.
    pub fn set_group(&mut self, group: Arc<BridgeGroup>) {
        let identity = |group: &BridgeGroup| (group.bridge_mac, group.gateway_vlan);
        if identity(&group) != identity(&self.group) {
            self.fresh.clear();
        }
        self.gateway = Gateway::of(&group);
        self.group = group;
    }

    /// Sets whether requests for the node would reach only the source without steering.
    #[doc(hidden)]
    pub const fn set_filters_requests(&mut self, filters_requests: bool) {
        self.filters_requests = filters_requests;
    }

    /// Serves a follower's ARP request or NS that only the agent got: returns a cached reply, or the request to send.
    /// `None` if the request was merged with an equal one, or `port` just got the reply.
    pub fn request(&mut self, port: OfPort, frame: Frame, now: Millis) -> Option<PacketOut> {
        // An announcement, or a frame that cannot be read, goes out as it is.
        if let Some(ip) = self.target(port, &frame) {
            match self.serve(port, ip, &frame, now) {
                Served::Now(reply) => {
                    self.counters.answered += 1;
                    return Some(PacketOut::Reply(port, reply));
                }
                Served::Already => {
                    self.counters.repeated += 1;
                    return None;
                }
                Served::Later if self.pending.merge(port, ip, &frame, now) => {
                    self.counters.merged += 1;
                    return None;
                }
                Served::Later => {}
            }
        }
        self.counters.sent += 1;
        Some(PacketOut::Request(port, frame))
    }

    /// Serves a follower's ARP request or NS that the bridge has already forwarded, as it does without the lease.
    /// Returns a cached reply, if one is due, and never the request.
    pub fn request_copy(&mut self, port: OfPort, frame: &[u8], now: Millis) -> Option<PacketOut> {
        self.counters.bypassed += 1;
        let ip = self.target(port, frame)?;
        match self.serve(port, ip, frame, now) {
            Served::Now(reply) => Some(PacketOut::Reply(port, reply)),
            Served::Already | Served::Later => None,
        }
    }

    /// Returns a request's target address, and adds the request to the report.
    fn target(&mut self, port: OfPort, frame: &[u8]) -> Option<IpAddr> {
        let bytes = Bytes::from(frame);
        let ip = Recognised::in_frame(&bytes).target(&bytes)?;
        let has_room = self
            .report
            .add_request(port, ip, unicast_destination(frame).is_some());
        self.counters.unreported_requests += u64::from(!has_room);
        Some(ip)
    }

    /// Answers a port's request from the cache. If that is not possible, drops any cached reply for `ip` and records
    /// that the port waits.
    fn serve(&mut self, port: OfPort, ip: IpAddr, request: &[u8], now: Millis) -> Served {
        self.purge(now);
        if ip.is_ipv6() {
            self.floods.count(port, now);
        }
        if let Some(fresh) = self.fresh.get_mut(&ip)
            && now.since(fresh.at) < FRESH_MS
            && unicast_destination(request).is_none_or(|mac| mac == fresh.mac)
        {
            let served = fresh.served.get(&port);
            if served.is_some_and(|served| now.since(*served) < RETRY_MS) {
                return Served::Already;
            }
            if served.is_none() || now.since(fresh.at) < REPEAT_MS {
                fresh.served.insert(port, now);
                return Served::Now(Arc::clone(&fresh.frame));
            }
        }
        self.fresh.remove(&ip);
        let has_displaced = self.pending.wait(port, ip, now);
        self.counters.displaced += u64::from(has_displaced);
        Served::Later
    }

    /// Returns copies of a frame from outside or from the host for the followers that wait for its sender. If OVN would
    /// learn from the frame, also reports the sender's MAC to the mirror, and caches a reply.
    pub fn ingress(&mut self, port: Port, frame: Frame, now: Millis) -> Vec<PacketOut> {
        self.purge(now);
        let [_, unicasts] = &mut self.unicasts;
        if unicast_destination(&frame).is_some() {
            *unicasts = unicasts.saturating_add(1);
        }

        let bytes = Bytes::from(&*frame);
        let Some(sender) = Recognised::in_frame(&bytes).sender(&bytes) else {
            return Vec::new();
        };
        let ip = Ipv6Addr::from(sender.address).to_canonical();
        let mac = Mac(sender.mac);
        let is_request = sender.act == Act::Asks;
        let mut secondary = self.group.secondary.iter();
        let origin = if secondary.any(|other| Port::from(other.ofport) == port) {
            Origin::OtherPort
        } else {
            sender.act.into()
        };

        let claim = Announcement::parse(&frame);
        let is_last = claim.is_some_and(|claim| self.claim(claim, origin, now));
        let ports = if claim.is_some_and(|claim| claim.resolves(&self.group)) {
            let ports = self.pending.answer(ip, now);
            if is_last {
                self.cache_reply(ip, mac, &frame, &ports, now);
            }
            ports
        } else if is_request {
            Vec::new()
        } else {
            self.pending.answer_doubtfully(ip, now)
        };
        replies(ports, &frame)
    }

    /// Adds a sender's new MAC, seen by the eBPF program, to the report for the mirror if OVN would learn from `frame`.
    /// Then also drops a cached reply with another MAC, unless `frame` is a multicast NS for another host.
    pub fn mac_change(&mut self, frame: &[u8], now: Millis) {
        self.purge(now);
        if let Some(claim) =
            Announcement::parse(frame).and_then(|claim| claim.on_bridge(&self.group))
        {
            self.claim(claim, Origin::Program, now);
        }
    }

    /// Reports a sender's MAC to the mirror, if OVN would learn from the frame. Returns `false` only if a later frame
    /// has named another MAC; a frame that OVN ignores gives `true`.
    fn claim(&mut self, claim: Announcement, origin: Origin, now: Millis) -> bool {
        if !claim.is_accepted(&self.group, &self.gateway) {
            return true;
        }
        let (ip, mac) = claim.sender();
        if !self.order.admit((ip, mac), origin, now) {
            return false;
        }

        let is_for_node = claim
            .target()
            .is_some_and(|target| self.group.node_addresses.contains(&target));
        // A multicast NS for a service has a packet-in, and reaches all routers without steering.
        let is_for_other_host =
            origin == Origin::Program && claim.is_multicast_solicitation() && !is_for_node;
        if is_for_other_host && !self.filters_requests {
            let has_room = self.report.add_solicitor(ip, mac);
            self.counters.unreported_claims += u64::from(!has_room);
            return true;
        }

        if self.fresh.get(&ip).is_some_and(|fresh| fresh.mac != mac) {
            self.fresh.remove(&ip);
        }
        // Every release of ovnkube-node sends a unicast NS to the host alone.
        let has_room = if claim.is_unicast_solicitation() {
            self.report.add_stray(ip, mac, Stray::UnicastNs)
        } else if self.filters_requests && is_for_node {
            self.report.add_stray(ip, mac, Stray::ForSource)
        } else if is_for_other_host {
            self.report.add_stray(ip, mac, Stray::NsForOtherHost)
        } else {
            self.report.add_claim(claim)
        };
        self.counters.unreported_claims += u64::from(!has_room);
        true
    }

    /// Caches a reply. `ports` are the followers that get it now.
    fn cache_reply(&mut self, ip: IpAddr, mac: Mac, frame: &Frame, ports: &[OfPort], now: Millis) {
        let former = self.fresh.remove(&ip).filter(|former| former.mac == mac);
        let mut served = former.map(|former| former.served).unwrap_or_default();
        served.retain(|_, at| now.since(*at) < RETRY_MS);
        served.extend(ports.iter().map(|port| (*port, now)));
        if self.fresh.len() < MAX_FRESH {
            let fresh = CachedReply {
                frame: Arc::clone(frame),
                mac,
                at: now,
                served,
            };
            self.fresh.insert(ip, fresh);
        }
    }

    /// Returns replies made from the source's row for the waiting followers, in case our packet-in meter dropped the
    /// real reply.
    ///
    /// `Known` gives replies only while unicast packet-ins reach half the meter's rate. `Deleted` gives none, and drops
    /// the cached reply.
    pub fn row_event(&mut self, event: RowEvent, now: Millis) -> Vec<PacketOut> {
        self.purge(now);
        let is_flooded = self
            .unicasts
            .iter()
            .any(|count| *count >= PACKET_IN_RATE / 2);
        match event {
            RowEvent::Deleted(ip) => {
                self.fresh.remove(&ip);
                Vec::new()
            }
            RowEvent::Known(..) if !is_flooded => Vec::new(),
            RowEvent::Known(ip, mac) | RowEvent::Learnt(ip, mac) => {
                let Ok(frame) = Neighbour::answer(&self.group, ip, mac).to_frame() else {
                    return Vec::new();
                };
                let frame = frame.into();
                let ports = self.pending.answer(ip, now);
                // A new row can overtake the reply's packet-in, and requests that are still unread.
                if matches!(event, RowEvent::Learnt(..))
                    && !ports.is_empty()
                    && self.order.admit((ip, mac), Origin::Request, now)
                {
                    self.cache_reply(ip, mac, &frame, &ports, now);
                }
                replies(ports, &frame)
            }
        }
    }

    /// When [`resend`](Self::resend) is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        self.pending.next_resend()
    }

    /// Returns the requests to send again: others were merged with them, and no reply has come in
    /// time.
    pub fn resend(&mut self, now: Millis) -> Vec<PacketOut> {
        self.pending
            .resend(now)
            .into_iter()
            .map(|(port, frame)| PacketOut::Request(port, frame))
            .collect()
    }

    /// Whether [`take_report`](Self::take_report) would return anything.
    #[must_use]
    pub fn has_report(&self) -> bool {
        !self.report.is_empty()
    }

    /// The requests and the senders since the last call.
    pub fn take_report(&mut self) -> Report {
        mem::take(&mut self.report)
    }

    /// A port that sends so many NS that the requests of other ports could be lost on their way to the agent.
    #[doc(hidden)]
    #[must_use]
    pub fn flooding_port(&self, now: Millis) -> Option<OfPort> {
        self.floods.port(now)
    }

    /// The counters since the start.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Forgets what has timed out, and starts a new second in `unicasts`. Does nothing if it ran
    /// less than a second ago.
    fn purge(&mut self, now: Millis) {
        let elapsed = now.since(self.second_began);
        if elapsed >= SECOND_MS {
            let [_, last] = self.unicasts;
            self.unicasts = [if elapsed < 2 * SECOND_MS { last } else { 0 }, 0];
            self.second_began = now;
            self.pending.purge(now);
            self.order.purge(now);
            self.floods.purge(now);
            self.fresh.retain(|_, fresh| now.since(fresh.at) < FRESH_MS);
        }
    }

    #[cfg(test)]
    pub(super) fn sizes(&self) -> (usize, usize) {
        (self.pending.len(), self.fresh.len())
    }
}

fn replies(ports: Vec<OfPort>, frame: &Frame) -> Vec<PacketOut> {
    ports
        .into_iter()
        .map(|port| PacketOut::Reply(port, Arc::clone(frame)))
        .collect()
}

fn unicast_destination(frame: &[u8]) -> Option<Mac> {
    Some(Mac(*frame.first_chunk()?)).filter(|mac| !mac.is_multicast())
}

//! Implements the resolver state machine described in the parent module. It consumes packet-ins,
//! row events and timer ticks, and returns the frames to send.
//!
//! A claim is the MAC that a frame's sender reports for its IP address. It is parsed as an
//! `Announcement`, even from an ordinary request or reply. A stray is a request that would not
//! reach the followers even without steering. The lease is the flow that diverts requests to the
//! agent; without it, the agent only receives copies.

use std::{
    collections::BTreeMap,
    mem,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use neighsteer_common::{
    classify::ParsedHeaders,
    frame::Bytes,
    ids::{Mac, OfPort},
    neighbour::MessageRole,
};
use neighsteer_openflow::{ids::Port, packet_in_rate::PACKET_IN_RATE};
use serde::Serialize;

use super::{
    Frame, RETRY_MS,
    frame_order::{FrameOrder, Origin},
    pending_requests::PendingRequests,
    report_to_mirror::{Report, Withheld},
    request_floods::FloodDetector,
    row_writers::RowWriters,
};
use crate::{
    base::time::Millis,
    model::{
        frames::NeighbourMessage,
        gateway::{Gateway, announcement::Announcement},
        topology::BridgeGroup,
    },
    neighbours::Stray,
};

/// How long a cached reply can be used to answer requests.
pub(super) const CACHE_TTL_MS: u64 = 5_000;
/// How long after its arrival a cached reply may be resent to the same router. This is shorter than
/// OVN's probe interval, so every probe reaches the wire.
pub(super) const REPEAT_MS: u64 = 500;
/// The capacity of the reply cache. This exceeds what our packet-in meters allow within
/// [`CACHE_TTL_MS`].
pub(super) const MAX_CACHED_REPLIES: usize = 8_192;
const SECOND_MS: u64 = 1_000;

/// A frame to send on the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PacketOut {
    /// A request to switch as if it had arrived on this port.
    Request(OfPort, Frame),
    /// A reply to output to this port.
    Reply(OfPort, Frame),
}

/// A `MAC_Binding` event that is relevant to the resolver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowEvent {
    /// The source already had this MAC for the address when a follower requested it.
    Known(IpAddr, Mac),
    /// The source has just learnt this MAC.
    Learnt(IpAddr, Mac),
    /// A row for this address was deleted, e.g. to force a router to resolve it again.
    Deleted(IpAddr),
    /// The neighbour table has found the address at this MAC.
    Resolved(IpAddr, Mac),
    /// The mirror does not write the row of the follower on this port, whose reply was withheld.
    Declined(IpAddr, OfPort),
    /// The mirror is about to copy this new neighbour to all followers.
    Copying(IpAddr),
}

/// Counters for the outcome of follower requests, and for entries dropped because of size limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counters {
    /// Requests forwarded by the agent, including gratuitous and malformed ones but excluding
    /// resends.
    pub sent: u64,
    /// Requests that the bridge forwarded directly because the lease was not held. The agent only
    /// received a copy.
    pub bypassed: u64,
    /// Requests suppressed because an identical one had just been sent.
    pub merged: u64,
    /// Requests answered from the cache, excluding any counted in `bypassed`.
    pub answered: u64,
    /// Requests dropped because the router had just been sent the reply.
    pub repeated: u64,
    /// Pending requests evicted because the router requested too many other addresses.
    pub displaced: u64,
    /// Requests that were served but not reported to the mirror, because the report was full for
    /// their port.
    pub unreported_requests: u64,
    /// Senders' MACs that were not reported to the mirror, because the report was full.
    pub unreported_claims: u64,
}

/// A neighbour's cached reply, which answers further requests for that neighbour for up to
/// `CACHE_TTL_MS`.
#[derive(Debug)]
struct CachedReply {
    frame: Frame,
    mac: Mac,
    at: Millis,
    /// When each port was last sent a reply with this MAC.
    answered_at: BTreeMap<OfPort, Millis>,
}

/// The result of a reply cache lookup.
enum CacheLookup {
    /// Send this cached reply.
    Hit(Frame),
    /// The port gets the cached reply only if the mirror declines to write its row.
    Withheld,
    /// The port has just been sent the reply, so ignore the request.
    AlreadyAnswered,
    /// The port has to wait for a reply from the neighbour.
    Miss,
}

/// What became of a sender's claim to an address.
#[derive(PartialEq, Eq)]
enum ClaimOutcome {
    Accepted,
    IgnoredByOvn,
    /// A newer frame carried a different MAC.
    Superseded,
}

/// The neighbour resolver for one bridge. Its methods take the current time and return the frames
/// to send.
#[derive(Debug)]
pub struct Resolver {
    group: Arc<BridgeGroup>,
    gateway: Gateway,
    /// Whether followers miss flooded frames and requests for node addresses even without steering.
    /// This is the case with ovnkube-node releases after v1.3.
    filters_requests: bool,
    pending: PendingRequests,
    reply_cache: BTreeMap<IpAddr, CachedReply>,
    frame_order: FrameOrder,
    floods: FloodDetector,
    row_writers: RowWriters,
    report: Report,
    /// Unicast packet-ins in the previous one-second window.
    previous_unicast_packet_ins: u32,
    /// Unicast packet-ins since `window_start`.
    unicast_packet_ins: u32,
    window_start: Millis,
    counters: Counters,
}

impl Resolver {
    /// Creates an idle resolver for `group`.
    #[must_use]
    pub fn new(group: Arc<BridgeGroup>) -> Self {
        Self {
            gateway: Gateway::for_group(&group),
            group,
            filters_requests: false,
            pending: PendingRequests::default(),
            reply_cache: BTreeMap::new(),
            frame_order: FrameOrder::default(),
            floods: FloodDetector::default(),
            row_writers: RowWriters::default(),
            report: Report::default(),
            previous_unicast_packet_ins: 0,
            unicast_packet_ins: 0,
            window_start: Millis::default(),
            counters: Counters::default(),
        }
    }

    /// Replaces the group. Cached replies are dropped if the shared MAC or the VLAN has changed.
    pub fn set_group(&mut self, group: Arc<BridgeGroup>) {
        if group.bridge_mac != self.group.bridge_mac
            || group.gateway_vlan != self.group.gateway_vlan
        {
            self.reply_cache.clear();
        }
        self.gateway = Gateway::for_group(&group);
        self.group = group;
    }

    /// Sets whether requests for the node would reach only the source without steering.
    pub const fn set_filters_requests(&mut self, filters_requests: bool) {
        self.filters_requests = filters_requests;
    }

    /// Handles a follower's ARP request or NS that was diverted to the agent.
    ///
    /// Returns either a cached reply or the request to forward. Returns `None` if the request was
    /// merged with an identical one, or if `port` has just been sent the reply.
    pub fn on_request(&mut self, port: OfPort, frame: Frame, now: Millis) -> Option<PacketOut> {
        // Announcements and malformed frames are forwarded unchanged.
        if let Some(ip) = self.parse_and_report_request(port, &frame) {
            match self.answer_or_enqueue(port, ip, &frame, now) {
                CacheLookup::Hit(reply) => {
                    self.counters.answered += 1;
                    return Some(PacketOut::Reply(port, reply));
                }
                CacheLookup::Withheld => {
                    self.counters.answered += 1;
                    return None;
                }
                CacheLookup::AlreadyAnswered => {
                    self.counters.repeated += 1;
                    return None;
                }
                CacheLookup::Miss if self.pending.try_merge(port, ip, &frame, now) => {
                    self.counters.merged += 1;
                    return None;
                }
                CacheLookup::Miss => {}
            }
        }
        self.counters.sent += 1;
        Some(PacketOut::Request(port, frame))
    }

    /// Handles a copy of a follower's ARP request or NS that the bridge has already forwarded, as
    /// happens when the lease is not held. May return a cached reply, but never the request itself.
    pub fn on_request_copy(
        &mut self,
        port: OfPort,
        frame: &[u8],
        now: Millis,
    ) -> Option<PacketOut> {
        self.counters.bypassed += 1;
        let ip = self.parse_and_report_request(port, frame)?;
        // The bridge has learnt a flow that passes the reply to this follower.
        self.row_writers.leave_to_ovn(ip, port, now);
        match self.answer_or_enqueue(port, ip, frame, now) {
            CacheLookup::Hit(reply) => Some(PacketOut::Reply(port, reply)),
            CacheLookup::Withheld | CacheLookup::AlreadyAnswered | CacheLookup::Miss => None,
        }
    }

    /// Returns a request's target address, and adds the request to the report.
    fn parse_and_report_request(&mut self, port: OfPort, frame: &[u8]) -> Option<IpAddr> {
        let bytes = Bytes::from(frame);
        let ip = ParsedHeaders::parse(&bytes).target(&bytes)?;
        let is_unicast = unicast_destination(frame).is_some();
        let has_room = self.report.add_request(port, ip, is_unicast);
        if !has_room {
            self.counters.unreported_requests += 1;
        }
        Some(ip)
    }

    /// Tries to answer a request from the cache. On a miss, evicts any cached reply for `ip` and
    /// registers the port as waiting.
    fn answer_or_enqueue(
        &mut self,
        port: OfPort,
        ip: IpAddr,
        request: &[u8],
        now: Millis,
    ) -> CacheLookup {
        self.advance_window(now);
        if ip.is_ipv6() {
            self.floods.record_request(port, now);
        }
        // A router that probes has its row, and needs the reply to keep it.
        if unicast_destination(request).is_some() {
            self.row_writers.leave_to_ovn(ip, port, now);
        }
        if let Some(cached) = self.reply_cache.get_mut(&ip)
            && now.since(cached.at) < CACHE_TTL_MS
            && unicast_destination(request).is_none_or(|mac| mac == cached.mac)
        {
            let answered_at = cached.answered_at.get(&port);
            if answered_at.is_some_and(|answered_at| now.since(*answered_at) < RETRY_MS) {
                return CacheLookup::AlreadyAnswered;
            }
            let ask_mirror = || {
                self.report
                    .add_withheld_reply(port, ip, Withheld::WhileCopying)
            };
            if answered_at.is_none()
                && self.row_writers.try_withhold_while_copying(
                    ip,
                    port,
                    &cached.frame,
                    now,
                    ask_mirror,
                )
            {
                cached.answered_at.insert(port, now);
                return CacheLookup::Withheld;
            }
            // Repeat the reply to the same port only while it is recent.
            if (answered_at.is_none() || now.since(cached.at) < REPEAT_MS)
                && self.row_writers.try_relay(ip, port, now)
            {
                cached.answered_at.insert(port, now);
                return CacheLookup::Hit(Arc::clone(&cached.frame));
            }
        }
        self.reply_cache.remove(&ip);
        let evicted_other_request = self.pending.add_waiter(port, ip, now);
        if evicted_other_request {
            self.counters.displaced += 1;
        }
        CacheLookup::Miss
    }

    /// Handles a frame from the external network or the host, returning a copy for each follower
    /// that is resolving its sender. If OVN would learn from the frame, the sender's MAC is also
    /// reported to the mirror and replies are cached.
    pub fn on_ingress(&mut self, port: Port, frame: Frame, now: Millis) -> Vec<PacketOut> {
        self.advance_window(now);

        if unicast_destination(&frame).is_some() {
            self.unicast_packet_ins = self.unicast_packet_ins.saturating_add(1);
        }

        let bytes = Bytes::from(&*frame);
        let Some(sender) = ParsedHeaders::parse(&bytes).sender(&bytes) else {
            return Vec::new();
        };
        let ip = Ipv6Addr::from(sender.address).to_canonical();
        let mac = Mac(sender.mac);
        let is_request = sender.role == MessageRole::Request;
        let is_secondary_port = self
            .group
            .secondary
            .iter()
            .any(|secondary| Port::from(secondary.ofport) == port);
        let origin = if is_secondary_port {
            Origin::OtherPort
        } else {
            Origin::from(sender.role)
        };

        let claim = Announcement::parse(&frame);
        let is_latest = match claim {
            Some(claim) => self.report_claim(claim, origin, now) != ClaimOutcome::Superseded,
            None => false,
        };
        if claim.is_some_and(|claim| claim.resolves(&self.group)) {
            let ports = self.pending.take_waiters(ip, now);
            if is_latest {
                self.cache_reply(ip, mac, &frame, &ports, now);
            }
            self.relay_or_withhold(ip, mac, &frame, ports, now)
        } else if is_request {
            Vec::new()
        } else {
            // OVN may discard this reply, so relay it but keep the followers waiting.
            let mut ports = self.pending.record_doubtful_reply(ip, now);
            ports.retain(|port| self.row_writers.try_relay(ip, *port, now));
            replies(ports, &frame)
        }
    }

    /// Relays a reply to the waiting `ports`, or in a burst asks the mirror for their rows.
    fn relay_or_withhold(
        &mut self,
        ip: IpAddr,
        mac: Mac,
        frame: &Frame,
        ports: Vec<OfPort>,
        now: Millis,
    ) -> Vec<PacketOut> {
        let ask_mirror = |port| {
            self.report
                .add_withheld_reply(port, ip, Withheld::InBurst(mac))
        };
        let ports = self.row_writers.choose(ip, frame, ports, now, ask_mirror);
        replies(ports, frame)
    }

    /// Handles a MAC change detected by the eBPF program.
    ///
    /// If OVN would learn from `frame`, the new MAC is reported to the mirror. Any conflicting
    /// cached reply is then evicted, unless `frame` is a multicast NS for another host.
    pub fn on_mac_change(&mut self, frame: &[u8], now: Millis) {
        self.advance_window(now);
        if let Some(claim) =
            Announcement::parse(frame).and_then(|claim| claim.on_bridge(&self.group))
        {
            self.report_claim(claim, Origin::Ebpf, now);
        }
    }

    /// Reports the sender's MAC to the mirror if OVN would learn from the frame.
    fn report_claim(&mut self, claim: Announcement, origin: Origin, now: Millis) -> ClaimOutcome {
        if !claim.is_accepted(&self.group, &self.gateway) {
            return ClaimOutcome::IgnoredByOvn;
        }
        let (ip, mac) = claim.sender();
        if !self.frame_order.admit(ip, mac, origin, now) {
            return ClaimOutcome::Superseded;
        }

        let is_for_node = claim
            .target()
            .is_some_and(|target| self.group.node_addresses.contains(&target));
        // Checking the origin excludes a multicast NS for a service, which arrives as a packet-in.
        // Such an NS would reach every router without steering.
        let is_for_other_host =
            origin == Origin::Ebpf && claim.is_multicast_solicitation() && !is_for_node;
        if is_for_other_host && !self.filters_requests {
            let has_room = self.report.add_ns_sender(ip, mac);
            if !has_room {
                self.counters.unreported_claims += 1;
            }
            return ClaimOutcome::Accepted;
        }

        if self
            .reply_cache
            .get(&ip)
            .is_some_and(|cached| cached.mac != mac)
        {
            self.reply_cache.remove(&ip);
        }
        // All ovnkube-node releases deliver unicast NS only to the host.
        let has_room = if claim.is_unicast_solicitation() {
            self.report.add_stray(ip, mac, Stray::UnicastNs)
        } else if self.filters_requests && is_for_node {
            self.report.add_stray(ip, mac, Stray::LearntBySource)
        } else if is_for_other_host {
            self.report.add_stray(ip, mac, Stray::NsForOtherHost)
        } else {
            self.report.add_claim(claim)
        };
        if !has_room {
            self.counters.unreported_claims += 1;
        }
        ClaimOutcome::Accepted
    }

    /// Caches a reply and marks `ports` as having just received it.
    fn cache_reply(&mut self, ip: IpAddr, mac: Mac, frame: &Frame, ports: &[OfPort], now: Millis) {
        let previous = self
            .reply_cache
            .remove(&ip)
            .filter(|previous| previous.mac == mac);
        let mut answered_at = previous
            .map(|previous| previous.answered_at)
            .unwrap_or_default();
        answered_at.retain(|_, at| now.since(*at) < RETRY_MS);
        answered_at.extend(ports.iter().map(|port| (*port, now)));
        if self.reply_cache.len() < MAX_CACHED_REPLIES {
            let cached = CachedReply {
                frame: Arc::clone(frame),
                mac,
                at: now,
                answered_at,
            };
            self.reply_cache.insert(ip, cached);
        }
    }

    /// Answers waiting followers with replies synthesised from the source's row, in case our
    /// packet-in meter dropped the real reply.
    ///
    /// `Known` only produces replies while unicast packet-ins arrive at half the meter's rate or
    /// more. `Deleted` just evicts the cached reply, and `Resolved` one with another MAC.
    /// `Declined` relays the reply that was withheld.
    pub fn on_row_event(&mut self, event: RowEvent, now: Millis) -> Vec<PacketOut> {
        self.advance_window(now);
        let is_meter_busy = self
            .unicast_packet_ins
            .max(self.previous_unicast_packet_ins)
            >= PACKET_IN_RATE / 2;
        match event {
            RowEvent::Declined(ip, port) => {
                let reply = self.row_writers.release(ip, port, now);
                reply.map_or_else(Vec::new, |frame| vec![PacketOut::Reply(port, frame)])
            }
            RowEvent::Copying(ip) => {
                self.row_writers.on_copying(ip, now);
                Vec::new()
            }
            RowEvent::Deleted(ip) => {
                self.row_writers.on_row_deleted(ip, now);
                self.reply_cache.remove(&ip);
                Vec::new()
            }
            RowEvent::Resolved(ip, mac) => {
                if self
                    .reply_cache
                    .get(&ip)
                    .is_some_and(|cached| cached.mac != mac)
                {
                    self.reply_cache.remove(&ip);
                }
                Vec::new()
            }
            RowEvent::Known(..) if !is_meter_busy => Vec::new(),
            RowEvent::Known(ip, mac) | RowEvent::Learnt(ip, mac) => {
                let Ok(frame) = NeighbourMessage::answer(&self.group, ip, mac).to_frame() else {
                    return Vec::new();
                };
                let frame = frame.into();
                let ports = self.pending.take_waiters(ip, now);
                // The row update can arrive ahead of both the reply's packet-in and other queued
                // requests, so cache the reply for those requests. A row is not a frame, so it gets
                // the lowest precedence, `Origin::Request`.
                if matches!(event, RowEvent::Learnt(..))
                    && !ports.is_empty()
                    && self.frame_order.admit(ip, mac, Origin::Request, now)
                {
                    self.cache_reply(ip, mac, &frame, &ports, now);
                }
                self.relay_or_withhold(ip, mac, &frame, ports, now)
            }
        }
    }

    /// When [`resend`](Self::resend) is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        self.pending.next_resend()
    }

    /// Returns the merged requests that are still unanswered and due for retransmission.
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

    /// Drains the requests and senders recorded since the last call.
    pub fn take_report(&mut self) -> Report {
        mem::take(&mut self.report)
    }

    /// Returns a port that is sending enough NS to crowd out other ports' requests, if there is
    /// one.
    #[must_use]
    pub fn flooding_port(&self, now: Millis) -> Option<OfPort> {
        self.floods.flooding_port(now)
    }

    /// Returns the cumulative counters.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Removes expired state and rotates the packet-in counters. Runs at most once per second.
    fn advance_window(&mut self, now: Millis) {
        let elapsed = now.since(self.window_start);
        if elapsed >= SECOND_MS {
            self.previous_unicast_packet_ins = if elapsed < 2 * SECOND_MS {
                self.unicast_packet_ins
            } else {
                0
            };
            self.unicast_packet_ins = 0;
            self.window_start = now;
            self.pending.purge(now);
            self.frame_order.purge(now);
            self.floods.purge(now);
            self.row_writers.purge(now);
            self.reply_cache
                .retain(|_, cached| now.since(cached.at) < CACHE_TTL_MS);
        }
    }

    #[cfg(test)]
    pub(super) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    #[cfg(test)]
    pub(super) fn cached_reply_count(&self) -> usize {
        self.reply_cache.len()
    }
}

fn replies(ports: Vec<OfPort>, frame: &Frame) -> Vec<PacketOut> {
    ports
        .into_iter()
        .map(|port| PacketOut::Reply(port, Arc::clone(frame)))
        .collect()
}

fn unicast_destination(frame: &[u8]) -> Option<Mac> {
    let destination = Mac(*frame.first_chunk()?);
    if destination.is_multicast() {
        return None;
    }
    Some(destination)
}

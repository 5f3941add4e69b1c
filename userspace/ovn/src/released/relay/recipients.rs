//! Tracks the followers' outstanding requests so that each external reply can be relayed to every
//! follower waiting for it.
//!
//! The source is the gateway router that learns neighbours from the wire, and followers are the
//! bridge's other routers.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    base::time::Millis, ids::OfPort, model::constants::BUFFER_TIMEOUT_MS, openflow::PACKET_IN_RATE,
};

/// The maximum number of outstanding requests per port. The limit is per port so that a scanning
/// tenant only evicts its own requests.
const MAX_REQUESTS: usize = 256;
/// The maximum number of replies relayed per request. One is not enough, because OVN may discard
/// the first reply, or two hosts may answer.
const MAX_REPLIES: u8 = 3;
/// How far ahead of its request a reply can arrive. ovs-vswitchd sends packet-ins from several
/// threads, so they can be reordered.
const REORDER_MS: u64 = 50;
/// The number of recent replies kept in case the matching request arrives late.
const MAX_RECENT_REPLIES: usize = 64;
/// The maximum number of announcements forwarded per second across all followers. Each one costs a
/// pass through a router's pipeline.
const MAX_FORWARDS_PER_SECOND: usize = 1_000;
/// The number of unicast packet-ins per second at which we assume that our meter may be dropping
/// replies. This is half the meter's rate.
const FLOOD_THRESHOLD: usize = PACKET_IN_RATE as usize / 2;

/// A raw frame, including the Ethernet header.
pub type Frame = Arc<[u8]>;

#[derive(Debug)]
struct Request {
    at: Millis,
    /// The last reply relayed to the port.
    reply: Option<Frame>,
    reply_count: u8,
}

#[derive(Debug)]
struct Reply {
    at: Millis,
    ip: IpAddr,
    frame: Frame,
    sent_to: Vec<OfPort>,
}

/// Tracks which addresses each follower on a bridge is resolving, and selects the recipients of
/// each reply.
#[derive(Debug, Default)]
pub struct Relay {
    requests: BTreeMap<IpAddr, BTreeMap<OfPort, Request>>,
    /// The addresses that each port has requested, oldest first.
    by_port: BTreeMap<OfPort, VecDeque<IpAddr>>,
    recent_replies: VecDeque<Reply>,
    /// Arrival times of the last `FLOOD_THRESHOLD` unicast frames, oldest first.
    unicasts: VecDeque<Millis>,
    /// The start of the current one-second rate limit window.
    window_start: Millis,
    /// Calls to `may_forward` in the current window, including rejected ones.
    forward_attempts: usize,
    last_purge: Millis,
}

impl Relay {
    /// Records that `port` is resolving `ip`. Returns a matching reply if one arrived within the
    /// last `REORDER_MS` and has not been sent to this port.
    pub fn request(&mut self, port: OfPort, ip: IpAddr, now: Millis) -> Option<Frame> {
        if now.since(self.last_purge) >= BUFFER_TIMEOUT_MS {
            self.purge(now);
        }
        let recent_reply = self
            .recent_replies
            .iter_mut()
            .rev()
            .find(|reply| reply.ip == ip && now.since(reply.at) < REORDER_MS);
        let early_reply = match recent_reply {
            Some(reply) if !reply.sent_to.contains(&port) => {
                reply.sent_to.push(port);
                Some(Arc::clone(&reply.frame))
            }
            _ => None,
        };

        let request = Request {
            at: now,
            reply: early_reply.clone(),
            reply_count: 0,
        };
        let ips = self.by_port.entry(port).or_default();
        let ports = self.requests.entry(ip).or_default();
        let is_repeat = ports.insert(port, request).is_some();
        if is_repeat {
            ips.retain(|other| *other != ip);
        }
        ips.push_back(ip);

        // Evict the port's oldest request if it has too many.
        if ips.len() > MAX_REQUESTS
            && let Some(oldest) = ips.pop_front()
            && let Some(ports) = self.requests.get_mut(&oldest)
        {
            ports.remove(&port);
            if ports.is_empty() {
                self.requests.remove(&oldest);
            }
        }
        early_reply
    }

    /// Handles a reply or announcement for `ip`, and returns the ports to relay it to.
    pub fn reply(&mut self, ip: IpAddr, frame: &Frame, now: Millis) -> Vec<OfPort> {
        let needs_reply = |request: &Request| {
            request.reply_count < MAX_REPLIES && request.reply.as_ref() != Some(frame)
        };
        let sent_to = self.select_recipients(ip, frame, now, needs_reply);
        if self.recent_replies.len() >= MAX_RECENT_REPLIES {
            self.recent_replies.pop_front();
        }
        self.recent_replies.push_back(Reply {
            at: now,
            ip,
            frame: Arc::clone(frame),
            sent_to: sent_to.clone(),
        });
        sent_to
    }

    /// Returns the ports with an unanswered request for `ip`, and records `frame` as their reply.
    /// `frame` is synthesised from the source's row in case the meter dropped the real reply.
    pub fn substitute(&mut self, ip: IpAddr, frame: &Frame, now: Millis) -> Vec<OfPort> {
        self.select_recipients(ip, frame, now, |request| request.reply.is_none())
    }

    /// Returns the ports with an unexpired request for `ip` that satisfies `needs_reply`, and
    /// records `frame` as their reply.
    fn select_recipients(
        &mut self,
        ip: IpAddr,
        frame: &Frame,
        now: Millis,
        needs_reply: impl Fn(&Request) -> bool,
    ) -> Vec<OfPort> {
        let requests = self.requests.get_mut(&ip).into_iter().flatten();
        let mut recipients = Vec::new();
        for (port, request) in requests {
            if now.since(request.at) < BUFFER_TIMEOUT_MS && needs_reply(request) {
                request.reply = Some(Arc::clone(frame));
                request.reply_count += 1;
                recipients.push(*port);
            }
        }
        recipients
    }

    /// Records an attempt to forward an announcement to a follower, and returns whether the rate
    /// limit allows it.
    pub const fn may_forward(&mut self, now: Millis) -> bool {
        if now.since(self.window_start) >= 1_000 {
            self.window_start = now;
            self.forward_attempts = 0;
        }
        self.forward_attempts = self.forward_attempts.saturating_add(1);
        self.forward_attempts <= MAX_FORWARDS_PER_SECOND
    }

    /// Records a packet-in for a frame addressed to the shared MAC.
    pub fn count_unicast(&mut self, now: Millis) {
        if self.unicasts.len() >= FLOOD_THRESHOLD {
            self.unicasts.pop_front();
        }
        self.unicasts.push_back(now);
    }

    /// Whether unicast packet-ins reached half our meter's rate over the last second, in which case
    /// it may be dropping replies.
    #[must_use]
    pub fn is_flooded(&self, now: Millis) -> bool {
        let oldest = self.unicasts.front();
        self.unicasts.len() >= FLOOD_THRESHOLD && oldest.is_some_and(|at| now.since(*at) < 1_000)
    }

    fn purge(&mut self, now: Millis) {
        self.last_purge = now;
        self.requests.retain(|_, ports| {
            ports.retain(|_, request| now.since(request.at) < BUFFER_TIMEOUT_MS);
            !ports.is_empty()
        });
        self.by_port.retain(|port, ips| {
            ips.retain(|ip| {
                self.requests
                    .get(ip)
                    .is_some_and(|waiting| waiting.contains_key(port))
            });
            !ips.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(100_000);

    fn ip(number: u32) -> IpAddr {
        std::net::Ipv4Addr::from_bits(0x0a00_0000 + number).into()
    }

    fn port(number: i64) -> OfPort {
        OfPort::from_column(Some(number)).unwrap()
    }

    fn frame(byte: u8) -> Frame {
        Arc::new([byte])
    }

    #[test]
    fn reply_is_relayed_once_per_waiting_port() {
        let mut relay = Relay::default();
        for number in 1..=3 {
            assert_eq!(relay.request(port(number), ip(1), NOW), None);
        }
        relay.request(port(4), ip(2), NOW);
        assert_eq!(relay.reply(ip(1), &frame(1), NOW), [1, 2, 3].map(port));
        assert_eq!(relay.reply(ip(1), &frame(1), NOW), []);
        assert_eq!(relay.substitute(ip(1), &frame(2), NOW), []);
        assert_eq!(relay.substitute(ip(2), &frame(2), NOW), [port(4)]);
        // OVN failed to learn from the reply and retries.
        relay.request(port(2), ip(1), NOW.after(1_000));
        assert_eq!(relay.reply(ip(1), &frame(1), NOW.after(1_000)), [port(2)]);
    }

    #[test]
    fn up_to_three_distinct_replies_are_relayed() {
        let mut relay = Relay::default();
        relay.request(port(1), ip(1), NOW);
        let relayed =
            (0..=255).filter(|number| !relay.reply(ip(1), &frame(*number), NOW).is_empty());
        assert_eq!(relayed.collect::<Vec<_>>(), [0, 1, 2]);
    }

    #[test]
    fn early_reply_is_relayed_only_within_reorder_window() {
        let mut relay = Relay::default();
        relay.reply(ip(1), &frame(1), NOW);
        assert_eq!(relay.request(port(1), ip(1), NOW.after(5)), Some(frame(1)));
        assert_eq!(relay.request(port(1), ip(1), NOW.after(6)), None);
        assert_eq!(relay.request(port(2), ip(1), NOW.after(REORDER_MS)), None);
    }

    #[test]
    fn requests_expire_after_ovn_buffer_timeout() {
        let mut relay = Relay::default();
        relay.request(port(1), ip(1), NOW);
        let later = NOW.after(BUFFER_TIMEOUT_MS);
        assert_eq!(relay.reply(ip(1), &frame(1), later), []);
        relay.request(port(2), ip(2), later);
        assert_eq!(relay.requests.len(), 1);
        assert_eq!(relay.by_port.len(), 1);
    }

    #[test]
    fn scanning_port_only_evicts_its_own_requests() {
        let mut relay = Relay::default();
        relay.request(port(1), ip(0), NOW);
        for number in 0..10_000 {
            relay.request(port(2), ip(number), NOW);
            relay.reply(ip(100_000 + number), &frame(1), NOW);
        }
        assert_eq!(relay.requests.len(), MAX_REQUESTS + 1);
        assert_eq!(relay.recent_replies.len(), MAX_RECENT_REPLIES);
        assert_eq!(relay.reply(ip(0), &frame(1), NOW), [port(1)]);
        assert_eq!(relay.reply(ip(9_999), &frame(1), NOW), [port(2)]);
    }

    #[test]
    fn announcements_are_forwarded_at_a_bounded_rate() {
        let mut relay = Relay::default();
        // Ten attempts per millisecond, for three seconds.
        let forwarded = (0..30_000).filter(|number| relay.may_forward(NOW.after(number / 10)));
        assert_eq!(forwarded.count(), 3 * MAX_FORWARDS_PER_SECOND);
    }

    #[test]
    fn flood_is_detected_near_meter_rate_and_then_clears() {
        let mut relay = Relay::default();
        // The second case starts well after the first has ended.
        for (start_ms, interval_ms, is_flood) in [(10_000, 10, false), (50_000, 2, true)] {
            let start = NOW.after(start_ms);
            for number in 0..1_000 {
                relay.count_unicast(start.after(number * interval_ms));
            }
            let end = start.after(1_000 * interval_ms);
            assert_eq!(relay.is_flooded(end), is_flood);
            assert!(!relay.is_flooded(end.after(1_000)));
        }
    }
}

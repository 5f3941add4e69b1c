//! Which followers get a reply from outside: all that wait for it.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    base::time::Millis, ids::OfPort, model::constants::BUFFER_TIMEOUT_MS, openflow::PACKET_IN_RATE,
};

/// The most addresses that one port waits for. A tenant that scans displaces only its own requests.
const MAX_REQUESTS: usize = 256;
/// The most replies that a port gets for one request: OVN may discard the first, or two hosts may answer.
const MAX_REPLIES: u8 = 3;
/// Packet-ins come from several threads of ovs-vswitchd, so a reply can overtake its request by so much, ms.
const REORDER_MS: u64 = 50;
/// The most replies that are kept for requests whose packet-in arrives late.
const MAX_RECENT: usize = 64;
/// The most announcements per second to all followers together: each one is a pass through a router's pipeline.
const MAX_FORWARDS: usize = 1_000;
/// This many unicast packet-ins within a second count as a flood, in which our packet-in meter may drop replies. It is
/// half the meter's rate.
const HALF_RATE: usize = PACKET_IN_RATE as usize / 2;

/// A frame, from the Ethernet header on.
pub type Frame = Arc<[u8]>;

#[derive(Debug)]
struct Request {
    at: Millis,
    /// The last reply that the port has got.
    reply: Option<Frame>,
    replies: u8,
}

#[derive(Debug)]
struct Reply {
    at: Millis,
    ip: IpAddr,
    frame: Frame,
    sent_to: Vec<OfPort>,
}

/// Tracks which followers of one bridge wait for which address, to choose the ports that get each reply.
#[derive(Debug, Default)]
pub struct Relay {
    requests: BTreeMap<IpAddr, BTreeMap<OfPort, Request>>,
    /// Each port's addresses, the oldest first.
    by_port: BTreeMap<OfPort, VecDeque<IpAddr>>,
    recent: VecDeque<Reply>,
    /// The arrival times of the last `HALF_RATE` unicast frames, the oldest first.
    unicasts: VecDeque<Millis>,
    /// The start of the current second, and the number of `may_forward` calls in it, including refused ones.
    forwards: (Millis, usize),
    purged: Millis,
}

impl Relay {
    /// Records that `port` waits for `ip`. Returns a reply of the last `REORDER_MS` that the port has not got yet.
    pub fn request(&mut self, port: OfPort, ip: IpAddr, now: Millis) -> Option<Frame> {
        if now.since(self.purged) >= BUFFER_TIMEOUT_MS {
            self.purge(now);
        }
        let mut recent = self.recent.iter_mut().rev();
        let early = recent.find(|reply| reply.ip == ip && now.since(reply.at) < REORDER_MS);
        let early = match early {
            Some(reply) if !reply.sent_to.contains(&port) => {
                reply.sent_to.push(port);
                Some(Arc::clone(&reply.frame))
            }
            _ => None,
        };

        let request = Request {
            at: now,
            reply: early.clone(),
            replies: 0,
        };
        let ips = self.by_port.entry(port).or_default();
        let ports = self.requests.entry(ip).or_default();
        if ports.insert(port, request).is_some() {
            ips.retain(|other| *other != ip);
        }
        ips.push_back(ip);
        if ips.len() > MAX_REQUESTS
            && let Some(oldest) = ips.pop_front()
            && let Some(ports) = self.requests.get_mut(&oldest)
        {
            ports.remove(&port);
            if ports.is_empty() {
                self.requests.remove(&oldest);
            }
        }
        early
    }

    /// A reply or an announcement for an address has come. Returns the ports that are to get it.
    pub fn reply(&mut self, ip: IpAddr, frame: &Frame, now: Millis) -> Vec<OfPort> {
        let wanted = |request: &Request| {
            request.replies < MAX_REPLIES && request.reply.as_ref() != Some(frame)
        };
        let sent_to = self.serve(ip, frame, now, wanted);
        if self.recent.len() >= MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(Reply {
            at: now,
            ip,
            frame: Arc::clone(frame),
            sent_to: sent_to.clone(),
        });
        sent_to
    }

    /// Returns the ports that wait for `ip` and have got no reply yet, and records `frame` as their reply. `frame` is
    /// made from the source's row, in case the meter dropped the real reply's packet-in.
    pub fn substitute(&mut self, ip: IpAddr, frame: &Frame, now: Millis) -> Vec<OfPort> {
        self.serve(ip, frame, now, |request| request.reply.is_none())
    }

    fn serve(
        &mut self,
        ip: IpAddr,
        frame: &Frame,
        now: Millis,
        wanted: impl Fn(&Request) -> bool,
    ) -> Vec<OfPort> {
        let requests = self.requests.get_mut(&ip).into_iter().flatten();
        let mut served = Vec::new();
        for (port, request) in requests {
            if now.since(request.at) < BUFFER_TIMEOUT_MS && wanted(request) {
                request.reply = Some(Arc::clone(frame));
                request.replies += 1;
                served.push(*port);
            }
        }
        served
    }

    /// Counts one announcement to one follower, and returns whether it is within the limit per second.
    pub const fn may_forward(&mut self, now: Millis) -> bool {
        if now.since(self.forwards.0) >= 1_000 {
            self.forwards = (now, 0);
        }
        self.forwards.1 = self.forwards.1.saturating_add(1);
        self.forwards.1 <= MAX_FORWARDS
    }

    /// Counts the packet-in of a frame to the shared MAC.
    pub fn count_unicast(&mut self, now: Millis) {
        if self.unicasts.len() >= HALF_RATE {
            self.unicasts.pop_front();
        }
        self.unicasts.push_back(now);
    }

    /// Whether the unicast packet-ins of the last second reach half the rate of our meter, which may then drop replies.
    #[must_use]
    pub fn is_flooded(&self, now: Millis) -> bool {
        let oldest = self.unicasts.front();
        self.unicasts.len() >= HALF_RATE && oldest.is_some_and(|at| now.since(*at) < 1_000)
    }

    fn purge(&mut self, now: Millis) {
        self.purged = now;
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
    fn a_reply_reaches_each_port_that_waits_for_it_once() {
        let mut relay = Relay::default();
        for number in 1..=3 {
            assert_eq!(relay.request(port(number), ip(1), NOW), None);
        }
        relay.request(port(4), ip(2), NOW);
        assert_eq!(relay.reply(ip(1), &frame(1), NOW), [1, 2, 3].map(port));
        assert_eq!(relay.reply(ip(1), &frame(1), NOW), []);
        assert_eq!(relay.substitute(ip(1), &frame(2), NOW), []);
        assert_eq!(relay.substitute(ip(2), &frame(2), NOW), [port(4)]);
        // OVN has not learnt it, and sends another request.
        relay.request(port(2), ip(1), NOW.after(1_000));
        assert_eq!(relay.reply(ip(1), &frame(1), NOW.after(1_000)), [port(2)]);
    }

    #[test]
    fn a_bad_reply_does_not_keep_the_good_one_away_and_a_flood_is_not_relayed() {
        let mut relay = Relay::default();
        relay.request(port(1), ip(1), NOW);
        let relayed =
            (0..=255).filter(|number| !relay.reply(ip(1), &frame(*number), NOW).is_empty());
        assert_eq!(relayed.collect::<Vec<_>>(), [0, 1, 2]);
    }

    #[test]
    fn a_reply_that_overtakes_its_request_is_relayed_and_an_old_one_is_not() {
        let mut relay = Relay::default();
        relay.reply(ip(1), &frame(1), NOW);
        assert_eq!(relay.request(port(1), ip(1), NOW.after(5)), Some(frame(1)));
        assert_eq!(relay.request(port(1), ip(1), NOW.after(6)), None);
        assert_eq!(relay.request(port(2), ip(1), NOW.after(REORDER_MS)), None);
    }

    #[test]
    fn no_port_waits_longer_than_ovn_buffers_its_packet() {
        let mut relay = Relay::default();
        relay.request(port(1), ip(1), NOW);
        let later = NOW.after(BUFFER_TIMEOUT_MS);
        assert_eq!(relay.reply(ip(1), &frame(1), later), []);
        relay.request(port(2), ip(2), later);
        assert_eq!((relay.requests.len(), relay.by_port.len()), (1, 1));
    }

    #[test]
    fn a_port_that_scans_displaces_its_own_requests_only() {
        let mut relay = Relay::default();
        relay.request(port(1), ip(0), NOW);
        for number in 0..10_000 {
            relay.request(port(2), ip(number), NOW);
            relay.reply(ip(100_000 + number), &frame(1), NOW);
        }
        assert_eq!(relay.requests.len(), MAX_REQUESTS + 1);
        assert_eq!(relay.recent.len(), MAX_RECENT);
        assert_eq!(relay.reply(ip(0), &frame(1), NOW), [port(1)]);
        assert_eq!(relay.reply(ip(9_999), &frame(1), NOW), [port(2)]);
    }

    #[test]
    fn announcements_are_forwarded_at_a_bounded_rate() {
        let mut relay = Relay::default();
        let forwarded = (0..30_000).filter(|number| relay.may_forward(NOW.after(number / 10)));
        assert_eq!(forwarded.count(), 3 * MAX_FORWARDS);
    }

    #[test]
    fn frames_near_the_rate_of_the_meter_are_a_flood_until_they_end() {
        let mut relay = Relay::default();
        for (step, is_flood) in [(10, false), (2, true)] {
            let start = NOW.after(100_000 / step);
            for number in 0..1_000 {
                relay.count_unicast(start.after(number * step));
            }
            let end = start.after(1_000 * step);
            assert_eq!(relay.is_flooded(end), is_flood);
            assert!(!relay.is_flooded(end.after(1_000)));
        }
    }
}

//! Detects followers that starve other routers by sending too many unanswered ARP requests.
//!
//! OVN-Kubernetes allows 25 ARP requests per second across all routers on a node, and every packet
//! to a nonexistent neighbour uses one. A router that exhausts this budget is moved to its own rate
//! limit (see [`policy`]). OVN-Kubernetes does not meter NS, so we neither count nor limit them.

mod next_hop_requests;
pub mod policy;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

pub use next_hop_requests::next_hop_requests;

/// The number of ARP requests per second that a rate-limited router may send.
pub const RATE: u8 = 5;
/// The combined rate of unanswered ARP requests per second from unlimited routers at which we start
/// imposing limits. Beyond this point, OVN's shared ARP meter has too little headroom.
const OVERLOAD_RATE: usize = 15;
/// Unanswered requests per second that exhaust a limited router's meter.
const SATURATED_RATE: usize = RATE as usize - 1;
/// A router is only limited if it exceeded [`RATE`] for this many seconds in the window while the
/// total was at least `OVERLOAD_RATE`. We avoid reacting sooner because adding or removing a limit
/// triggers a full northd recompute.
const MIN_BUSY_S: usize = 3;
/// The length of the detection window. It is long enough to catch a scan that pauses
/// intermittently.
const WINDOW_S: usize = 12;
/// How long to wait before treating a request as unanswered. The source's row can be slow to appear
/// on a busy node.
const REPLY_TIMEOUT_S: usize = 2;
/// How long a limit stays in place after the scan stops.
const HOLD_S: u32 = 300;
/// How long a router is still considered saturated after it last exhausted its meter, in case the
/// scan has only paused.
const PAUSE_S: u32 = 10;
/// The maximum number of rate-limited routers.
const MAX_ROUTERS: usize = 16;
/// The maximum number of requests recorded per router per tick.
const MAX_REQUESTS: usize = 64;

/// Gateway routers, by their northbound names.
pub type Routers = BTreeSet<Arc<str>>;
/// The targets of ARP requests, by router.
type Requests = BTreeMap<Arc<str>, Vec<Ipv4Addr>>;

/// The unanswered requests that unlimited routers sent between two ticks.
#[derive(Clone, Debug)]
struct Tick {
    requests: Requests,
    elapsed: Duration,
}

/// Tracks the routers' unanswered ARP requests, and decides which routers need a rate limit.
#[derive(Clone, Debug, Default)]
pub struct Scanners {
    /// The requests since the last tick.
    current: Requests,
    /// The last `REPLY_TIMEOUT_S + WINDOW_S` ticks, newest first.
    history: VecDeque<Tick>,
    /// Maps each limited router to the number of seconds until its limit expires.
    limited: BTreeMap<Arc<str>, u32>,
}

impl Scanners {
    /// Records a router's ARP request. Requests for IPv6 addresses are ignored.
    pub(crate) fn request(&mut self, router: &Arc<str>, ip: IpAddr) {
        let IpAddr::V4(ip) = ip else { return };
        let requests = self.current.entry(Arc::clone(router)).or_default();
        if requests.len() < MAX_REQUESTS {
            requests.push(ip);
        }
    }

    /// Returns the full set of routers that should be rate-limited, by their rates over the time
    /// `elapsed` since the previous tick. `has_answered` checks whether a requested address has
    /// been resolved.
    pub fn tick_after(
        &mut self,
        elapsed: Duration,
        has_answered: impl Fn(IpAddr) -> bool,
    ) -> Routers {
        self.history.push_front(Tick {
            requests: mem::take(&mut self.current),
            elapsed,
        });
        self.history.truncate(REPLY_TIMEOUT_S + WINDOW_S);

        // Drop answered requests. A limited router's requests are dropped too, after extending its
        // limit if it is still scanning.
        for Tick { requests, elapsed } in &mut self.history {
            requests.retain(|router, targets| {
                targets.retain(|ip| !has_answered((*ip).into()));
                let Some(seconds_left) = self.limited.get_mut(router) else {
                    return !targets.is_empty();
                };
                if rate(targets, *elapsed) >= SATURATED_RATE {
                    *seconds_left = HOLD_S;
                }
                false
            });
        }

        self.limit_busiest();
        self.limited.retain(|_, seconds_left| {
            *seconds_left -= 1;
            *seconds_left > 0
        });
        self.limited.keys().cloned().collect()
    }

    /// Limits the busiest scanner and any others that sent at least half as many requests. A router
    /// that stays within [`RATE`] is never limited, since a limit would only clip its bursts.
    fn limit_busiest(&mut self) {
        // Collect each router's rates above `RATE`, counting only ticks with an overload.
        let mut excess_rates = BTreeMap::<_, Vec<usize>>::new();
        for Tick { requests, elapsed } in self.history.iter().skip(REPLY_TIMEOUT_S) {
            let rates = requests
                .iter()
                .map(|(router, targets)| (router, rate(targets, *elapsed)));
            let total_rate: usize = rates.clone().map(|(_, rate)| rate).sum();
            if total_rate >= OVERLOAD_RATE {
                for (router, rate) in rates.filter(|(_, rate)| *rate > RATE.into()) {
                    excess_rates.entry(router).or_default().push(rate);
                }
            }
        }
        excess_rates.retain(|_, rates| rates.len() >= MIN_BUSY_S);

        // Rank the routers by the number of requests that they sent in those ticks.
        let mut scanners: Vec<_> = excess_rates
            .iter()
            .map(|(router, rates)| (*router, rates.iter().sum::<usize>()))
            .collect();
        scanners.sort_by_key(|(_, sent)| Reverse(*sent));
        scanners.truncate(MAX_ROUTERS - self.limited.len());
        let busiest_sent = scanners.first().map_or(0, |(_, sent)| *sent);
        for (router, sent) in scanners {
            if sent * 2 >= busiest_sent {
                self.limited.insert(Arc::clone(router), HOLD_S);
            }
        }
    }

    /// Whether the router was newly limited or exhausted its own meter within the last 10 s. Such a
    /// router cannot resolve its next hops.
    #[must_use]
    pub fn is_saturated(&self, router: &str) -> bool {
        self.limited.get(router).is_some_and(|seconds_left| {
            let seconds_since_saturated = HOLD_S - seconds_left;
            seconds_since_saturated <= PAUSE_S
        })
    }

    /// Drops all state for routers that are not in `routers`.
    pub fn retain(&mut self, routers: &Routers) {
        let history = self.history.iter_mut().map(|tick| &mut tick.requests);
        for requests in history.chain([&mut self.current]) {
            requests.retain(|router, _| routers.contains(router));
        }
        self.limited.retain(|router, _| routers.contains(router));
    }
}

/// Computes requests per second, rounded to the nearest integer. Short ticks are treated as a full
/// second because they may include the backlog from a late tick.
fn rate(requests: &[Ipv4Addr], elapsed: Duration) -> usize {
    let ms = usize::try_from(elapsed.as_millis())
        .unwrap_or(usize::MAX)
        .max(1000);
    (requests.len() * 1000 + ms / 2) / ms
}

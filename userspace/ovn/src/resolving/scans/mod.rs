//! Finds followers that send so many unanswered ARP requests that other routers cannot send theirs.
//!
//! OVN-Kubernetes lets all routers of a node together send 25 ARP requests a second, and each packet for a neighbour
//! that is not there takes one. A router that uses them up gets a limit of its own: see [`policy`]. NS have no meter
//! there, so they neither count nor get one.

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

/// ARP requests a second that a limited router may send.
pub const RATE: u8 = 5;
/// The rate of unanswered ARP requests per second, of all unlimited routers together, from which routers can get a
/// limit: too little of OVN's shared ARP meter is left then.
const OVERLOAD_RATE: usize = 15;
/// Unanswered requests per second that exhaust a limited router's meter.
const SATURATED_RATE: usize = RATE as usize - 1;
/// A router gets a limit only if it has exceeded [`RATE`] in this many seconds of the window, while the total reached
/// `OVERLOAD_RATE`. Each new or ended limit makes northd recompute everything.
const MIN_BUSY_S: usize = 3;
/// The length of the window in which requests count, s. It is long enough to see a scan with pauses
/// as one scan.
const WINDOW_S: usize = 12;
/// A request counts as unanswered only after this time, s: on a busy node, the source's row comes
/// late.
const REPLY_TIMEOUT_S: usize = 2;
/// For how many seconds a limit outlasts its scan.
const HOLD_S: u32 = 300;
/// A router still counts as saturated for this long after it last exhausted its meter, s: its scan
/// may only have paused.
const PAUSE_S: u32 = 10;
/// How many routers are limited at most.
const MAX_ROUTERS: usize = 16;
/// The most requests of one router that are kept for each tick.
const MAX_REQUESTS: usize = 64;

/// Gateway routers, by their northbound names.
pub type Routers = BTreeSet<Arc<str>>;
/// The targets of ARP requests, by router.
type Requests = BTreeMap<Arc<str>, Vec<Ipv4Addr>>;

/// Tracks the routers' unanswered ARP requests, and decides which routers need a rate limit.
#[derive(Clone, Debug, Default)]
pub struct Scanners {
    /// The requests since the last tick.
    current: Requests,
    /// For the last `REPLY_TIMEOUT_S + WINDOW_S` ticks, newest first: the still unanswered requests of routers without
    /// a limit, and the time since the previous tick.
    history: VecDeque<(Requests, Duration)>,
    /// The limited routers, each with the seconds that its limit still lasts.
    limited: BTreeMap<Arc<str>, u32>,
}

impl Scanners {
    /// Records a router's ARP request. Requests for IPv6 addresses are ignored.
    pub fn request(&mut self, router: &Arc<str>, ip: IpAddr) {
        let IpAddr::V4(ip) = ip else { return };
        let requests = self.current.entry(Arc::clone(router)).or_default();
        if requests.len() < MAX_REQUESTS {
            requests.push(ip);
        }
    }

    /// Advances by one second, and returns all routers that must have a limit, including those that have one already.
    /// `has_answered` returns whether a requested address has been resolved.
    pub fn tick(&mut self, has_answered: impl Fn(IpAddr) -> bool) -> Routers {
        self.tick_after(Duration::from_secs(1), has_answered)
    }

    /// Like [`tick`](Self::tick), for a tick that may be late: requests are converted to a rate by
    /// the time `elapsed` since the last one.
    pub fn tick_after(
        &mut self,
        elapsed: Duration,
        has_answered: impl Fn(IpAddr) -> bool,
    ) -> Routers {
        self.history
            .push_front((mem::take(&mut self.current), elapsed));
        self.history.truncate(REPLY_TIMEOUT_S + WINDOW_S);
        for (requests, elapsed) in &mut self.history {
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

        self.limit();
        self.limited.retain(|_, seconds_left| {
            *seconds_left -= 1;
            *seconds_left > 0
        });
        self.limited.keys().cloned().collect()
    }

    /// Limits the scanning router that has sent the most requests, and those that have sent at
    /// least half as many. A router that stays within [`RATE`] is never limited, whatever the
    /// others do: a limit would only cut its bursts.
    fn limit(&mut self) {
        let mut excesses = BTreeMap::<_, Vec<usize>>::new();
        for (requests, elapsed) in self.history.iter().skip(REPLY_TIMEOUT_S) {
            let rates = requests
                .iter()
                .map(|(router, targets)| (router, rate(targets, *elapsed)));
            if rates.clone().map(|(_, rate)| rate).sum::<usize>() >= OVERLOAD_RATE {
                for (router, rate) in rates.filter(|(_, rate)| *rate > RATE.into()) {
                    excesses.entry(router).or_default().push(rate);
                }
            }
        }
        excesses.retain(|_, rates| rates.len() >= MIN_BUSY_S);

        let mut scanners: Vec<_> = excesses
            .iter()
            .map(|(router, rates)| (*router, rates.iter().sum()))
            .collect();
        scanners.sort_by_key(|(_, sent): &(_, usize)| Reverse(*sent));
        scanners.truncate(MAX_ROUTERS - self.limited.len());
        let max = scanners.first().map_or(0, |(_, sent)| *sent);
        for (router, sent) in scanners {
            if sent * 2 >= max {
                self.limited.insert(Arc::clone(router), HOLD_S);
            }
        }
    }

    /// Whether a router got its limit, or exhausted its own meter, within the last 10 s. Such a router cannot resolve
    /// its next hops.
    #[must_use]
    pub fn is_saturated(&self, router: &str) -> bool {
        let seconds_left = self.limited.get(router);
        seconds_left.is_some_and(|seconds_left| HOLD_S - seconds_left <= PAUSE_S)
    }

    /// Forgets the requests and limits of all routers that are not in `routers`.
    pub fn retain(&mut self, routers: &Routers) {
        let history = self.history.iter_mut().map(|(requests, _)| requests);
        for requests in history.chain([&mut self.current]) {
            requests.retain(|router, _| routers.contains(router));
        }
        self.limited.retain(|router, _| routers.contains(router));
    }
}

/// Requests per second, rounded. A tick shorter than a second counts as a whole one, because it may
/// get the backlog of a late tick.
fn rate(requests: &[Ipv4Addr], elapsed: Duration) -> usize {
    let ms = usize::try_from(elapsed.as_millis()).unwrap_or(usize::MAX);
    let ms = ms.max(1000);
    (requests.len() * 1000 + ms / 2) / ms
}

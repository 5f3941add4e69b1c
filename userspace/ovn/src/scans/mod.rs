//! Finds followers that send so many unanswered ARP requests that other routers cannot send theirs.
//!
//! OVN-Kubernetes lets all routers of a node together send 25 ARP requests a second, and each packet for a neighbour
//! that is not there takes one. A router that uses them up gets a limit of its own: see [`policy`]. NS have no meter
//! there, so they neither count nor get one.

mod next_hops;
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

pub use next_hops::next_hop_requests;

/// ARP requests a second that a limited router may send.
pub const RATE: u8 = 5;
/// So many unanswered requests a second, of all routers without a limit, leave too few to the others.
const TOO_MANY: usize = 15;
/// From so many on, a router uses up its own limit.
const USED_UP: usize = RATE as usize - 1;
/// In so many seconds of the window a router must have exceeded [`RATE`]. Each new or ended limit makes northd compute
/// everything.
const MIN_BUSY_S: usize = 3;
/// How many seconds are looked at. A scan with pauses is one scan.
const WINDOW_S: usize = 12;
/// How long a request has to be answered before it counts: on a busy node, the source's row comes late.
const REPLY_TIMEOUT_S: usize = 2;
/// For how many seconds a limit outlasts its scan.
const HOLD_S: u32 = 300;
/// A scan may go on after a pause of so many seconds.
const PAUSE_S: u32 = 10;
/// How many routers are limited at most.
const MAX_ROUTERS: usize = 16;
/// How many requests of one router are kept in a second.
const MAX_REQUESTS: usize = 64;

/// Gateway routers, by their northbound names.
pub type Routers = BTreeSet<Arc<str>>;
/// The targets of ARP requests, by router.
type Requests = BTreeMap<Arc<str>, Vec<Ipv4Addr>>;

/// The routers that need a limit.
#[derive(Clone, Debug, Default)]
pub struct Scanners {
    /// The requests since the last tick.
    current: Requests,
    /// The requests of routers without a limit that are still unanswered, and how long each tick took; newest first.
    history: VecDeque<(Requests, Duration)>,
    /// For how many more seconds each is limited.
    limited: BTreeMap<Arc<str>, u32>,
}

impl Scanners {
    /// A router sends an ARP request or NS for a neighbour.
    pub fn request(&mut self, router: &Arc<str>, ip: IpAddr) {
        let IpAddr::V4(ip) = ip else { return };
        let requests = self.current.entry(Arc::clone(router)).or_default();
        if requests.len() < MAX_REQUESTS {
            requests.push(ip);
        }
    }

    /// A second has passed. Returns the routers that need a limit now.
    pub fn tick(&mut self, has_answered: impl Fn(IpAddr) -> bool) -> Routers {
        self.tick_after(Duration::from_secs(1), has_answered)
    }

    /// The same for a tick that may be late: the requests of a longer time must not pass for those of a second.
    pub fn tick_after(
        &mut self,
        elapsed: Duration,
        has_answered: impl Fn(IpAddr) -> bool,
    ) -> Routers {
        (self.history).push_front((mem::take(&mut self.current), elapsed));
        self.history.truncate(REPLY_TIMEOUT_S + WINDOW_S);
        for (requests, elapsed) in &mut self.history {
            requests.retain(|router, targets| {
                targets.retain(|ip| !has_answered((*ip).into()));
                let Some(left) = self.limited.get_mut(router) else {
                    return !targets.is_empty();
                };
                if rate(targets, *elapsed) >= USED_UP {
                    *left = HOLD_S;
                }
                false
            });
        }
        self.limit();
        self.limited.retain(|_, left| {
            *left -= 1;
            *left > 0
        });
        self.limited.keys().cloned().collect()
    }

    /// Limits the scanning router that has sent most, and those that have sent at least half as many. One that stays
    /// within [`RATE`] does not scan, whatever the others do: a limit would take nothing from it but its bursts.
    fn limit(&mut self) {
        let mut excesses = BTreeMap::<_, Vec<usize>>::new();
        for (requests, elapsed) in self.history.iter().skip(REPLY_TIMEOUT_S) {
            let rates = requests
                .iter()
                .map(|(router, it)| (router, rate(it, *elapsed)));
            if rates.clone().map(|(_, rate)| rate).sum::<usize>() >= TOO_MANY {
                for (router, rate) in rates.filter(|(_, rate)| *rate > RATE.into()) {
                    excesses.entry(router).or_default().push(rate);
                }
            }
        }
        excesses.retain(|_, rates| rates.len() >= MIN_BUSY_S);
        let sums = excesses.iter();
        let mut scanners = Vec::from_iter(sums.map(|(it, rates)| (*it, rates.iter().sum())));
        scanners.sort_by_key(|(_, sent): &(_, usize)| Reverse(*sent));
        scanners.truncate(MAX_ROUTERS - self.limited.len());
        let max = scanners.first().map_or(0, |(_, sent)| *sent);
        for (router, sent) in scanners {
            if sent * 2 >= max {
                self.limited.insert(Arc::clone(router), HOLD_S);
            }
        }
    }

    /// Whether a router uses up its limit, or did within the last seconds: then it cannot resolve its next hops.
    #[must_use]
    pub fn is_saturated(&self, router: &str) -> bool {
        let left = self.limited.get(router);
        left.is_some_and(|left| HOLD_S - left <= PAUSE_S)
    }

    /// Forgets all routers but these.
    pub fn retain(&mut self, routers: &Routers) {
        let history = self.history.iter_mut().map(|(requests, _)| requests);
        for requests in history.chain([&mut self.current]) {
            requests.retain(|router, _| routers.contains(router));
        }
        self.limited.retain(|router, _| routers.contains(router));
    }
}

/// Requests a second, rounded. The tick after a late one may be short, and gets its backlog: it counts as a second.
fn rate(requests: &[Ipv4Addr], elapsed: Duration) -> usize {
    let ms = usize::try_from(elapsed.as_millis()).unwrap_or(usize::MAX);
    let ms = ms.max(1000);
    (requests.len() * 1000 + ms / 2) / ms
}

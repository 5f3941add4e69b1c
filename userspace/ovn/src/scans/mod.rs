//! Finds followers that ask in vain so often that other routers cannot ask.
//!
//! OVN-Kubernetes lets all routers of a node together send 25 ARP requests a second, and each packet for a neighbour
//! that is not there takes one. A router that uses them up gets a limit of its own: see [`policy`].

pub mod policy;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

/// Questions a second that a limited router may ask.
pub const RATE: u8 = 5;
/// So many questions in vain a second, of all routers without a limit, leave too few to the others.
const TOO_MANY: usize = 15;
/// From so many on, a router uses up its own limit.
const USED_UP: usize = RATE as usize - 1;
/// In how many seconds routers may ask too much. Each new or ended limit makes northd compute everything.
const PATIENCE_S: u32 = 3;
/// After so many quiet seconds those are forgotten. A scan with shorter pauses is one scan.
const QUIET_S: u32 = 10;
/// For how many seconds a limit outlasts its scan.
const HOLD_S: u32 = 300;
/// How many routers are limited at most. Where more ask in vain, the network is at fault.
const MOST_ROUTERS: usize = 16;
/// How many questions of one router are kept in a second.
const MOST_QUESTIONS: usize = 64;

/// Gateway routers, by their northbound names.
pub type Routers = BTreeSet<Arc<str>>;

/// The routers that need a limit.
#[derive(Clone, Debug, Default)]
pub struct Scanners {
    /// What each router has asked for in this second.
    asked: BTreeMap<Arc<str>, Vec<IpAddr>>,
    /// Seconds with too many questions.
    busy_s: u32,
    /// Seconds since the last of them.
    quiet_s: u32,
    /// How often each router has asked in vain in these seconds.
    suspects: BTreeMap<Arc<str>, usize>,
    /// For how many more seconds each is limited.
    limited: BTreeMap<Arc<str>, u32>,
}

impl Scanners {
    /// A router asks for a neighbour.
    pub fn ask(&mut self, router: &Arc<str>, ip: IpAddr) {
        let asked = self.asked.entry(Arc::clone(router)).or_default();
        if asked.len() < MOST_QUESTIONS {
            asked.push(ip);
        }
    }

    /// A second has passed. Returns the routers that need a limit now.
    pub fn tick(&mut self, has_answered: impl Fn(IpAddr) -> bool) -> Routers {
        let mut unlimited = BTreeMap::new();
        for (router, asked) in mem::take(&mut self.asked) {
            let in_vain = asked.into_iter().filter(|ip| !has_answered(*ip)).count();
            match self.limited.get_mut(&router) {
                Some(left) if in_vain >= USED_UP => *left = HOLD_S,
                Some(_) => {}
                None => drop(unlimited.insert(router, in_vain)),
            }
        }
        self.quiet_s = self.quiet_s.saturating_add(1);
        if unlimited.values().sum::<usize>() >= TOO_MANY {
            (self.busy_s, self.quiet_s) = (self.busy_s + 1, 0);
            for (router, in_vain) in unlimited {
                *self.suspects.entry(router).or_default() += in_vain;
            }
        }
        if self.busy_s == PATIENCE_S {
            self.limit();
        }
        if self.busy_s == PATIENCE_S || self.quiet_s == QUIET_S {
            self.busy_s = 0;
            self.suspects.clear();
        }
        self.limited.retain(|_, left| {
            *left -= 1;
            *left > 0
        });
        self.limited.keys().cloned().collect()
    }

    /// Limits the router that has asked most, and those that have asked at least half as much.
    fn limit(&mut self) {
        let mut suspects = Vec::from_iter(self.suspects.clone());
        suspects.sort_by_key(|(_, in_vain)| Reverse(*in_vain));
        suspects.truncate(MOST_ROUTERS - self.limited.len());
        let most = suspects.first().map_or(0, |(_, in_vain)| *in_vain);
        for (router, in_vain) in suspects {
            // One question a second is a `ping`.
            if in_vain * 2 >= most && in_vain > PATIENCE_S as usize + 1 {
                self.limited.insert(router, HOLD_S);
            }
        }
    }

    /// Forgets all routers but these.
    pub fn retain(&mut self, routers: &Routers) {
        self.suspects.retain(|router, _| routers.contains(router));
        self.asked.retain(|router, _| routers.contains(router));
        self.limited.retain(|router, _| routers.contains(router));
    }
}

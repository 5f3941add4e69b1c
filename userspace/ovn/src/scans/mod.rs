//! Finds followers that ask in vain so often that other routers cannot ask.
//!
//! OVN-Kubernetes lets all routers of a node together send 25 ARP requests a second, and each packet for a neighbour
//! that is not there takes one. A router that uses them up gets a limit of its own: see [`policy`].

pub mod policy;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

/// Questions a second that a limited router may ask.
pub const RATE: u8 = 5;
/// So many questions in vain a second, of all routers without a limit, leave too few to the others.
const TOO_MANY: usize = 15;
/// A router has a part in that from so many on. One that uses up its own limit reaches it, too.
const PART: usize = RATE as usize - 1;
/// For how many seconds in a row routers may ask too much. Each new or ended limit makes northd compute everything.
const PATIENCE_S: u32 = 3;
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
    /// Seconds in a row with too many questions.
    busy_s: u32,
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
        let (mut together, mut suspects) = (0, Vec::new());
        for (router, asked) in mem::take(&mut self.asked) {
            let in_vain = asked.into_iter().filter(|ip| !has_answered(*ip)).count();
            match self.limited.get_mut(&router) {
                Some(left) if in_vain >= PART => *left = HOLD_S,
                Some(_) => {}
                None => {
                    together += in_vain;
                    suspects.extend((in_vain >= PART).then_some((router, HOLD_S)));
                }
            }
        }
        self.busy_s = match together >= TOO_MANY {
            true => self.busy_s + 1,
            false => 0,
        };
        if self.busy_s >= PATIENCE_S {
            self.busy_s = 0;
            suspects.truncate(MOST_ROUTERS - self.limited.len());
            self.limited.extend(suspects);
        }
        self.limited.retain(|_, left| {
            *left -= 1;
            *left > 0
        });
        self.limited.keys().cloned().collect()
    }

    /// Forgets all routers but these.
    pub fn keep(&mut self, routers: &Routers) {
        self.asked.retain(|router, _| routers.contains(router));
        self.limited.retain(|router, _| routers.contains(router));
    }
}

//! Chooses the neighbours to mirror, and reports news about them.

use std::net::IpAddr;

use super::Mirror;
use crate::{
    ids::Mac,
    mirror::{
        group::Member,
        moves::Moving,
        queue::Cause,
        types::{Skip, Slot},
    },
    time::Now,
};

/// For how long rows live where they do not age, as far as places are concerned.
const LIFE_WITHOUT_AGING_MS: u64 = 300_000;
/// How many moving neighbours are named.
const TOLD: usize = 10;
/// How many news can wait to be taken.
const MAX_NEWS: usize = 64;

/// Routes lead through a neighbour that has another MAC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextHopMoved {
    /// The neighbour.
    pub ip: IpAddr,
    /// Its former MAC and its present one.
    pub macs: [Mac; 2],
}

impl Mirror {
    /// The next hops that have moved since the last call.
    pub fn take_next_hop_moves(&mut self) -> Vec<NextHopMoved> {
        std::mem::take(&mut self.news)
    }

    /// The source knows a neighbour. Returns whether followers' rows follow it, with a place or not.
    pub(super) fn admit(&mut self, ip: IpAddr, mac: Mac, now: Now) -> bool {
        let is_next_hop = self.group.members.on_link.is_next_hop(ip);
        let refused = self.group.members.refuse(ip, mac);
        let skip = match refused {
            Some(_) => {
                self.dismiss(ip, now);
                refused
            }
            None => (!self.places.admit(ip, mac, is_next_hop)).then_some(Skip::NoPlace),
        };
        if let Some(skip) = skip {
            let rows = self.group.followers.len();
            let rows = u64::try_from(rows).unwrap_or(u64::MAX);
            self.counters.skips.count(skip, rows);
        }
        self.choose_recipients();
        refused.is_none()
    }

    /// The source does not know a neighbour any more.
    pub(super) fn dismiss(&mut self, ip: IpAddr, now: Now) {
        let until = now.at.after(life(self.group.members.source.as_ref(), ip));
        self.places.forget(ip, until);
    }

    /// Looks at all neighbours that the source knows. Those with rows at followers come first.
    pub(super) fn admit_all(&mut self, now: Now) {
        let placed: Vec<IpAddr> = self.places.ips().collect();
        for ip in placed {
            if self.table.truth(ip).is_none() {
                self.dismiss(ip, now);
            }
        }
        let mut ips: Vec<IpAddr> = self.table.ips().collect();
        ips.sort_by_key(|ip| self.table.others(*ip).next().is_none());
        for ip in ips {
            if let Some(truth) = self.table.truth(ip) {
                self.admit(ip, truth.mac, now);
            }
        }
    }

    /// Hands places on to neighbours that wait, as time has passed.
    pub(super) fn hand_places_on(&mut self, now: Now) {
        let on_link = &self.group.members.on_link;
        for ip in self.places.hand_on(|ip| on_link.is_next_hop(ip), now.at) {
            self.queue.push(ip, Cause::Repair, Slot::FIRST);
        }
        self.choose_recipients();
    }

    /// The source has another MAC for a neighbour.
    pub(super) fn moved(&mut self, ip: IpAddr, macs: [Mac; 2], now: Now) {
        let is_next_hop = self.group.members.on_link.is_next_hop(ip);
        let is_held_back = self.moves.moved(ip, macs, self.settings.moving, now.at);
        if !is_held_back
            && is_next_hop
            && self.moves.until(ip, now.at).is_none()
            && self.news.len() < MAX_NEWS
        {
            self.news.push(NextHopMoved { ip, macs });
        }
    }

    /// The neighbours that move between MACs, the first of them.
    #[must_use]
    pub fn moving(&self, now: Now) -> Vec<Moving> {
        self.moves.moving(now.at).take(TOLD).collect()
    }
}

/// For how long a neighbour's rows live without a refresh, ms.
fn life(source: Option<&Member>, ip: IpAddr) -> u64 {
    let age = source.and_then(|source| source.age_ms(ip));
    age.unwrap_or(LIFE_WITHOUT_AGING_MS)
}

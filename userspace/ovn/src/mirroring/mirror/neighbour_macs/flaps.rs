//! Neighbours whose MAC changes again and again: each change is a write on every follower.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{base::time::Millis, ids::Mac, mirroring::writer::Retry};

/// A neighbour whose MAC has not changed for this long counts as steady again, ms.
const STEADY_MS: u64 = 60_000;
/// A neighbour with more MAC changes than this in a minute is listed as moving. This many allow for
/// a failover and its way back.
const FREE_MOVES: u32 = 3;
/// How many rapid MAC changes of a neighbour are mirrored without delay. Beyond that, during a back-off, a MAC other
/// than `Mover::preferred_mac` must last for [`SETTLED_MS`] first.
const BURST: u64 = 10;
/// A dispute is over if the MAC has not changed for this long, ms. Followers then get the last MAC.
const SETTLED_MS: u64 = 500;
/// The most MACs of one neighbour for which the mirror adds up how long the source had them. A forger may use any
/// number.
const MAX_MACS: usize = 4;

#[derive(Clone, Debug)]
struct Mover {
    macs: [Mac; 2],
    /// The number of MAC changes since the neighbour was last steady.
    moves: u32,
    /// The start of the minute whose MAC changes `moves_this_minute` counts.
    minute_start: Millis,
    moves_this_minute: u32,
    last: Millis,
    /// A leaky bucket: each MAC change adds [`SETTLED_MS`]. Writes are delayed only if it is over `BURST` changes
    /// ahead.
    rate_used_until: Millis,
    /// The number of back-offs since the neighbour was last steady. During one, rapid MAC changes are mirrored late.
    backoffs: u32,
    /// The end of the latest back-off for this neighbour's MAC changes.
    until: Millis,
    /// The MAC that followers get without delay during a back-off: the one that the source had longest.
    ///
    /// A forged frame that the neighbour corrects at once must not decide the followers' MAC for a minute.
    preferred_mac: Mac,
    /// For how long the source had each MAC, ms. The sums are halved each minute.
    time_by_mac: Vec<(Mac, u64)>,
}

/// A neighbour whose MAC keeps changing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moving {
    /// The neighbour.
    pub ip: IpAddr,
    /// The previous MAC and the current one.
    pub macs: [Mac; 2],
    /// How often the MAC has changed. The count restarts after a minute without a change, once any back-off has ended.
    pub moves: u32,
}

/// The neighbours whose MAC has changed. `purge` removes those that are steady again.
#[derive(Clone, Debug, Default)]
pub(in crate::mirroring::mirror) struct Moves {
    movers: BTreeMap<IpAddr, Mover>,
}

impl Moves {
    /// Records a neighbour's change from `macs[0]` to `macs[1]`. Returns whether a new back-off begins, whose length
    /// `wait` gives. A back-off delays mirroring only for the changes beyond `BURST`.
    pub(in crate::mirroring::mirror) fn moved(
        &mut self,
        ip: IpAddr,
        macs: [Mac; 2],
        wait: Retry,
        now: Millis,
    ) -> bool {
        let [former, last] = macs;
        let new = || Mover {
            macs,
            moves: 0,
            minute_start: now,
            moves_this_minute: 0,
            last: now,
            rate_used_until: now,
            backoffs: 0,
            until: now,
            preferred_mac: last,
            time_by_mac: Vec::new(),
        };
        let mover = self.movers.entry(ip).or_insert_with(new);
        if mover.is_steady(now) {
            *mover = new();
        } else if now.since(mover.minute_start) >= STEADY_MS {
            mover.minute_start = now;
            mover.moves_this_minute = 0;
            for (_, ms) in &mut mover.time_by_mac {
                *ms /= 2;
            }
        }

        mover.add_time(former, now.since(mover.last));
        mover.macs = macs;
        mover.last = now;
        let used = mover.rate_used_until.since(now).min(BURST * SETTLED_MS);
        mover.rate_used_until = now.after(used + SETTLED_MS);
        mover.moves = mover.moves.saturating_add(1);
        mover.moves_this_minute = mover.moves_this_minute.saturating_add(1);
        if now < mover.until || (mover.backoffs == 0 && mover.moves_this_minute <= FREE_MOVES) {
            return false;
        }

        mover.backoffs = mover.backoffs.saturating_add(1);
        mover.until = now.after(wait.pause(mover.backoffs, 0));
        mover.preferred_mac = mover.longest().unwrap_or(last);
        true
    }

    /// The end of the back-off for a neighbour whose MAC keeps changing; `None` if it is not in one.
    pub(in crate::mirroring::mirror) fn until(&self, ip: IpAddr, now: Millis) -> Option<Millis> {
        let until = self.movers.get(&ip)?.until;
        if now < until { Some(until) } else { None }
    }

    /// Until when followers must not get this MAC for a neighbour; `None` if they may get it now.
    pub(in crate::mirroring::mirror) fn holds_back(
        &self,
        ip: IpAddr,
        mac: Mac,
        now: Millis,
    ) -> Option<Millis> {
        let mover = self.movers.get(&ip)?;
        let until = mover.until.min(mover.last.after(SETTLED_MS));
        let is_too_fast = mover.rate_used_until.since(mover.last) > BURST * SETTLED_MS;
        if is_too_fast && now < until && mac != mover.preferred_mac {
            Some(until)
        } else {
            None
        }
    }

    /// The neighbours that have had more than `FREE_MOVES` MAC changes in a minute, and that `purge` would still keep.
    pub(in crate::mirroring::mirror) fn moving(&self, now: Millis) -> impl Iterator<Item = Moving> {
        let moving = self
            .movers
            .iter()
            .filter(move |(_, mover)| mover.backoffs > 0 && !mover.is_steady(now));
        moving.map(|(ip, mover)| Moving {
            ip: *ip,
            macs: mover.macs,
            moves: mover.moves,
        })
    }

    /// Forgets the neighbours whose MAC has not changed for `STEADY_MS`, and whose back-off has ended.
    pub(in crate::mirroring::mirror) fn purge(&mut self, now: Millis) {
        self.movers.retain(|_, mover| !mover.is_steady(now));
    }
}

impl Mover {
    /// Adds `ms` to the time for which the source had a MAC.
    fn add_time(&mut self, mac: Mac, ms: u64) {
        if let Some((_, sum)) = self.time_by_mac.iter_mut().find(|(known, _)| *known == mac) {
            *sum = sum.saturating_add(ms);
        } else if self.time_by_mac.len() < MAX_MACS {
            self.time_by_mac.push((mac, ms));
        } else if let Some(least) = self.time_by_mac.iter_mut().min_by_key(|(_, ms)| *ms)
            && least.1 < ms
        {
            *least = (mac, ms);
        }
    }

    fn longest(&self) -> Option<Mac> {
        self.time_by_mac
            .iter()
            .max_by_key(|(_, ms)| *ms)
            .map(|(mac, _)| *mac)
    }

    const fn is_steady(&self, now: Millis) -> bool {
        now.since(self.last) >= STEADY_MS && now.0 >= self.until.0
    }
}

/// A next hop whose MAC has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextHopMoved {
    /// The next hop's address.
    pub ip: IpAddr,
    /// The former MAC and the current one.
    pub macs: [Mac; 2],
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirroring::mirror::Settings;

    const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const MACS: [Mac; 2] = [Mac([2, 0, 0, 0, 0, 1]), Mac([2, 0, 0, 0, 0, 2])];

    /// Changes the MAC every `every_ms` for ten minutes. Returns the start of each back-off, in seconds.
    fn backoffs(every_ms: u64) -> Vec<u64> {
        let mut moves = Moves::default();
        let mut now = Millis(0);
        let mut starts = Vec::new();
        while now.0 < 600_000 {
            if moves.moved(IP, MACS, Settings::default().moving, now) {
                starts.push(now.0 / 1_000);
            }
            now = now.after(every_ms);
        }
        starts
    }

    #[test]
    fn followers_wait_ever_longer_for_a_neighbour_that_does_not_stop_moving() {
        let starts = backoffs(100);
        assert_eq!(starts[..5], [0, 10, 30, 70, 130]);
        assert_eq!(starts.len(), 12);
    }

    #[test]
    fn a_neighbour_that_moves_now_and_then_is_never_waited_for() {
        assert_eq!(backoffs(20_000), [0; 0]);
        assert_eq!(backoffs(61_000), [0; 0]);
    }

    #[test]
    fn a_neighbour_that_was_steady_for_a_minute_is_as_new() {
        let mut moves = Moves::default();
        for at in 0..10 {
            moves.moved(IP, MACS, Settings::default().moving, Millis(at));
        }
        assert_eq!(moves.moving(Millis(10)).count(), 1);
        let later = Millis(60_010);
        assert_eq!(moves.moving(later).count(), 0);
        assert!(!moves.moved(IP, MACS, Settings::default().moving, later));
        moves.purge(later.after(60_000));
        assert!(moves.movers.is_empty());
    }
}

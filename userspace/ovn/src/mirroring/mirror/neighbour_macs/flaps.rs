//! Detects and throttles neighbours with a flapping MAC, since every change costs a write on every
//! follower.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{base::time::Millis, ids::Mac, mirroring::writer::Retry};

/// A neighbour is considered steady again once its MAC has been unchanged for this long.
const STEADY_MS: u64 = 60_000;
/// MAC changes allowed per minute before a neighbour is listed as moving. This leaves room for a
/// failover and a failback.
const FREE_MOVES: u32 = 3;
/// Number of rapid MAC changes that are mirrored immediately. After that, during a backoff, any MAC
/// except `Mover::preferred_mac` must first be stable for [`SETTLED_MS`].
const BURST: u64 = 10;
/// Flapping is considered over once the MAC has been stable for this long. Followers then receive
/// the latest MAC.
const SETTLED_MS: u64 = 500;
/// Maximum number of entries in `Mover::time_by_mac`. An attacker could use any number of MACs.
const MAX_MACS: usize = 4;

#[derive(Clone, Debug)]
struct Mover {
    macs: [Mac; 2],
    /// The number of MAC changes since the neighbour was last steady.
    moves: u32,
    /// Start of the window for `moves_this_minute`.
    minute_start: Millis,
    moves_this_minute: u32,
    last_move_at: Millis,
    /// A leaky bucket: each MAC change adds [`SETTLED_MS`]. Writes are delayed only if it is over
    /// `BURST` changes ahead.
    rate_used_until: Millis,
    /// The number of back-offs since the neighbour was last steady. During one, rapid MAC changes
    /// are mirrored late.
    backoffs: u32,
    /// The end of the latest back-off for this neighbour's MAC changes.
    until: Millis,
    /// The MAC that the source has held longest. It is mirrored immediately even during a backoff.
    ///
    /// Otherwise a forged frame could leave followers with the wrong MAC for a minute, even if the
    /// neighbour corrects it straight away.
    preferred_mac: Mac,
    /// Total time in ms that the source has held each MAC. Halved every minute.
    time_by_mac: Vec<(Mac, u64)>,
}

/// A neighbour whose MAC keeps changing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moving {
    /// The neighbour.
    pub ip: IpAddr,
    /// The previous MAC and the current one.
    pub macs: [Mac; 2],
    /// How often the MAC has changed. The count restarts after a minute without a change, once any
    /// back-off has ended.
    pub moves: u32,
}

/// The neighbours whose MAC has changed. `purge` removes those that are steady again.
#[derive(Clone, Debug, Default)]
pub(in crate::mirroring::mirror) struct Moves {
    movers: BTreeMap<IpAddr, Mover>,
}

impl Moves {
    /// Records a MAC change, given as `[old, new]`. Returns `true` if this starts a new backoff,
    /// with a duration taken from `wait`. A backoff only delays changes in excess of `BURST`.
    pub(in crate::mirroring::mirror) fn record_move(
        &mut self,
        ip: IpAddr,
        macs: [Mac; 2],
        wait: Retry,
        now: Millis,
    ) -> bool {
        let [old_mac, new_mac] = macs;
        let new = || Mover {
            macs,
            moves: 0,
            minute_start: now,
            moves_this_minute: 0,
            last_move_at: now,
            rate_used_until: now,
            backoffs: 0,
            until: now,
            preferred_mac: new_mac,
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

        mover.add_time(old_mac, now.since(mover.last_move_at));
        mover.macs = macs;
        mover.last_move_at = now;
        let used = mover.rate_used_until.since(now).min(BURST * SETTLED_MS);
        mover.rate_used_until = now.after(used + SETTLED_MS);
        mover.moves = mover.moves.saturating_add(1);
        mover.moves_this_minute = mover.moves_this_minute.saturating_add(1);
        if now < mover.until || (mover.backoffs == 0 && mover.moves_this_minute <= FREE_MOVES) {
            return false;
        }

        mover.backoffs = mover.backoffs.saturating_add(1);
        mover.until = now.after(wait.pause(mover.backoffs, 0));
        mover.preferred_mac = mover.longest_held_mac().unwrap_or(new_mac);
        true
    }

    /// Returns when the neighbour's current backoff ends, if it has one.
    pub(in crate::mirroring::mirror) fn backoff_until(
        &self,
        ip: IpAddr,
        now: Millis,
    ) -> Option<Millis> {
        let until = self.movers.get(&ip)?.until;
        if now < until { Some(until) } else { None }
    }

    /// Returns when `mac` may be copied to followers, or `None` if it may be copied now.
    pub(in crate::mirroring::mirror) fn delayed_until(
        &self,
        ip: IpAddr,
        mac: Mac,
        now: Millis,
    ) -> Option<Millis> {
        let mover = self.movers.get(&ip)?;
        let until = mover.until.min(mover.last_move_at.after(SETTLED_MS));
        let is_too_fast = mover.rate_used_until.since(mover.last_move_at) > BURST * SETTLED_MS;
        if is_too_fast && now < until && mac != mover.preferred_mac {
            Some(until)
        } else {
            None
        }
    }

    /// Returns the neighbours that exceeded `FREE_MOVES` changes in a minute and are not yet steady
    /// again.
    pub(in crate::mirroring::mirror) fn moving(&self, now: Millis) -> impl Iterator<Item = Moving> {
        self.movers
            .iter()
            .filter(move |(_, mover)| mover.backoffs > 0 && !mover.is_steady(now))
            .map(|(ip, mover)| Moving {
                ip: *ip,
                macs: mover.macs,
                moves: mover.moves,
            })
    }

    /// Forgets the neighbours whose MAC has not changed for `STEADY_MS`, and whose back-off has
    /// ended.
    pub(in crate::mirroring::mirror) fn purge(&mut self, now: Millis) {
        self.movers.retain(|_, mover| !mover.is_steady(now));
    }
}

impl Mover {
    /// Adds `ms` to the total time that the source has held `mac`.
    fn add_time(&mut self, mac: Mac, ms: u64) {
        if let Some((_, sum)) = self.time_by_mac.iter_mut().find(|(known, _)| *known == mac) {
            *sum = sum.saturating_add(ms);
        } else if self.time_by_mac.len() < MAX_MACS {
            self.time_by_mac.push((mac, ms));
        } else if let Some((briefest_mac, briefest_ms)) =
            self.time_by_mac.iter_mut().min_by_key(|(_, ms)| *ms)
            && *briefest_ms < ms
        {
            *briefest_mac = mac;
            *briefest_ms = ms;
        }
    }

    fn longest_held_mac(&self) -> Option<Mac> {
        self.time_by_mac
            .iter()
            .max_by_key(|(_, ms)| *ms)
            .map(|(mac, _)| *mac)
    }

    const fn is_steady(&self, now: Millis) -> bool {
        now.since(self.last_move_at) >= STEADY_MS && now.0 >= self.until.0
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

    /// Changes the MAC every `every_ms` for ten minutes. Returns the start of each back-off, in
    /// seconds.
    fn backoffs(every_ms: u64) -> Vec<u64> {
        let mut moves = Moves::default();
        let mut now = Millis(0);
        let mut starts = Vec::new();
        while now.0 < 600_000 {
            if moves.record_move(IP, MACS, Settings::default().moving, now) {
                starts.push(now.0 / 1_000);
            }
            now = now.after(every_ms);
        }
        starts
    }

    #[test]
    fn backoff_grows_while_mac_keeps_flapping() {
        let starts = backoffs(100);
        assert_eq!(starts[..5], [0, 10, 30, 70, 130]);
        assert_eq!(starts.len(), 12);
    }

    #[test]
    fn occasional_moves_do_not_trigger_backoff() {
        assert_eq!(backoffs(20_000), Vec::<u64>::new());
        assert_eq!(backoffs(61_000), Vec::<u64>::new());
    }

    #[test]
    fn state_resets_after_one_steady_minute() {
        let mut moves = Moves::default();
        for at in 0..10 {
            moves.record_move(IP, MACS, Settings::default().moving, Millis(at));
        }
        assert_eq!(moves.moving(Millis(10)).count(), 1);
        let later = Millis(60_010);
        assert_eq!(moves.moving(later).count(), 0);
        assert!(!moves.record_move(IP, MACS, Settings::default().moving, later));
        moves.purge(later.after(60_000));
        assert!(moves.movers.is_empty());
    }
}

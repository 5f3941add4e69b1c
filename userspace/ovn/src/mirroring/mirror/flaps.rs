//! Detects and throttles neighbours with a flapping MAC, since every change costs a write on every
//! follower.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::Mac;
use serde::{Deserialize, Serialize};

use crate::{base::time::Millis, mirroring::writer::Retry};

/// A neighbour is considered steady again once its MAC has been unchanged for this long.
const STEADY_MS: u64 = 60_000;
/// MAC changes allowed per minute before a neighbour is listed as flapping. This leaves room for a
/// failover and a failback.
const TOLERATED_MOVES: u32 = 3;
/// Number of rapid MAC changes that are mirrored immediately. Further changes during a backoff are
/// debounced, unless the new MAC is `MoveHistory::preferred_mac`.
const MAX_RAPID_MOVES: u64 = 10;
/// How long a rapidly changing MAC must stay the same before followers receive it.
const DEBOUNCE_MS: u64 = 500;
/// Maximum number of entries in `MoveHistory::time_by_mac`. An attacker could use any number of
/// MACs.
const MAX_MACS: usize = 4;

/// One neighbour's recent MAC changes, which are also called moves.
#[derive(Clone, Debug)]
struct MoveHistory {
    /// The previous MAC and the current one.
    macs: [Mac; 2],
    /// The number of MAC changes since the neighbour was last steady.
    moves: u32,
    /// Start of the window for `moves_this_minute`.
    minute_start: Millis,
    moves_this_minute: u32,
    last_move_at: Millis,
    /// When the leaky bucket that measures the rate of MAC changes will be empty. Each change takes
    /// [`DEBOUNCE_MS`] to drain. Writes are only delayed if it holds more than `MAX_RAPID_MOVES` changes.
    bucket_empty_at: Millis,
    /// The number of backoffs since the neighbour was last steady. During one, rapid MAC changes
    /// are mirrored late.
    backoffs: u32,
    /// The end of the latest backoff for this neighbour's MAC changes.
    backoff_until: Millis,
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
pub struct FlappingNeighbour {
    /// The neighbour.
    pub ip: IpAddr,
    /// The previous MAC and the current one.
    pub macs: [Mac; 2],
    /// How often the MAC has changed. The count restarts after a minute without a change, once any
    /// backoff has ended.
    pub moves: u32,
}

/// The neighbours whose MAC has changed. `purge` removes those that are steady again.
#[derive(Clone, Debug, Default)]
pub(super) struct FlapTracker {
    histories: BTreeMap<IpAddr, MoveHistory>,
}

impl FlapTracker {
    /// Records a MAC change, given as `[old, new]`. Returns `true` if this starts a new backoff,
    /// with a duration taken from `backoff`. A backoff only delays changes in excess of `MAX_RAPID_MOVES`.
    pub(super) fn record_move(
        &mut self,
        ip: IpAddr,
        macs: [Mac; 2],
        backoff: Retry,
        now: Millis,
    ) -> bool {
        let [_, new_mac] = macs;
        let empty_history = || MoveHistory {
            macs,
            moves: 0,
            minute_start: now,
            moves_this_minute: 0,
            last_move_at: now,
            bucket_empty_at: now,
            backoffs: 0,
            backoff_until: now,
            preferred_mac: new_mac,
            time_by_mac: Vec::new(),
        };
        let history = self.histories.entry(ip).or_insert_with(empty_history);
        if history.is_steady(now) {
            *history = empty_history();
        } else if now.since(history.minute_start) >= STEADY_MS {
            history.start_new_minute(now);
        }

        history.add_move(macs, now);

        let is_tolerated = history.backoffs == 0 && history.moves_this_minute <= TOLERATED_MOVES;
        if now < history.backoff_until || is_tolerated {
            return false;
        }

        history.backoffs = history.backoffs.saturating_add(1);
        let no_jitter = 0;
        history.backoff_until = now.after(backoff.delay_ms(history.backoffs, no_jitter));
        history.preferred_mac = history.longest_held_mac().unwrap_or(new_mac);
        true
    }

    /// Returns when the neighbour's current backoff ends, if it has one.
    pub(super) fn backoff_until(&self, ip: IpAddr, now: Millis) -> Option<Millis> {
        let until = self.histories.get(&ip)?.backoff_until;
        if now < until { Some(until) } else { None }
    }

    /// Returns when `mac` may be copied to followers, or `None` if it may be copied now.
    pub(super) fn delayed_until(&self, ip: IpAddr, mac: Mac, now: Millis) -> Option<Millis> {
        let history = self.histories.get(&ip)?;
        let until = history
            .backoff_until
            .min(history.last_move_at.after(DEBOUNCE_MS));
        let is_too_fast =
            history.bucket_empty_at.since(history.last_move_at) > MAX_RAPID_MOVES * DEBOUNCE_MS;
        if is_too_fast && now < until && mac != history.preferred_mac {
            Some(until)
        } else {
            None
        }
    }

    /// Returns the neighbours that exceeded `TOLERATED_MOVES` changes in a minute and are not yet
    /// steady again.
    pub(super) fn flapping_neighbours(
        &self,
        now: Millis,
    ) -> impl Iterator<Item = FlappingNeighbour> {
        self.histories
            .iter()
            .filter(move |(_, history)| history.backoffs > 0 && !history.is_steady(now))
            .map(|(ip, history)| FlappingNeighbour {
                ip: *ip,
                macs: history.macs,
                moves: history.moves,
            })
    }

    /// Forgets the neighbours whose MAC has not changed for `STEADY_MS`, and whose backoff has
    /// ended.
    pub(super) fn purge(&mut self, now: Millis) {
        self.histories.retain(|_, history| !history.is_steady(now));
    }
}

impl MoveHistory {
    /// Resets the per-minute count and halves each MAC's total time, so that old history fades.
    fn start_new_minute(&mut self, now: Millis) {
        self.minute_start = now;
        self.moves_this_minute = 0;
        for (_, ms) in &mut self.time_by_mac {
            *ms /= 2;
        }
    }

    /// Counts a MAC change, given as `[old, new]`, and adds it to the leaky bucket.
    fn add_move(&mut self, macs: [Mac; 2], now: Millis) {
        let [old_mac, _] = macs;
        self.add_time(old_mac, now.since(self.last_move_at));
        self.macs = macs;
        self.last_move_at = now;
        let bucket_level_ms = self
            .bucket_empty_at
            .since(now)
            .min(MAX_RAPID_MOVES * DEBOUNCE_MS);
        self.bucket_empty_at = now.after(bucket_level_ms + DEBOUNCE_MS);
        self.moves = self.moves.saturating_add(1);
        self.moves_this_minute = self.moves_this_minute.saturating_add(1);
    }

    /// Adds `ms` to the total time that the source has held `mac`.
    fn add_time(&mut self, mac: Mac, ms: u64) {
        if let Some((_, sum)) = self.time_by_mac.iter_mut().find(|(known, _)| *known == mac) {
            *sum = sum.saturating_add(ms);
        } else if self.time_by_mac.len() < MAX_MACS {
            self.time_by_mac.push((mac, ms));
        } else if let Some((shortest_mac, shortest_ms)) =
            self.time_by_mac.iter_mut().min_by_key(|(_, ms)| *ms)
            && *shortest_ms < ms
        {
            *shortest_mac = mac;
            *shortest_ms = ms;
        }
    }

    fn longest_held_mac(&self) -> Option<Mac> {
        self.time_by_mac
            .iter()
            .max_by_key(|(_, ms)| *ms)
            .map(|(mac, _)| *mac)
    }

    const fn is_steady(&self, now: Millis) -> bool {
        now.since(self.last_move_at) >= STEADY_MS && now.0 >= self.backoff_until.0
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

    /// Changes the MAC every `every_ms` for ten minutes. Returns the start of each backoff, in
    /// seconds.
    fn backoff_starts(every_ms: u64) -> Vec<u64> {
        let mut tracker = FlapTracker::default();
        let backoff = Settings::default().flap_backoff;
        let mut now = Millis(0);
        let mut starts = Vec::new();
        while now.0 < 600_000 {
            if tracker.record_move(IP, MACS, backoff, now) {
                starts.push(now.0 / 1_000);
            }
            now = now.after(every_ms);
        }
        starts
    }

    #[test]
    fn backoff_grows_while_mac_keeps_flapping() {
        let starts = backoff_starts(100);
        assert_eq!(starts[..5], [0, 10, 30, 70, 130]);
        assert_eq!(starts.len(), 12);
    }

    #[test]
    fn occasional_moves_do_not_trigger_backoff() {
        assert_eq!(backoff_starts(20_000), Vec::<u64>::new());
        assert_eq!(backoff_starts(61_000), Vec::<u64>::new());
    }

    #[test]
    fn state_resets_after_one_steady_minute() {
        let mut tracker = FlapTracker::default();
        let backoff = Settings::default().flap_backoff;
        for at in 0..10 {
            tracker.record_move(IP, MACS, backoff, Millis(at));
        }
        assert_eq!(tracker.flapping_neighbours(Millis(10)).count(), 1);
        let later = Millis(60_010);
        assert_eq!(tracker.flapping_neighbours(later).count(), 0);
        assert!(!tracker.record_move(IP, MACS, backoff, later));
        tracker.purge(later.after(60_000));
        assert!(tracker.histories.is_empty());
    }
}

//! The estimate of the southbound server's clock that agents up to 0.3.0 stamped rows by.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        BindingRow, ClockState, Compared, GroupMembers, Settings, compare_rows, plausible_timestamp,
    },
};

/// Clocks that differ by no more than this count as agreeing, ms.
const TOLERANCE_MS: i64 = 5_000;
/// The least time for which an observed timestamp counts in the estimate, ms.
const WINDOW_MS: u64 = 600_000;

/// An estimate of the server's clock, from the timestamps in the database.
///
/// A timestamp seen at some instant proves that its writer's clock had reached it by then, so the
/// newest one plus the monotonic time since is a lower bound for that clock. The bound is tight as soon as
/// a fresh row is seen.
///
/// A single wrong timestamp must not change the estimate. A low timestamp never does. A timestamp ahead of the
/// node's clock counts only after a second, different timestamp of the source confirms it.
#[derive(Clone, Debug, Default)]
pub struct ServerClock {
    current: Window,
    previous: Window,
    rotated: Millis,
    /// Whether a row was ever seen just after it was written.
    live: bool,
}

/// The timestamps seen during one window, as offsets: timestamp − monotonic instant.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    /// The highest offset among timestamps that were at most `TOLERANCE_MS` ahead of the node's clock.
    plausible: Option<i64>,
    /// Of the timestamps more than [`TOLERANCE_MS`] ahead of the node's clock, the two with the highest offsets,
    /// highest first. An equal timestamp is stored only once, so that a repeated or copied row cannot confirm itself.
    ahead: [Option<Reading>; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reading {
    timestamp: i64,
    offset: i64,
}

impl Window {
    fn add_ahead(&mut self, reading: Reading) {
        let mut known = self.ahead.iter().flatten();
        if known.any(|other| other.timestamp == reading.timestamp) {
            return;
        }
        let [first, second] = &mut self.ahead;
        if first.is_none_or(|first| reading.offset > first.offset) {
            *second = first.replace(reading);
        } else if second.is_none_or(|second| reading.offset > second.offset) {
            *second = Some(reading);
        }
    }

    /// Merges two windows.
    fn merge(mut self, later: Self) -> Self {
        self.plausible = self.plausible.max(later.plausible);
        for reading in later.ahead.into_iter().flatten() {
            self.add_ahead(reading);
        }
        self
    }
}

impl ServerClock {
    /// Adds a row's timestamp to the estimate. `live` means that the row is the source's and was
    /// written just now, not at some time before a snapshot.
    pub fn observe(&mut self, timestamp: i64, live: bool, now: Now) {
        if plausible_timestamp(timestamp, now) == 0 {
            return;
        }
        if live && now.at.since(self.rotated) >= WINDOW_MS {
            self.previous = std::mem::take(&mut self.current);
            self.rotated = now.at;
        }
        let offset = timestamp.saturating_sub(now.at.signed());
        if timestamp.saturating_sub(now.wall_ms) <= TOLERANCE_MS {
            self.live |= live;
            self.current.plausible = self.current.plausible.max(Some(offset));
        } else if live {
            self.current.add_ahead(Reading { timestamp, offset });
        }
    }

    fn estimate(&self, now: Now) -> Option<i64> {
        let window = self.previous.merge(self.current);
        // A timestamp ahead of the node's clock counts only if a second one has reached it too.
        let [_, confirmed] = window.ahead;
        let offset = window
            .plausible
            .max(confirmed.map(|reading| reading.offset))?;
        Some(offset.saturating_add(now.at.signed()))
    }

    /// The earliest that the server's clock may read, ms since the epoch.
    #[must_use]
    pub fn earliest(&self, now: Now) -> i64 {
        self.estimate(now)
            .map_or(now.wall_ms, |estimate| estimate.min(now.wall_ms))
    }

    /// The latest that the server's clock may read, ms since the epoch: ages are judged by it, since
    /// refreshing a row early costs a write, and refreshing it late costs the row.
    #[must_use]
    pub fn latest(&self, now: Now) -> i64 {
        self.estimate(now)
            .map_or(now.wall_ms, |estimate| estimate.max(now.wall_ms))
    }

    /// The timestamp to write for a binding whose source row carries `source`.
    ///
    /// It is never ahead of the time that the server is known to have reached, with one exception: it is
    /// never older than the source's timestamp, which the server has accepted for this neighbour. So a node
    /// with a slow clock does not write rows that expire before the source's.
    #[must_use]
    pub fn stamp(&self, source: i64, now: Now) -> i64 {
        self.earliest(now).max(plausible_timestamp(source, now))
    }

    /// How the node's wall clock compares with the estimate of the server's.
    #[must_use]
    pub fn state(&self, now: Now) -> ClockState {
        let Some(estimate) = self.estimate(now) else {
            return ClockState::Unknown;
        };
        let ahead = now.wall_ms.saturating_sub(estimate);
        if ahead < -TOLERANCE_MS {
            ClockState::Behind(ahead.saturating_neg())
        } else if !self.live {
            // The newest timestamp may simply be old.
            ClockState::Unknown
        } else if ahead > TOLERANCE_MS {
            ClockState::Ahead(ahead)
        } else {
            ClockState::Agrees
        }
    }
}

impl ServerClock {
    /// Estimates the southbound server's clock from the timestamps in the source's and the followers' rows.
    #[must_use]
    pub fn from_rows(rows: &[&BindingRow], members: &GroupMembers, now: Now) -> Self {
        let mut clock = Self::default();
        let ports: BTreeSet<&str> = members
            .source
            .iter()
            .chain(&members.followers)
            .map(|member| &*member.port)
            .collect();
        for row in rows {
            if ports.contains(&*row.port) {
                clock.observe(row.timestamp, false, now);
            }
        }
        clock
    }
}

/// Compares all followers' rows with the source's, ordered by neighbour and then like
/// `members.followers`. Rows age by `now`, so the clock has no effect.
#[must_use]
pub fn compare<'a>(
    rows: &[&'a BindingRow],
    members: &'a GroupMembers,
    settings: &Settings,
    _clock: &ServerClock,
    now: Now,
) -> Vec<Compared<'a>> {
    compare_rows(rows, members, settings, now)
}

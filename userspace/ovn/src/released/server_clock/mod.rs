//! Estimates the southbound server's clock. Agents up to 0.3.0 used this to timestamp rows, and it
//! is kept for API compatibility.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        BindingRow, ClockState, GroupMembers, RowComparison, Settings, compare_rows,
        plausible_timestamp,
    },
};

/// The maximum skew at which two clocks are considered in sync.
const TOLERANCE_MS: i64 = 5_000;
/// The minimum time that an observed timestamp contributes to the estimate.
const WINDOW_MS: u64 = 600_000;

/// An estimate of the server's clock, from the timestamps in the database.
///
/// Observing a timestamp proves that the writer's clock has reached that value. The newest
/// timestamp plus the monotonic time elapsed since is therefore a lower bound on that clock, and
/// the bound becomes tight as soon as a fresh row is seen.
///
/// A single bad timestamp must not skew the estimate. Low values cannot affect it, and a value
/// ahead of the node's clock is only used once a second, distinct timestamp from the source
/// confirms it.
#[derive(Clone, Debug, Default)]
pub struct ServerClock {
    current: Window,
    previous: Window,
    rotated_at: Millis,
    /// Whether a row was ever seen just after it was written.
    has_seen_fresh_row: bool,
}

/// The timestamps seen during one window, as offsets: timestamp − monotonic instant.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    /// The highest offset among timestamps that were at most `TOLERANCE_MS` ahead of the node's
    /// clock.
    trusted_offset: Option<i64>,
    /// The two highest readings that were more than [`TOLERANCE_MS`] ahead of the node's clock, in
    /// descending order of offset. Timestamps are deduplicated so that a repeated or copied row
    /// cannot confirm itself.
    ahead: [Option<Reading>; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reading {
    timestamp: i64,
    offset: i64,
}

impl Window {
    /// Keeps `reading` if its timestamp is new and its offset is one of the two highest.
    fn add_ahead(&mut self, reading: Reading) {
        let is_duplicate = self
            .ahead
            .iter()
            .flatten()
            .any(|other| other.timestamp == reading.timestamp);
        if is_duplicate {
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
        self.trusted_offset = self.trusted_offset.max(later.trusted_offset);
        for reading in later.ahead.into_iter().flatten() {
            self.add_ahead(reading);
        }
        self
    }
}

impl ServerClock {
    /// Adds a row's timestamp to the estimate. Set `is_fresh` for a source row that was just
    /// written, as opposed to one loaded from a snapshot.
    pub fn observe(&mut self, timestamp: i64, is_fresh: bool, now: Now) {
        // `plausible_timestamp` returns 0 for a value that cannot be a real time.
        if plausible_timestamp(timestamp, now) == 0 {
            return;
        }
        if is_fresh && now.at.since(self.rotated_at) >= WINDOW_MS {
            self.previous = std::mem::take(&mut self.current);
            self.rotated_at = now.at;
        }
        let offset = timestamp.saturating_sub(now.at.signed());
        if timestamp.saturating_sub(now.wall_ms) <= TOLERANCE_MS {
            self.has_seen_fresh_row |= is_fresh;
            self.current.trusted_offset = self.current.trusted_offset.max(Some(offset));
        } else if is_fresh {
            self.current.add_ahead(Reading { timestamp, offset });
        }
    }

    /// The estimated server time in milliseconds since the epoch, or `None` without usable
    /// timestamps.
    fn estimate(&self, now: Now) -> Option<i64> {
        let window = self.previous.merge(self.current);
        // Use the second-highest reading, so that a timestamp ahead of the node's clock needs
        // confirmation.
        let [_, confirmed] = window.ahead;
        let offset = window
            .trusted_offset
            .max(confirmed.map(|reading| reading.offset))?;
        Some(offset.saturating_add(now.at.signed()))
    }

    /// A lower bound on the server's clock, in milliseconds since the epoch.
    #[must_use]
    pub fn earliest(&self, now: Now) -> i64 {
        self.estimate(now)
            .map_or(now.wall_ms, |estimate| estimate.min(now.wall_ms))
    }

    /// An upper bound on the server's clock, in milliseconds since the epoch. Row ages are computed
    /// from this, because refreshing early only costs a write whereas refreshing late loses the
    /// row.
    #[must_use]
    pub fn latest(&self, now: Now) -> i64 {
        self.estimate(now)
            .map_or(now.wall_ms, |estimate| estimate.max(now.wall_ms))
    }

    /// The timestamp to write for a binding whose source row carries `source`.
    ///
    /// The result is capped at the time the server is known to have reached, but is never older
    /// than `source`, which the server has already accepted for this neighbour. This stops a node
    /// with a slow clock from writing rows that expire before the source's row.
    #[must_use]
    pub fn stamp(&self, source: i64, now: Now) -> i64 {
        self.earliest(now).max(plausible_timestamp(source, now))
    }

    /// Compares the node's wall clock with the estimated server clock.
    #[must_use]
    pub fn state(&self, now: Now) -> ClockState {
        let Some(estimate) = self.estimate(now) else {
            return ClockState::Unknown;
        };
        let ahead = now.wall_ms.saturating_sub(estimate);
        if ahead < -TOLERANCE_MS {
            ClockState::Behind(ahead.saturating_neg())
        } else if !self.has_seen_fresh_row {
            // The newest timestamp may simply be old.
            ClockState::Unknown
        } else if ahead > TOLERANCE_MS {
            ClockState::Ahead(ahead)
        } else {
            ClockState::Agrees
        }
    }

    /// Estimates the southbound server's clock from source and follower row timestamps.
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
                let is_fresh = false;
                clock.observe(row.timestamp, is_fresh, now);
            }
        }
        clock
    }
}

/// Compares each follower row with the corresponding source row. Results are sorted by neighbour,
/// then in `members.followers` order. Ages are computed from `now`, and `_clock` is ignored.
#[must_use]
pub fn compare<'a>(
    rows: &[&'a BindingRow],
    members: &'a GroupMembers,
    settings: &Settings,
    _clock: &ServerClock,
    now: Now,
) -> Vec<RowComparison<'a>> {
    compare_rows(rows, members, settings, now)
}

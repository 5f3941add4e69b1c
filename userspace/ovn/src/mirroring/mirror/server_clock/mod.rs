//! Estimates the southbound server's clock from the timestamps of its rows.
//!
//! Two clocks matter. The monotonic one drives deadlines. The wall clock goes into the rows, and it
//! has to agree with the clock by which OVN ages them: a row with a timestamp of the future is removed
//! at once by newer OVN, and one that is too old expires early.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::base::time::{Millis, Now};

/// How this node's wall clock relates to the timestamps that others write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state", content = "ms")]
pub enum ClockState {
    /// The clocks cannot be compared: no row was seen just after it was written.
    #[default]
    Unknown,
    /// This node's clock and the server's differ by at most 5 s.
    Agrees,
    /// This node's clock is ahead of the server's, by this many ms.
    Ahead(i64),
    /// This node's clock is behind the server's, by this many ms.
    Behind(i64),
}

/// A timestamp further ahead of the node's clock than this is treated as invalid, ms.
const MAX_AHEAD_MS: i64 = 2 * 3_600_000;
/// Clocks that differ by no more than this count as agreeing, ms.
const TOLERANCE_MS: i64 = 5_000;
/// The least time for which an observed timestamp counts in the estimate, ms.
const WINDOW_MS: u64 = 600_000;

/// An estimate of the server's clock, from the timestamps in the database.
///
/// A timestamp seen at some instant proves that its writer's clock had reached it by then, so the
/// newest one plus the monotonic time since is a lower bound for that clock. It gets sharp as soon as
/// a fresh row is seen.
///
/// One wrong timestamp must not move it. One that is too low never does; one that is ahead of the
/// node's own clock counts once a second one of the source's, written at another time, confirms it.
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
    fn and(mut self, later: Self) -> Self {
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
        let window = self.previous.and(self.current);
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

/// The timestamp, or 0 for none if it is negative or more than `MAX_AHEAD_MS` ahead of the node's clock.
pub(super) fn plausible_timestamp(timestamp: i64, now: Now) -> i64 {
    if timestamp > 0 && timestamp <= now.wall_ms.saturating_add(MAX_AHEAD_MS) {
        timestamp
    } else {
        0
    }
}

//! Timestamp types. This crate never reads a clock, so callers pass the current time in.

use serde::Serialize;

/// An instant on a monotonic clock, in milliseconds from an arbitrary origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// The instant `ms` milliseconds later.
    #[must_use]
    pub const fn after(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// The milliseconds since `earlier`; zero if `earlier` is in the future.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// The current time according to both the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The monotonic clock.
    pub at: Millis,
    /// This node's wall clock, ms since the epoch.
    pub wall_ms: i64,
}

impl Now {
    /// Converts an earlier monotonic instant to the wall clock, in ms since the epoch.
    #[must_use]
    pub fn wall_ms_of(self, at: Millis) -> i64 {
        self.wall_ms - i64::try_from(self.at.since(at)).unwrap_or(i64::MAX)
    }
}

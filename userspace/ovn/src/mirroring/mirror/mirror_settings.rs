//! The mirror's settings and their defaults.

use crate::mirroring::writer::Retry;

/// The mirror's limits on transactions and neighbours, and its delays. All times in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The most rows of followers in one transaction; as many refreshes of the source's rows may be added.
    ///
    /// ovsdb-server's time for a row grows with the transaction: with 500 followers, transactions of 100 rows are a
    /// fifth slower than those of 25 to 50, and those of 1,000 half as fast.
    pub rows: usize,
    /// The most transactions under way at the same time.
    pub in_flight: usize,
    /// The least time between two corrections of a row that another client keeps changing.
    pub correction_ms: u64,
    /// The backoff after the server has refused a write.
    pub retry: Retry,
    /// The backoff for mirroring the MAC changes of a neighbour whose MAC keeps changing.
    pub moving: Retry,
    /// A correct row is refreshed no sooner than this after its timestamp. `None` means half of the
    /// follower's age threshold. It is capped at three quarters of that threshold.
    pub cooldown_ms: Option<u64>,
    /// How long refreshes of the source's row are collected before the followers' rows are
    /// evaluated.
    pub coalesce_ms: u64,
    /// The interval between full comparisons of all rows.
    pub compare_ms: u64,
    /// Has no effect.
    pub spread_ms: u64,
    /// The most neighbours that are copied to a follower; next hops are copied beyond it. `None` means 250,000
    /// divided by the number of followers, but at least 100 and at most 4,000.
    pub neighbours: Option<usize>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            rows: 40,
            in_flight: 2,
            correction_ms: 5_000,
            retry: Retry::new(100, 300_000),
            moving: Retry::new(10_000, 60_000),
            cooldown_ms: None,
            coalesce_ms: 100,
            compare_ms: 60_000,
            spread_ms: 30_000,
            neighbours: None,
        }
    }
}

/// The default cooldown of rows that do not age: the least time between two inserts of a row that
/// keeps being deleted.
const COOLDOWN_WITHOUT_AGING_MS: u64 = 150_000;

/// The default bound on all followers' rows together. An ovn-controller with this many bindings
/// takes more than a gigabyte.
const MAX_ROWS: usize = 250_000;

impl Settings {
    /// The most neighbours that are mirrored, given the number of followers.
    pub(super) fn neighbours(&self, followers: usize) -> usize {
        let max = (MAX_ROWS / followers.max(1)).clamp(100, 4_000);
        self.neighbours.unwrap_or(max)
    }

    /// The least time between two refreshes or reinsertions of a row, ms. `age` is its age threshold, if it has one.
    pub(super) fn cooldown(&self, age: Option<u64>) -> u64 {
        let configured = self.cooldown_ms;
        match age {
            Some(age) => configured.unwrap_or(age / 2).min(age / 4 * 3),
            None => configured.unwrap_or(COOLDOWN_WITHOUT_AGING_MS),
        }
    }
}

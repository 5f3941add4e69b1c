//! The mirror's settings and their defaults.

use crate::mirroring::writer::Retry;

/// Limits and delays for the mirror. All times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Maximum number of follower rows per transaction. Up to the same number of source refreshes
    /// may be added.
    ///
    /// ovsdb-server's per-row cost grows with transaction size. With 500 followers, 100-row
    /// transactions are 20% slower than 25 to 50 rows, and 1,000-row transactions run at half the
    /// speed.
    pub rows: usize,
    /// Maximum number of concurrent transactions.
    pub in_flight: usize,
    /// Minimum interval between corrections to a row that another client keeps changing.
    pub correction_ms: u64,
    /// The backoff after the server has refused a write.
    pub retry: Retry,
    /// The backoff for mirroring a flapping MAC.
    pub flap_backoff: Retry,
    /// Minimum age at which a correct row is refreshed. Defaults to half the follower's age
    /// threshold and is capped at three quarters of it.
    pub cooldown_ms: Option<u64>,
    /// How long to coalesce source refreshes before evaluating follower rows.
    pub coalesce_ms: u64,
    /// The interval between full comparisons of all rows.
    pub compare_ms: u64,
    /// Maximum number of neighbours copied to a follower, excluding next hops. Defaults to 250,000
    /// divided by the number of followers, clamped to between 100 and 4,000.
    pub neighbours: Option<usize>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            rows: 40,
            in_flight: 2,
            correction_ms: 5_000,
            retry: Retry::new(100, 300_000),
            flap_backoff: Retry::new(10_000, 60_000),
            cooldown_ms: None,
            coalesce_ms: 100,
            compare_ms: 60_000,
            neighbours: None,
        }
    }
}

/// Default cooldown when ageing is disabled. It limits how often a repeatedly deleted row is
/// reinserted.
const COOLDOWN_WITHOUT_AGING_MS: u64 = 150_000;

/// Default limit on the total number of follower rows. With this many bindings, ovn-controller uses
/// more than a gigabyte of memory.
const MAX_ROWS: usize = 250_000;

impl Settings {
    /// Returns the neighbour limit for the given number of followers.
    pub(super) fn neighbour_limit(&self, followers: usize) -> usize {
        let default_limit = (MAX_ROWS / followers.max(1)).clamp(100, 4_000);
        self.neighbours.unwrap_or(default_limit)
    }

    /// Returns the minimum interval in ms between refreshes or reinsertions of a row with this
    /// age threshold.
    pub(super) fn cooldown(&self, threshold: Option<u64>) -> u64 {
        let configured = self.cooldown_ms;
        match threshold {
            Some(threshold) => configured.unwrap_or(threshold / 2).min(threshold / 4 * 3),
            None => configured.unwrap_or(COOLDOWN_WITHOUT_AGING_MS),
        }
    }
}

//! Per-row exponential backoff, used when the server rejects a write or another client keeps
//! changing the row.

use std::collections::BTreeMap;

use crate::base::time::Millis;

/// How long a row's backoff history is kept after its last failure.
pub(crate) const HISTORY_RETENTION_MS: u64 = 600_000;

/// An exponential backoff, in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The initial delay, which doubles on each retry.
    pub first_ms: u64,
    /// The maximum delay, excluding up to 12.5% jitter.
    pub longest_ms: u64,
}

impl Retry {
    /// A backoff that doubles from `first_ms` up to `longest_ms`.
    #[must_use]
    pub const fn new(first_ms: u64, longest_ms: u64) -> Self {
        Self {
            first_ms,
            longest_ms,
        }
    }

    /// Returns the delay after `failures` consecutive failures. `salt` adds up to 12.5% jitter so
    /// that rows that failed together are not retried together.
    pub(crate) fn delay_ms(self, failures: u32, salt: u64) -> u64 {
        let factor = 1_u64.checked_shl(failures.saturating_sub(1));
        let delay_ms = self
            .first_ms
            .saturating_mul(factor.unwrap_or(u64::MAX))
            .clamp(1, self.longest_ms.max(1));
        let max_jitter_ms = delay_ms / 8;
        // The salt selects between zero and seven eighths of the maximum.
        let jitter_ms = max_jitter_ms.saturating_mul(salt % 8) / 8;
        delay_ms.saturating_add(jitter_ms)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Backoff {
    until: Millis,
    last_failure: Millis,
    failures: u32,
}

/// Tracks rows whose writes are suspended. The delay grows with each consecutive failure.
#[derive(Clone, Debug)]
pub(crate) struct Backoffs<K>(BTreeMap<K, Backoff>);

impl<K> Default for Backoffs<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Backoffs<K> {
    /// Returns when the row's backoff expires, or `None` if it may be written now.
    pub(crate) fn until(&self, key: &K, now: Millis) -> Option<Millis> {
        let until = self.0.get(key)?.until;
        if now < until { Some(until) } else { None }
    }

    /// Whether the row has a backoff entry, active or expired.
    pub(crate) fn has(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// How many rows are in backoff now.
    pub(crate) fn active_count(&self, now: Millis) -> usize {
        self.0
            .values()
            .filter(|backoff| now < backoff.until)
            .count()
    }

    /// The number of backoff entries, including expired ones.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Starts the row's next backoff and returns its deadline. `delay_ms` maps the number of
    /// consecutive failures to a delay.
    pub(crate) fn back_off(
        &mut self,
        key: K,
        delay_ms: impl FnOnce(u32) -> u64,
        now: Millis,
    ) -> Millis {
        let backoff = self.0.entry(key).or_default();
        if now.since(backoff.last_failure) > HISTORY_RETENTION_MS {
            backoff.failures = 0;
        }
        backoff.failures = backoff.failures.saturating_add(1);
        backoff.last_failure = now;
        backoff.until = now.after(delay_ms(backoff.failures));
        backoff.until
    }

    /// Clears the row's backoff and failure count.
    pub(crate) fn release(&mut self, key: &K) {
        self.0.remove(key);
    }

    /// Removes the entries for which `is_gone` returns `true`.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&K) -> bool) {
        self.0.retain(|key, _| !is_gone(key));
    }

    /// Removes expired backoffs that started more than [`HISTORY_RETENTION_MS`] ago.
    pub(crate) fn purge(&mut self, now: Millis) {
        self.0.retain(|_, backoff| {
            now < backoff.until || now.since(backoff.last_failure) <= HISTORY_RETENTION_MS
        });
    }
}

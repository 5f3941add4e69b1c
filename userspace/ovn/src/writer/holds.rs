//! Backoff and timers of rows.

use std::collections::{BTreeMap, BTreeSet};

use crate::time::Millis;

/// What happened to a row longer ago than this is forgotten.
pub(crate) const MEMORY_MS: u64 = 600_000;

/// How long to wait after something that happens again and again, ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// After the first one; doubled with each further one.
    pub first_ms: u64,
    /// The longest.
    pub longest_ms: u64,
}

impl Retry {
    /// From the first pause to the longest.
    #[must_use]
    pub const fn new(first_ms: u64, longest_ms: u64) -> Self {
        Self {
            first_ms,
            longest_ms,
        }
    }

    /// The pause after so many in a row. `salt` spreads what failed together over an eighth more.
    pub(crate) fn pause(self, times: u32, salt: u64) -> u64 {
        let factor = 1_u64.checked_shl(times.saturating_sub(1));
        let pause = self.first_ms.saturating_mul(factor.unwrap_or(u64::MAX));
        let pause = pause.clamp(1, self.longest_ms.max(1));
        pause.saturating_add((pause / 8).saturating_mul(salt % 8) / 8)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Hold {
    until: Millis,
    last: Millis,
    times: u32,
}

/// Rows that are left alone for a while, longer with each time in a row.
#[derive(Clone, Debug)]
pub(crate) struct Holds<K>(BTreeMap<K, Hold>);

impl<K> Default for Holds<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Holds<K> {
    /// Until when a row is left alone.
    pub(crate) fn until(&self, key: &K, now: Millis) -> Option<Millis> {
        let until = self.0.get(key)?.until;
        (now < until).then_some(until)
    }

    /// Whether a row was held lately.
    pub(crate) fn has(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// How many rows are left alone now.
    pub(crate) fn held(&self, now: Millis) -> usize {
        self.0.values().filter(|hold| now < hold.until).count()
    }

    /// How many rows are remembered.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Holds a row once more. `pause` gives the time to hold it, from how often it was held. Returns until
    /// when.
    pub(crate) fn again(&mut self, key: K, pause: impl FnOnce(u32) -> u64, now: Millis) -> Millis {
        let hold = self.0.entry(key).or_default();
        if now.since(hold.last) > MEMORY_MS {
            hold.times = 0;
        }
        hold.times = hold.times.saturating_add(1);
        hold.last = now;
        hold.until = now.after(pause(hold.times));
        hold.until
    }

    /// What held a row is over.
    pub(crate) fn release(&mut self, key: &K) {
        self.0.remove(key);
    }

    /// Forgets some rows.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&K) -> bool) {
        self.0.retain(|key, _| !is_gone(key));
    }

    /// Forgets what no longer matters.
    pub(crate) fn purge(&mut self, now: Millis) {
        self.0
            .retain(|_, hold| now < hold.until || now.since(hold.last) <= MEMORY_MS);
    }
}

/// The instants at which rows are looked at again: at most one for each row.
#[derive(Clone, Debug)]
pub(crate) struct Wakes<K> {
    order: BTreeSet<(Millis, K)>,
    at: BTreeMap<K, Millis>,
}

impl<K> Default for Wakes<K> {
    fn default() -> Self {
        Self {
            order: BTreeSet::new(),
            at: BTreeMap::new(),
        }
    }
}

impl<K: Copy + Ord> Wakes<K> {
    /// Looks at the row at this instant or earlier.
    pub(crate) fn no_later(&mut self, key: K, at: Millis) {
        if self.at.get(&key).is_none_or(|known| at < *known) {
            self.cancel(key);
            self.at.insert(key, at);
            self.order.insert((at, key));
        }
    }

    pub(crate) fn cancel(&mut self, key: K) {
        if let Some(at) = self.at.remove(&key) {
            self.order.remove(&(at, key));
        }
    }

    pub(crate) fn next(&self) -> Option<Millis> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Takes the next row that is due.
    pub(crate) fn pop(&mut self, now: Millis) -> Option<K> {
        let (at, key) = self.order.first().copied()?;
        if at > now {
            return None;
        }
        self.cancel(key);
        Some(key)
    }
}

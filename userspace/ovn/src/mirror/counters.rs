//! What the mirror has done, as plain numbers.

use std::collections::BTreeMap;

use serde::Serialize;

use super::batch::{Reason, Skip};
use crate::writer::Errors;

/// How often what happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Counts<K: Ord>(BTreeMap<K, u64>);

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Counts<K> {
    pub(super) fn count(&mut self, what: K, times: u64) {
        *self.0.entry(what).or_default() += times;
    }

    /// How often this happened.
    #[must_use]
    pub fn of(&self, what: &K) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
    }

    /// All of them.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }
}

/// Rows that told nothing, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct BadRows {
    /// Source rows with a mac that is empty or no address.
    pub bad_mac: u64,
}

/// Everything that the mirror counts, from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counters {
    /// Rows committed, by reason.
    pub writes: Counts<Reason>,
    /// Rows not written. One that stays as it is is counted each time that it is looked at.
    pub skips: Counts<Skip>,
    /// Rows that told nothing.
    pub bad_rows: BadRows,
    /// What went wrong.
    pub errors: Errors,
    /// From a source row seen to the last follower's row committed, ms.
    pub latency: Histogram,
    /// From a transaction taken to its commit, ms.
    pub transaction: Histogram,
    /// How often routers have asked for a neighbour.
    pub questions: u64,
    /// How often they have asked whether a neighbour that they know is still there.
    pub probes: u64,
    /// From the question of a router to its row, ms.
    pub answer: Histogram,
}

/// The upper bounds of a histogram's buckets, inclusive; the last bucket has none.
const BUCKETS: [u64; 24] = [
    1, 2, 3, 4, 5, 7, 10, 15, 20, 30, 40, 50, 70, 100, 150, 200, 300, 500, 700, 1_000, 2_000,
    5_000, 10_000, 60_000,
];

/// A histogram of fixed size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; BUCKETS.len() + 1],
    /// The newest sample.
    pub(super) last: u64,
    max: u64,
}

impl Histogram {
    /// Adds a sample.
    pub fn record(&mut self, sample: u64) {
        let bucket = BUCKETS.partition_point(|bound| *bound < sample);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.last = sample;
        self.max = self.max.max(sample);
    }

    /// The number of samples.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// An upper bound for the sample that `percent` of them do not exceed; `None` without samples.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<u64> {
        let count = self.count();
        if count == 0 {
            return None;
        }
        let rank = count.saturating_mul(percent).div_ceil(100).max(1);
        let mut seen = 0;
        let reached = self.counts.iter().position(|samples| {
            seen += samples;
            seen >= rank
        });
        let bound = reached.and_then(|bucket| BUCKETS.get(bucket));
        Some(bound.map_or(self.max, |bound| self.max.min(*bound)))
    }
}

impl Serialize for Histogram {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct View {
            count: u64,
            last: u64,
            max: u64,
            p50: Option<u64>,
            p99: Option<u64>,
        }
        View {
            count: self.count(),
            last: self.last,
            max: self.max,
            p50: self.percentile(50),
            p99: self.percentile(99),
        }
        .serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_upper_bounds_and_never_above_the_largest_sample() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.percentile(50), None);
        for sample in 1..=100 {
            histogram.record(sample);
        }
        assert_eq!(histogram.percentile(50), Some(50));
        assert_eq!(histogram.percentile(99), Some(100));
        histogram.record(1_000_000);
        assert_eq!(histogram.percentile(100), Some(1_000_000));
        assert_eq!(histogram.count(), 101);
        let mut one = Histogram::default();
        one.record(12);
        assert_eq!(one.percentile(99), Some(12));
    }
}

//! Counters and latency histograms for the mirror's writes, skipped rows and errors.

use std::collections::BTreeMap;

use clap::ValueEnum;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use super::{
    histogram::Histogram,
    reasons::{Reason, Skip},
};
use crate::mirroring::writer::Errors;

/// A counter for each value of `K`. JSON also has those that are 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counts<K: Ord>(BTreeMap<K, u64>);

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord + Serialize + ValueEnum> Serialize for Counts<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(K::value_variants().iter().map(|key| (key, self.get(key))))
    }
}

impl<'de, K: Ord + DeserializeOwned> Deserialize<'de> for Counts<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        crate::base::lenient::known_keys(deserializer).map(Self)
    }
}

impl<K: Ord> Counts<K> {
    pub(super) fn add(&mut self, key: K, times: u64) {
        *self.0.entry(key).or_default() += times;
    }

    /// The count for one value; 0 if it was never counted.
    #[must_use]
    pub(crate) fn get(&self, key: &K) -> u64 {
        self.0.get(key).copied().unwrap_or(0)
    }

    /// The sum of all counts.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }
}

/// Unusable rows, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BadRows {
    /// Number of times a source row arrived with an empty or invalid `mac`. The same row may be
    /// counted repeatedly.
    pub(crate) bad_mac: u64,
}

/// Cumulative statistics since the mirror started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// Rows committed, by reason.
    pub writes: Counts<Reason>,
    /// Rows not written, by reason. An unchanged row is counted each time that it is evaluated.
    pub skips: Counts<Skip>,
    /// Source rows received without a valid MAC.
    pub bad_rows: BadRows,
    /// Failed transactions and rows, by kind.
    pub errors: Errors,
    /// Milliseconds from seeing a new or changed source row until the last copy is committed.
    pub latency: Histogram,
    /// Milliseconds from building a transaction until it commits.
    pub transaction: Histogram,
    /// ARP requests and NS that followers sent for unresolved neighbours.
    #[serde(rename = "questions")]
    pub requests: u64,
    /// Probes that followers sent to already resolved neighbours.
    pub probes: u64,
    /// Milliseconds from a follower's request until its row appears.
    pub answer: Histogram,
}

impl Counters {
    /// Counts a follower's request for an unresolved neighbour.
    pub(crate) const fn count_request(&mut self) {
        self.requests += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_upper_bounds_capped_at_largest_sample() {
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

    #[test]
    fn histogram_round_trips_with_and_without_buckets() {
        let mut histogram = Histogram::default();
        for sample in 1..=200 {
            histogram.record(sample * sample * 2);
        }
        let mut json = serde_json::to_value(&histogram).unwrap();
        assert_eq!(Histogram::deserialize(&json).unwrap(), histogram);
        json.as_object_mut().unwrap().remove("buckets");
        let summary = |histogram: &Histogram| {
            (
                histogram.count(),
                histogram.percentile(50),
                histogram.percentile(99),
            )
        };
        let decoded = Histogram::deserialize(&json).unwrap();
        assert_eq!(summary(&decoded), summary(&histogram));
    }
}

//! What the mirror has done, as plain numbers.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

use super::reasons::{Reason, Skip};
use crate::mirroring::writer::Errors;

/// A counter for each value of `K`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Counts<K: Ord>(BTreeMap<K, u64>);

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<'de, K: Ord + DeserializeOwned> Deserialize<'de> for Counts<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        crate::base::lenient::known_keys(deserializer).map(Self)
    }
}

impl<K: Ord> Counts<K> {
    pub(super) fn count(&mut self, what: K, times: u64) {
        *self.0.entry(what).or_default() += times;
    }

    /// The count for one value; 0 if it was never counted.
    #[must_use]
    pub fn of(&self, what: &K) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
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
    /// Rows of the source whose `mac` is empty or no MAC address.
    pub bad_mac: u64,
}

/// Everything that the mirror counts, from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// Rows committed, by reason.
    pub writes: Counts<Reason>,
    /// Rows not written, by reason. An unchanged row is counted each time that it is evaluated.
    pub skips: Counts<Skip>,
    /// Unusable rows.
    pub bad_rows: BadRows,
    /// Failed transactions and rows, by kind.
    pub errors: Errors,
    /// The time from seeing a new or changed row of the source to the commit of the last follower's
    /// row, ms.
    pub latency: Histogram,
    /// The time from building a transaction to its commit, ms.
    pub transaction: Histogram,
    /// The followers' ARP requests and NS for unresolved neighbours.
    pub questions: u64,
    /// The followers' probes of neighbours that they have a row for.
    pub probes: u64,
    /// The time from a follower's request until its row appears, ms.
    pub answer: Histogram,
}

/// The upper bounds of a histogram's buckets, inclusive; the last bucket has none.
const BUCKETS: [u64; 24] = [
    1, 2, 3, 4, 5, 7, 10, 15, 20, 30, 40, 50, 70, 100, 150, 200, 300, 500, 700, 1_000, 2_000,
    5_000, 10_000, 60_000,
];

/// A histogram of fixed size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "HistogramJson", into = "HistogramJson")]
pub struct Histogram {
    counts: [u64; BUCKETS.len() + 1],
    /// The newest sample.
    pub(super) last: u64,
    max: u64,
    sum: u64,
}

impl Histogram {
    /// Adds a sample.
    pub fn record(&mut self, sample: u64) {
        self.add_to_bucket(sample, 1);
        self.last = sample;
        self.max = self.max.max(sample);
        self.sum = self.sum.saturating_add(sample);
    }

    fn add_to_bucket(&mut self, sample: u64, times: u64) {
        let bucket = BUCKETS.partition_point(|bound| *bound < sample);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count = count.saturating_add(times);
        }
    }

    /// The number of samples.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.into_iter().fold(0, u64::saturating_add)
    }

    /// An upper bound for the `percent`-th percentile of the samples; `None` without samples.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<u64> {
        let count = self.count();
        if count == 0 {
            return None;
        }
        let rank = count.saturating_mul(percent).div_ceil(100).max(1);
        let mut seen = 0;
        let reached = self.counts.iter().position(|samples| {
            seen = samples.saturating_add(seen);
            seen >= rank
        });
        let bound = reached.and_then(|bucket| BUCKETS.get(bucket));
        Some(bound.map_or(self.max, |bound| self.max.min(*bound)))
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct HistogramJson {
    count: u64,
    sum: u64,
    last: u64,
    max: u64,
    p50: Option<u64>,
    p99: Option<u64>,
    /// Only the buckets that have samples.
    buckets: Vec<Bucket>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Bucket {
    /// The bucket's upper bound; `None` for the last bucket.
    at_most: Option<u64>,
    count: u64,
}

impl From<Histogram> for HistogramJson {
    fn from(histogram: Histogram) -> Self {
        let counts = histogram.counts.into_iter().enumerate();
        let bucket = |(index, count)| Bucket {
            at_most: BUCKETS.get(index).copied(),
            count,
        };
        Self {
            count: histogram.count(),
            sum: histogram.sum,
            last: histogram.last,
            max: histogram.max,
            p50: histogram.percentile(50),
            p99: histogram.percentile(99),
            buckets: counts.filter(|(_, count)| *count > 0).map(bucket).collect(),
        }
    }
}

impl From<HistogramJson> for Histogram {
    fn from(json: HistogramJson) -> Self {
        let mut histogram = Self {
            last: json.last,
            max: json.max,
            sum: json.sum,
            ..Self::default()
        };
        for bucket in &json.buckets {
            histogram.add_to_bucket(bucket.at_most.unwrap_or(u64::MAX), bucket.count);
        }
        // One release sends no buckets. Two made-up ones give the same count and percentiles.
        if let ([], Some(p50), Some(p99)) = (&*json.buckets, json.p50, json.p99) {
            histogram.add_to_bucket(p50, json.count.div_ceil(2));
            histogram.add_to_bucket(p99, json.count / 2);
        }
        histogram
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

    #[test]
    fn a_histogram_is_read_back_and_keeps_its_percentiles_without_buckets() {
        let mut histogram = Histogram::default();
        (1..=200).for_each(|sample| histogram.record(sample * sample * 2));
        let mut json = serde_json::to_value(&histogram).unwrap();
        assert_eq!(Histogram::deserialize(&json).unwrap(), histogram);
        json.as_object_mut().unwrap().remove("buckets");
        let summary = |it: &Histogram| (it.count(), it.percentile(50), it.percentile(99));
        let read = Histogram::deserialize(&json).unwrap();
        assert_eq!(summary(&read), summary(&histogram));
    }
}

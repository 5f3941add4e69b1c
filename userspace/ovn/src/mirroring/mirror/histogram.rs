//! A fixed-bucket histogram for durations, with percentile estimates and JSON serialisation.

use serde::{Deserialize, Serialize};

/// Inclusive upper bounds of the buckets. One extra, unbounded bucket follows them.
const BUCKETS: [u64; 24] = [
    1, 2, 3, 4, 5, 7, 10, 15, 20, 30, 40, 50, 70, 100, 150, 200, 300, 500, 700, 1_000, 2_000,
    5_000, 10_000, 60_000,
];

/// A histogram with fixed buckets.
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
    pub(crate) fn record(&mut self, sample: u64) {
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
    pub(crate) fn count(&self) -> u64 {
        self.counts.into_iter().fold(0, u64::saturating_add)
    }

    /// Returns an upper bound for the given percentile, or `None` if the histogram is empty.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<u64> {
        let count = self.count();
        if count == 0 {
            return None;
        }
        let rank = count.saturating_mul(percent).div_ceil(100).max(1);
        let mut running_total = 0;
        let bound = self
            .counts
            .iter()
            .position(|samples| {
                running_total = samples.saturating_add(running_total);
                running_total >= rank
            })
            .and_then(|bucket| BUCKETS.get(bucket));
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
    /// Empty buckets are omitted.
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
        // JSON from one earlier release has no buckets. Synthesise two that reproduce its count and
        // percentiles.
        if json.buckets.is_empty()
            && let Some(p50) = json.p50
            && let Some(p99) = json.p99
        {
            histogram.add_to_bucket(p50, json.count.div_ceil(2));
            histogram.add_to_bucket(p99, json.count / 2);
        }
        histogram
    }
}

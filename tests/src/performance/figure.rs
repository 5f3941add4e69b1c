//! Defines [`Figure`], a single benchmark data point, along with helpers for rounding and
//! formatting numbers.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

/// A single data point on a chart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// The name of the chart in `SCENARIOS`.
    pub scenario: String,
    /// The configuration that was measured, e.g. `no agent` or `neighsteer`.
    pub variant: String,
    /// The size or category.
    pub x: X,
    /// The unit of `median` and `spread`.
    pub unit: String,
    /// The median across all rounds, or `None` if the bench ended most of the waits.
    pub median: Option<f64>,
    /// The minimum and maximum of all samples.
    pub spread: Option<[f64; 2]>,
    /// The number of rounds. Each has a new lab, and contributes the median of its samples.
    pub rounds: usize,
    /// The number of samples in all rounds.
    pub samples: usize,
    /// The seconds after which the bench ended a wait, if it ended any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over_seconds: Option<u64>,
    /// The median relative to the baseline at the same size. `None` for the baseline itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ratio: Option<f64>,
    /// An optional note, such as the number of lost pings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A value on a chart's x axis.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum X {
    /// A size, such as a number of networks.
    Size(u32),
    /// A category, such as a kind of frame.
    Name(String),
}

impl X {
    pub(super) fn size(&self) -> Option<u32> {
        match self {
            Self::Size(size) => Some(*size),
            Self::Name(_) => None,
        }
    }
}

impl fmt::Display for X {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Size(size) => f.write_str(&format_number(f64::from(*size))),
            Self::Name(name) => f.write_str(name),
        }
    }
}

impl From<u16> for X {
    fn from(size: u16) -> Self {
        Self::Size(size.into())
    }
}

impl From<u32> for X {
    fn from(size: u32) -> Self {
        Self::Size(size)
    }
}

impl From<&str> for X {
    fn from(name: &str) -> Self {
        Self::Name(name.to_owned())
    }
}

impl Figure {
    /// Creates a figure from the samples of one round.
    #[must_use]
    pub fn new(
        scenario: &str,
        variant: &str,
        x: impl Into<X>,
        unit: &str,
        mut samples: Vec<f64>,
    ) -> Self {
        samples.sort_unstable_by(f64::total_cmp);
        let min_max = samples.first().zip(samples.last());
        Self {
            scenario: scenario.to_owned(),
            variant: variant.to_owned(),
            x: x.into(),
            unit: unit.to_owned(),
            median: samples
                .get(samples.len() / 2)
                .copied()
                .map(round_significant),
            spread: min_max.map(|(min, max)| [round_significant(*min), round_significant(*max)]),
            rounds: 1,
            samples: samples.len(),
            over_seconds: None,
            ratio: None,
            note: None,
        }
    }

    /// Creates a figure from the waits of one round. `None` is a wait that the bench ended at
    /// `limit`.
    #[must_use]
    pub fn of_waits(
        scenario: &str,
        variant: &str,
        x: impl Into<X>,
        unit: &str,
        waits: &[Option<f64>],
        limit: Duration,
    ) -> Self {
        let finished = waits.iter().flatten().copied().collect();
        Self {
            median: median(waits.iter().copied()),
            samples: waits.len(),
            over_seconds: if waits.contains(&None) {
                Some(limit.as_secs())
            } else {
                None
            },
            ..Self::new(scenario, variant, x, unit, finished)
        }
    }

    /// Combines the figures that several rounds have for the same point of a chart.
    #[must_use]
    pub fn merge_rounds(figures: &[Self]) -> Vec<Self> {
        let mut merged: Vec<Self> = Vec::new();
        for first in figures {
            let is_same = |other: &Self| {
                other.scenario == first.scenario
                    && other.variant == first.variant
                    && other.x == first.x
            };
            if merged.iter().any(is_same) {
                continue;
            }
            let rounds: Vec<_> = figures.iter().filter(|other| is_same(other)).collect();
            let spreads = rounds.iter().filter_map(|round| round.spread);
            merged.push(Self {
                median: median(rounds.iter().map(|round| round.median)),
                spread: spreads.reduce(|[min, max], [low, high]| [min.min(low), max.max(high)]),
                rounds: rounds.len(),
                samples: rounds.iter().map(|round| round.samples).sum(),
                over_seconds: rounds.iter().find_map(|round| round.over_seconds),
                note: merge_notes(&rounds),
                ..first.clone()
            });
        }
        merged
    }

    /// The text that stands for the median if there is none.
    pub(super) fn missing_median(&self) -> String {
        self.over_seconds.map_or_else(
            || "no result".to_owned(),
            |seconds| format!("over {seconds} s"),
        )
    }

    /// Attaches a note to the figure.
    #[must_use]
    pub fn note(self, note: Option<String>) -> Self {
        Self { note, ..self }
    }
}

/// Returns the median, where `None` is longer than any value.
fn median(values: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    let mut values: Vec<_> = values.map(|value| value.unwrap_or(f64::INFINITY)).collect();
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.get(values.len() / 2).copied();
    middle
        .filter(|value| value.is_finite())
        .map(round_significant)
}

fn merge_notes(rounds: &[&Figure]) -> Option<String> {
    let (first, others) = rounds.split_first()?;
    if others.is_empty() {
        return first.note.clone();
    }
    if others.iter().all(|round| round.note == first.note) {
        return Some(format!("in each round, {}", first.note.as_ref()?));
    }
    let notes = (1..)
        .zip(rounds)
        .filter_map(|(number, round)| Some(format!("in round {number}, {}", round.note.as_ref()?)));
    Some(notes.collect::<Vec<_>>().join("; "))
}

/// Rounds to four significant digits, because no measurement here is more precise.
pub(super) fn round_significant(value: f64) -> f64 {
    format!("{value:.3e}").parse().unwrap_or(value)
}

/// Formats a number with thousands separators and about three digits of precision. Values of 100 or
/// more are rounded to an integer.
pub(super) fn format_number(value: f64) -> String {
    let decimals = match value.abs() {
        100.0.. => 0,
        10.0.. => 1,
        1.0.. => 2,
        _ => 3,
    };
    let text = format!("{value:.decimals$}");
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let mut grouped = String::new();
    for (index, digit) in whole.chars().enumerate() {
        let starts_new_group = index > 0 && (whole.len() - index).is_multiple_of(3);
        if starts_new_group && !grouped.ends_with('-') {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    match fraction.trim_end_matches('0') {
        "" => grouped,
        fraction => format!("{grouped}.{fraction}"),
    }
}

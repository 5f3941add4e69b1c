//! Defines [`Figure`], a single benchmark data point, along with helpers for rounding and
//! formatting numbers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A single data point on a chart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// The name of the chart in `SCENARIOS`.
    pub scenario: String,
    /// The configuration that was measured, e.g. `legacy` or `neighsteer`.
    pub variant: String,
    /// The size or category.
    pub x: X,
    /// The unit of `median` and `spread`.
    pub unit: String,
    /// The median across all rounds, or `None` if the measured event never happened.
    pub median: Option<f64>,
    /// The minimum and maximum of all rounds.
    pub spread: Option<[f64; 2]>,
    /// The number of samples.
    pub rounds: usize,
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
    /// Creates a figure from one sample per round.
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
            rounds: samples.len(),
            ratio: None,
            note: None,
        }
    }

    /// Attaches a note to the figure.
    #[must_use]
    pub fn note(self, note: Option<String>) -> Self {
        Self { note, ..self }
    }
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

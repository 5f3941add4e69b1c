//! The results of `cargo xtask bench`, and the reports that are generated from them.
//!
//! [`Run`] is the schema of `run.json`. All else here is pure: a run goes in, and text comes out.

mod chart;
mod markdown;
mod scenarios;
mod table;
pub mod variant;

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

pub use scenarios::{Chart, SCENARIOS, Scenario, UnknownScenario, select};

/// A machine that does nothing else is less busy than this, in %.
const MAX_BUSY: f64 = 10.0;
/// The folder of the committed run.
pub const FOLDER: &str = "docs/performance";
/// The run's file in a folder.
pub const DATA: &str = "run.json";

/// One run, with all that it measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// What it ran on.
    pub machine: Machine,
    /// Whether it used fewer sizes and rounds.
    pub quick: bool,
    /// How long it took, s.
    pub seconds: u64,
    /// What was measured.
    pub figures: Vec<Figure>,
    /// What could not be measured.
    pub failures: Vec<Failure>,
}

/// What a run ran on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The day, as 2026-12-31.
    pub date: String,
    /// The commit that was measured.
    pub commit: String,
    /// The processor's model.
    pub processor: String,
    /// How many processors the run could use.
    pub processors: usize,
    /// Memory, GB.
    pub memory_gb: u64,
    /// The distribution.
    pub system: String,
    /// The kernel's release.
    pub kernel: String,
    /// Open vSwitch's release.
    pub open_vswitch: String,
    /// OVN's release.
    pub ovn: String,
    /// How busy the processors were before the run began, %.
    pub busy: f64,
}

/// One point of one chart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// The chart, by its name in [`SCENARIOS`].
    pub scenario: String,
    /// What is compared: `legacy`, `neighsteer`, …
    pub variant: String,
    /// The size or category.
    pub x: X,
    /// The unit of `median` and `spread`.
    pub unit: String,
    /// The median of all rounds; none if the measured event never happened.
    pub median: Option<f64>,
    /// The minimum and maximum of all rounds.
    pub spread: Option<[f64; 2]>,
    /// How often it was measured.
    pub rounds: usize,
    /// The median divided by the baseline's at the same size; none for the baseline itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ratio: Option<f64>,
    /// A remark, such as the number of lost pings.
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

/// What could not be measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The scenario, by its name in [`SCENARIOS`].
    pub section: String,
    /// At which size, or which part of it.
    pub what: String,
    /// Why.
    pub error: String,
}

impl X {
    fn size(&self) -> Option<u32> {
        match self {
            Self::Size(size) => Some(*size),
            Self::Name(_) => None,
        }
    }
}

impl fmt::Display for X {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Size(size) => f.write_str(&number(f64::from(*size))),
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
    /// A figure of all rounds.
    #[must_use]
    pub fn new(
        scenario: &str,
        variant: &str,
        x: impl Into<X>,
        unit: &str,
        mut samples: Vec<f64>,
    ) -> Self {
        samples.sort_unstable_by(f64::total_cmp);
        let ends = samples.first().zip(samples.last());
        Self {
            scenario: scenario.to_owned(),
            variant: variant.to_owned(),
            x: x.into(),
            unit: unit.to_owned(),
            median: samples.get(samples.len() / 2).copied().map(rounded),
            spread: ends.map(|(min, max)| [rounded(*min), rounded(*max)]),
            rounds: samples.len(),
            ratio: None,
            note: None,
        }
    }

    /// The same with a remark.
    #[must_use]
    pub fn note(self, note: Option<String>) -> Self {
        Self { note, ..self }
    }
}

impl Run {
    /// Reads `run.json`, also that of an earlier commit.
    ///
    /// # Errors
    /// If the text is not a run.
    pub fn parse(text: &str) -> serde_json::Result<Self> {
        let mut run: Self = serde_json::from_str(text)?;
        for figure in &mut run.figures {
            let name = match &mut figure.x {
                X::Name(name) => Some(name),
                X::Size(_) => None,
            };
            let labels = [&mut figure.variant, &mut figure.unit].into_iter();
            for label in labels.chain(name).chain(&mut figure.note) {
                if let Some(current) = variant::current(&figure.scenario, label) {
                    current.clone_into(label);
                }
            }
        }
        Ok(run.with_ratios())
    }

    /// The same, with each figure's ratio to the baseline of its chart.
    #[must_use]
    pub fn with_ratios(mut self) -> Self {
        let ratio = |figure: &Figure| {
            let chart = || {
                self.figures
                    .iter()
                    .filter(|it| it.scenario == figure.scenario)
            };
            let mut baselines = variant::baselines(&figure.scenario);
            let name = baselines.find(|name| chart().any(|it| it.variant == *name))?;
            let baseline = chart().find(|it| it.variant == name && it.x == figure.x)?;
            let ratio = figure.median? / baseline.median?;
            (figure.variant != name && ratio.is_finite()).then(|| rounded(ratio))
        };
        let ratios = Vec::from_iter(self.figures.iter().map(ratio));
        for (figure, ratio) in self.figures.iter_mut().zip(ratios) {
            figure.ratio = ratio;
        }
        self
    }

    /// All tables, for a terminal.
    #[must_use]
    pub fn text(&self) -> String {
        table::text(self)
    }

    /// One page with all charts and tables.
    ///
    /// # Errors
    /// If a chart cannot be drawn.
    pub fn html(&self) -> anyhow::Result<String> {
        markdown::html(self)
    }

    /// The documents that show this run, by their paths in the repository.
    ///
    /// # Errors
    /// If a chart cannot be drawn.
    pub fn documents(&self) -> anyhow::Result<BTreeMap<String, String>> {
        markdown::documents(self)
    }

    /// The scenarios that have figures or failures.
    fn scenarios(&self) -> impl Iterator<Item = &'static Scenario> {
        SCENARIOS.iter().filter(|scenario| {
            let has_failed = self.failures.iter().any(|it| it.section == scenario.name);
            has_failed || !table::tables(self, scenario).is_empty()
        })
    }

    fn warning(&self) -> Option<&'static str> {
        (self.machine.busy > MAX_BUSY)
            .then_some("The machine was busy with other work, so these figures are not reliable.")
    }

    /// The machine and the kind of run, as names and values.
    fn facts(&self) -> [(&'static str, String); 8] {
        let it = &self.machine;
        let minutes = number(f64::from(u32::try_from(self.seconds).unwrap_or(u32::MAX)) / 60.0);
        let kind = if self.quick { " with --quick" } else { "" };
        [
            ("Measured", format!("{}{kind}, {minutes} min", it.date)),
            ("Commit", it.commit.clone()),
            ("Processor", format!("{} × {}", it.processors, it.processor)),
            ("Memory", format!("{} GB", it.memory_gb)),
            ("System", format!("{}, Linux {}", it.system, it.kernel)),
            ("Open vSwitch", it.open_vswitch.clone()),
            ("OVN", it.ovn.clone()),
            ("CPU use before the run", format!("{} %", number(it.busy))),
        ]
    }
}

/// No measurement here is precise to more than four digits.
fn rounded(value: f64) -> f64 {
    format!("{value:.3e}").parse().unwrap_or(value)
}

/// A number with thousands separators and three digits; without decimals from 100 on.
fn number(value: f64) -> String {
    let digits = match value.abs() {
        100.0.. => 0,
        10.0.. => 1,
        1.0.. => 2,
        _ => 3,
    };
    let text = format!("{value:.digits$}");
    let (whole, rest) = text.split_once('.').unwrap_or((&text, ""));
    let mut grouped = String::new();
    for (place, digit) in whole.chars().enumerate() {
        if place > 0 && (whole.len() - place).is_multiple_of(3) && !grouped.ends_with('-') {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    match rest.trim_end_matches('0') {
        "" => grouped,
        rest => format!("{grouped}.{rest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_separators_and_three_digits() {
        let written = [0.0, 0.1234, 4.0, 12.34, 99.96, 4_097.4, 1_250_000.0].map(number);
        let wanted = ["0", "0.123", "4", "12.3", "100", "4,097", "1,250,000"];
        assert_eq!(written, wanted);
    }

    #[test]
    fn a_figure_has_the_median_and_the_range_of_its_rounds() {
        let figure = Figure::new("lookups", "legacy", 5_u16, "", vec![3.0, 1.0, 2.000_04]);
        assert_eq!(figure.median, Some(2.0));
        assert_eq!(figure.spread, Some([1.0, 3.0]));
        assert_eq!(figure.rounds, 3);
    }
}

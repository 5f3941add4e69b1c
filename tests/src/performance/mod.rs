//! Parses the results of `cargo xtask bench` and generates reports from them.
//!
//! [`Run`] defines the schema of `run.json`. The rest of the module consists of pure functions that
//! render a run as text.
//!
//! A [`Figure`] is one data point: the result for one *variant* (a setup being compared) at one x
//! value. Despite its name, its `scenario` field holds the name of a `Chart`.

mod chart;
mod figure;
mod markdown;
mod run;
mod scenarios;
mod table;
pub mod variant;

use std::collections::BTreeMap;

pub use figure::{Figure, X};
use figure::{format_number, round_significant};
pub use run::{DOCS_DIR, Failure, Machine, RUN_FILE, Run};
pub(crate) use scenarios::{Chart, Scenario};
pub use scenarios::{SCENARIOS, select};

/// The highest CPU usage, in percent, at which the machine is still considered idle.
const MAX_IDLE_CPU_PERCENT: f64 = 10.0;

impl Run {
    /// Parses `run.json`.
    ///
    /// # Errors
    /// If `text` is not valid JSON or does not match the schema.
    pub fn parse(text: &str) -> serde_json::Result<Self> {
        serde_json::from_str(text).map(Self::with_ratios)
    }

    /// Fills in each figure's ratio to the baseline of its chart.
    #[must_use]
    pub fn with_ratios(mut self) -> Self {
        let ratios: Vec<_> = self
            .figures
            .iter()
            .map(|figure| self.ratio_to_baseline(figure))
            .collect();
        for (figure, ratio) in self.figures.iter_mut().zip(ratios) {
            figure.ratio = ratio;
        }
        self
    }

    /// Divides a figure's median by the baseline's median at the same x value. Returns `None` for
    /// the baseline itself.
    fn ratio_to_baseline(&self, figure: &Figure) -> Option<f64> {
        let same_chart = || {
            self.figures
                .iter()
                .filter(|other| other.scenario == figure.scenario)
        };
        // The baseline is the first candidate that was measured for this chart.
        let baseline_name = variant::baselines(&figure.scenario)
            .find(|name| same_chart().any(|other| other.variant == *name))?;
        if figure.variant == baseline_name {
            return None;
        }
        let baseline =
            same_chart().find(|other| other.variant == baseline_name && other.x == figure.x)?;
        let ratio = figure.median? / baseline.median?;
        if ratio.is_finite() {
            Some(round_significant(ratio))
        } else {
            None
        }
    }

    /// Carries over results from `previous` for any scenario that this run did not attempt.
    pub fn carry_over(&mut self, previous: &Self) {
        for scenario in previous.scenarios() {
            if self.scenarios().any(|own| own.name == scenario.name) {
                continue;
            }
            for table in table::tables(previous, scenario) {
                self.figures.extend(table.figures.into_iter().cloned());
            }
            let failures = previous
                .failures
                .iter()
                .filter(|failure| failure.section == scenario.name);
            self.failures.extend(failures.cloned());
            // `earlier` maps each carried-over scenario to the machine that measured it.
            let machine = previous
                .earlier
                .get(scenario.name)
                .unwrap_or(&previous.machine);
            self.earlier
                .insert(scenario.name.to_owned(), machine.clone());
        }
    }

    /// Describes where a scenario's figures came from, if they were carried over from an earlier
    /// run.
    fn origin(&self, scenario: &Scenario) -> Option<String> {
        let machine = self.earlier.get(scenario.name)?;
        let Machine {
            date,
            processors,
            processor,
            ovn,
            ..
        } = machine;
        let revision = machine.revision();
        let mut text = format!("From another run: {revision}, {date}, {processors} × {processor}");
        // A run without a lab has no version of OVN.
        if ovn.starts_with(char::is_numeric) {
            text = format!("{text}, OVN {ovn}");
        }
        if machine.busy > MAX_IDLE_CPU_PERCENT {
            text += ". That machine was busy with other work";
        }
        Some(text + ".")
    }

    /// Renders all tables as plain text for the terminal.
    #[must_use]
    pub fn text(&self) -> String {
        table::text(self)
    }

    /// Renders all charts and tables as a single HTML page.
    ///
    /// # Errors
    /// If a chart cannot be drawn.
    pub fn html(&self) -> anyhow::Result<String> {
        markdown::html(self)
    }

    /// Renders the documentation files for this run, keyed by repository path.
    ///
    /// # Errors
    /// If a chart cannot be drawn.
    pub fn documents(&self) -> anyhow::Result<BTreeMap<String, String>> {
        markdown::documents(self)
    }

    /// Returns the scenarios with at least one figure or failure.
    fn scenarios(&self) -> impl Iterator<Item = &'static Scenario> {
        SCENARIOS.iter().filter(|scenario| {
            let has_failed = self
                .failures
                .iter()
                .any(|failure| failure.section == scenario.name);
            has_failed || !table::tables(self, scenario).is_empty()
        })
    }

    fn warning(&self) -> Option<&'static str> {
        if self.machine.busy > MAX_IDLE_CPU_PERCENT {
            Some("The machine was busy with other work, so these figures are not reliable.")
        } else {
            None
        }
    }

    /// Returns `(label, value)` pairs describing the machine and the run.
    fn metadata(&self) -> [(&'static str, String); 9] {
        let machine = &self.machine;
        let seconds = u32::try_from(self.seconds).unwrap_or(u32::MAX);
        let minutes = format_number(f64::from(seconds) / 60.0);
        let quick_suffix = if self.quick { " with --quick" } else { "" };
        [
            (
                "Measured",
                format!("{}{quick_suffix}, {minutes} min", machine.date),
            ),
            ("Commit", machine.commit.clone()),
            (
                "Processor",
                format!("{} × {}", machine.processors, machine.processor),
            ),
            ("Memory", format!("{} GB", machine.memory_gb)),
            (
                "System",
                format!("{}, Linux {}", machine.system, machine.kernel),
            ),
            ("Open vSwitch", machine.open_vswitch.clone()),
            ("OVN", machine.ovn.clone()),
            ("OVN-Kubernetes' flows", machine.ovnkube.clone()),
            (
                "CPU use before the run",
                format!("{} %", format_number(machine.busy)),
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let actual = [0.0, 0.1234, 4.0, 12.34, 99.96, 4_097.4, 1_250_000.0].map(format_number);
        let expected = ["0", "0.123", "4", "12.3", "100", "4,097", "1,250,000"];
        assert_eq!(actual, expected);
    }

    #[test]
    fn figure_computes_median_and_range() {
        let figure = Figure::new(
            "lookups",
            variant::NO_AGENT,
            5_u16,
            "",
            vec![3.0, 1.0, 2.000_04],
        );
        assert_eq!(figure.median, Some(2.0));
        assert_eq!(figure.spread, Some([1.0, 3.0]));
        assert_eq!((figure.rounds, figure.samples), (1, 3));
    }
}

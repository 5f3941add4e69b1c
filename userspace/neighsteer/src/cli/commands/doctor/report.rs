//! The output of `doctor`: one line for each check.

use std::{fmt::Display, io};

pub(super) use neighsteer_contract::doctor::Verdict;
use serde::Serialize;

use crate::cli::output::print::Output;

type Check = neighsteer_contract::doctor::Check<String>;

/// The results of all checks of `doctor`, in the order in which they ran.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(transparent)]
pub(super) struct Report {
    pub(super) checks: Vec<Check>,
}

impl Report {
    pub(super) fn ok(&mut self, check: impl Display, found: impl Display) {
        self.add(check, Verdict::Ok, found, None);
    }

    pub(super) fn warn(&mut self, check: impl Display, found: impl Display, advice: impl Display) {
        self.add(check, Verdict::Warning, found, Some(advice.to_string()));
    }

    pub(super) fn error(&mut self, check: impl Display, found: impl Display, advice: impl Display) {
        self.add(check, Verdict::Error, found, Some(advice.to_string()));
    }

    /// Reports an unreachable daemon as an error. If `found` contains "Permission denied", the advice is to run as root
    /// instead.
    pub(super) fn unreached(&mut self, check: impl Display, found: &str, advice: &str) {
        let advice = if found.contains("Permission denied") {
            "run this as root, or as a user with access"
        } else {
            advice
        };
        self.error(check, found, advice);
    }

    fn add(
        &mut self,
        check: impl Display,
        verdict: Verdict,
        found: impl Display,
        advice: Option<String>,
    ) {
        self.checks.push(Check {
            check: check.to_string(),
            verdict,
            found: found.to_string(),
            advice,
        });
    }

    /// Whether `found` contains the text of an earlier warning or error.
    pub(super) fn lists(&self, found: &str) -> bool {
        let mut faults = self
            .checks
            .iter()
            .filter(|fault| fault.verdict != Verdict::Ok);
        faults.any(|fault| found.contains(&fault.found))
    }

    pub(super) fn has_errors(&self) -> bool {
        self.checks
            .iter()
            .any(|check| check.verdict == Verdict::Error)
    }

    pub(super) fn print(&self, output: &mut Output<'_>) -> io::Result<()> {
        output.report(self, |output| {
            for check in &self.checks {
                writeln!(output, "{:<8}{check}", check.verdict)?;
            }
            Ok(())
        })
    }
}

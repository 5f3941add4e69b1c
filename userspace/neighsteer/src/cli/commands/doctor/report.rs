//! What was found, one line each.

use std::{
    fmt::{self, Display},
    io,
};

use serde::Serialize;

use crate::cli::output::Output;

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verdict {
    /// As it should be.
    Ok,
    /// The agent works with restrictions.
    Warning,
    /// The agent does not work.
    Error,
}

impl Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Error => "error",
        })
    }
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Check {
    pub(super) check: String,
    pub(super) verdict: Verdict,
    pub(super) found: String,
    /// What to do; `None` if all is well.
    pub(super) advice: Option<String>,
}

/// All checks, in their order.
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

    /// An error of something that is not there, or that this user has no access to.
    pub(super) fn unreached(&mut self, check: impl Display, found: &str, advice: &str) {
        let advice = match found.contains("Permission denied") {
            true => "run this as root, or as a user with access",
            false => advice,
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

    /// Whether an earlier warning or error says the same as `found`, or as a part of it.
    pub(super) fn lists(&self, found: &str) -> bool {
        let mut faults = self.checks.iter().filter(|it| it.verdict != Verdict::Ok);
        faults.any(|it| found.contains(&it.found))
    }

    pub(super) fn has_warning(&self, check: &str) -> bool {
        let mut checks = self.checks.iter();
        checks.any(|it| it.check == check && it.verdict == Verdict::Warning)
    }

    pub(super) fn has_errors(&self) -> bool {
        self.checks.iter().any(|it| it.verdict == Verdict::Error)
    }

    pub(super) fn print(&self, output: &mut Output<'_>) -> io::Result<()> {
        output.report(self, |output| {
            for it in &self.checks {
                let advice = it.advice.iter().map(|advice| format!("; to do: {advice}"));
                let advice: String = advice.collect();
                let (verdict, check, found) = (it.verdict, &it.check, &it.found);
                writeln!(output, "{verdict:<8}{check}: {found}{advice}")?;
            }
            Ok(())
        })
    }
}

//! Collects the results of the `doctor` checks and prints one line for each.
//!
//! A result has the name of the `check`, a description of what it `found` and, for a warning or an
//! error, `advice` on what to do.

use std::{error::Error, fmt::Display, io, iter::successors};

use neighsteer_contract::doctor::Verdict;
use serde::Serialize;

use crate::{agent::errors::format_error_chain, cli::output::print::Output};

type Check = neighsteer_contract::doctor::Check<String>;

/// The check results, in execution order.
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

    /// Reports an unreachable daemon as an error. For permission errors, `advice` is replaced with
    /// a suggestion to run as root.
    pub(super) fn unreachable(
        &mut self,
        check: impl Display,
        error: &(dyn Error + 'static),
        advice: &str,
    ) {
        let lacks_permission = successors(Some(error), |&error| error.source())
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|cause| cause.kind() == io::ErrorKind::PermissionDenied);
        let advice = if lacks_permission {
            "run this as root, or as a user with access"
        } else {
            advice
        };
        self.error(check, format_error_chain(error), advice);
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

    pub(super) fn has_flow_errors(&self) -> bool {
        self.checks
            .iter()
            .any(|result| result.verdict == Verdict::Error && result.check.starts_with("flows on "))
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

#[cfg(test)]
mod tests {
    use neighsteer_openflow::unixctl::UnixCtlError;

    use super::*;

    #[test]
    fn root_is_suggested_only_for_permission_errors() {
        let advice = |socket: &str, kind: io::ErrorKind| {
            let socket = socket.into();
            let source = kind.into();
            let error = UnixCtlError::Connection { socket, source };
            let mut report = Report::default();
            report.unreachable("ovs-vswitchd", &error, "start it");
            report.checks.remove(0).advice.unwrap()
        };
        assert_eq!(
            advice("a.ctl", io::ErrorKind::PermissionDenied),
            "run this as root, or as a user with access"
        );
        assert_eq!(
            advice("Permission denied", io::ErrorKind::ConnectionRefused),
            "start it"
        );
    }
}

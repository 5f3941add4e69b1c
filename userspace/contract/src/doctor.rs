//! JSON output of `neighsteer doctor`, which verifies the agent's prerequisites and prints one
//! [`Check`] for each.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::text::Text;

/// The result of checking one prerequisite.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Check<T = Text> {
    /// What was checked, such as `ovn-northd`.
    pub check: T,
    pub verdict: Verdict,
    /// Human-readable description of the result.
    pub found: T,
    /// Suggested fix, or `None` if nothing is wrong.
    pub advice: Option<T>,
}

impl<T: fmt::Display> fmt::Display for Check<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The check is still called `gates` in JSON for backwards compatibility.
        let check = self.check.to_string();
        let check = if check == "gates" { "steering" } else { &check };
        write!(f, "{check}: {}", self.found)?;
        if let Some(advice) = &self.advice {
            write!(f, "; to do: {advice}")?;
        }
        Ok(())
    }
}

/// Severity of a check result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Ok,
    /// The agent can run, but with reduced functionality.
    Warning,
    /// The agent cannot work. Unrecognised verdicts from newer agents also map to this variant.
    #[serde(other)]
    Error,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Error => "error",
        })
    }
}

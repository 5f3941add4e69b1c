//! `neighsteer doctor`: a list of [`Check`].

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Text;

/// The result of checking one thing that the agent needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Check<T = Text> {
    /// What was checked, such as `ovn-northd`.
    pub check: T,
    pub verdict: Verdict,
    /// What the check found, as a sentence.
    pub found: T,
    /// What to do; `None` if all is well.
    pub advice: Option<T>,
}

impl<T: fmt::Display> fmt::Display for Check<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // JSON keeps the released name.
        let check = self.check.to_string();
        let check = if check == "gates" { "steering" } else { &check };
        write!(f, "{check}: {}", self.found)?;
        if let Some(advice) = &self.advice {
            write!(f, "; to do: {advice}")?;
        }
        Ok(())
    }
}

/// What a check's result means for the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Ok,
    /// The agent works with restrictions.
    Warning,
    /// The agent does not work. A verdict that only a newer agent knows is read as an error too.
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

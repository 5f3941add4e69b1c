//! Result types for the individual checks that `neighsteer why` runs.

use std::fmt;

use neighsteer_contract::why::{Outcome, Step};
use serde::Serialize;

/// The result of checking one part of the round trip between a pod and a neighbour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The part of the path that was checked.
    pub part: Part,
    /// The result of the check.
    pub outcome: Outcome,
    /// A human-readable description of the result.
    pub found: String,
    /// What to do, if the check did not pass.
    pub advice: Option<String>,
}

impl From<&Check> for Step<String> {
    fn from(check: &Check) -> Self {
        Self {
            part: check.part.to_string(),
            outcome: Some(check.outcome),
            is_right: match check.outcome {
                Outcome::Note | Outcome::Ok => Some(true),
                Outcome::Unknown => None,
                Outcome::Wrong => Some(false),
            },
            found: check.found.clone(),
            advice: check.advice.clone(),
        }
    }
}

/// A part of the path from a pod to a neighbour and back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// The route to the destination and its next hop.
    Route,
    /// Which hosts reply for the neighbour's address.
    Wire,
    /// The router's MAC binding for the neighbour.
    Binding,
    /// The bridge's FDB entry for the neighbour's MAC.
    Forwarding,
    /// The router's egress flows.
    Flows,
    /// The return path to the routers.
    Answer,
    /// An open incident that affects the network.
    Incident,
    /// What the probe has changed in rows and FDB entries, and whom it has not asked.
    Probe,
}

impl fmt::Display for Part {
    /// Uses the same name as the JSON output.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Part {
    /// Creates a passing check.
    #[must_use]
    pub fn ok(self, description: String) -> Check {
        self.check(Outcome::Ok, description, None)
    }

    /// Creates an informational note.
    #[must_use]
    pub fn note(self, description: String) -> Check {
        self.check(Outcome::Note, description, None)
    }

    /// Creates an inconclusive check.
    #[must_use]
    pub fn unknown(self, description: String, advice: impl Into<String>) -> Check {
        self.check(Outcome::Unknown, description, Some(advice.into()))
    }

    /// Creates a failed check.
    #[must_use]
    pub fn failed(self, description: String, advice: impl Into<String>) -> Check {
        self.check(Outcome::Wrong, description, Some(advice.into()))
    }

    fn check(self, outcome: Outcome, description: String, advice: Option<String>) -> Check {
        Check {
            part: self,
            outcome,
            found: description,
            advice,
        }
    }
}

/// Returns the worst outcome in `checks`, ignoring notes. Defaults to `Ok`.
#[must_use]
pub fn verdict(checks: &[Check]) -> Outcome {
    let outcomes = checks.iter().map(|check| check.outcome);
    outcomes.fold(Outcome::Ok, Outcome::max)
}

pub(super) fn comma_separated(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(", ")
}

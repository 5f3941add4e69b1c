//! The result of one check of `why`.

use std::fmt;

use serde::Serialize;

/// The result of one check that `neighsteer why` makes on the path from a pod to a neighbour and back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The part of the path that was checked.
    pub part: Part,
    /// The result of the check.
    pub outcome: Outcome,
    /// The outcome as the first release printed it: false for `Wrong`, `None` for `Unknown`, otherwise true.
    is_right: Option<bool>,
    /// A sentence that says what was found.
    pub found: String,
    /// What to do, if the check did not pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// The result of a check, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// A remark that is no check.
    Note,
    /// The check passed.
    Ok,
    /// The check could not be made.
    Unknown,
    /// The check failed.
    Wrong,
}

/// A part of the path from a pod to a neighbour and back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// Whether and by which neighbour the router reaches the address.
    Route,
    /// Which hosts reply for the neighbour's address.
    Wire,
    /// The MAC that the router has for the neighbour.
    Binding,
    /// The bridge's FDB entry for the neighbour's MAC.
    Forwarding,
    /// The flows that take the router's packets out.
    Flows,
    /// The path of a reply to the routers.
    Answer,
    /// An open incident that affects the network.
    Incident,
    /// The rows and FDB entries that the probe has changed.
    Probe,
}

impl fmt::Display for Part {
    /// Writes the name that JSON has for the part.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Part {
    /// A check of this part that passed.
    #[must_use]
    pub fn ok(self, found: String) -> Check {
        self.check(Outcome::Ok, found, None)
    }

    /// A remark about this part.
    #[must_use]
    pub fn note(self, found: String) -> Check {
        self.check(Outcome::Note, found, None)
    }

    /// A check of this part that could not be made.
    #[must_use]
    pub fn unknown(self, found: String, advice: impl Into<String>) -> Check {
        self.check(Outcome::Unknown, found, Some(advice.into()))
    }

    /// A check of this part that failed.
    #[must_use]
    pub fn wrong(self, found: String, advice: impl Into<String>) -> Check {
        self.check(Outcome::Wrong, found, Some(advice.into()))
    }

    fn check(self, outcome: Outcome, found: String, advice: Option<String>) -> Check {
        Check {
            part: self,
            outcome,
            is_right: match outcome {
                Outcome::Note | Outcome::Ok => Some(true),
                Outcome::Unknown => None,
                Outcome::Wrong => Some(false),
            },
            found,
            advice,
        }
    }
}

/// The worst outcome of the checks; `Ok` if there are none, or only notes.
#[must_use]
pub fn verdict(checks: &[Check]) -> Outcome {
    let outcomes = checks.iter().map(|check| check.outcome);
    outcomes.fold(Outcome::Ok, Outcome::max)
}

pub(super) fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(", ")
}

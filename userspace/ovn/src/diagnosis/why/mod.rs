//! Why a network cannot reach an address: follows a pod's packet to its gateway router, to the wire and back.
//!
//! Pure: OVN's rows, Open vSwitch's traces and the replies to a probe go in; checks come out, up to the first that fails.

mod details;
mod forwarding;
pub(crate) mod legacy;
mod neighbor;
mod next_hops;
mod route;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::Serialize;

#[doc(hidden)]
pub use self::{details::Details, next_hops::explain_dead_next_hop};
pub use self::{
    neighbor::{Agent, Egress, Evidence, OnWire, ReplyPath, StaticBinding, Steering},
    route::{Route, check_route},
};
pub use crate::released::why::*;

/// One check on the path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Check {
    /// What was looked at.
    pub part: Part,
    /// How it came out.
    pub outcome: Outcome,
    /// The outcome as the first release printed it; `None` if it is unknown.
    is_right: Option<bool>,
    /// What was found.
    pub found: String,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// How a check came out, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// No check, but worth knowing.
    Note,
    /// It passed.
    Ok,
    /// It could not be made.
    Unknown,
    /// It failed.
    Wrong,
}

/// A part of the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// Whether and by which neighbor the router reaches the address.
    Route,
    /// Who replies for the neighbor.
    Wire,
    /// The MAC that the router has for it.
    Binding,
    /// The port by which the bridge sends to that MAC.
    Forwarding,
    /// The flows that take the router's packets out.
    Flows,
    /// The path of a reply to the routers.
    Answer,
    /// What else disturbs the network.
    Incident,
    /// What the probe has changed.
    Probe,
}

impl fmt::Display for Part {
    /// The same name as in JSON.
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
            is_right: (outcome != Outcome::Unknown).then_some(outcome != Outcome::Wrong),
            found,
            advice,
        }
    }
}

/// The worst outcome of some checks.
#[must_use]
pub fn verdict(checks: &[Check]) -> Outcome {
    let outcomes = checks.iter().map(|check| check.outcome);
    outcomes.fold(Outcome::Ok, Outcome::max)
}

fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<_> = items.into_iter().map(|it| it.to_string()).collect();
    items.join(", ")
}

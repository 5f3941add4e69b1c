//! The causes that were added after [`Cause`] was released: a new variant there would break a user's `match`.
//!
//! JSON, metrics and logs name them like the others. In [`Diagnosis::cause`](super::Diagnosis::cause) they are
//! [`Cause::Unknown`].

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::{Cause, Finding, finding::RUNBOOK};

/// A cause that [`Cause`] lacks.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum AddedCause {
    /// The uplink has no carrier.
    NoCarrier,
    /// OVN has taken out a route, because the BFD sessions to all its next hops are down.
    BfdDown,
    /// Gateway routers collect MAC bindings that no pod needs.
    BindingTableGrows,
}

/// Any cause that this version reports: a [`Cause`] or an [`AddedCause`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AnyCause {
    /// A cause that was added later. This variant comes first, because [`Cause`] deserializes from every name.
    Added(AddedCause),
    /// A released cause, or [`Cause::Unknown`] for a name that only a newer agent knows.
    Released(Cause),
}

impl AnyCause {
    /// All causes that this version reports.
    pub fn all() -> impl Iterator<Item = Self> {
        let released = Cause::value_variants().iter().copied().map(Self::Released);
        released.chain(
            AddedCause::value_variants()
                .iter()
                .copied()
                .map(Self::Added),
        )
    }

    /// The URL of the cause's section in the troubleshooting page.
    #[must_use]
    pub fn runbook(self) -> String {
        format!("{RUNBOOK}#{self}")
    }

    pub(super) const fn of(released: Cause, added: Option<AddedCause>) -> Self {
        match (released, added) {
            (Cause::Unknown, Some(added)) => Self::Added(added),
            _ => Self::Released(released),
        }
    }

    /// Splits the cause into the two fields that released structs store it in.
    pub(super) const fn split(self) -> (Cause, Option<AddedCause>) {
        match self {
            Self::Added(added) => (Cause::Unknown, Some(added)),
            Self::Released(released) => (released, None),
        }
    }
}

impl Default for AnyCause {
    fn default() -> Self {
        Self::Released(Cause::Unknown)
    }
}

impl From<Cause> for AnyCause {
    fn from(cause: Cause) -> Self {
        Self::Released(cause)
    }
}

impl From<AddedCause> for AnyCause {
    fn from(cause: AddedCause) -> Self {
        Self::Added(cause)
    }
}

impl fmt::Display for AnyCause {
    /// Writes the name that JSON has for the cause.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Finding {
    /// The finding's cause, including the causes that [`Cause`] lacks.
    #[doc(hidden)]
    #[must_use]
    pub fn cause(&self) -> AnyCause {
        let added = self.figures.as_ref().and_then(|figures| figures.cause);
        AnyCause::of(self.diagnosis.cause, added)
    }

    /// Sets the finding's cause.
    pub(crate) fn caused_by(mut self, cause: impl Into<AnyCause>) -> Self {
        let (released, added) = cause.into().split();
        self.diagnosis.cause = released;
        self.figures.get_or_insert_default().cause = added;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::time::{Millis, Now},
        diagnosis::incidents::{Diagnosis, Incident, Incidents},
    };

    #[test]
    fn an_incident_of_each_cause_keeps_its_name_through_json() {
        let now = Now {
            at: Millis(0),
            wall_ms: 0,
        };
        let finding = |cause| Finding::from(Diagnosis::default()).caused_by(cause);
        let mut incidents = Incidents::default();
        let begun = incidents.update(AnyCause::all().map(finding), now);
        assert_eq!(begun.len(), AnyCause::all().count());
        for (incident, cause) in begun.iter().zip(AnyCause::all()) {
            let json = serde_json::to_value(incident).unwrap();
            assert_eq!(json["cause"], cause.to_string());
            assert!(incident.runbook.ends_with(&format!("#{cause}")));
            assert_eq!(incidents.opened_of(cause), 1);
            assert_eq!(Incident::deserialize(json).unwrap(), *incident);
        }
    }
}

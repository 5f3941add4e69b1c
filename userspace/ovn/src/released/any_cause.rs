//! Incident cause types that 0.2.0 exported for use by the other neighsteer crates. They are kept
//! for API compatibility and delegate to the current ("live") types.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::incidents::{Cause, Finding, Incident, Incidents};
use crate::diagnosis::incidents as live;

/// The causes that 0.2.0 added.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum AddedCause {
    NoCarrier,
    BfdDown,
    BindingTableGrows,
}

/// Any cause that existed in 0.2.0.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AnyCause {
    /// A cause that was new in 0.2.0.
    Added(AddedCause),
    /// A cause that 0.1.0 already had.
    Released(Cause),
}

impl AnyCause {
    pub fn all() -> impl Iterator<Item = Self> {
        let added = AddedCause::value_variants().iter().copied().map(Self::from);
        Cause::value_variants()
            .iter()
            .copied()
            .map(Self::from)
            .chain(added)
    }

    #[must_use]
    pub fn runbook(self) -> String {
        self.to_live().runbook()
    }

    fn to_live(self) -> live::Cause {
        match self {
            Self::Added(AddedCause::NoCarrier) => live::Cause::NoCarrier,
            Self::Added(AddedCause::BfdDown) => live::Cause::BfdDown,
            Self::Added(AddedCause::BindingTableGrows) => live::Cause::BindingTableGrows,
            Self::Released(cause) => cause.into(),
        }
    }

    fn from_live(cause: live::Cause) -> Self {
        Self::all()
            .find(|candidate| candidate.to_live() == cause)
            .unwrap_or_default()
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
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Finding {
    #[doc(hidden)]
    pub fn cause(&self) -> AnyCause {
        AnyCause::from_live(live::Finding::from(self.clone()).cause())
    }
}

impl Incident {
    #[doc(hidden)]
    pub fn cause(&self) -> AnyCause {
        AnyCause::from_live(live::Incident::from(self.clone()).cause())
    }
}

impl Incidents {
    /// The number of incidents opened with this cause.
    #[doc(hidden)]
    pub fn opened_of(&self, cause: AnyCause) -> u64 {
        self.live.opened(cause.to_live())
    }
}

//! A finding: one fault at one moment, in words and in numbers.

use std::{fmt::Display, net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Affected, Cause};
use crate::ids::Mac;

/// Maximum length of the lists of addresses and MACs in [`Figures`].
pub(super) const MAX_LISTED: usize = 1_000;

/// The description of one fault, for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    /// The cause of the fault.
    pub cause: Cause,
    /// The affected bridge; `None` if the fault concerns the whole node.
    pub bridge: Option<Arc<str>>,
    /// The affected address, router or table. Cause, bridge and subject together identify an incident.
    pub subject: Affected,
    /// A sentence that says what is wrong.
    pub what: String,
    /// A sentence that says how pods are affected.
    pub effect: String,
    /// A sentence that says how to repair the fault.
    pub advice: String,
}

/// The numbers and names of a [`Diagnosis`], for programs. Fields that do not apply to the cause are left out of JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Figures {
    /// How many there are of what [`unit`](Self::unit) names.
    pub count: u64,
    /// What is counted, such as `requests` or `entries`.
    pub unit: String,
    /// The time in which `count` was reached, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The value to compare `count` with: a table's size, a threshold, a meter's packets a second, or the number of
    /// routers (for `old-mac`, of those with a row).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The MACs involved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub macs: Vec<Mac>,
    /// The networks that are known to be involved, by their names in Kubernetes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// Whether the subject is a next hop of the gateway routers.
    pub is_next_hop: bool,
    /// The first 1,000 addresses of an incident that is about many.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Whether the incident rests on earlier frames alone, so that a new probe is better evidence.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_past: bool,
}

impl Figures {
    /// The figures of a table that has `entries` of at most `max`.
    pub(super) fn of_table(entries: u64, max: u64) -> Self {
        Self {
            limit: Some(max),
            ..Self::of(entries, "entries")
        }
    }

    pub(super) fn of(count: impl TryInto<u64>, unit: &str) -> Self {
        Self {
            count: count.try_into().unwrap_or(u64::MAX),
            unit: unit.to_owned(),
            ..Self::default()
        }
    }
}

/// A diagnosis with its figures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The description for people.
    pub diagnosis: Diagnosis,
    /// The numbers for programs; `None` if there is nothing to count.
    pub figures: Option<Figures>,
}

impl Finding {
    /// The finding's cause.
    #[must_use]
    pub const fn cause(&self) -> Cause {
        self.diagnosis.cause
    }

    /// Whether the finding says that gateway routers have an old MAC for one neighbour or for many.
    #[doc(hidden)]
    #[must_use]
    pub fn has_stale_routers(&self) -> bool {
        self.cause() == Cause::OldMac
            && self.figures.as_ref().is_some_and(|figures| {
                !figures.networks.is_empty() || !figures.addresses.is_empty()
            })
    }
}

impl From<Diagnosis> for Finding {
    fn from(diagnosis: Diagnosis) -> Self {
        Self {
            diagnosis,
            figures: None,
        }
    }
}

impl Diagnosis {
    pub(super) const fn with(self, figures: Figures) -> Finding {
        Finding {
            diagnosis: self,
            figures: Some(figures),
        }
    }
}

/// A number with its noun, which takes an `s` in the plural.
pub(super) fn counted(count: impl Display, noun: &str) -> String {
    match count.to_string() {
        one if one == "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

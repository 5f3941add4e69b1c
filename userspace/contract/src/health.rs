//! A node's health, with which `status`, `top`, the page and the plugin begin.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Text, TruncatedList};

/// Ends the summary if only incidents make a node not OK, and `status --wait` succeeds.
pub const WAIT_IGNORES_INCIDENTS: &str = "; --wait does not count its open incidents";

/// The field `health` of the agent's status. It prints as one statement.
#[derive(Debug, Serialize, Deserialize)]
pub struct Health<T = Text> {
    pub level: Level,
    /// Which agent this is, and what it does.
    pub summary: T,
    /// What is wrong, the worst first.
    pub items: TruncatedList<Item<T>>,
}

impl<T: fmt::Display> fmt::Display for Health<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.level, self.summary)
    }
}

/// The first word of the statement, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Level {
    Ok,
    Warning,
    #[serde(rename = "NOT OK", other)]
    NotOk,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// One problem, incident or warning.
#[derive(Debug, Serialize, Deserialize)]
pub struct Item<T = Text> {
    pub kind: Kind,
    pub text: T,
    /// Further lines, such as the effect and what to do.
    pub details: Vec<T>,
}

impl<T: fmt::Display> fmt::Display for Item<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.kind {
            Kind::CriticalIncident | Kind::Incident => "incident",
            Kind::Problem => "problem",
            Kind::Limited => "limited",
            Kind::Warning => "warning",
        };
        write!(f, "{label}: {}", self.text)
    }
}

/// The kinds of [`Item`], the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// An incident whose alert is critical.
    CriticalIncident,
    /// A fault of the agent itself.
    Problem,
    Incident,
    /// A router that has a scan limit.
    Limited,
    #[serde(other)]
    Warning,
}

impl Kind {
    /// The level of a node whose worst item has this kind.
    #[must_use]
    pub const fn level(self) -> Level {
        match self {
            Self::CriticalIncident | Self::Problem | Self::Incident => Level::NotOk,
            Self::Limited | Self::Warning => Level::Warning,
        }
    }
}

//! The agent's judgement of its node, which `status`, `doctor`, `top`, the page and the plugin show.

use std::{fmt, ops::Deref};

use serde::{Deserialize, Serialize};

use crate::{lists::TruncatedList, text::Text};

/// Ends the summary if only incidents make a node not OK, and `status --wait` succeeds.
pub const WAIT_IGNORES_INCIDENTS: &str = "; --wait does not count its open incidents";

/// Begins the detail of an [`Item`] that says what to do.
pub const TO_DO: &str = "to do: ";

/// The field `health` of the agent's status. It prints as one statement: the level and the headline.
#[derive(Debug, Serialize, Deserialize)]
pub struct Health<T = Text> {
    pub level: Level,
    /// Which agent this is, and what it does.
    pub summary: T,
    /// What is wrong, the worst first.
    pub items: TruncatedList<Item<T>>,
}

impl<T> Health<T> {
    /// Sorts the items, and takes the level from the worst one.
    pub fn new(summary: T, mut items: Vec<Item<T>>) -> Self {
        items.sort_by_key(|item| item.kind);
        Self {
            level: items.first().map_or(Level::Ok, |worst| worst.kind.level()),
            summary,
            items: TruncatedList::untruncated(items),
        }
    }

    /// The worst item, or the summary if nothing is wrong.
    pub fn headline(&self) -> &T {
        let worst = self.items.kept.first();
        worst.map_or(&self.summary, |worst| &worst.text)
    }
}

impl<T: fmt::Display> fmt::Display for Health<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.level, self.headline())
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

impl<T: Deref<Target = str>> Item<T> {
    /// What to do, if the item says so.
    pub fn advice(&self) -> Option<&str> {
        self.details
            .iter()
            .find_map(|line| line.strip_prefix(TO_DO))
    }

    /// The description and the cause of an incident, whose text ends with the cause in parentheses.
    pub fn incident(&self) -> Option<(&str, &str)> {
        let parts = self.text.strip_suffix(')')?.rsplit_once(" (");
        parts.filter(|_| self.kind.is_incident())
    }

    /// Whether `found`, the result of one of `doctor`'s own checks, describes the same fault.
    pub fn is_same_as(&self, found: &str) -> bool {
        let what = self.incident().map_or(&*self.text, |(what, _)| what);
        what.contains(found) || found.contains(what)
    }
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
    #[must_use]
    pub const fn is_incident(self) -> bool {
        matches!(self, Self::CriticalIncident | Self::Incident)
    }

    /// The level of a node whose worst item has this kind.
    #[must_use]
    pub const fn level(self) -> Level {
        match self {
            Self::CriticalIncident | Self::Problem | Self::Incident => Level::NotOk,
            Self::Limited | Self::Warning => Level::Warning,
        }
    }
}

/// The field `settings` of the agent's status: whether the agent runs with the settings that its
/// file has now. Agents up to 0.7.0 do not send it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Settings<T = Text> {
    pub state: SettingsState,
    /// Why the file's settings do not apply. `None` if they do, or if `reload_error` says why.
    pub reason: Option<T>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SettingsState {
    Applied,
    /// The agent has got SIGHUP, and checks the settings.
    Reloading,
    /// The agent has refused to reload the file as it is now.
    Refused,
    /// The file has an error, and the agent has not tried to reload it.
    Invalid,
    /// The file has other settings, and the agent has not tried to reload it.
    #[serde(other)]
    Changed,
}

/// Describes the field `reload_error` of the agent's status.
#[must_use]
pub fn reload_refused(error: &str) -> String {
    format!("the last reload was refused, so the earlier settings apply: {error}")
}

/// Describes an entry of the field `listen_errors` of the agent's status.
#[must_use]
pub fn cannot_listen(address: &str, error: &str) -> String {
    format!("the agent cannot listen on {address}: {error}")
}

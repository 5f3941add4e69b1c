//! Incidents: each finding from its start to its end.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Cause, Diagnosis, Figures, Finding};
use crate::time::{Millis, Now};

/// How many incidents are followed at a time.
const MAX_OPEN: usize = 200;
/// How many of each cause are remembered when they are over.
const MAX_OVER: usize = 20;
/// An incident is over when nothing was found of it for so long.
const QUIET_MS: u64 = 10_000;

/// A finding over time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// As it was found last.
    #[serde(flatten)]
    pub issue: Diagnosis,
    /// Its numbers and names, for programs.
    pub figures: Option<Figures>,
    /// When it was found first, ms since the epoch.
    pub since_ms: i64,
    /// When its names or numbers last changed, ms since the epoch; `None` if they are as at first.
    pub changed_ms: Option<i64>,
    /// When it was found last, ms since the epoch.
    pub last_ms: i64,
    /// Whether it is over.
    pub is_over: bool,
    /// The URL of the page that explains its cause.
    pub runbook: String,
    #[serde(skip)]
    seen: Millis,
}

/// Cause, bridge and subject.
type Key = (Cause, Option<Arc<str>>, String);

/// The incidents that are open, and the last ones that are over.
#[derive(Clone, Debug, Default)]
pub struct Incidents {
    open: BTreeMap<Key, Incident>,
    over: VecDeque<Incident>,
    /// By cause, since the start.
    opened: BTreeMap<Cause, u64>,
    /// Findings that had no room at the last update.
    left_out: u64,
}

impl Incidents {
    /// Takes everything that is wrong at this moment. Returns the incidents that have begun or ended.
    pub fn update(
        &mut self,
        findings: impl IntoIterator<Item = Finding>,
        now: Now,
    ) -> Vec<Incident> {
        let mut changes = Vec::new();
        self.left_out = 0;
        for Finding {
            diagnosis: issue,
            figures,
        } in findings
        {
            let key = (issue.cause, issue.bridge.clone(), issue.subject.clone());
            if let Some(incident) = self.open.get_mut(&key) {
                if incident.issue != issue {
                    incident.changed_ms = Some(now.wall_ms);
                }
                (incident.issue, incident.last_ms, incident.seen) = (issue, now.wall_ms, now.at);
                incident.figures = figures;
            } else if self.open.len() < MAX_OPEN {
                *self.opened.entry(issue.cause).or_default() += 1;
                let incident = Incident {
                    runbook: issue.cause.runbook(),
                    issue,
                    figures,
                    since_ms: now.wall_ms,
                    changed_ms: None,
                    last_ms: now.wall_ms,
                    is_over: false,
                    seen: now.at,
                };
                changes.push(incident.clone());
                self.open.insert(key, incident);
            } else {
                self.left_out += 1;
            }
        }
        let is_over = |_: &Key, it: &mut Incident| now.at.since(it.seen) >= QUIET_MS;
        for (_, mut incident) in self.open.extract_if(.., is_over) {
            incident.is_over = true;
            changes.push(incident.clone());
            let over = self.over.iter().enumerate();
            let mut same = over.filter(|(_, it)| it.issue.cause == incident.issue.cause);
            if let Some((oldest, _)) = same.next()
                && same.count() + 1 >= MAX_OVER
            {
                self.over.remove(oldest);
            }
            self.over.push_back(incident);
        }
        changes
    }

    /// Those that are open, by cause.
    pub fn open(&self) -> impl Iterator<Item = &Incident> {
        self.open.values()
    }

    /// The last ones that are over, the latest first.
    pub fn over(&self) -> impl Iterator<Item = &Incident> {
        self.over.iter().rev()
    }

    /// How many were opened of a cause, since the start.
    #[must_use]
    pub fn opened(&self, cause: Cause) -> u64 {
        self.opened.get(&cause).copied().unwrap_or_default()
    }

    /// How many findings had no room at the last update.
    #[must_use]
    pub const fn left_out(&self) -> u64 {
        self.left_out
    }
}

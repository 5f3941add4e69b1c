//! Turns point-in-time findings into incidents. An incident opens when a finding first appears, and
//! closes once it has been absent for a while.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use neighsteer_ovn::base::time::{Millis, Now};
use serde::{Deserialize, Serialize};

use super::{Affected, Cause, Diagnosis, Figures, Finding, silent_host};

/// Maximum number of open incidents.
const MAX_OPEN: usize = 200;
/// Maximum number of closed incidents retained per cause.
const MAX_CLOSED: usize = 20;
/// An incident closes after this many ms without a finding.
const QUIET_MS: u64 = 10_000;

/// A fault, tracked from when it is first detected until it clears.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// The latest description of the fault.
    #[serde(flatten)]
    pub issue: Diagnosis,
    /// Machine-readable details about the fault.
    pub figures: Option<Figures>,
    /// When the fault was first detected, in ms since the epoch.
    pub since_ms: i64,
    /// When the description last changed, in ms since the epoch; `None` if it never has.
    pub changed_ms: Option<i64>,
    /// When the fault was last detected, in ms since the epoch.
    pub last_ms: i64,
    /// Whether the incident has ended.
    pub is_over: bool,
    /// The URL of the page that explains the cause.
    pub runbook: String,
    /// When the fault was last detected, on the monotonic clock.
    #[serde(skip)]
    pub(crate) seen: Millis,
}

impl Incident {
    /// The incident's cause.
    #[must_use]
    pub const fn cause(&self) -> Cause {
        self.issue.cause
    }
}

/// Identifies an incident by cause, bridge and subject.
type IncidentKey = (Cause, Option<Arc<str>>, Affected);

/// All open incidents, plus the most recently closed ones.
#[derive(Clone, Debug, Default)]
pub struct Incidents {
    open: BTreeMap<IncidentKey, Incident>,
    closed: VecDeque<Incident>,
    /// The number of incidents opened since the agent started, by cause.
    opened: BTreeMap<Cause, u64>,
    /// The number of findings that exceeded [`MAX_OPEN`] at the last update.
    dropped_findings: u64,
}

impl Incidents {
    /// Applies the full set of current findings and returns the incidents that opened or closed. An
    /// incident closes once its finding has been absent for 10 s (3 s for `silent-host`). It stays
    /// open while `is_unchecked` returns true for it, meaning that its check could not run.
    pub fn update_partly(
        &mut self,
        findings: impl IntoIterator<Item = Finding>,
        is_unchecked: impl Fn(&Incident) -> bool,
        now: Now,
    ) -> Vec<Incident> {
        let mut changes = Vec::new();
        self.dropped_findings = 0;
        for finding in findings {
            let cause = finding.cause();
            let diagnosis = finding.diagnosis;
            let figures = finding.figures;
            let key = (cause, diagnosis.bridge.clone(), diagnosis.subject.clone());
            if let Some(incident) = self.open.get_mut(&key) {
                if incident.issue != diagnosis {
                    incident.changed_ms = Some(now.wall_ms);
                }
                incident.issue = diagnosis;
                incident.last_ms = now.wall_ms;
                incident.seen = now.at;
                incident.figures = figures;
            } else if self.open.len() < MAX_OPEN {
                *self.opened.entry(cause).or_default() += 1;
                let incident = Incident {
                    runbook: cause.runbook(),
                    issue: diagnosis,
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
                self.dropped_findings += 1;
            }
        }

        let is_over = |_: &IncidentKey, incident: &mut Incident| {
            let quiet_ms = match incident.issue.cause {
                Cause::SilentHost => silent_host::QUIET_MS,
                _ => QUIET_MS,
            };
            now.at.since(incident.seen) >= quiet_ms && !is_unchecked(incident)
        };
        for (_, mut incident) in self.open.extract_if(.., is_over) {
            incident.is_over = true;
            changes.push(incident.clone());

            // Make room by dropping the oldest closed incident with the same cause.
            let has_same_cause = |other: &Incident| other.cause() == incident.cause();
            let same_cause = self.closed.iter().filter(|other| has_same_cause(other));
            let is_full = same_cause.count() >= MAX_CLOSED;
            if is_full && let Some(oldest) = self.closed.iter().position(has_same_cause) {
                self.closed.remove(oldest);
            }
            self.closed.push_back(incident);
        }
        changes
    }

    /// The open incidents, sorted by cause.
    pub fn open(&self) -> impl Iterator<Item = &Incident> {
        self.open.values()
    }

    /// The last 20 closed incidents per cause, newest first.
    pub fn closed(&self) -> impl Iterator<Item = &Incident> {
        self.closed.iter().rev()
    }

    /// The number of incidents opened with this cause since the agent started.
    #[must_use]
    pub fn opened(&self, cause: Cause) -> u64 {
        self.opened.get(&cause).copied().unwrap_or_default()
    }

    /// The number of findings dropped in the last update because too many incidents were open.
    #[must_use]
    pub const fn dropped_findings(&self) -> u64 {
        self.dropped_findings
    }
}

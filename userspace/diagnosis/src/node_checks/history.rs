//! Tracks node faults over time. Faults that outlast a grace period become incidents, and findings
//! that are merely symptoms of a fault are suppressed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_ovn::base::time::{Millis, Now};

use super::{Daemon, Fault, Urgency, fault::Certainty};
use crate::incidents::{Cause, Finding, Incidents, Scope};

/// How long a fault must persist before it is reported. This covers a daemon restart as well as
/// ovnkube-node's 15 s sync interval.
pub(super) const GRACE_MS: u64 = 15_500;
/// Extended grace period, used while ovnkube-node is starting or networks are backlogged. Backlogs
/// arise because ovnkube-node and ovn-controller add and delete networks at different rates.
const BACKLOG_GRACE_MS: u64 = 300_000;
/// How long packet loss is still attributed to a fault after it clears. `silent-host` counts
/// attempts over a 15 s window.
const AFTERMATH_MS: u64 = 16_000;
/// Incidents opened more than this long before a fault was detected are considered unrelated to it.
const UNRELATED_INCIDENT_AGE_MS: i64 = 10_000;

/// Symptoms expected when routers cannot learn MACs.
const NOT_LEARNING: [Cause; 3] = [Cause::AnswerLost, Cause::OldMac, Cause::RateLimit];
/// Additional symptoms expected when a bridge stops forwarding.
const NOT_FORWARDING: [Cause; 4] = [
    Cause::NoAnswer,
    Cause::SilentHost,
    Cause::Scan,
    Cause::NotLearnt,
];

/// Identifies a recurring check. Each run replaces the previous result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// A daemon's control socket.
    Daemon(Daemon),
    /// The flows and traces of all bridges.
    Flows,
    /// The ports and MAC bindings in the databases.
    Rows,
}

#[derive(Clone, Debug)]
struct TrackedFault {
    fault: Fault,
    /// When each network or neighbour was first affected. These are timed separately because, while
    /// networks are being created, some are always waiting for flows.
    affected_since: BTreeMap<String, Millis>,
    /// When the fault was first detected.
    since: Millis,
    /// Start time of the latest check that detected the fault.
    last_checked: Millis,
    /// When a network last recovered after failing several checks.
    last_progress: Option<Millis>,
    /// Whether the fault is reported, because it is certain or has outlasted its grace period.
    is_confirmed: bool,
    repaired_at: Option<Millis>,
}

impl TrackedFault {
    const fn is_active(&self) -> bool {
        self.repaired_at.is_none()
    }

    /// Returns when the network backlog last made progress, taking the latest `fault` into account.
    /// Progress is ignored once an incident has opened.
    fn latest_progress_at(&self, fault: &Fault, now: Millis) -> Option<Millis> {
        let is_per_network = !fault.networks.is_empty() && fault.neighbours.is_empty();
        if self.is_confirmed || !is_per_network {
            return None;
        }
        let waiting: BTreeSet<_> = fault.networks.iter().collect();
        // Progress means that a network which failed at least two checks is no longer affected.
        let has_progressed = self
            .affected_since
            .iter()
            .any(|(name, since)| *since < self.last_checked && !waiting.contains(name));
        if has_progressed {
            Some(now)
        } else {
            self.last_progress
        }
    }

    /// Returns `true` if `finding` is an expected symptom of this fault.
    fn explains(&self, finding: &Finding) -> bool {
        let fault = &self.fault;
        let diagnosis = &finding.diagnosis;
        let is_on_other_bridge = fault.bridge.is_some()
            && diagnosis.bridge.is_some()
            && fault.bridge != diagnosis.bridge;
        if is_on_other_bridge
            || fault.is(Cause::LookupLimit)
            || diagnosis.subject.is(Scope::ThisNode)
        {
            return false;
        }
        // If the fault is limited to some networks, its only symptom is lost replies.
        if !fault.networks.is_empty() {
            return self.is_confirmed && diagnosis.cause == Cause::AnswerLost;
        }
        let stops_forwarding = fault.bridge.is_some() || fault.subject == Daemon::Switch.name();
        NOT_LEARNING.contains(&diagnosis.cause)
            || diagnosis.cause == Cause::BfdDown
            || (stops_forwarding && NOT_FORWARDING.contains(&diagnosis.cause))
    }
}

/// Identifies a fault across runs of the same check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FaultKey {
    check: Check,
    cause: Cause,
    bridge: Option<Arc<str>>,
    subject: String,
}

/// Active and recently cleared faults on this node.
#[derive(Clone, Debug, Default)]
pub struct FaultHistory {
    entries: BTreeMap<FaultKey, TrackedFault>,
}

impl FaultHistory {
    /// Stores the result of a check, which may have succeeded only in part. Confirmed faults
    /// are retained if `is_unchecked` returns `true` for them.
    pub fn update_partly(
        &mut self,
        check: &Check,
        faults: impl IntoIterator<Item = Fault>,
        is_unchecked: impl Fn(&Fault) -> bool,
        [began, ended]: [Millis; 2],
    ) {
        let mut previous: BTreeMap<_, _> = self
            .entries
            .extract_if(.., |key, _| key.check == *check)
            .collect();
        for fault in faults {
            let key = FaultKey {
                check: check.clone(),
                cause: fault.cause,
                bridge: fault.bridge.clone(),
                subject: fault.subject.clone(),
            };
            let old = previous.remove(&key).filter(|old| old.is_active());
            let affected = if !fault.neighbours.is_empty() {
                fault.neighbours.clone()
            } else if !fault.networks.is_empty() {
                fault.networks.clone()
            } else {
                // The fault lists nothing to time separately, so use one placeholder name.
                vec![String::new()]
            };

            let first_affected_at = |name: &String| old.as_ref()?.affected_since.get(name).copied();
            let last_progress = old
                .as_ref()
                .and_then(|old| old.latest_progress_at(&fault, ended));
            let is_backlog_moving = last_progress.is_some_and(|at| ended.since(at) < GRACE_MS);
            let grace = if is_backlog_moving || fault.certainty == Certainty::ExpectedAtStartup {
                BACKLOG_GRACE_MS
            } else {
                GRACE_MS
            };
            let has_outlasted_grace = affected
                .iter()
                .filter_map(first_affected_at)
                .any(|since| ended.since(since) >= grace);

            let entry = TrackedFault {
                is_confirmed: has_outlasted_grace || fault.certainty == Certainty::Certain,
                affected_since: affected
                    .iter()
                    .map(|name| (name.clone(), first_affected_at(name).unwrap_or(began)))
                    .collect(),
                since: old.as_ref().map_or(began, |old| old.since),
                last_checked: began,
                last_progress,
                repaired_at: None,
                fault,
            };
            self.entries.insert(key, entry);
        }

        // What remains in `previous` was not found again by this check.
        for (key, mut entry) in previous {
            if entry.is_confirmed && entry.is_active() && is_unchecked(&entry.fault) {
                self.entries.insert(key, entry);
                continue;
            }
            // Keep a cleared fault for as long as it lasted, up to `AFTERMATH_MS`.
            let repaired_at = *entry.repaired_at.get_or_insert(ended);
            let retention_ms = repaired_at.since(entry.since).min(AFTERMATH_MS);
            if ended.since(repaired_at) < retention_ms {
                self.entries.insert(key, entry);
            }
        }
    }

    /// Returns how urgently `check` should be rerun, based on the faults it has found.
    #[must_use]
    pub fn urgency(&self, check: &Check) -> Urgency {
        let entries = self.entries.iter().filter(|(key, _)| key.check == *check);
        let urgencies = entries.map(|(_, entry)| {
            if entry.fault.is(Cause::LookupLimit) {
                // This fault can only clear when ports or flows change, so wait for the timer.
                Urgency::Timer
            } else if (entry.is_confirmed || entry.fault.certainty == Certainty::ExpectedAtStartup)
                && entry.is_active()
            {
                // A known fault may last a long time, so recheck it only as the read budget allows.
                Urgency::Fault
            } else {
                // The fault is new or has just cleared. It is suppressing symptoms, so recheck it
                // without delay.
                Urgency::Evidence
            }
        });
        urgencies.max().unwrap_or_default()
    }

    /// Returns faults that are attributed to ovnkube-node starting up and are still within their
    /// grace period.
    pub fn startup_faults(&self) -> impl Iterator<Item = &Fault> {
        self.entries
            .values()
            .filter(|entry| !entry.is_confirmed && entry.is_active())
            .map(|entry| &entry.fault)
            .filter(|fault| fault.certainty == Certainty::ExpectedAtStartup)
    }

    /// Adds confirmed faults to `findings` and removes their symptoms.
    ///
    /// Symptoms are suppressed even during a fault's grace period, unless their incident predates
    /// the fault.
    pub fn explain(&self, findings: &mut Vec<Finding>, incidents: &Incidents, now: Now) {
        for entry in self.entries.values() {
            let predates_fault = |finding: &Finding| {
                let diagnosis = &finding.diagnosis;
                incidents.open().any(|open| {
                    open.since_ms < now.wall_ms_of(entry.since) - UNRELATED_INCIDENT_AGE_MS
                        && (open.cause(), &open.issue.bridge, &open.issue.subject)
                            == (finding.cause(), &diagnosis.bridge, &diagnosis.subject)
                })
            };
            findings.retain(|finding| !entry.explains(finding) || predates_fault(finding));
        }

        let confirmed = self
            .entries
            .values()
            .filter(|entry| entry.is_confirmed && entry.is_active());
        // The number of open incidents is capped, so put faults first.
        findings.splice(..0, confirmed.map(|entry| entry.fault.clone().into()));
    }
}

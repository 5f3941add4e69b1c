//! Decides when a fault of the node becomes an incident, and which other findings it explains.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Daemon, Fault, Urgency, fault::Nature};
use crate::{
    base::time::{Millis, Now},
    diagnosis::incidents::{Cause, Finding, Incidents, Scope},
};

/// How long a fault must last, in ms: longer than a daemon's restart, and than the 15 s between ovnkube-node's syncs.
pub(super) const GRACE_MS: u64 = 15_500;
/// The grace period while ovnkube-node starts, and for a network in a backlog. ovnkube-node and ovn-controller add and delete networks at different rates.
const BACKLOG_GRACE_MS: u64 = 300_000;
/// For how long a repaired fault still explains lost packets, in ms. `silent-host` counts attempts for 15 s.
const AFTERMATH_MS: u64 = 16_000;
/// An incident that opened this long before a fault was first found is not its effect, in ms.
const EARLIER_MS: i64 = 10_000;

/// The effects of routers that cannot learn.
const NOT_LEARNING: [Cause; 3] = [Cause::AnswerLost, Cause::OldMac, Cause::RateLimit];
/// The further effects of a bridge that does not forward.
const NOT_FORWARDING: [Cause; 4] = [
    Cause::NoAnswer,
    Cause::SilentHost,
    Cause::Scan,
    Cause::NotLearnt,
];

/// A check whose result replaces its last one.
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
struct Entry {
    fault: Fault,
    /// Since when each network or neighbour has been affected. While networks are created, some always lack their flows.
    parts: BTreeMap<String, Millis>,
    since: Millis,
    /// When the last check that found the fault began.
    checked: Millis,
    /// The last check at which a network had recovered that several checks had found.
    progressed: Option<Millis>,
    is_confirmed: bool,
    repaired: Option<Millis>,
}

impl Entry {
    /// The last progress of a backlog of networks, given the fault as of `now`. Progress ends no incident.
    fn progress(&self, fault: &Fault, now: Millis) -> Option<Millis> {
        if self.is_confirmed || fault.networks.is_empty() || !fault.neighbours.is_empty() {
            return None;
        }
        let waiting: BTreeSet<_> = fault.networks.iter().collect();
        let mut parts = self.parts.iter();
        let has_progressed =
            parts.any(|(part, since)| *since < self.checked && !waiting.contains(part));
        if has_progressed {
            Some(now)
        } else {
            self.progressed
        }
    }

    fn explains(&self, finding: &Finding) -> bool {
        let fault = &self.fault;
        let other = &finding.diagnosis;
        let is_on_other_bridge =
            fault.bridge.is_some() && other.bridge.is_some() && fault.bridge != other.bridge;
        if is_on_other_bridge || fault.is(Cause::LookupLimit) || other.subject.is(Scope::ThisNode) {
            return false;
        }
        if !fault.networks.is_empty() {
            return self.is_confirmed && other.cause == Cause::AnswerLost;
        }
        NOT_LEARNING.contains(&other.cause)
            || finding.cause() == Cause::BfdDown
            || (fault.bridge.is_some() || fault.subject == Daemon::Switch.name())
                && NOT_FORWARDING.contains(&other.cause)
    }
}

type Key = (Check, Cause, Option<Arc<str>>, String);

/// The current faults of the node, and those that were just repaired.
#[derive(Clone, Debug, Default)]
pub struct FaultHistory(BTreeMap<Key, Entry>);

impl FaultHistory {
    /// Stores the result of a check that ran from `began` to `ended`.
    pub fn update(
        &mut self,
        check: &Check,
        faults: impl IntoIterator<Item = Fault>,
        began: Millis,
        ended: Millis,
    ) {
        self.update_partly(check, faults, |_| false, [began, ended]);
    }

    /// Like [`update`](Self::update) for a check that has failed in part. A lasting fault stays if it `is_unchecked`.
    pub fn update_partly(
        &mut self,
        check: &Check,
        faults: impl IntoIterator<Item = Fault>,
        is_unchecked: impl Fn(&Fault) -> bool,
        [began, ended]: [Millis; 2],
    ) {
        let mut previous: BTreeMap<_, _> =
            self.0.extract_if(.., |key, _| key.0 == *check).collect();
        for fault in faults {
            let key = (
                check.clone(),
                fault.cause,
                fault.bridge.clone(),
                fault.subject.clone(),
            );
            let old = previous.remove(&key).filter(|old| old.repaired.is_none());
            let parts = if !fault.neighbours.is_empty() {
                fault.neighbours.clone()
            } else if !fault.networks.is_empty() {
                fault.networks.clone()
            } else {
                vec![String::new()]
            };

            let since = |part: &String| old.as_ref()?.parts.get(part).copied();
            let progressed = old.as_ref().and_then(|old| old.progress(&fault, ended));
            let grace = match progressed {
                Some(at) if ended.since(at) < GRACE_MS => BACKLOG_GRACE_MS,
                _ if fault.nature == Nature::Startup => BACKLOG_GRACE_MS,
                _ => GRACE_MS,
            };
            let has_lasted = parts
                .iter()
                .filter_map(since)
                .any(|since| ended.since(since) >= grace);

            let entry = Entry {
                is_confirmed: has_lasted || fault.nature == Nature::Certain,
                parts: parts
                    .iter()
                    .map(|part| (part.clone(), since(part).unwrap_or(began)))
                    .collect(),
                since: old.as_ref().map_or(began, |old| old.since),
                checked: began,
                progressed,
                repaired: None,
                fault,
            };
            self.0.insert(key, entry);
        }

        for (key, mut entry) in previous {
            if entry.is_confirmed && entry.repaired.is_none() && is_unchecked(&entry.fault) {
                self.0.insert(key, entry);
                continue;
            }
            let repaired = *entry.repaired.get_or_insert(ended);
            if ended.since(repaired) < repaired.since(entry.since).min(AFTERMATH_MS) {
                self.0.insert(key, entry);
            }
        }
    }

    /// How soon the faults of a check need its next result.
    #[must_use]
    pub fn urgency(&self, check: &Check) -> Urgency {
        let entries = self.0.iter().filter(|(key, _)| key.0 == *check);
        let urgencies = entries.map(|(_, entry)| {
            if entry.fault.is(Cause::LookupLimit) {
                // Only a change of ports or flows ends this fault.
                Urgency::Timer
            } else if (entry.is_confirmed || entry.fault.nature == Nature::Startup)
                && entry.repaired.is_none()
            {
                Urgency::Fault
            } else {
                Urgency::Evidence
            }
        });
        urgencies.max().unwrap_or_default()
    }

    /// The faults that are no incident yet, because they belong to a start of ovnkube-node.
    pub fn of_startup(&self) -> impl Iterator<Item = &Fault> {
        let current = self
            .0
            .values()
            .filter(|entry| !entry.is_confirmed && entry.repaired.is_none());
        current
            .map(|entry| &entry.fault)
            .filter(|fault| fault.nature == Nature::Startup)
    }

    /// Removes the findings that a fault explains, even one that may still be a restart, and adds the faults that have
    /// lasted. A finding stays if its incident is older than the fault.
    pub fn explain(&self, findings: &mut Vec<Finding>, incidents: &Incidents, now: Now) {
        for entry in self.0.values() {
            let is_older = |finding: &Finding| {
                let new = &finding.diagnosis;
                incidents.open().any(|open| {
                    open.since_ms < now.wall_ms_of(entry.since) - EARLIER_MS
                        && (open.cause(), &open.issue.bridge, &open.issue.subject)
                            == (finding.cause(), &new.bridge, &new.subject)
                })
            };
            findings.retain(|finding| !entry.explains(finding) || is_older(finding));
        }

        let lasting = self
            .0
            .values()
            .filter(|entry| entry.is_confirmed && entry.repaired.is_none());
        // The faults go first, because the number of open incidents is limited.
        findings.splice(..0, lasting.map(|entry| entry.fault.clone().into()));
    }
}

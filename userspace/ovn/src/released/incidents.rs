//! Compatibility wrappers that preserve the 0.1.0 incident API. Causes added since then map to
//! [`Cause::Unknown`], but keep their real name when an incident is serialised to JSON.
#![expect(
    missing_docs,
    reason = "see the current types in `diagnosis::incidents`"
)]

use std::{fmt, sync::Arc};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

// The aliases are the names that earlier releases used.
pub use self::Diagnosis as Issue;
pub use super::any_cause::{AddedCause, AnyCause};
pub use crate::diagnosis::incidents::{
    FdbKey as Station, FdbSnapshot as Look, NeighborTable as Book, SenderCounts as Claimed,
    VlanAddress as Place, *,
};
use crate::{
    base::time::{Millis, Now},
    diagnosis::incidents as current,
    mirroring::statics::Failover,
    model::gateway::Gateway,
};

/// Defines the 0.1.0 `Cause` enum, and its conversions to and from the current one.
macro_rules! causes {
    ($($name:ident)*) => {
        /// The cause of an incident.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize, ValueEnum)]
        #[serde(rename_all = "kebab-case")]
        pub enum Cause {
            $($name,)*
            #[default]
            #[serde(other)]
            #[value(skip)]
            Unknown,
        }

        impl From<current::Cause> for Cause {
            fn from(cause: current::Cause) -> Self {
                match cause { $(current::Cause::$name => Self::$name,)* _ => Self::Unknown }
            }
        }

        impl From<Cause> for current::Cause {
            fn from(cause: Cause) -> Self {
                match cause { $(Cause::$name => Self::$name,)* Cause::Unknown => Self::Unknown }
            }
        }
    };
}

causes! {
    NodeAddressTaken AddressDisputed OldMac NoAnswer AnswerLost Scan Flood LookupLimit MacMoves
    NotLearnt ForwardingTableFull RateLimit MirrorFull KernelTableFull SilentHost
}

impl Cause {
    /// The URL of the cause's section in the troubleshooting page.
    #[must_use]
    pub fn runbook(self) -> String {
        current::Cause::from(self).runbook()
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A human-readable description of one fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    pub cause: Cause,
    pub bridge: Option<Arc<str>>,
    pub subject: String,
    pub what: String,
    pub effect: String,
    pub advice: String,
}

/// A diagnosis and the measurements that support it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub diagnosis: Diagnosis,
    pub figures: Option<Figures>,
}

/// A fault, tracked from first detection until it is resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "current::Incident", into = "current::Incident")]
pub struct Incident {
    pub issue: Diagnosis,
    pub figures: Option<Figures>,
    pub since_ms: i64,
    pub changed_ms: Option<i64>,
    pub last_ms: i64,
    pub is_over: bool,
    pub runbook: String,
    /// The real cause, if [`Cause`] cannot represent it.
    newer_cause: Option<current::Cause>,
    seen: Millis,
}

impl From<current::Diagnosis> for Diagnosis {
    fn from(value: current::Diagnosis) -> Self {
        Self {
            cause: value.cause.into(),
            subject: value.subject.into(),
            bridge: value.bridge,
            what: value.what,
            effect: value.effect,
            advice: value.advice,
        }
    }
}

impl From<Diagnosis> for current::Diagnosis {
    fn from(value: Diagnosis) -> Self {
        Self {
            cause: value.cause.into(),
            subject: value.subject.into(),
            bridge: value.bridge,
            what: value.what,
            effect: value.effect,
            advice: value.advice,
        }
    }
}

impl From<Diagnosis> for Finding {
    fn from(value: Diagnosis) -> Self {
        Self {
            diagnosis: value,
            figures: None,
        }
    }
}

impl From<current::Finding> for Finding {
    fn from(value: current::Finding) -> Self {
        Self {
            diagnosis: value.diagnosis.into(),
            figures: value.figures,
        }
    }
}

impl From<Finding> for current::Finding {
    fn from(value: Finding) -> Self {
        Self {
            diagnosis: value
                .diagnosis
                .into_current(infer_newer_cause(value.figures.as_ref())),
            figures: value.figures,
        }
    }
}

impl From<current::Incident> for Incident {
    fn from(value: current::Incident) -> Self {
        Self {
            newer_cause: as_newer_cause(value.cause()),
            issue: value.issue.into(),
            figures: value.figures,
            since_ms: value.since_ms,
            changed_ms: value.changed_ms,
            last_ms: value.last_ms,
            is_over: value.is_over,
            runbook: value.runbook,
            seen: value.seen,
        }
    }
}

impl From<Incident> for current::Incident {
    fn from(value: Incident) -> Self {
        Self {
            issue: value.issue.into_current(value.newer_cause),
            figures: value.figures,
            since_ms: value.since_ms,
            changed_ms: value.changed_ms,
            last_ms: value.last_ms,
            is_over: value.is_over,
            runbook: value.runbook,
            seen: value.seen,
        }
    }
}

/// Returns `cause` if it was added after 0.1.0, so that [`Cause`] cannot represent it.
fn as_newer_cause(cause: current::Cause) -> Option<current::Cause> {
    let round_tripped = current::Cause::from(Cause::from(cause));
    if round_tripped == cause {
        None
    } else {
        Some(cause)
    }
}

/// Uses a finding's figures to recover a cause that [`Cause`] cannot represent.
fn infer_newer_cause(figures: Option<&Figures>) -> Option<current::Cause> {
    // `bfd-down` is the only post-0.1.0 cause that `Inspection::findings` returns, and the only one
    // measured in routes.
    if figures?.unit == "routes" {
        Some(current::Cause::BfdDown)
    } else {
        None
    }
}

impl Diagnosis {
    /// Converts to the current type, replacing `Cause::Unknown` with `newer_cause` if there is one.
    fn into_current(self, newer_cause: Option<current::Cause>) -> current::Diagnosis {
        let cause = match newer_cause {
            Some(newer_cause) if self.cause == Cause::Unknown => newer_cause,
            _ => self.cause.into(),
        };
        current::Diagnosis {
            cause,
            ..self.into()
        }
    }
}

impl From<Failover> for Diagnosis {
    fn from(failover: Failover) -> Self {
        current::Diagnosis::from(failover).into()
    }
}

fn convert_all<T: Into<U>, U>(values: impl IntoIterator<Item = T>) -> Vec<U> {
    values.into_iter().map(Into::into).collect()
}

/// Builds an `Inspection` with defaults for the inputs that `Evidence` lacks, and passes it to
/// `query`.
fn inspect<T>(evidence: Evidence<'_>, now: Now, query: impl FnOnce(&Inspection<'_>) -> T) -> T {
    query(&Inspection {
        evidence,
        gateway: &Gateway::for_group(evidence.group),
        bindings: evidence.mirror.map(Into::into),
        requests: None,
        attempts: &[],
        own: &OwnAddresses::default(),
        mode: match evidence.mirror {
            Some(_) => AgentMode::Steering {
                limits_scans: false,
            },
            None => AgentMode::Observing,
        },
        // Assume that the agent has not stalled.
        stalled: Millis(0),
        now,
    })
}

/// Returns all current faults on a bridge.
#[deprecated = "use `Inspection::findings`"]
#[must_use]
pub fn examine(evidence: Evidence<'_>, now: Now) -> Vec<Issue> {
    let findings = inspect(evidence, now, |inspection| inspection.findings());
    findings
        .into_iter()
        .map(|finding| finding.diagnosis)
        .collect()
}

/// Lists a bridge's neighbours by VLAN and address.
#[deprecated = "use `Inspection::list`"]
#[must_use]
pub fn list(evidence: Evidence<'_>, now: Now) -> Vec<ListedNeighbour> {
    inspect(evidence, now, |inspection| inspection.list())
}

impl Inspection<'_> {
    /// Returns all current faults on the bridge.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        convert_all(self.diagnose())
    }
}

impl MeterHistory {
    /// A finding for each meter with harmful drops since the last call.
    pub fn findings(&mut self, mode: AgentMode, busiest: Option<&NeighborTable>) -> Vec<Finding> {
        convert_all(self.take_findings(mode, busiest))
    }
}

/// Tracks open and recently resolved incidents.
#[derive(Clone, Debug, Default)]
pub struct Incidents {
    pub(super) live: current::Incidents,
    open: Vec<Incident>,
    closed: Vec<Incident>,
}

impl Incidents {
    /// Updates the incidents from the full set of current findings. Returns any that were opened or
    /// resolved.
    pub fn update(
        &mut self,
        findings: impl IntoIterator<Item = Finding>,
        now: Now,
    ) -> Vec<Incident> {
        let changes = self.live.update(findings.into_iter().map(Into::into), now);
        self.open = convert_all(self.live.open().cloned());
        self.closed = convert_all(self.live.closed().cloned());
        convert_all(changes)
    }

    pub fn open(&self) -> impl Iterator<Item = &Incident> {
        self.open.iter()
    }

    /// The recently resolved incidents.
    pub fn over(&self) -> impl Iterator<Item = &Incident> {
        self.closed.iter()
    }

    /// The number of incidents opened with this cause.
    #[must_use]
    pub fn opened(&self, cause: Cause) -> u64 {
        self.live.opened(cause.into())
    }

    /// The number of findings dropped in the last update because too many incidents were open.
    #[must_use]
    pub const fn left_out(&self) -> u64 {
        self.live.dropped_findings()
    }

    /// Updates the incidents from `issues`, which must contain every current fault. Returns any
    /// that were opened or resolved.
    #[deprecated = "use `update`"]
    pub fn take(&mut self, issues: Vec<Issue>, now: Now) -> Vec<Incident> {
        self.update(issues.into_iter().map(Finding::from), now)
    }
}

impl KernelTable {
    /// A `kernel-table-full` finding, if the table is nearly full.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        let table = KernelTableUse {
            table: self.clone(),
            host: None,
            overflows: 0,
        };
        table.finding().map(Into::into)
    }

    /// An issue if this kernel neighbour table is nearly full.
    #[deprecated = "use `finding`"]
    #[must_use]
    pub fn issue(&self) -> Option<Issue> {
        Some(self.finding()?.diagnosis)
    }
}

impl MeterDrops {
    /// An issue for these drops, if the OVN meter limits ARP or NDP.
    #[deprecated = "use `MeterHistory`"]
    #[must_use]
    pub fn issue(&self) -> Option<Issue> {
        let mut history = MeterHistory::default();
        history.record_drops(std::slice::from_ref(self), &[].into(), Millis(0));
        let finding = history.findings(AgentMode::StandingDown, None).pop()?;
        Some(finding.diagnosis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_survives_json_round_trip() {
        for cause in current::Cause::all() {
            let incident = Incident::deserialize(serde_json::json!({ "cause": cause })).unwrap();
            let name = cause.to_string();
            assert_eq!(
                incident.issue.cause,
                Cause::from_str(&name, false).unwrap_or_default()
            );
            assert_eq!(serde_json::to_value(incident).unwrap()["cause"], name);
        }
    }
}

//! Tracks inputs that the agent is failing to read. Incidents that depend on them are kept open,
//! since we can't verify that the fault has cleared.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_ovn::base::time::Millis;

use super::history::GRACE_MS;
use crate::incidents::{Cause, Incident, Incidents};

/// How long an input must have been readable again before the absence of a finding can close an
/// incident.
const RECOVERY_MS: u64 = 10_000;

/// How long incidents stay open after a stall. This gives even the slowest check time to detect its
/// fault again, with a few samples to spare.
const STALL_RECOVERY_MS: u64 = 15_000;

/// A source of data about a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    /// The ports, flows and traces.
    Flows,
    /// The forwarding table.
    Fdb,
    /// ovn-controller's meters.
    Meters,
    /// The routers' `MAC_Binding` rows.
    Bindings,
    /// The eBPF counters on the uplink.
    Counters,
}

impl Input {
    const fn name(self) -> &'static str {
        match self {
            Self::Flows => "the flows and ports",
            Self::Fdb => "the FDB",
            Self::Meters => "OVN's meters",
            Self::Bindings => "the MAC bindings",
            Self::Counters => "the frames on the uplink",
        }
    }

    /// Returns the causes whose detection depends on this input.
    const fn causes(self) -> &'static [Cause] {
        match self {
            Self::Flows => &[
                Cause::StaleFlows,
                Cause::FramesDropped,
                Cause::NoFlood,
                Cause::LookupLimit,
            ],
            Self::Fdb => &[
                Cause::MacMoves,
                Cause::NotLearnt,
                Cause::ForwardingTableFull,
            ],
            Self::Meters => &[Cause::RateLimit],
            Self::Bindings => &[
                Cause::OldMac,
                Cause::StaticBinding,
                Cause::AnswerLost,
                Cause::NotMirrored,
                Cause::BindingTableGrows,
            ],
            Self::Counters => &[
                Cause::NodeAddressTaken,
                Cause::AddressDisputed,
                Cause::OldMac,
                Cause::NoAnswer,
                Cause::AnswerLost,
                Cause::SilentHost,
                Cause::Scan,
                Cause::Flood,
                Cause::NotLearnt,
            ],
        }
    }
}

#[derive(Clone, Debug)]
struct Outage {
    since: Millis,
    last_failure: Millis,
    error: String,
    recovered_at: Option<Millis>,
}

/// Per-bridge inputs that are unreadable or have only just recovered.
#[derive(Clone, Debug, Default)]
pub struct Unchecked {
    outages: BTreeMap<(Arc<str>, Input), Outage>,
}

impl Unchecked {
    /// Records the outcome of a read. `error` is `None` on success.
    pub fn note(&mut self, bridge: &Arc<str>, input: Input, error: Option<&str>, now: Millis) {
        let key = (Arc::clone(bridge), input);
        let outage = match (self.outages.remove(&key), error) {
            (previous, Some(error)) => Outage {
                since: previous
                    .filter(|previous| previous.recovered_at.is_none())
                    .map_or(now, |previous| previous.since),
                last_failure: now,
                error: error.to_owned(),
                recovered_at: None,
            },
            (Some(previous), None) => Outage {
                recovered_at: previous.recovered_at.or(Some(now)),
                ..previous
            },
            (None, None) => return,
        };
        self.outages.insert(key, outage);
    }

    /// Removes entries for deleted bridges and fully recovered inputs.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool, now: Millis) {
        self.outages.retain(|(bridge, _), outage| {
            exists(bridge)
                && outage
                    .recovered_at
                    .is_none_or(|at| now.since(at) < RECOVERY_MS)
        });
    }

    /// Returns `true` if `incident` must stay open because its input has been unreadable since the
    /// fault was last seen.
    #[must_use]
    pub fn keeps_open(&self, incident: &Incident) -> bool {
        self.outages
            .iter()
            .any(|(key, outage)| incident.seen < outage.since && depends_on(incident, key))
    }

    /// Returns `true` if `incident` must stay open because the agent or ovs-vswitchd recently
    /// stalled. Routers neither send nor learn during a stall, so the evidence has to be collected
    /// again.
    #[must_use]
    pub fn follows_stall(incident: &Incident, stalled_at: Millis, now: Millis) -> bool {
        let causes = [
            Cause::OldMac,
            Cause::StaticBinding,
            Cause::HostInterface,
            Cause::NoAnswer,
            Cause::AnswerLost,
            Cause::SilentHost,
            Cause::Scan,
            Cause::NotLearnt,
            Cause::BfdDown,
        ];
        causes.contains(&incident.cause()) && now.since(stalled_at) < STALL_RECOVERY_MS
    }

    /// Returns a message for each failing input that has outlasted the restart grace period or is
    /// needed by an open incident.
    pub fn messages<'a>(
        &'a self,
        incidents: &'a Incidents,
    ) -> impl Iterator<Item = (&'a Arc<str>, Input, String)> {
        let failing = self.outages.iter().filter(|(key, outage)| {
            let (_, input) = key;
            // Uplinks that never have an eBPF program attached are reported by `BlindSpot` instead.
            let has_outlasted_grace =
                outage.last_failure.since(outage.since) >= GRACE_MS && *input != Input::Counters;
            // An incident that was seen during the outage was detected without the counters, so it
            // does not need them.
            let is_needed = |open: &Incident| {
                depends_on(open, key) && (*input != Input::Counters || open.seen < outage.since)
            };
            outage.recovered_at.is_none()
                && (has_outlasted_grace || incidents.open().any(is_needed))
        });
        failing.map(|((bridge, input), outage)| {
            (
                bridge,
                *input,
                format!("not checked: {} ({})", input.name(), outage.error),
            )
        })
    }
}

fn depends_on(incident: &Incident, (bridge, input): &(Arc<str>, Input)) -> bool {
    input.causes().contains(&incident.cause())
        && incident
            .issue
            .bridge
            .as_ref()
            .is_none_or(|incident_bridge| incident_bridge == bridge)
}

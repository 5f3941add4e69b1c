//! The reads that fail. A fault that cannot be checked is not repaired, so its incident stays open.

use std::{collections::BTreeMap, sync::Arc};

use super::history::GRACE_MS;
use crate::{
    base::time::Millis,
    diagnosis::incidents::{Cause, Incident, Incidents},
};

/// How long an input must be readable again until a missing finding shows a repair, in ms.
const RECOVERY_MS: u64 = 10_000;

/// The recovery time after a stall, in ms: the longest time that a finding needs, and a few readings.
const STALL_RECOVERY_MS: u64 = 15_000;

/// What the agent reads about a bridge.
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
    /// The eBPF program's counts on the uplink.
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

    /// The causes that cannot be found without this input.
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
    last: Millis,
    error: String,
    recovered: Option<Millis>,
}

/// The inputs of each bridge that cannot be read, or have just recovered.
#[derive(Clone, Debug, Default)]
pub struct Unchecked(BTreeMap<(Arc<str>, Input), Outage>);

impl Unchecked {
    /// Notes the result of a read: its error, or `None` for a success.
    pub fn note(&mut self, bridge: &Arc<str>, input: Input, error: Option<&str>, now: Millis) {
        let key = (Arc::clone(bridge), input);
        let outage = match (self.0.remove(&key), error) {
            (former, Some(error)) => Outage {
                since: former
                    .filter(|former| former.recovered.is_none())
                    .map_or(now, |former| former.since),
                last: now,
                error: error.to_owned(),
                recovered: None,
            },
            (Some(former), None) => Outage {
                recovered: former.recovered.or(Some(now)),
                ..former
            },
            (None, None) => return,
        };
        self.0.insert(key, outage);
    }

    /// Forgets the bridges that are gone, and the inputs that have recovered.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool, now: Millis) {
        self.0.retain(|(bridge, _), outage| {
            exists(bridge)
                && outage
                    .recovered
                    .is_none_or(|at| now.since(at) < RECOVERY_MS)
        });
    }

    /// Whether an incident must stay open: its input has not been readable since the fault was last found.
    #[must_use]
    pub fn keeps_open(&self, incident: &Incident) -> bool {
        let mut outages = self.0.iter();
        outages.any(|(key, outage)| incident.seen < outage.since && needs(incident, key))
    }

    /// Whether an incident must stay open after a stall of the agent or of ovs-vswitchd. Routers send and learn nothing
    /// meanwhile, so the evidence for these causes starts again.
    #[must_use]
    pub fn follows_stall(incident: &Incident, stalled: Millis, now: Millis) -> bool {
        let causes = [
            Cause::OldMac,
            Cause::NoAnswer,
            Cause::AnswerLost,
            Cause::SilentHost,
            Cause::Scan,
            Cause::NotLearnt,
            Cause::BfdDown,
        ];
        causes.contains(&incident.cause()) && now.since(stalled) < STALL_RECOVERY_MS
    }

    /// A sentence for each read that fails for longer than a restart, or that an open incident needs.
    pub fn sentences<'a>(
        &'a self,
        incidents: &'a Incidents,
    ) -> impl Iterator<Item = (&'a Arc<str>, Input, String)> {
        let failing = self.0.iter().filter(|(key, outage)| {
            // `BlindSpot` describes an uplink that never has a program.
            let has_lasted =
                outage.last.since(outage.since) >= GRACE_MS && key.1 != Input::Counters;
            let is_needed = |open: &Incident| {
                needs(open, key) && (key.1 != Input::Counters || open.seen < outage.since)
            };
            outage.recovered.is_none() && (has_lasted || incidents.open().any(is_needed))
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

fn needs(incident: &Incident, (bridge, input): &(Arc<str>, Input)) -> bool {
    input.causes().contains(&incident.cause())
        && incident
            .issue
            .bridge
            .as_ref()
            .is_none_or(|own| own == bridge)
}

//! Tracks whether our flows survive the manager's periodic syncs on each bridge. The caller
//! supplies the current time.
//!
//! The manager, ovnkube-node, deletes the flows it does not recognise at each sync. *Lasting* flows
//! are written in a form that survives this.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use super::shared::Statuses;

/// How long a lost flow affects the verdict. This spans four ovnkube-node sync periods.
const WINDOW: Duration = Duration::from_secs(60);

/// Whether our flows on a bridge are surviving syncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Lasting {
    /// No flows were removed within [`WINDOW`].
    Yes,
    /// A flow was removed within [`WINDOW`].
    No,
    /// Lasting flows are disabled.
    Off,
    /// The flow monitor is not connected, so removals would go unnoticed.
    Unknown,
}

/// How many of our flows a bridge has lost, and when it last lost one.
#[derive(Clone, Copy, Debug)]
struct Loss {
    total: u64,
    last_at: Instant,
}

/// The bridges that have lost our flows.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    by_bridge: BTreeMap<Arc<str>, Loss>,
}

impl Losses {
    /// Copies each bridge's count of lost flows, and timestamps the counts that have changed.
    pub(crate) fn update(&mut self, statuses: &Statuses, now: Instant) {
        self.by_bridge = statuses
            .iter()
            .filter(|(_, status)| status.flows_lost > 0)
            .map(|(bridge, status)| {
                let total = status.flows_lost;
                let last_at = match self.by_bridge.get(bridge) {
                    Some(previous) if previous.total == total => previous.last_at,
                    _ => now,
                };
                (Arc::clone(bridge), Loss { total, last_at })
            })
            .collect();
    }

    /// Returns a verdict for each bridge with our flows on it. `enabled` indicates whether lasting
    /// flows are turned on.
    pub(crate) fn verdicts(
        &self,
        statuses: &Statuses,
        enabled: bool,
        now: Instant,
    ) -> BTreeMap<Arc<str>, Lasting> {
        statuses
            .iter()
            .filter(|(_, status)| status.flows > 0)
            .map(|(bridge, status)| {
                let loss = self.by_bridge.get(bridge);
                let verdict = if !enabled {
                    Lasting::Off
                } else if loss.is_some_and(|loss| now < loss.last_at + WINDOW) {
                    Lasting::No
                } else if status.watched {
                    Lasting::Yes
                } else {
                    Lasting::Unknown
                };
                (Arc::clone(bridge), verdict)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::steering::BridgeSteering;

    #[test]
    fn verdict_recovers_one_minute_after_last_loss() {
        let mut losses = Losses::default();
        let start = Instant::now();
        let total_lost_by_second = [(0, 0), (1, 23), (50, 46), (109, 46), (110, 46)];
        let verdicts = total_lost_by_second.map(|(second, flows_lost)| {
            let status = BridgeSteering {
                flows: 23,
                watched: true,
                flows_lost,
                ..BridgeSteering::default()
            };
            let statuses = Statuses::from([("br-ex".into(), status)]);
            let now = start + Duration::from_secs(second);
            losses.update(&statuses, now);
            let enabled = true;
            losses.verdicts(&statuses, enabled, now)["br-ex"] == Lasting::Yes
        });
        assert_eq!(verdicts, [true, false, false, false, true]);
    }
}

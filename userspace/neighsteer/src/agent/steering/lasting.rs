//! Judges whether our flows outlast the syncs of each bridge's manager. Pure: time is an argument.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use super::shared::Statuses;

/// For how long a lost flow counts: four of ovnkube-node's periodic syncs.
const WINDOW: Duration = Duration::from_secs(60);

/// Whether our flows on a bridge last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Lasting {
    /// None was removed within [`WINDOW`].
    Yes,
    No,
    /// The agent writes ordinary flows.
    Off,
    /// No flow monitor would report a removal.
    Unknown,
}

/// For each bridge that has lost flows of ours: how many, and when last.
#[derive(Debug, Default)]
pub(crate) struct Losses(BTreeMap<Arc<str>, (u64, Instant)>);

impl Losses {
    pub(crate) fn update(&mut self, statuses: &Statuses, now: Instant) {
        let losing = statuses.iter().filter(|(_, status)| status.flows_lost > 0);
        let losses = losing.map(|(bridge, status)| {
            let known = self.0.get(bridge).copied();
            let known = known.filter(|(lost, _)| *lost == status.flows_lost);
            (
                Arc::clone(bridge),
                known.unwrap_or((status.flows_lost, now)),
            )
        });
        self.0 = losses.collect();
    }

    /// The verdict for each bridge that has flows of ours. `is_on` says whether they are written as lasting flows.
    pub(crate) fn verdicts(
        &self,
        statuses: &Statuses,
        is_on: bool,
        now: Instant,
    ) -> BTreeMap<Arc<str>, Lasting> {
        let steered = statuses.iter().filter(|(_, status)| status.flows > 0);
        let verdicts = steered.map(|(bridge, status)| {
            let verdict = match self.0.get(bridge) {
                _ if !is_on => Lasting::Off,
                Some((_, at)) if now < *at + WINDOW => Lasting::No,
                _ if !status.watched => Lasting::Unknown,
                _ => Lasting::Yes,
            };
            (Arc::clone(bridge), verdict)
        });
        verdicts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::steering::BridgeSteering;

    #[test]
    fn flows_count_as_lasting_again_a_minute_after_the_last_loss() {
        let mut losses = Losses::default();
        let start = Instant::now();
        let history = [(0, 0), (1, 23), (50, 46), (109, 46), (110, 46)];
        let verdicts = history.map(|(second, flows_lost)| {
            let status = BridgeSteering {
                flows: 23,
                watched: true,
                flows_lost,
                ..BridgeSteering::default()
            };
            let statuses = Statuses::from([("br-ex".into(), status)]);
            let now = start + Duration::from_secs(second);
            losses.update(&statuses, now);
            losses.verdicts(&statuses, true, now)["br-ex"] == Lasting::Yes
        });
        assert_eq!(verdicts, [true, false, false, false, true]);
    }
}

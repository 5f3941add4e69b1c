//! Logs stale MAC repairs and turns them into rate-limited Kubernetes events.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use neighsteer_ovn::healing::Repair;
use neighsteer_sources::kubernetes::NodeEvent;

/// Rate limit for Kubernetes events, since every node in the cluster may be healing the same hosts.
const MAX_EVENTS_PER_MINUTE: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct RepairLog {
    /// Timestamps of the events posted in the last minute.
    event_times: VecDeque<Instant>,
}

impl RepairLog {
    /// Logs a repair. Returns `true` if the rate limit also allows a Kubernetes event.
    pub(crate) fn log(&mut self, bridge: &str, repair: &Repair) -> bool {
        tracing::info!(bridge, "repaired a stale MAC: {repair}");
        self.event_times
            .retain(|at| at.elapsed() < Duration::from_mins(1));
        let has_room = self.event_times.len() < MAX_EVENTS_PER_MINUTE;
        if has_room {
            self.event_times.push_back(Instant::now());
        }
        has_room
    }
}

/// Builds the Kubernetes event that reports `repair` on `node`.
pub(crate) fn node_event(repair: &Repair, node: &str) -> NodeEvent {
    NodeEvent {
        node: node.to_owned(),
        reason: "StaleMacHealed".to_owned(),
        message: repair.to_string(),
        is_warning: false,
    }
}

//! Repairs in the log and as Kubernetes events.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use neighsteer_ovn::healing::Repair;

use crate::sources::NodeEvent;

/// How many repairs become Kubernetes events in a minute. Every node of a cluster may heal the same hosts.
const MAX_EVENTS_PER_MINUTE: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct RepairLog {
    /// The times of the last minute's Kubernetes events.
    posted: VecDeque<Instant>,
}

impl RepairLog {
    /// Logs a repair. Returns whether to post its Kubernetes event.
    pub(crate) fn log(&mut self, bridge: &str, repair: &Repair) -> bool {
        tracing::info!(bridge, "repaired a stale MAC: {repair}");
        self.posted
            .retain(|at| at.elapsed() < Duration::from_mins(1));
        let has_room = self.posted.len() < MAX_EVENTS_PER_MINUTE;
        if has_room {
            self.posted.push_back(Instant::now());
        }
        has_room
    }
}

/// The Kubernetes event on the Node `node` for a repair.
pub(crate) fn node_event(repair: &Repair, node: &str) -> NodeEvent {
    NodeEvent {
        node: node.to_owned(),
        reason: "StaleMacHealed".to_owned(),
        message: repair.to_string(),
        is_warning: false,
    }
}

//! Brings each bridge to its plan (flows, no-flood flags, static FDB entries) and keeps it there.
//!
//! Each bridge has a task of its own, so that a bridge that hangs does not delay the others. The task gets
//! the newest desired state through a watch channel, compares it with the switch, and writes only the
//! differences. It also watches flows and ports, and restores at once what other programs remove. The order
//! of its writes is in docs/architecture.md.

mod contention;
mod damage;
pub mod reconcile;
mod record;
mod task;
mod watches;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
};

pub use record::BridgeSteering;

pub use crate::released::steering::*;

use self::task::BridgeTask;
use super::{
    process::watchdog,
    state::{BridgeState, StateFile},
};
use crate::openflow::Switch;

/// The state of every bridge, by name.
pub type Statuses = BTreeMap<Arc<str>, BridgeSteering>;

/// The shared parts of all bridges' tasks.
#[derive(Debug)]
pub struct Steering {
    /// Flows and ports.
    pub switch: Switch,
    /// What we changed outside our flows.
    pub state: StateFile,
    /// How often to compare without an event.
    pub check_interval: Duration,
    /// The desired state of every bridge.
    pub desired: watch::Receiver<Arc<Desired>>,
    /// The present state of every bridge.
    pub statuses: watch::Sender<Statuses>,
}

impl Steering {
    /// Keeps a task for each bridge. Ends when the sender of `desired` is gone, or a task has ended
    /// that should not have.
    pub async fn run(self) {
        let steering = Arc::new(self);
        let mut desired = steering.desired.clone();
        let mut tasks = JoinSet::new();
        let mut handles: BTreeMap<Arc<str>, AbortHandle> = BTreeMap::new();
        loop {
            let wanted = Arc::clone(&desired.borrow_and_update());
            for (bridge, task) in handles.extract_if(.., |it, _| !wanted.contains_key(it)) {
                task.abort();
                steering.statuses.send_modify(|statuses| {
                    statuses.remove(&bridge);
                });
                // With the bridge, everything that was on it is gone.
                steering.state.settle(&bridge, BridgeState::default());
            }
            for bridge in wanted.keys() {
                handles.entry(Arc::clone(bridge)).or_insert_with(|| {
                    let task = BridgeTask::new(Arc::clone(&steering), Arc::clone(bridge));
                    tasks.spawn(watchdog::task("steering a bridge", task.run()))
                });
            }
            tokio::select! {
                changed = desired.changed() => if changed.is_err() {
                    return;
                },
                Some(ended) = tasks.join_next() => match ended {
                    // The bridge is gone.
                    Err(error) if error.is_cancelled() => {}
                    ended => return tracing::error!(?ended, "a bridge's task has ended"),
                },
            }
        }
    }
}

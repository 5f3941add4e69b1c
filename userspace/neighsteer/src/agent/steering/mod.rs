//! Continuously reconciles each bridge's flows, no-flood flags and static FDB entries with its
//! plan.
//!
//! Each bridge has its own task, so a hung bridge does not delay the others. The task receives the
//! latest desired state through a watch channel, compares it with the switch and writes only the
//! differences. It also immediately restores anything that another program removes or that expires
//! with the steering lease. See docs/contributing/architecture.md for the write order.
//!
//! The *steering lease* is a flow with a short timeout that the agent keeps renewing. If it
//! expires, Open vSwitch deletes our steering flows.

pub(crate) mod lasting;
mod pending_repairs;
pub(crate) mod reconcile;
mod record;
mod shared;
pub(crate) mod stop;
mod task;
mod watches;

use std::{collections::BTreeMap, sync::Arc};

use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
};

pub(crate) use record::BridgeSteering;

use self::task::BridgeTask;
use super::state::BridgeState;
pub(crate) use shared::Managers;
pub(crate) use shared::{Statuses, Steering};

impl Steering {
    /// Runs a task for each desired bridge, and publishes the ovnkube-node behaviour that each
    /// comparison detects. Returns when the `desired` sender is dropped or a task exits
    /// unexpectedly.
    pub(crate) async fn run(self, manager_behaviours: watch::Sender<Managers>) {
        let steering = Arc::new(self);
        let mut desired = steering.desired.clone();
        let mut tasks = JoinSet::new();
        let mut handles: BTreeMap<Arc<str>, AbortHandle> = BTreeMap::new();
        loop {
            let bridges = Arc::clone(&desired.borrow_and_update());
            for (bridge, task) in handles.extract_if(.., |name, _| !bridges.contains_key(name)) {
                task.abort();
                manager_behaviours.send_modify(|manager_behaviours| {
                    manager_behaviours.remove(&bridge);
                });
                steering.statuses.send_modify(|statuses| {
                    statuses.remove(&bridge);
                });
                // Our flags and FDB entries were deleted together with the bridge.
                steering
                    .state
                    .record_applied(&bridge, BridgeState::default());
            }
            for bridge in bridges.keys() {
                handles.entry(Arc::clone(bridge)).or_insert_with(|| {
                    let task = BridgeTask::new(
                        Arc::clone(&steering),
                        Arc::clone(bridge),
                        manager_behaviours.clone(),
                    );
                    tasks.spawn(task.run())
                });
            }
            tokio::select! {
                changed = desired.changed() => if changed.is_err() {
                    return;
                },
                Some(ended) = tasks.join_next() => match ended {
                    // The task was aborted above, because its bridge is gone.
                    Err(error) if error.is_cancelled() => {}
                    ended => {
                        tracing::error!(?ended, "a bridge's task has ended");
                        return;
                    }
                },
            }
        }
    }
}

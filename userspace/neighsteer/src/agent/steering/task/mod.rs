//! Keeps one bridge at its plan.

mod repair_flows;
mod schedule;

use std::{
    collections::{BTreeMap, HashSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{
    BridgeSteering,
    damage::{self, Damage},
    shared::{Managers, Steering},
    watches::Watches,
};
use crate::{
    agent::{
        model::{Desired, DesiredBridge},
        process::watchdog,
        steering::reconcile::{AwaitsManager, Bridge, Difference},
        tasks::if_any,
        write_rate::WriteRate,
    },
    openflow::{Flow, FlowKey},
    ovsdb::Backoff,
    plan::ManagerSigns,
};

/// How often a bridge is polled while it awaits ovnkube-node's flows, which no flow monitor of ours
/// covers. A pass is cheap then: the bridge has one flow.
const MANAGER_POLL: Duration = Duration::from_millis(250);
/// How often the task checks whether a stalled main loop runs again.
const STALL_POLL: Duration = Duration::from_millis(250);
/// The least time between repairs once [`REPAIR_BURST`] is used up. ovnkube-node replaces the flows up to eight times a
/// second, and stays below this cap.
const REPAIR_INTERVAL: Duration = Duration::from_millis(50);
const REPAIR_BURST: u32 = 20;

/// The task that keeps one bridge's flows, no-flood flags and static FDB entry as planned.
#[derive(Debug)]
pub(super) struct BridgeTask {
    steering: Arc<Steering>,
    bridge: Arc<str>,
    desired: DesiredBridge,
    /// All our flows, as of the last comparison.
    wanted: BTreeMap<FlowKey, Flow>,
    watches: Watches,
    record: BridgeSteering,
    /// What the last comparison found out about ovnkube-node.
    manager: ManagerSigns,
    managers: watch::Sender<Managers>,
    /// How long the last comparison took.
    comparison_time: Duration,
    /// The damage that is not repaired yet.
    damage: Damage,
    repairs: WriteRate,
    /// When a repair is due that the cap on the rate has delayed.
    repair_at: Option<Instant>,
    contended_until: Option<Instant>,
    /// The flows that were restored since the last comparison began, and that it may have found missing.
    restored: HashSet<Flow>,
    /// Whether a pass has installed our flows, and no event was missed since.
    is_installed: bool,
    /// Until when deleted flows count as ended with an expired steering lease, and not as another program's doing.
    expired_until: Option<Instant>,
    /// How many passes in a row have failed.
    failures: u32,
    /// Whether the last pass withdrew our flows, so that their deletion events are not counted as
    /// another program's doing.
    withdrawn: bool,
    /// When the next full comparison is due; `None` if the bridge needs no periodic check.
    due: Option<Instant>,
}

impl BridgeTask {
    pub(super) fn new(
        steering: Arc<Steering>,
        bridge: Arc<str>,
        managers: watch::Sender<Managers>,
    ) -> Self {
        Self {
            desired: DesiredBridge::default(),
            wanted: BTreeMap::new(),
            watches: Watches::new(&steering.switch, &bridge),
            record: BridgeSteering {
                bridge: bridge.to_string(),
                ..BridgeSteering::default()
            },
            manager: ManagerSigns::default(),
            managers,
            comparison_time: Duration::ZERO,
            damage: Damage::default(),
            repairs: WriteRate::new(REPAIR_INTERVAL, REPAIR_BURST),
            repair_at: None,
            contended_until: None,
            restored: HashSet::new(),
            is_installed: false,
            expired_until: None,
            failures: 0,
            withdrawn: false,
            due: None,
            steering,
            bridge,
        }
    }

    /// Repairs the bridge and publishes its status: after a new plan, a flow or port event that departs from it, a
    /// failed pass, and each check interval. Ends when the desired state's sender is dropped.
    pub(super) async fn run(mut self) {
        let mut all_desired = self.steering.desired.clone();
        all_desired.mark_changed();
        loop {
            let due = self.due;
            tokio::select! {
                biased;
                changed = all_desired.changed() => match changed {
                    Ok(()) => self.take_desired(&all_desired.borrow_and_update()),
                    Err(_) => return,
                },
                () = if_any(due.map(sleep_until)) => self.pass().await,
                wake = self.wake() => self.maintain(wake).await,
            }
            self.publish();
        }
    }

    fn publish(&mut self) {
        self.record.set_contended(self.contended_until.is_some());
        self.record.watched = self.watches.is_watching();
        self.steering.statuses.send_if_modified(|statuses| {
            let changed = statuses.get(&self.bridge) != Some(&self.record);
            if changed {
                statuses.insert(Arc::clone(&self.bridge), self.record.clone());
            }
            changed
        });
    }

    fn take_desired(&mut self, all: &Desired) {
        // Only another bridge's state may have changed, or this bridge is gone and its task is about to be aborted.
        let Some(desired) = all.get(&self.bridge).filter(|new| **new != self.desired) else {
            return;
        };
        let plan = &desired.plan;
        // Flows of a former plan must not be restored, even if no pass succeeds.
        self.is_installed &= plan.flows == self.desired.plan.flows;
        self.watches
            .want((!plan.flows.is_empty()).then(|| damage::cover(plan)));
        self.desired = desired.clone();
        self.due = Some(Instant::now());
    }

    fn due_at(&mut self, time: Instant) {
        self.due = Some(self.due.map_or(time, |due| due.min(time)));
    }

    /// Compares the bridge with its plan. Repairs go on meanwhile.
    async fn compare(&mut self, bridge: &Bridge<'_>) -> anyhow::Result<Difference> {
        self.restored.clear();
        let start = Instant::now();
        let mut comparison = pin!(bridge.compare());
        let mut difference = loop {
            let may_write = self.may_write();
            tokio::select! {
                difference = &mut comparison => break difference?,
                wake = self.wake(), if may_write => self.maintain(wake).await,
            }
            self.publish();
        };
        self.comparison_time = start.elapsed();
        for changes in [&mut difference.flows, &mut difference.fallback] {
            changes.add.retain(|flow| !self.restored.contains(flow));
        }
        Ok(difference)
    }

    async fn converge(&mut self) -> anyhow::Result<Difference> {
        let steering = Arc::clone(&self.steering);
        let name = Arc::clone(&self.bridge);
        let bridge = Bridge {
            name: &name,
            desired: &self.desired.clone(),
            switch: &steering.switch,
            state: &steering.state,
        };
        let difference = self.compare(&bridge).await?;
        let wanted = difference.wanted.iter();
        self.wanted = wanted.map(|flow| (flow.key(), flow.clone())).collect();
        self.manager = difference.manager.clone();
        self.managers.send_modify(|managers| {
            managers.insert(Arc::clone(&name), self.manager.clone());
        });
        self.withdrawn = difference.withdraws();
        let has_flows = !self.withdrawn && !self.wanted.is_empty();
        if !has_flows {
            self.is_installed = false;
        }
        let difference = bridge.write(difference).await?;
        if has_flows && !self.is_installed {
            self.is_installed = true;
            if !self.desired.alone {
                // Another agent may have left the flows in another form, or with a timeout.
                self.write(&difference.wanted).await;
            }
        }
        Ok(difference)
    }

    async fn pass(&mut self) {
        if watchdog::is_stalled() {
            // Nothing mirrors, so flows that have ended with the steering lease must not come back yet.
            self.due = Some(Instant::now() + STALL_POLL);
            return;
        }
        self.due = None;
        let result = self.converge().await;
        let time = Instant::now();
        let longest = self.steering.check_interval;
        let next = match &result {
            Ok(changes) => {
                self.failures = 0;
                // Stop checking a bridge without plan or routers: nothing of ours appears there by
                // itself, and dumping br-int costs more than all other bridges together.
                let is_done = self.desired.plan.is_empty()
                    && !self.desired.may_be_taken_over()
                    && !changes.stands_down();
                // Without its flow monitor, a steered bridge is repaired only by comparisons.
                let is_unwatched = !self.wanted.is_empty() && !self.watches.is_watching();
                let interval = if is_unwatched {
                    longest
                } else {
                    schedule::comparison_interval(longest, changes.flows_read)
                };
                (!is_done).then(|| time + interval)
            }
            Err(error) if error.is::<AwaitsManager>() => {
                self.failures = 0;
                Some(time + MANAGER_POLL)
            }
            Err(_) => {
                self.failures += 1;
                let first = Duration::from_millis(100);
                let wait = Backoff { first, longest }.wait(self.failures, fastrand::f64());
                Some(time + wait)
            }
        };
        self.due = self.due.into_iter().chain(next).min();
        self.record.note(&self.desired, result);
    }
}

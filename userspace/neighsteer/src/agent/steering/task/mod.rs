//! The per-bridge steering task. It reconciles the bridge when the plan changes, when flow or port
//! events show drift, and on a timer.
//!
//! One reconciliation is called a *pass*. The *steering lease* is a flow with a short timeout that
//! the agent keeps renewing. If it expires, Open vSwitch deletes our steering flows.

mod repair_flows;
mod schedule;

use std::{
    collections::{BTreeMap, HashSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use neighsteer_common::backoff::Backoff;
use neighsteer_openflow::flow::{Flow, FlowKey};
use neighsteer_ovn::steering::plan::ManagerBehaviours;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{
    BridgeSteering,
    pending_repairs::{self, PendingRepairs},
    shared::{Managers, Steering},
    watches::Watches,
};
use crate::agent::{
    model::{Desired, DesiredBridge},
    process::watchdog,
    steering::reconcile::{AwaitsManager, Bridge, Difference},
    tasks::or_pending,
    write_rate::WriteRate,
};

/// Poll interval while waiting for ovnkube-node's flows, which our flow monitors do not cover.
/// Polling is cheap at this stage because the bridge has only one flow.
const MANAGER_POLL: Duration = Duration::from_millis(250);
/// How often to check whether a stalled main loop has recovered.
const STALL_POLL: Duration = Duration::from_millis(250);
/// Minimum interval between repairs once [`REPAIR_BURST`] is exhausted. ovnkube-node replaces flows
/// at most eight times per second, which is within this limit.
const REPAIR_INTERVAL: Duration = Duration::from_millis(50);
const REPAIR_BURST: u32 = 20;

/// The task that keeps one bridge's flows, no-flood flags and static FDB entry as planned.
#[derive(Debug)]
pub(super) struct BridgeTask {
    steering: Arc<Steering>,
    bridge: Arc<str>,
    desired: DesiredBridge,
    /// All our flows, as of the last comparison.
    wanted_flows: BTreeMap<FlowKey, Flow>,
    watches: Watches,
    status: BridgeSteering,
    /// The ovnkube-node behaviour detected by the last comparison.
    manager_behaviours: ManagerBehaviours,
    /// Publishes each bridge's `manager_behaviours` to the rest of the agent.
    behaviours_sender: watch::Sender<Managers>,
    /// How long the last comparison took.
    comparison_time: Duration,
    /// The lost flows and other drift that have yet to be repaired.
    pending_repairs: PendingRepairs,
    repair_rate: WriteRate,
    /// When to run a repair that was deferred by the rate limit.
    repair_at: Option<Instant>,
    /// Until this time, the status reports that another program keeps undoing our changes.
    contended_until: Option<Instant>,
    /// Flows restored since the last comparison started. The comparison may still report them as
    /// missing.
    restored_flows: HashSet<Flow>,
    /// Whether a pass has installed our flows, and no event was missed since.
    is_installed: bool,
    /// Until this time, flow deletions are attributed to steering lease expiry rather than to
    /// another program.
    lease_expiry_window_end: Option<Instant>,
    /// Number of consecutive failed passes.
    failures: u32,
    /// Whether the last pass withdrew our flows. If so, the resulting deletion events are not
    /// blamed on another program.
    is_withdrawn: bool,
    /// When the next pass is due; `None` if the bridge needs no periodic check.
    next_pass_at: Option<Instant>,
}

impl BridgeTask {
    pub(super) fn new(
        steering: Arc<Steering>,
        bridge: Arc<str>,
        behaviours_sender: watch::Sender<Managers>,
    ) -> Self {
        Self {
            desired: DesiredBridge::default(),
            wanted_flows: BTreeMap::new(),
            watches: Watches::new(&steering.switch, &bridge),
            status: BridgeSteering {
                bridge: bridge.to_string(),
                ..BridgeSteering::default()
            },
            manager_behaviours: ManagerBehaviours::default(),
            behaviours_sender,
            comparison_time: Duration::ZERO,
            pending_repairs: PendingRepairs::default(),
            repair_rate: WriteRate::new(REPAIR_INTERVAL, REPAIR_BURST),
            repair_at: None,
            contended_until: None,
            restored_flows: HashSet::new(),
            is_installed: false,
            lease_expiry_window_end: None,
            failures: 0,
            is_withdrawn: false,
            next_pass_at: None,
            steering,
            bridge,
        }
    }

    /// Runs until the desired state sender is dropped. Reconciles the bridge and publishes its
    /// status whenever the plan changes, an event shows drift, a failed pass needs retrying or the
    /// check interval elapses.
    pub(super) async fn run(mut self) {
        let mut all_desired = self.steering.desired.clone();
        all_desired.mark_changed();
        loop {
            let due = self.next_pass_at;
            tokio::select! {
                biased;
                changed = all_desired.changed() => match changed {
                    Ok(()) => self.update_desired(&all_desired.borrow_and_update()),
                    Err(_) => return,
                },
                () = or_pending(due.map(sleep_until)) => self.run_pass().await,
                event = self.next_urgent_event() => self.on_urgent_event(event).await,
            }
            self.publish_status();
        }
    }

    fn publish_status(&mut self) {
        self.status.set_contended(self.contended_until.is_some());
        self.status.watched = self.watches.is_watching();
        self.steering.statuses.send_if_modified(|statuses| {
            let changed = statuses.get(&self.bridge) != Some(&self.status);
            if changed {
                statuses.insert(Arc::clone(&self.bridge), self.status.clone());
            }
            changed
        });
    }

    fn update_desired(&mut self, all: &Desired) {
        // Nothing to do if the update was for another bridge, or if this bridge was removed and the
        // task is about to be aborted.
        let Some(desired) = all.get(&self.bridge).filter(|new| **new != self.desired) else {
            return;
        };
        let plan = &desired.plan;
        // Never restore flows from the old plan, even if the following passes fail.
        if plan.flows != self.desired.plan.flows {
            self.is_installed = false;
        }
        let watched_matches = if plan.flows.is_empty() {
            None
        } else {
            Some(pending_repairs::covering_matches(plan))
        };
        self.watches.set_matches(watched_matches);
        self.desired = desired.clone();
        self.next_pass_at = Some(Instant::now());
    }

    /// Makes sure that the next pass runs no later than `time`.
    fn schedule_pass_by(&mut self, time: Instant) {
        self.next_pass_at = Some(self.next_pass_at.map_or(time, |due| due.min(time)));
    }

    /// Compares the bridge with its plan while continuing to handle repairs.
    async fn compare(&mut self, bridge: &Bridge<'_>) -> anyhow::Result<Difference> {
        self.restored_flows.clear();
        let start = Instant::now();
        let mut comparison = pin!(bridge.compare());
        let mut difference = loop {
            let may_write = self.may_write();
            tokio::select! {
                difference = &mut comparison => break difference?,
                event = self.next_urgent_event(), if may_write => self.on_urgent_event(event).await,
            }
            self.publish_status();
        };
        self.comparison_time = start.elapsed();
        for changes in [&mut difference.flows, &mut difference.fallback] {
            changes
                .add
                .retain(|flow| !self.restored_flows.contains(flow));
        }
        Ok(difference)
    }

    /// Compares the bridge with its plan, then writes and returns the difference.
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
        self.wanted_flows = difference
            .wanted
            .iter()
            .map(|flow| (flow.key(), flow.clone()))
            .collect();
        self.manager_behaviours = difference.manager.clone();
        self.behaviours_sender.send_modify(|by_bridge| {
            by_bridge.insert(Arc::clone(&name), self.manager_behaviours.clone());
        });
        self.is_withdrawn = difference.must_withdraw_flows();
        let has_flows = !self.is_withdrawn && !self.wanted_flows.is_empty();
        if !has_flows {
            self.is_installed = false;
        }
        let difference = bridge.write(difference).await?;
        if has_flows && !self.is_installed {
            self.is_installed = true;
            let shares_bridge_with_manager = !self.desired.is_complete_mode;
            if shares_bridge_with_manager {
                // Rewrite the flows, since a previous agent may have encoded them differently
                // or given them a timeout.
                self.write_flows(&difference.wanted).await;
            }
        }
        Ok(difference)
    }

    /// Reconciles the bridge, records the result and schedules the next pass.
    async fn run_pass(&mut self) {
        if watchdog::is_stalled() {
            // Mirroring is stalled too, and the steering flows may have expired. Wait for the main
            // loop to recover before restoring them.
            self.next_pass_at = Some(Instant::now() + STALL_POLL);
            return;
        }
        self.next_pass_at = None;
        let result = self.converge().await;
        let now = Instant::now();
        let check_interval = self.steering.check_interval;
        let next_check_at = match &result {
            Ok(changes) => {
                self.failures = 0;
                // Stop checking bridges with no plan and no routers. Our flows won't appear there
                // spontaneously, and dumping br-int costs more than all other bridges combined.
                let needs_checks = !self.desired.plan.is_empty()
                    || self.desired.may_be_steered_by_ovnkube()
                    || changes.stands_down();
                // Without its flow monitor, a steered bridge is repaired only by comparisons.
                let is_unwatched = !self.wanted_flows.is_empty() && !self.watches.is_watching();
                let interval = if is_unwatched {
                    check_interval
                } else {
                    schedule::comparison_interval(check_interval, changes.flows_read)
                };
                needs_checks.then(|| now + interval)
            }
            Err(error) if error.is::<AwaitsManager>() => {
                self.failures = 0;
                Some(now + MANAGER_POLL)
            }
            Err(_) => {
                self.failures += 1;
                let backoff = Backoff {
                    first: Duration::from_millis(100),
                    longest: check_interval,
                };
                let jitter = fastrand::f64();
                let wait = backoff.wait(self.failures, jitter);
                Some(now + wait)
            }
        };
        if let Some(time) = next_check_at {
            self.schedule_pass_by(time);
        }
        self.status.record_pass(&self.desired, result);
    }
}

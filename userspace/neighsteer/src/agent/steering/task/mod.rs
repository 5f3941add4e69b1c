//! Keeps one bridge at its plan.

mod repair_flows;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{BridgeSteering, contention::Contention, damage, shared::Steering, watches::Watches};
use crate::{
    agent::{
        model::{Desired, DesiredBridge},
        steering::reconcile::{AwaitsManager, Bridge, Managed},
        tasks::if_any,
    },
    openflow::{Flow, FlowKey},
    ovsdb::Backoff,
};

/// How often a bridge is polled while it awaits ovnkube-node's flows, which no flow monitor of ours
/// covers. A pass is cheap then: the bridge has one flow.
const MANAGER_POLL: Duration = Duration::from_millis(250);

/// The task that keeps one bridge's flows, no-flood flags and static FDB entry as planned.
#[derive(Debug)]
pub(super) struct BridgeTask {
    steering: Arc<Steering>,
    bridge: Arc<str>,
    all_desired: watch::Receiver<Arc<Desired>>,
    desired: DesiredBridge,
    /// The flows of `desired`, and those for the service addresses of the last pass.
    wanted: BTreeMap<FlowKey, Flow>,
    watches: Watches,
    record: BridgeSteering,
    contention: Contention,
    /// How many passes in a row have failed.
    failures: u32,
    /// Whether the last pass withdrew our flows, so that their deletion events are not counted as
    /// another program's doing.
    withdrawn: bool,
    /// When the next full comparison is due; `None` if the bridge needs no periodic check.
    due: Option<Instant>,
}

impl BridgeTask {
    pub(super) fn new(steering: Arc<Steering>, bridge: Arc<str>) -> Self {
        Self {
            all_desired: steering.desired.clone(),
            desired: DesiredBridge::default(),
            wanted: BTreeMap::new(),
            watches: Watches::new(&steering.switch, &bridge),
            record: BridgeSteering {
                bridge: bridge.to_string(),
                ..BridgeSteering::default()
            },
            contention: Contention::new(steering.check_interval),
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
        self.take_desired();
        loop {
            let quiet_at = self.contention.quiet_at().map(Instant::from_std);
            tokio::select! {
                biased;
                changed = self.all_desired.changed() => match changed {
                    Ok(()) => self.take_desired(),
                    Err(_) => return,
                },
                event = self.watches.next() => {
                    let damage = self.read_events(event).await;
                    self.repair(damage).await;
                }
                () = if_any(self.due.map(sleep_until)) => self.pass().await,
                () = if_any(quiet_at.map(sleep_until)) => {}
            }
            let contended = self.contention.contended(Instant::now().into_std());
            self.record.set_contended(contended);
            self.record.watched = self.watches.is_watching();
            self.steering.statuses.send_if_modified(|statuses| {
                let changed = statuses.get(&self.bridge) != Some(&self.record);
                if changed {
                    statuses.insert(Arc::clone(&self.bridge), self.record.clone());
                }
                changed
            });
        }
    }

    fn take_desired(&mut self) {
        let all = Arc::clone(&self.all_desired.borrow_and_update());
        match all.get(&self.bridge) {
            Some(desired) if *desired != self.desired => self.desired = desired.clone(),
            // Only another bridge's state changed, or this bridge is gone and its task is about to
            // be aborted.
            _ => return,
        }
        self.want(&[]);
        let flows = &self.desired.plan.flows;
        self.watches
            .want((!flows.is_empty()).then(|| damage::cover(flows)));
        self.due = Some(Instant::now());
    }

    fn want(&mut self, service_flows: &[Flow]) {
        let flows = self.desired.plan.flows.iter().chain(service_flows);
        self.wanted = flows.map(|flow| (flow.key(), flow.clone())).collect();
    }

    fn due_at(&mut self, time: Instant) {
        self.due = Some(self.due.map_or(time, |due| due.min(time)));
    }

    async fn pass(&mut self) {
        let bridge = Bridge {
            name: &self.bridge,
            desired: &self.desired,
            switch: &self.steering.switch,
            state: &self.steering.state,
        };
        let result = bridge.converge().await;
        let time = Instant::now();
        // A failed pass counts as a repair: it may have written something, and must not repeat at once.
        let has_repaired = match &result {
            Ok(changes) => !changes.is_empty(),
            Err(error) => !error.is::<AwaitsManager>(),
        };
        self.contention.passed(time.into_std(), has_repaired);
        let longest = self.steering.check_interval;
        self.due = match &result {
            Ok(changes) => {
                self.want(&changes.services.flows);
                self.withdrawn = changes.stands_down();
                self.failures = 0;
                // Stop checking a bridge without plan or routers: nothing of ours appears there by
                // itself, and dumping br-int costs more than all other bridges together.
                let is_done = self.desired.plan.is_empty()
                    && !self.desired.may_be_taken_over()
                    && !changes.stands_down();
                (!is_done).then(|| time + longest)
            }
            Err(error) if error.is::<AwaitsManager>() => {
                (self.withdrawn, self.failures) = (true, 0);
                Some(time + MANAGER_POLL)
            }
            Err(error) => {
                self.withdrawn |= error.is::<Managed>();
                self.failures += 1;
                let first = Duration::from_millis(100);
                let wait = Backoff { first, longest }.wait(self.failures, fastrand::f64());
                Some(time + wait)
            }
        };
        self.record.note(&self.desired, result);
    }
}

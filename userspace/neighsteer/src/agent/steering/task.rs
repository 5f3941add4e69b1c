//! Keeps one bridge at its plan.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::{
    BridgeSteering, Steering,
    changes::{self, News},
    contention::Contention,
    watches::{Event, Watches},
};
use crate::{
    agent::{
        errors::chain,
        model::{Desired, DesiredBridge},
        steering::reconcile::{AwaitsManager, Bridge, Managed},
        tasks::if_any,
    },
    openflow::{Flow, FlowEvent, FlowKey},
    ovsdb::Backoff,
    plan::COOKIE,
};

/// How long after a quick repair the bridge is compared as a whole: repairs in between share one
/// comparison.
const VERIFY_AFTER: Duration = Duration::from_millis(250);
/// How often a bridge is compared that awaits its manager. It has one flow, and no watch covers those that are to come.
const MANAGER_POLL: Duration = Duration::from_millis(250);
/// How many events are read before the task acts on them.
const NEWS_AT_ONCE: usize = 4096;

/// A bridge's task, with the bridge's desired state and present state.
#[derive(Debug)]
pub(super) struct BridgeTask {
    steering: Arc<Steering>,
    bridge: Arc<str>,
    all_desired: watch::Receiver<Arc<Desired>>,
    desired: DesiredBridge,
    /// The flows of `desired`.
    wanted: BTreeMap<FlowKey, Flow>,
    watches: Watches,
    record: BridgeSteering,
    contention: Contention,
    /// Passes that failed in a row.
    failures: u32,
    /// Whether the last pass removed our flows because another program steers: then no other program removed
    /// them.
    withdrawn: bool,
    /// When the bridge is next compared as a whole; `None` = it wants nothing and has nothing.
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

    /// Compares the bridge with its plan when the plan changes, when the bridge reports a difference, after a
    /// failed pass, and after each check interval. Ends when the sender of the desired state is gone.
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
                    let news = self.take_in(event).await;
                    self.answer(news).await;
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
            // It is another bridge's, or this one is gone and its task about to end.
            _ => return,
        }
        let flows = &self.desired.plan.flows;
        self.wanted = flows.iter().map(|it| (it.key(), it.clone())).collect();
        self.watches
            .want((!flows.is_empty()).then(|| changes::cover(flows)));
        self.due = Some(Instant::now());
    }

    fn due_at(&mut self, time: Instant) {
        self.due = Some(self.due.map_or(time, |due| due.min(time)));
    }

    /// Takes in an event and all that came with it.
    async fn take_in(&mut self, first: Event) -> News {
        let mut news = News::default();
        let mut next = Some(first);
        for _ in 0..NEWS_AT_ONCE {
            let Some(event) = next else { break };
            match event {
                Event::Flow(FlowEvent::Deleted(flow))
                    if self.withdrawn && flow.cookie == COOKIE => {}
                Event::Flow(event) => news.flow(&self.wanted, &event),
                Event::Port(event) => news.port(&self.desired.plan, &event),
                // That is no disturbance, but nothing is known either.
                Event::Connected => self.due_at(Instant::now()),
                Event::Ended(error) => {
                    let (bridge, error) = (&self.bridge, chain(&error));
                    if self.record.watched {
                        tracing::warn!(%bridge, %error, "bridge is not watched any more; connecting again");
                    } else {
                        tracing::debug!(%bridge, %error, "bridge is not watched yet");
                    }
                }
            }
            next = self.watches.try_next().await;
        }
        news
    }

    /// Puts back exactly what was lost, or has the bridge compared as a whole.
    async fn answer(&mut self, news: News) {
        self.record.flows_lost += news.losses;
        if news.is_empty() && news.losses == 0 {
            return;
        }
        let time = Instant::now();
        if let Some(later) = self.contention.disturbed(time.into_std()) {
            // An earlier pass, such as the one for a new plan, may go on.
            self.due_at(Instant::from_std(later).max(time));
            return;
        }
        if news.compare || !self.record.converged || self.record.standing_down {
            self.due_at(time);
            return;
        }
        if news.lost.is_empty() {
            return;
        }
        let lost: Vec<Flow> = news.lost.into_values().collect();
        let bridge = &self.bridge;
        match self.steering.switch.add_flows(bridge, &lost).await {
            Ok(()) => {
                tracing::debug!(%bridge, flows = lost.len(), "flows put back");
                self.record.flows_added += lost.len() as u64;
                self.due_at(time + VERIFY_AFTER);
            }
            Err(error) => {
                tracing::debug!(%bridge, %error, "flows not put back");
                self.due_at(time);
            }
        }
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
        // A pass that failed may have done something, and is not to be repeated at once either.
        let has_repaired = match &result {
            Ok(changes) => !changes.is_empty(),
            Err(error) => !error.is::<AwaitsManager>(),
        };
        self.contention.passed(time.into_std(), has_repaired);
        let longest = self.steering.check_interval;
        self.due = match &result {
            Ok(changes) => {
                self.withdrawn = changes.stands_down();
                self.failures = 0;
                // Nothing of ours comes there by itself, and to look at br-int costs more than all the rest.
                let is_done = self.desired.plan.is_empty()
                    && !self.desired.has_routers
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

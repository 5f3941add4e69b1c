//! Installs and renews redirect flows, which rewrite a neighbour's old MAC until every router has
//! learnt the new one. [`redirect`] decides which redirects are needed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use neighsteer_common::{backoff::Backoff, ids::Mac};
use neighsteer_openflow::{
    error::SwitchError, rewrite::RewriteTable, rewrite_flow::RewriteFlow, switch::Switch,
};
use neighsteer_ovn::{
    model::{gateway::known_macs::Bindings, routes::Routing, topology::BridgeGroup},
    steering::redirect::{self, Event, Redirects, Status},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::agent::{
    clock::Clock,
    errors::format_error_chain,
    tasks::{or_pending, propagate_panic},
    write_rate::WriteRate,
};

const RENEW_INTERVAL: Duration = Duration::from_millis(redirect::RENEW_MS);
/// Minimum interval between writes once [`WRITE_BURST`] is exhausted.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const WRITE_BURST: u32 = 10;
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_QUEUED_REPORTS: usize = 16;
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_secs(1),
};

type Flows = BTreeSet<RewriteFlow>;

/// A message from a bridge's writer task.
#[derive(Debug)]
enum Report {
    /// Old MACs that have received traffic since the last report.
    InUse(BTreeSet<Mac>),
    /// Writing the flows failed.
    Failed,
}

#[derive(Debug, Default)]
struct Bridge {
    redirects: Redirects,
    /// Channel to the writer task, or `None` if the bridge isn't steered. Dropping it makes the
    /// writer delete its flows and exit.
    writer: Option<watch::Sender<Flows>>,
}

/// Manages redirects across all bridges.
#[derive(Debug)]
pub(crate) struct Redirector {
    switch: Switch,
    clock: Clock,
    bridges: BTreeMap<Arc<str>, Bridge>,
    tasks: JoinSet<()>,
    report_sender: mpsc::Sender<(Arc<str>, Report)>,
    reports: mpsc::Receiver<(Arc<str>, Report)>,
    /// Start and stop events buffered for [`take_events`](Self::take_events).
    events: Vec<(Arc<str>, Event)>,
}

impl Redirector {
    /// Creates a redirector with no bridges.
    pub(crate) fn new(switch: &Switch, clock: Clock) -> Self {
        let (report_sender, reports) = mpsc::channel(MAX_QUEUED_REPORTS);
        Self {
            switch: switch.clone(),
            clock,
            bridges: BTreeMap::new(),
            tasks: JoinSet::new(),
            report_sender,
            reports,
            events: Vec::new(),
        }
    }

    /// Enables redirects on the steered bridges in `groups` and withdraws them everywhere else.
    pub(crate) fn set_groups(&mut self, groups: &[BridgeGroup], is_steered: impl Fn(&str) -> bool) {
        let has_group = |name: &str| groups.iter().any(|group| &*group.bridge == name);
        for (name, bridge) in &mut self.bridges {
            if !has_group(name) || !is_steered(name) {
                bridge.writer = None;
                self.events
                    .extend(with_bridge(name, bridge.redirects.withdraw()));
            }
        }
        self.bridges.retain(|name, _| has_group(name));
        for group in groups.iter().filter(|group| is_steered(&group.bridge)) {
            let bridge = self.bridges.entry(Arc::clone(&group.bridge)).or_default();
            bridge.writer.get_or_insert_with(|| {
                let (sender, desired_flows) = watch::channel(Flows::new());
                let writer = Writer {
                    switch: self.switch.clone(),
                    bridge: Arc::clone(&group.bridge),
                    desired_flows,
                    reports: self.report_sender.clone(),
                };
                self.tasks.spawn(writer.run());
                sender
            });
        }
    }

    /// Starts redirects to the MACs in `locations`, removes finished ones and updates the flows.
    /// `rows` looks up the routers' current bindings for an address.
    ///
    /// Does nothing on a bridge that is not steered.
    pub(crate) fn update(
        &mut self,
        group: &BridgeGroup,
        routing: &Routing,
        locations: &[(IpAddr, Mac)],
        rows: impl Fn(IpAddr) -> Bindings,
    ) {
        let Some(Bridge {
            redirects,
            writer: Some(writer),
        }) = self.bridges.get_mut(&group.bridge)
        else {
            return;
        };
        let events = redirects.follow(group, routing, locations, rows, self.clock.now().at);
        self.events.extend(with_bridge(&group.bridge, events));
        let flows = redirect::flows(group, &redirects.active());
        if *writer.borrow() != flows {
            writer.send_replace(flows);
        }
    }

    /// Waits until [`update`](Self::update) should run, either because a deadline passed or because
    /// a writer report was applied. A failed write withdraws all redirects on that bridge.
    /// Cancel-safe.
    pub(crate) async fn wait_until_due(&mut self) {
        let deadline = self
            .bridges
            .values()
            .filter_map(|bridge| bridge.redirects.next_deadline())
            .min()
            .map(|at| self.clock.instant(at).into());
        tokio::select! {
            () = or_pending(deadline.map(sleep_until)) => {}
            Some((name, report)) = self.reports.recv() => self.apply_report(&name, report),
            Some(completion) = self.tasks.join_next() => completion.unwrap_or_else(propagate_panic),
        }
    }

    fn apply_report(&mut self, name: &Arc<str>, report: Report) {
        let Some(bridge) = self.bridges.get_mut(name) else {
            return;
        };
        match report {
            Report::InUse(macs) => bridge.redirects.on_counter_reading(&macs),
            Report::Failed => {
                let stop_events = bridge.redirects.withdraw();
                self.events.extend(with_bridge(name, stop_events));
            }
        }
    }

    /// Deletes all redirect flows, since a stopped agent wouldn't notice a neighbour reverting to
    /// its old MAC. Flows not deleted within `STOP_TIMEOUT` are left to expire.
    pub(crate) async fn stop(&mut self) {
        self.bridges.clear();
        self.reports.close();
        let completion = async { while self.tasks.join_next().await.is_some() {} };
        // A timeout is harmless, because the flows expire.
        drop(timeout(STOP_TIMEOUT, completion).await);
    }

    /// Drains the buffered start and stop events, each paired with its bridge.
    pub(crate) fn take_events(&mut self) -> Vec<(Arc<str>, Event)> {
        std::mem::take(&mut self.events)
    }

    /// Returns the redirect status for each bridge.
    pub(crate) fn status(&self) -> BTreeMap<String, Status> {
        self.bridges
            .iter()
            .map(|(name, bridge)| (name.to_string(), bridge.redirects.status()))
            .collect()
    }
}

fn with_bridge(bridge: &Arc<str>, events: Vec<Event>) -> impl Iterator<Item = (Arc<str>, Event)> {
    events.into_iter().map(|event| (Arc::clone(bridge), event))
}

/// Task that installs and renews the redirect flows on one bridge.
struct Writer {
    switch: Switch,
    bridge: Arc<str>,
    desired_flows: watch::Receiver<Flows>,
    reports: mpsc::Sender<(Arc<str>, Report)>,
}

impl Writer {
    /// Maintains the flows until the sender of `desired_flows` is dropped. After an OpenFlow error
    /// it reconnects, and reports the current redirects as failed instead of retrying them.
    async fn run(mut self) {
        let mut failures = 0;
        // `has_changed` fails only once the sender has been dropped.
        while self.desired_flows.has_changed().is_ok() {
            let open_table =
                self.switch
                    .rewrite_table(&self.bridge, redirect::COOKIE, redirect::TABLE);
            let error = match open_table.await {
                Ok(table) => {
                    failures = 0;
                    match self.maintain_flows(table).await {
                        Ok(()) => return,
                        Err(error) => error,
                    }
                }
                Err(error) => error,
            };
            // Abandon these flows. If the bridge restarted, ovnkube-node has to write its flows
            // first.
            if !self.desired_flows.borrow_and_update().is_empty() {
                tracing::warn!(bridge = %self.bridge, error = %format_error_chain(&error), "cannot write redirects; routers use the old MAC until their rows are updated");
                self.report(Report::Failed).await;
            }
            failures += 1;
            sleep(RETRY.wait(failures, fastrand::f64())).await;
        }
    }

    /// Rewrites the flows whenever they change, are deleted or are about to expire, and reports
    /// which old MACs are in use. Once the `desired_flows` sender is dropped, deletes the flows
    /// and returns.
    async fn maintain_flows(&mut self, mut table: RewriteTable) -> Result<(), SwitchError> {
        let mut previous_counts = BTreeMap::new();
        let mut renew_at = Instant::now();
        let mut rate = WriteRate::new(WRITE_INTERVAL, WRITE_BURST);
        loop {
            let was_empty = table.is_empty();
            tokio::select! {
                changed = self.desired_flows.changed() => if changed.is_err() {
                    return table.write(Flows::new()).await;
                },
                deletion = table.wait_for_deletion() => {
                    deletion?;
                    if was_empty {
                        continue;
                    }
                }
                () = sleep_until(renew_at), if !was_empty => {
                    let counts = table.packets().await?;
                    // An old MAC is in use if its packet count has moved since the last renewal.
                    let in_use = counts.iter().filter(|(mac, count)| {
                        **count > 0 && previous_counts.get(*mac) != Some(*count)
                    });
                    self.report(Report::InUse(in_use.map(|(mac, _)| *mac).collect())).await;
                    previous_counts = counts;
                    renew_at = Instant::now() + RENEW_INTERVAL;
                }
            }
            if let Some(wait) = rate.delay(Instant::now()) {
                sleep(wait).await;
            }
            let flows = self.desired_flows.borrow_and_update().clone();
            table.write(flows).await?;
            if was_empty {
                previous_counts = BTreeMap::new();
                renew_at = Instant::now() + RENEW_INTERVAL;
            }
        }
    }

    async fn report(&self, report: Report) {
        // If the receiver is gone, this task is about to exit anyway.
        let _ = self.reports.send((Arc::clone(&self.bridge), report)).await;
    }
}

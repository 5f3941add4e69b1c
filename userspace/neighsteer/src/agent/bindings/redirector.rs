//! Writes and renews the flows of each bridge's redirects. [`redirect`] decides which there are.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use neighsteer_common::backoff::Backoff;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    agent::{
        clock::Clock,
        errors::chain,
        tasks::{if_any, pass_on_panic},
        write_rate::WriteRate,
    },
    ids::Mac,
    openflow::{RewriteFlow, RewriteTable, Switch, SwitchError},
    redirect::{self, Announcement, Bindings, Event, Redirects, Routing, Status},
    topology::BridgeGroup,
};

const RENEW_INTERVAL: Duration = Duration::from_millis(redirect::RENEW_MS);
/// The least time between writes once [`WRITE_BURST`] is used up.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const WRITE_BURST: u32 = 10;
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_secs(1),
};

type Flows = BTreeSet<RewriteFlow>;

/// What a bridge's writer reports.
#[derive(Debug)]
enum Report {
    /// The old MACs that packets were sent to since the last report.
    InUse(BTreeSet<Mac>),
    /// The flows cannot be written.
    Failed,
}

#[derive(Debug, Default)]
struct Bridge {
    redirects: Redirects,
    /// The channel to the bridge's writer; `None` while the bridge is not steered. Dropping it
    /// makes the writer delete its flows and end.
    writer: Option<watch::Sender<Flows>>,
}

/// The redirects of all bridges.
#[derive(Debug)]
pub(crate) struct Redirector {
    switch: Switch,
    clock: Clock,
    bridges: BTreeMap<Arc<str>, Bridge>,
    tasks: JoinSet<()>,
    sender: mpsc::Sender<(Arc<str>, Report)>,
    reports: mpsc::Receiver<(Arc<str>, Report)>,
    /// The redirects' starts and ends, for [`take_events`](Self::take_events).
    events: Vec<(Arc<str>, Event)>,
}

impl Redirector {
    /// A redirector without bridges.
    pub(crate) fn new(switch: &Switch, clock: Clock) -> Self {
        let (sender, reports) = mpsc::channel(16);
        Self {
            switch: switch.clone(),
            clock,
            bridges: BTreeMap::new(),
            tasks: JoinSet::new(),
            sender,
            reports,
            events: Vec::new(),
        }
    }

    /// Enables redirects on the groups' steered bridges, and ends them on all others.
    pub(crate) fn serve(&mut self, groups: &[BridgeGroup], is_steered: impl Fn(&str) -> bool) {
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
                let (sender, wanted) = watch::channel(Flows::new());
                let writer = Writer {
                    switch: self.switch.clone(),
                    bridge: Arc::clone(&group.bridge),
                    wanted,
                    reports: self.sender.clone(),
                };
                self.tasks.spawn(writer.run());
                sender
            });
        }
    }

    /// Starts a bridge's redirects from `announcements`, which may be empty, ends those that are over, and updates the
    /// flows. `rows` returns the routers' current bindings of an address.
    ///
    /// Does nothing on a bridge that is not steered.
    pub(crate) fn update(
        &mut self,
        group: &BridgeGroup,
        routing: &Routing,
        announcements: &[Announcement],
        rows: impl Fn(IpAddr) -> Bindings,
    ) {
        let Some(Bridge {
            redirects,
            writer: Some(writer),
        }) = self.bridges.get_mut(&group.bridge)
        else {
            return;
        };
        let events = redirects.update(group, routing, announcements, rows, self.clock.now().at);
        self.events.extend(with_bridge(&group.bridge, events));
        let flows = redirect::flows(group, &redirects.active());
        if *writer.borrow() != flows {
            writer.send_replace(flows);
        }
    }

    /// Waits until [`update`](Self::update) is due: at a deadline, or after applying a writer's report. A failed write
    /// ends that bridge's redirects. Cancel-safe.
    pub(crate) async fn due(&mut self) {
        let deadlines = self.bridges.values();
        let deadline = deadlines
            .filter_map(|bridge| bridge.redirects.next_deadline())
            .min();
        let deadline = deadline.map(|at| self.clock.instant(at).into());
        tokio::select! {
            () = if_any(deadline.map(sleep_until)) => {}
            Some((name, report)) = self.reports.recv() => match (self.bridges.get_mut(&name), report) {
                (Some(bridge), Report::InUse(macs)) => bridge.redirects.count_packets(&macs),
                (Some(bridge), Report::Failed) => self.events.extend(with_bridge(&name, bridge.redirects.withdraw())),
                (None, _) => {}
            },
            Some(ended) = self.tasks.join_next() => ended.unwrap_or_else(pass_on_panic),
        }
    }

    /// Deletes all redirect flows: a stopped agent would miss a neighbour's return to its old MAC. After
    /// `STOP_TIMEOUT`, the flows are left to time out.
    pub(crate) async fn stop(&mut self) {
        self.bridges.clear();
        self.reports.close();
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        drop(timeout(STOP_TIMEOUT, ended).await);
    }

    /// The starts and ends since the last call, with their bridges.
    pub(crate) fn take_events(&mut self) -> Vec<(Arc<str>, Event)> {
        std::mem::take(&mut self.events)
    }

    /// The redirects by bridge.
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

/// The task that writes and renews the redirect flows of one bridge.
struct Writer {
    switch: Switch,
    bridge: Arc<str>,
    wanted: watch::Receiver<Flows>,
    reports: mpsc::Sender<(Arc<str>, Report)>,
}

impl Writer {
    /// Maintains the flows until the sender of `wanted` is dropped. After an OpenFlow error it reconnects, and reports
    /// the current redirects as failed instead of retrying them.
    async fn run(mut self) {
        let mut failures = 0;
        while self.wanted.has_changed().is_ok() {
            let table = self
                .switch
                .rewrite_table(&self.bridge, redirect::COOKIE, redirect::TABLE);
            let error = match table.await {
                Ok(table) => {
                    failures = 0;
                    match self.maintain_flows(table).await {
                        Ok(()) => return,
                        Err(error) => error,
                    }
                }
                Err(error) => error,
            };
            // These flows are given up: on a bridge that has restarted, ovnkube-node must write first.
            if !self.wanted.borrow_and_update().is_empty() {
                tracing::warn!(bridge = %self.bridge, error = %chain(&error), "cannot write redirects; routers use the old MAC until their rows are updated");
                self.report(Report::Failed).await;
            }
            failures += 1;
            sleep(RETRY.wait(failures, fastrand::f64())).await;
        }
    }

    /// Writes the flows when they change, when one is deleted, and before they time out; reports the old MACs in use.
    /// Deletes the flows and returns once the sender of `wanted` is dropped.
    async fn maintain_flows(&mut self, mut table: RewriteTable) -> Result<(), SwitchError> {
        let mut packets = BTreeMap::new();
        let mut renewal = Instant::now();
        let mut rate = WriteRate::new(WRITE_INTERVAL, WRITE_BURST);
        loop {
            let was_empty = table.is_empty();
            tokio::select! {
                changed = self.wanted.changed() => if changed.is_err() {
                    return table.write(Flows::new()).await;
                },
                deletion = table.deletion() => {
                    deletion?;
                    if was_empty {
                        continue;
                    }
                }
                () = sleep_until(renewal), if !was_empty => {
                    let counts = table.packets().await?;
                    let in_use = counts.iter().filter(|(mac, count)| **count > 0 && packets.get(*mac) != Some(*count));
                    self.report(Report::InUse(in_use.map(|(mac, _)| *mac).collect())).await;
                    packets = counts;
                    renewal = Instant::now() + RENEW_INTERVAL;
                }
            }
            if let Some(wait) = rate.delay(Instant::now()) {
                sleep(wait).await;
            }
            let flows = self.wanted.borrow_and_update().clone();
            table.write(flows).await?;
            if was_empty {
                packets = BTreeMap::new();
                renewal = Instant::now() + RENEW_INTERVAL;
            }
        }
    }

    async fn report(&self, report: Report) {
        // Without a receiver the task ends.
        let _ = self.reports.send((Arc::clone(&self.bridge), report)).await;
    }
}

//! Writes, renews and checks the shared lookup's flows on the integration bridge.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use neighsteer_common::backoff::Backoff;
use neighsteer_ovn::shared_lookup::{
    COOKIE, Exceptions, Groups, HARD_TIMEOUT, Lookup, LookupError, State, Status, binding_table,
    port_table,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use crate::{
    agent::{clock::Clock, errors::chain, tasks::pass_on_panic, write_rate::WriteRate},
    openflow::{
        Switch, SwitchError,
        pipeline::{Field, Fields, Pipeline},
        unixctl::{UnixCtl, UnixCtlError},
    },
};

const RENEW_INTERVAL: Duration = Duration::from_secs(15);
/// The interval at which the mirrors get the used pairs.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two plans once [`PLAN_BURST`] is used up.
const PLAN_INTERVAL: Duration = Duration::from_millis(100);
const PLAN_BURST: u32 = 20;
/// The lookup counts as starting for this many failures in a row, which take a few seconds.
const START_ATTEMPTS: u32 = 8;
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The integration bridge and the groups; `None` until the agent knows which bridges it steers.
type Wanted = Option<(Arc<str>, Groups)>;

#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The external bridges whose followers use the lookup.
    pub(crate) active: BTreeSet<Arc<str>>,
    /// The status of all other bridges.
    pub(crate) others: Status,
    /// The followers' external ports, each with a neighbour that needs a row.
    pub(crate) used: Vec<(Arc<str>, IpAddr)>,
    /// Whether a flow gives followers another MAC than the source's.
    has_kept_macs: bool,
}

/// The handle of the lookup's task. Dropping it leaves the flows to expire, so that a restart of
/// the agent causes no gap.
#[derive(Debug)]
pub(crate) struct SharedLookup {
    wanted: watch::Sender<Wanted>,
    pub(crate) report: watch::Receiver<Report>,
    task: JoinSet<()>,
}

impl SharedLookup {
    pub(crate) fn start(switch: Switch, clock: Clock) -> Self {
        let (wanted, receiver) = watch::channel(None);
        let (sender, report) = watch::channel(Report::default());
        let mut task = JoinSet::new();
        task.spawn(
            Task {
                switch,
                clock,
                wanted: receiver,
                report: sender,
                failures: 0,
            }
            .run(),
        );
        Self {
            wanted,
            report,
            task,
        }
    }

    pub(crate) fn serve(&self, integration_bridge: Arc<str>, groups: Groups) {
        let wanted = Some((integration_bridge, groups));
        if *self.wanted.borrow() != wanted {
            self.wanted.send_replace(wanted);
        }
    }

    pub(crate) fn set_exceptions(&self, of_bridge: impl Fn(&str) -> Exceptions) {
        self.wanted.send_if_modified(|wanted| {
            let mut has_changed = false;
            for (bridge, group) in wanted.iter_mut().flat_map(|(_, groups)| groups) {
                let exceptions = of_bridge(bridge);
                has_changed |= group.exceptions != exceptions;
                group.exceptions = exceptions;
            }
            has_changed
        });
    }

    /// Lets followers resolve the neighbours with a kept MAC. Without an agent, nothing would
    /// correct that MAC after a failover.
    pub(crate) async fn drop_kept_macs(&mut self) {
        self.wanted.send_if_modified(|wanted| {
            let groups = wanted
                .iter_mut()
                .flat_map(|(_, groups)| groups.values_mut());
            let macs = groups.flat_map(|group| group.exceptions.values_mut());
            macs.filter_map(Option::take).count() > 0
        });
        let written = self.report.wait_for(|report| !report.has_kept_macs);
        if timeout(STOP_TIMEOUT, written).await.is_err() {
            tracing::warn!(
                "ovs-vswitchd has not answered in time; the shared lookup keeps old MACs until it expires"
            );
        }
    }

    /// Waits for a new report. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        if self.report.changed().await.is_err()
            && let Some(Err(error)) = self.task.join_next().await
        {
            pass_on_panic(error);
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Switch(#[from] SwitchError),
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("cannot trace the lookup")]
    Trace(#[from] UnixCtlError),
}

impl Error {
    fn backoff(&self) -> Backoff {
        // An attempt costs ovs-vswitchd next to nothing if it ends before the dump of a router.
        let is_cheap = matches!(
            self,
            Self::Lookup(LookupError::NoRouterFlows)
                | Self::Switch(SwitchError::SocketMissing { .. } | SwitchError::Refused { .. })
        );
        Backoff {
            first: Duration::from_millis(20),
            longest: Duration::from_secs(if is_cheap { 1 } else { 30 }),
        }
    }
}

struct Task {
    switch: Switch,
    clock: Clock,
    wanted: watch::Receiver<Wanted>,
    report: watch::Sender<Report>,
    failures: u32,
}

impl Task {
    async fn run(mut self) {
        loop {
            let wanted = self.wanted.borrow_and_update().clone();
            match wanted {
                Some((bridge, groups)) if !groups.is_empty() => {
                    if let Err(error) = self.maintain(&bridge, groups).await {
                        self.report_failure(&error);
                        self.remove(&bridge).await;
                        sleep(error.backoff().wait(self.failures, fastrand::f64())).await;
                    }
                    continue;
                }
                Some((bridge, _)) => self.remove(&bridge).await,
                None => {}
            }
            self.report.send_replace(Report::default());
            if self.wanted.changed().await.is_err() {
                return;
            }
        }
    }

    fn report_failure(&mut self, error: &Error) {
        self.failures = self.failures.saturating_add(1);
        let reason = chain(error);
        if self.failures == START_ATTEMPTS {
            tracing::warn!(%reason, "the shared lookup is unavailable; followers resolve neighbours on demand");
        }
        let state = if self.failures < START_ATTEMPTS {
            State::Starting
        } else {
            State::Unavailable
        };
        let others = Status {
            state,
            reason: Some(reason),
        };
        self.report.send_replace(Report {
            others,
            ..Report::default()
        });
    }

    /// Deletes the lookup's flows, if there are any.
    async fn remove(&self, bridge: &str) {
        let flows = self.switch.dump_flows(bridge, Some(COOKIE)).await;
        if flows.is_ok_and(|flows| !flows.is_empty())
            && let Err(error) = self.switch.delete_by_cookie(bridge, COOKIE).await
        {
            tracing::warn!(error = %chain(&error), "cannot delete the shared lookup's flows; they will expire");
        }
    }

    /// Keeps the flows installed until no group is wanted on this integration bridge.
    async fn maintain(&mut self, bridge: &str, mut groups: Groups) -> Result<(), Error> {
        let mut pipeline = Pipeline::connect(&self.switch, bridge).await?;
        let mut lookup = discover(&mut pipeline, &groups).await?;
        let mut rate = WriteRate::new(PLAN_INTERVAL, PLAN_BURST);
        let mut ticks = interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        let (mut renew_at, mut is_outdated) = (Instant::now(), true);
        loop {
            for event in pipeline.take_events() {
                is_outdated |= lookup.apply(event, self.clock.now().at)?;
            }
            let is_renewal = renew_at <= Instant::now();
            if is_outdated || is_renewal {
                lookup.set_groups(&groups);
                if let Some((table, fields)) = lookup.next_monitor() {
                    pipeline.monitor(table, &fields).await?;
                    continue;
                }
                write(&mut pipeline, &mut lookup, &groups, is_renewal).await?;
                if is_renewal {
                    self.check(bridge, &lookup).await?;
                    renew_at = Instant::now() + RENEW_INTERVAL;
                }
                self.report(&mut lookup, &groups);
                is_outdated = false;
                if let Some(wait) = rate.delay(Instant::now()) {
                    sleep(wait).await;
                }
            }
            tokio::select! {
                changed = pipeline.changed() => changed?,
                Ok(()) = self.wanted.changed() => match &*self.wanted.borrow_and_update() {
                    Some((name, wanted)) if **name == *bridge && !wanted.is_empty() => {
                        groups = wanted.clone();
                        is_outdated = true;
                    }
                    _ => return Ok(()),
                },
                _ = ticks.tick() => {
                    self.failures = 0;
                    self.report(&mut lookup, &groups);
                }
            }
        }
    }

    async fn check(&self, bridge: &str, lookup: &Lookup) -> Result<(), Error> {
        if let Some(check) = lookup.check(fastrand::u32(..)) {
            let control = UnixCtl::of_vswitchd(self.switch.rundir())?;
            let arguments = [bridge, &check.flow, &check.actions];
            check.judge(&control.call("ofproto/trace-packet-out", &arguments).await?)?;
        }
        Ok(())
    }

    fn report(&self, lookup: &mut Lookup, groups: &Groups) {
        let mut exceptions = groups.values().flat_map(|group| group.exceptions.values());
        let new = Report {
            active: lookup.bridges().cloned().collect(),
            others: Status::default(),
            used: lookup.used_pairs(self.clock.now().at),
            has_kept_macs: exceptions.any(Option::is_some),
        };
        self.report.send_if_modified(|report| {
            // Unchanged pairs are sent again, because their follower may have room for a row by now.
            let is_news = report.active != new.active
                || report.has_kept_macs != new.has_kept_macs
                || !report.used.is_empty()
                || !new.used.is_empty();
            *report = new;
            is_news
        });
    }
}

/// Finds OVN's tables by the flows of a source.
async fn discover(pipeline: &mut Pipeline, groups: &Groups) -> Result<Lookup, Error> {
    for group in groups.values() {
        let flows = pipeline.dump(Some(group.source), &Fields::new()).await?;
        if let Some((ports, source)) = port_table(&flows) {
            let flows = pipeline
                .dump(None, &[(Field::Metadata, source.datapath)].into())
                .await?;
            let bindings = binding_table(&flows).ok_or(LookupError::NoBindingTable)?;
            return Ok(Lookup::new(ports, bindings));
        }
    }
    Err(LookupError::NoRouterFlows.into())
}

/// Writes the flows that differ from the plan, or all flows for a renewal.
async fn write(
    pipeline: &mut Pipeline,
    lookup: &mut Lookup,
    groups: &Groups,
    is_renewal: bool,
) -> Result<(), Error> {
    let flows = lookup.flows(groups)?;
    let (delete, add) = lookup.changes(&flows, is_renewal);
    if !delete.is_empty() || !add.is_empty() {
        pipeline.write(&delete, &add, HARD_TIMEOUT).await?;
    }
    lookup.installed = flows;
    Ok(())
}

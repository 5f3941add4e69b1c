//! Background task that installs and verifies the shared lookup flows, renews their lease and
//! processes their packet-ins.
//!
//! The shared lookup lets a follower that has no `MAC_Binding` row use the source router's binding.
//! Its packet-ins reveal which follower and neighbour pairs are in use and should get a row.

use std::{collections::BTreeSet, time::Duration};

use neighsteer_common::backoff::Backoff;
use neighsteer_openflow::{
    error::SwitchError,
    pipeline::Pipeline,
    switch::Switch,
    unixctl::{UnixCtl, UnixCtlError},
};
use neighsteer_ovn::mirroring::shared_lookup::{
    Groups, LEASE_TABLE, Lookup, LookupError, METER_RATE, State, Status, idle_timeout, meters,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    DesiredLookup, FirstPacket, Report,
    installed::{Error, FlowsAndMeters, discover, installed_meters},
};
use crate::agent::{clock::Clock, errors::format_error_chain, write_rate::WriteRate};

/// How often to renew the lease and verify a lookup by tracing it.
const RENEW_INTERVAL: Duration = Duration::from_secs(15);
/// How often to report to the mirrors which rows the followers need. OVN turns each batch of rows
/// into flows, which makes ovs-vswitchd revalidate its entire datapath.
const BATCH_INTERVAL: Duration = Duration::from_secs(3);
/// Minimum interval between replans once [`PLAN_BURST`] is exhausted.
const PLAN_INTERVAL: Duration = Duration::from_millis(100);
const PLAN_BURST: u32 = 20;
/// Minimum interval between meter dumps. Excess packet-ins don't prove that a meter is missing,
/// because a large TCP packet passes the meter as a whole and is only then split into segments.
const METER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Consecutive failures before the lookup is reported as unavailable rather than starting. This
/// takes a few seconds.
const START_ATTEMPTS: u32 = 8;

pub(super) struct Task {
    switch: Switch,
    clock: Clock,
    desired: watch::Receiver<DesiredLookup>,
    report: watch::Sender<Report>,
    first_packets: mpsc::Sender<FirstPacket>,
    failures: u32,
}

/// A connection to the integration bridge and the state learnt from it.
struct Connection<'a> {
    bridge: &'a str,
    pipeline: Pipeline,
    lookup: Lookup,
    meters: BTreeSet<u32>,
    /// Whether all flows have been written on this connection. The first write replaces every flow,
    /// because those left by another agent may have a timeout and expire.
    has_written: bool,
}

impl Task {
    pub(super) const fn new(
        switch: Switch,
        clock: Clock,
        desired: watch::Receiver<DesiredLookup>,
        report: watch::Sender<Report>,
        first_packets: mpsc::Sender<FirstPacket>,
    ) -> Self {
        Self {
            switch,
            clock,
            desired,
            report,
            first_packets,
            failures: 0,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let desired = self.desired.borrow_and_update().clone();
            match desired {
                Some((bridge, groups)) if !groups.is_empty() => {
                    if let Err(error) = self.maintain(&bridge, groups).await {
                        self.report_failure(&error);
                        // A slow ovs-vswitchd does not mean that the flows are wrong.
                        if !matches!(error, Error::Switch(SwitchError::Timeout { .. })) {
                            uninstall(&self.switch, &bridge).await;
                        }
                        let delay = backoff(&error).wait(self.failures, fastrand::f64());
                        sleep(delay).await;
                    }
                    continue;
                }
                Some((bridge, _)) => uninstall(&self.switch, &bridge).await,
                None => {}
            }
            self.report.send_replace(Report::default());
            if self.desired.changed().await.is_err() {
                return;
            }
        }
    }

    fn report_failure(&mut self, error: &Error) {
        self.failures = self.failures.saturating_add(1);
        let reason = format_error_chain(error);
        if self.failures == START_ATTEMPTS {
            tracing::warn!(%reason, "the shared lookup is unavailable; followers resolve neighbours on demand");
        }
        let state = if self.failures < START_ATTEMPTS {
            State::Starting
        } else {
            State::Unavailable
        };
        let inactive_status = Status {
            state,
            reason: Some(reason),
        };
        self.report.send_replace(Report {
            inactive_status,
            ..Report::default()
        });
    }

    /// Keeps the flows installed until there are no groups left to serve on this integration
    /// bridge.
    async fn maintain(&mut self, bridge: &str, mut groups: Groups) -> Result<(), Error> {
        let mut pipeline = Pipeline::connect(&self.switch, bridge).await?;
        let lookup = discover(&mut pipeline, &groups).await?;
        pipeline.watch_packet_ins().await?;
        let mut connection = Connection {
            bridge,
            pipeline,
            lookup,
            meters: installed_meters(&self.switch, bridge).await?,
            has_written: false,
        };

        let mut rate = WriteRate::new(PLAN_INTERVAL, PLAN_BURST);
        let mut batch_timer = interval(BATCH_INTERVAL);
        batch_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Skip the first tick, which would fire immediately.
        batch_timer.reset();
        let mut renew_at = Instant::now();
        let mut next_meter_check = Instant::now();
        let mut is_outdated = true;
        loop {
            // Process flow changes and packet-ins. Too many packet-ins suggest a deleted meter.
            for event in connection.pipeline.take_events() {
                is_outdated |= connection.lookup.apply(event, self.clock.now().at)?;
            }
            for packet in connection.lookup.take_first_packets() {
                // If the queue is full, a dead MAC waits for healing's usual checks.
                let _ = self.first_packets.try_send(packet);
            }
            if connection.lookup.take_meter_exceeded() && next_meter_check <= Instant::now() {
                let installed = installed_meters(&self.switch, bridge).await?;
                is_outdated |= installed != connection.meters;
                connection.meters = installed;
                next_meter_check = Instant::now() + METER_CHECK_INTERVAL;
            }

            // Start every flow monitor that the plan depends on, and then write the flows.
            if is_outdated {
                connection.lookup.set_groups(&groups);
                if let Some((table, fields)) = connection.lookup.next_monitor() {
                    connection.pipeline.monitor(table, &fields).await?;
                    continue;
                }
                connection.write(&self.switch, &groups).await?;
            }

            // Sending a packet through the lease table renews the lease.
            if renew_at <= Instant::now() {
                renew_at = Instant::now() + RENEW_INTERVAL;
                connection.pipeline.resubmit(LEASE_TABLE).await?;
                self.verify_by_trace(bridge, &connection.lookup).await?;
            }
            if is_outdated {
                is_outdated = false;
                self.report_flows(&connection.lookup);
                if let Some(wait) = rate.delay(Instant::now()) {
                    sleep(wait).await;
                }
            }

            tokio::select! {
                changed = connection.pipeline.changed() => changed?,
                Ok(()) = self.desired.changed() => match &*self.desired.borrow_and_update() {
                    Some((new_bridge, new_groups)) if **new_bridge == *bridge && !new_groups.is_empty() => {
                        groups = new_groups.clone();
                        is_outdated = true;
                    }
                    _ => return Ok(()),
                },
                _ = batch_timer.tick() => {
                    // The lookup has worked for a whole interval, so forget earlier failures.
                    self.failures = 0;
                    self.report_needed_rows(&mut connection.lookup, &groups);
                }
            }
        }
    }

    /// Traces a randomly chosen lookup through ovs-vswitchd and checks the result.
    async fn verify_by_trace(&self, bridge: &str, lookup: &Lookup) -> Result<(), Error> {
        let Some(check) = lookup.check(fastrand::u32(..)) else {
            return Ok(());
        };
        let control = UnixCtl::for_vswitchd(self.switch.rundir())?;
        let arguments = [bridge, &check.flow, &check.actions];
        match control.call("ofproto/trace-packet-out", &arguments).await {
            Err(error @ UnixCtlError::Timeout { .. }) => {
                tracing::warn!(%error, "the trace of the shared lookup has timed out; keeping its flows");
                Ok(())
            }
            trace => Ok(check.verify(&trace?)?),
        }
    }

    fn report_flows(&self, lookup: &Lookup) {
        let active: BTreeSet<_> = lookup.bridges().cloned().collect();
        self.report.send_if_modified(|report| {
            let has_changed = report.active_bridges != active;
            report.active_bridges = active;
            report.inactive_status = Status::default();
            has_changed
        });
    }

    fn report_needed_rows(&self, lookup: &mut Lookup, groups: &Groups) {
        let needed_rows = lookup.take_used_pairs(self.clock.now().at);
        // A follower that has no room for more rows sends no packet-ins. Always notify while
        // there is one, so that the mirror rechecks whether it has room again.
        let has_full_follower = groups
            .values()
            .any(|group| !group.followers_without_packet_ins.is_empty());
        self.report.send_if_modified(|report| {
            let has_changed =
                has_full_follower || !report.needed_rows.is_empty() || !needed_rows.is_empty();
            report.needed_rows = needed_rows;
            has_changed
        });
    }
}

impl Connection<'_> {
    /// Writes the flows and meters that differ from the plan.
    async fn write(&mut self, switch: &Switch, groups: &Groups) -> Result<(), Error> {
        let flows = self.lookup.flows(groups)?;
        let meters = meters(&flows);
        for meter in meters.difference(&self.meters) {
            self.pipeline.add_meter(*meter, METER_RATE).await?;
        }
        // Flows stay bound to their original meter even if it is deleted and recreated, so re-add
        // them all after adding a meter.
        let rewrite_all = !self.has_written || !meters.is_subset(&self.meters);
        let (delete, add) = self.lookup.changes(&flows, rewrite_all);
        if !delete.is_empty() || !add.is_empty() {
            self.pipeline.write(&delete, &add, idle_timeout).await?;
        }
        if !self.has_written {
            tracing::info!(
                bridge = self.bridge,
                flows = flows.len(),
                meters = meters.len(),
                "the shared lookup is installed"
            );
        }
        let unused: Vec<u32> = self.meters.difference(&meters).copied().collect();
        switch.delete_meters(self.bridge, &unused).await?;
        self.lookup.installed = flows;
        self.meters = meters;
        self.has_written = true;
        Ok(())
    }
}

/// Deletes the lookup's flows and meters, if there are any.
pub(super) async fn uninstall(switch: &Switch, bridge: &str) {
    if let Ok(installed) = FlowsAndMeters::installed(switch, bridge).await
        && let Err(error) = installed.delete(switch, bridge).await
    {
        tracing::warn!(error = %format_error_chain(&error), "cannot delete the shared lookup's flows; they will be disabled when their lease expires");
    }
}

fn backoff(error: &Error) -> Backoff {
    // Failing before a router's flows are dumped costs ovs-vswitchd almost nothing, so we can retry
    // sooner.
    let is_cheap = matches!(
        error,
        Error::Lookup(LookupError::NoRouterFlows)
            | Error::Switch(SwitchError::SocketMissing { .. } | SwitchError::Refused { .. })
    );
    Backoff {
        first: Duration::from_millis(20),
        longest: Duration::from_secs(if is_cheap { 1 } else { 30 }),
    }
}

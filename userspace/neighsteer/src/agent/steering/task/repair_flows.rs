//! Restores our flows as soon as another program deletes or changes them, or the steering lease has
//! expired.
//!
//! The *steering lease* is a flow with a short timeout that the agent keeps renewing. If it
//! expires, Open vSwitch deletes our steering flows. A *repair* only adds the lost flows again,
//! whereas a *pass* compares the whole bridge with its plan and writes every difference.

use std::{mem, time::Duration};

use neighsteer_openflow::{event::FlowEvent, flow::Flow};
use neighsteer_ovn::steering::plan::{COOKIE, LEASE_COOKIE, steering_renewal};
use tokio::time::{Instant, sleep_until};

use super::{BridgeTask, schedule};
use crate::agent::{
    errors::format_error_chain, process::watchdog, steering::watches::Event, tasks::or_pending,
};

/// Minimum delay before the pass that follows a quick repair or service change. Further
/// changes in this window share one pass.
const PASS_DELAY: Duration = Duration::from_millis(250);
/// A bridge is *contended* if another program undoes our changes so often that repairs reach their
/// rate limit. The status reports that for this long after a repair is delayed.
const CONTENTION_WINDOW: Duration = Duration::from_secs(2);
/// How long flow deletion events may keep arriving after the steering lease expires.
const LEASE_EXPIRY_WINDOW: Duration = Duration::from_secs(2);
/// A long write renews the steering lease after this many bundles, which take about 0.1 s.
const BUNDLES_PER_RENEWAL: usize = 8;
/// The maximum number of queued flow and port events that are read before a repair.
const MAX_EVENTS_AT_ONCE: usize = 16_384;

/// An event that is handled without waiting for a pass to finish.
pub(super) enum UrgentEvent {
    Monitor(Box<Event>),
    RepairDue,
    ContentionEnded,
}

impl BridgeTask {
    /// Waits for a monitor event, a deferred repair or the end of contention. Cancel-safe.
    pub(super) async fn next_urgent_event(&mut self) -> UrgentEvent {
        let sleep_if_set = |time: Option<Instant>| or_pending(time.map(sleep_until));
        tokio::select! {
            event = self.watches.next() => UrgentEvent::Monitor(Box::new(event)),
            () = sleep_if_set(self.repair_at) => UrgentEvent::RepairDue,
            () = sleep_if_set(self.contended_until) => UrgentEvent::ContentionEnded,
        }
    }

    pub(super) async fn on_urgent_event(&mut self, event: UrgentEvent) {
        match event {
            UrgentEvent::Monitor(event) => {
                self.record_events(*event).await;
                self.repair_rate_limited().await;
            }
            UrgentEvent::RepairDue => self.repair().await,
            UrgentEvent::ContentionEnded => self.contended_until = None,
        }
    }

    /// Returns `true` if it is safe to write flows without comparing first. If the monitor is down,
    /// the bridge may have restarted and ovnkube-node must install its flows before us. If the main
    /// loop is stalled, mirroring is not running, and steering would leave the followers without
    /// up-to-date rows.
    pub(super) fn may_write(&self) -> bool {
        self.is_installed && self.watches.is_watching() && !watchdog::is_stalled()
    }

    /// Schedules a pass, which writes all flows again if it succeeds.
    fn schedule_full_rewrite(&mut self) {
        self.is_installed = false;
        self.schedule_pass_by(Instant::now());
    }

    fn record_event(&mut self, event: Event) {
        match event {
            // We deleted these flows ourselves.
            Event::Flow(FlowEvent::Deleted(flow)) if self.is_withdrawn && flow.cookie.is_own() => {}
            Event::Flow(event) => {
                // If the lease is the first flow to go, it has expired. A program that deletes all
                // flows would have started with those in table 0.
                if self.pending_repairs.missing_flows.is_empty()
                    && matches!(&event, FlowEvent::Deleted(flow) if flow.cookie == LEASE_COOKIE)
                {
                    self.on_lease_expired();
                }
                self.pending_repairs
                    .record_flow_event(&self.wanted_flows, &event);
                self.pending_repairs.check_for_outdated_plan(
                    &self.desired.plan,
                    &self.manager_behaviours,
                    &event,
                );
            }
            Event::Port(event) => self
                .pending_repairs
                .record_port_event(&self.desired.plan, &event),
            // Events may have been missed.
            Event::Connected => self.schedule_full_rewrite(),
            Event::Ended(error) => {
                // An exiting ovs-vswitchd reports every flow as deleted; those are not losses.
                self.pending_repairs.loss_count = 0;
                let bridge = &self.bridge;
                let error = format_error_chain(&error);
                if self.status.watched {
                    tracing::warn!(%bridge, %error, "the flow monitor disconnected; reconnecting");
                } else {
                    tracing::debug!(%bridge, %error, "cannot start a bridge's flow monitor yet");
                }
            }
        }
    }

    /// Adds `first` and the queued flow and port events to `pending_repairs`.
    async fn record_events(&mut self, first: Event) {
        self.record_event(first);
        for _ in 1..MAX_EVENTS_AT_ONCE {
            let Some(event) = self.watches.try_next().await else {
                break;
            };
            self.record_event(event);
        }

        // Flows that expired with the lease were not removed by another program.
        if self
            .lease_expiry_window_end
            .is_some_and(|until| Instant::now() < until)
        {
            self.pending_repairs.loss_count = 0;
        }
        // If flows are still missing, `repair` counts the losses.
        if self.pending_repairs.missing_flows.is_empty() {
            self.status.flows_lost += mem::take(&mut self.pending_repairs.loss_count);
        }
        if mem::take(&mut self.pending_repairs.is_plan_outdated) {
            self.schedule_pass_soon();
        }
    }

    fn on_lease_expired(&mut self) {
        if self
            .lease_expiry_window_end
            .is_none_or(|until| until <= Instant::now())
        {
            tracing::info!(bridge = %self.bridge, "the steering lease has expired, because the agent or ovs-vswitchd has stalled; our flows will be restored");
        }
        self.lease_expiry_window_end = Some(Instant::now() + LEASE_EXPIRY_WINDOW);
    }

    /// Makes the pending repairs now, or as soon as the rate limit allows.
    async fn repair_rate_limited(&mut self) {
        if self.pending_repairs.is_empty() || self.repair_at.is_some() {
            return;
        }
        let now = Instant::now();
        match self.repair_rate.delay(now) {
            None => self.repair().await,
            Some(delay) => {
                self.repair_at = Some(now + delay);
                self.contended_until = Some(now + CONTENTION_WINDOW);
            }
        }
    }

    /// Adds the lost flows again, and schedules a pass.
    async fn repair(&mut self) {
        self.repair_at = None;
        let pending_repairs = mem::take(&mut self.pending_repairs);
        if pending_repairs.needs_comparison || !self.may_write() {
            self.schedule_pass_by(Instant::now());
        }
        let lost: Vec<Flow> = pending_repairs
            .missing_flows
            .keys()
            .filter_map(|key| self.wanted_flows.get(key))
            .cloned()
            .collect();
        let should_restore = !lost.is_empty() && self.may_write();
        if should_restore && self.write_flows(&lost).await {
            tracing::debug!(bridge = %self.bridge, flows = lost.len(), "restored flows that another program had removed");
            let planned = lost.iter().filter(|flow| flow.cookie == COOKIE);
            self.status.flows_added += planned.count() as u64;
            self.restored_flows.extend(lost);
            self.schedule_pass_soon();
        }
        // On exit, ovs-vswitchd reports every flow as deleted and then disconnects. Don't count
        // those as losses.
        if self.watches.is_watching() {
            self.status.flows_lost += pending_repairs.loss_count;
        }
    }

    /// Writes `flows` and returns `true` on success. On failure, schedules a pass.
    pub(super) async fn write_flows(&mut self, flows: &[Flow]) -> bool {
        let bundles = schedule::bundles(flows, self.wanted_flows.values());
        let result = async {
            for (index, bundle) in bundles.iter().enumerate() {
                self.watches.write(bundle).await?;
                // Renew the lease here because the resolver task, which normally does so, only
                // starts after the first pass. The lease exists only if lasting flows are in use,
                // and is renewed by sending a frame through the lease's table.
                let switch = &self.steering.switch;
                if switch.has_lasting_flows() && index.is_multiple_of(BUNDLES_PER_RENEWAL) {
                    let (table, frame) = steering_renewal();
                    switch.resubmit(&self.bridge, table, &frame).await?;
                }
            }
            anyhow::Ok(())
        }
        .await;
        if let Err(error) = &result {
            tracing::debug!(bridge = %self.bridge, error = %format_error_chain(&**error), "cannot write flows");
            self.is_installed = false;
            self.schedule_pass_soon();
        }
        result.is_ok()
    }

    /// Schedules a pass. The delay prevents back-to-back flow dumps on nodes with many
    /// services and networks.
    fn schedule_pass_soon(&mut self) {
        self.schedule_pass_by(Instant::now() + PASS_DELAY.max(2 * self.comparison_time));
    }
}

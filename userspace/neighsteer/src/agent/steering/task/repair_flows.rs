//! Renews our flows before they expire, and restores them as soon as another program deletes or changes them.

use std::{mem, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{
    BridgeTask,
    schedule::{self, RENEW_INTERVAL},
};
use crate::{
    agent::{errors::chain, steering::watches::Event, tasks::if_any},
    openflow::{Flow, FlowEvent},
    plan::{COOKIE, STEERING_LEASE, renewal, steering_lease_flow},
};

/// The least delay of the full comparison after a quick repair or a change of services. Further ones
/// within it share that comparison.
const VERIFY_AFTER: Duration = Duration::from_millis(250);
/// For how long a bridge counts as contended after the cap on the rate has delayed a repair.
const CONTENDED_FOR: Duration = Duration::from_secs(2);
/// The maximum number of queued flow and port events that are read before a repair.
const MAX_EVENTS_AT_ONCE: usize = 16_384;

/// A reason to attend to our flows, which waits for no comparison.
pub(super) enum Wake {
    Event(Box<Event>),
    Repair,
    Renewal,
    ContentionEnded,
}

impl BridgeTask {
    /// Waits until [`Self::maintain`] is due. Cancel-safe.
    pub(super) async fn wake(&mut self) -> Wake {
        let at = |time: Option<Instant>| if_any(time.map(sleep_until));
        tokio::select! {
            event = self.watches.next() => Wake::Event(Box::new(event)),
            () = at(self.repair_at) => Wake::Repair,
            () = at(self.renew_at) => Wake::Renewal,
            () = at(self.contended_until) => Wake::ContentionEnded,
        }
    }

    pub(super) async fn maintain(&mut self, wake: Wake) {
        match wake {
            Wake::Event(event) => {
                self.read_events(*event).await;
                self.repair_within_cap().await;
            }
            Wake::Repair => self.repair().await,
            Wake::Renewal if self.may_write() => self.renew().await,
            Wake::Renewal => self.renew_after_pass(),
            Wake::ContentionEnded => self.contended_until = None,
        }
    }

    /// Whether flows may be written without a comparison first. Without a monitor, the bridge may have restarted, and
    /// then ovnkube-node goes first.
    pub(super) const fn may_write(&self) -> bool {
        self.is_installed && self.watches.is_watching()
    }

    /// Schedules a pass, which writes all flows again if it succeeds.
    fn renew_after_pass(&mut self) {
        (self.is_installed, self.renew_at) = (false, None);
        self.due_at(Instant::now());
    }

    /// Adds `first` and the queued flow and port events to `damage`.
    async fn read_events(&mut self, first: Event) {
        let mut first = Some(first);
        for _ in 0..MAX_EVENTS_AT_ONCE {
            let next = match first.take() {
                None => self.watches.try_next().await,
                first => first,
            };
            let Some(event) = next else { break };
            match event {
                Event::Flow(FlowEvent::Deleted(flow)) if self.withdrawn && flow.cookie.is_own() => {
                }
                Event::Flow(event) => {
                    self.damage.flow(&self.wanted, &event);
                    (self.damage).dependency(&self.desired.plan, &self.manager, &event);
                }
                Event::Port(event) => self.damage.port(&self.desired.plan, &event),
                // Events may have been missed.
                Event::Connected => self.renew_after_pass(),
                Event::Ended(error) => {
                    self.damage.losses = 0;
                    let (bridge, error) = (&self.bridge, chain(&error));
                    if self.record.watched {
                        tracing::warn!(%bridge, %error, "lost the flow monitor of a bridge; reconnecting");
                    } else {
                        tracing::debug!(%bridge, %error, "cannot start a bridge's flow monitor yet");
                    }
                }
            }
        }
        if self.expiry.explains_deletions(Instant::now()) {
            self.damage.losses = 0;
        }
        // Otherwise the repair counts them.
        if self.damage.lost.is_empty() {
            self.record.flows_lost += mem::take(&mut self.damage.losses);
        }
        if mem::take(&mut self.damage.dependencies) {
            self.verify_soon();
        }
    }

    /// Repairs the damage now, or schedules that for when the cap on the rate allows it.
    async fn repair_within_cap(&mut self) {
        if self.damage.is_empty() || self.repair_at.is_some() {
            return;
        }
        let now = Instant::now();
        match self.repairs.delay(now) {
            None => self.repair().await,
            Some(delay) => {
                self.repair_at = Some(now + delay);
                self.contended_until = Some(now + CONTENDED_FOR);
            }
        }
    }

    /// Adds the lost flows again, and schedules a full comparison.
    async fn repair(&mut self) {
        self.repair_at = None;
        let damage = mem::take(&mut self.damage);
        if damage.compare || !self.may_write() {
            self.due_at(Instant::now());
        }
        let lost = damage.lost.keys().filter_map(|key| self.wanted.get(key));
        let lost: Vec<Flow> = lost.cloned().collect();
        if !lost.is_empty() && self.may_write() && self.write(&lost).await {
            tracing::debug!(bridge = %self.bridge, flows = lost.len(), "restored flows that another program had removed");
            let planned = lost.iter().filter(|flow| flow.cookie == COOKIE);
            self.record.flows_added += planned.count() as u64;
            if lost.contains(&steering_lease_flow()) {
                self.take_lease().await;
            }
            self.restored.extend(lost);
            self.verify_soon();
        }
        // An ovs-vswitchd that exits reports all flows as deleted, and then closes the connection.
        if self.watches.is_watching() {
            self.record.flows_lost += damage.losses;
        }
    }

    /// Takes the steering lease as soon as its flows are there. The resolver's task renews it.
    pub(super) async fn take_lease(&self) {
        let (switch, (table, frame)) = (&self.steering.switch, renewal(STEERING_LEASE));
        if switch.has_lasting_flows()
            && let Err(error) = switch.resubmit(&self.bridge, table, &frame).await
        {
            tracing::debug!(bridge = %self.bridge, error = %chain(&error), "cannot take a lease");
        }
    }

    /// Writes the flows again. That restarts their timeouts, and converts flows that another agent left in another form.
    pub(super) async fn renew(&mut self) {
        let expire = self.steering.switch.has_lasting_flows();
        let began = Instant::now();
        self.renew_at = expire.then(|| began + RENEW_INTERVAL);
        let age = self.services_renewed.map(|renewed| renewed.elapsed());
        let with_services = age.is_none_or(schedule::are_services_due);
        if with_services {
            self.services_renewed = Some(Instant::now());
        }
        for bundle in schedule::bundles(self.wanted.values(), with_services) {
            if !self.write(&bundle).await {
                return;
            }
        }
        if expire {
            self.expiry.renewed(began, with_services, Instant::now());
        }
    }

    /// Returns whether the flows were written. If not, the monitor reconnects, and a pass follows.
    async fn write(&mut self, flows: &[Flow]) -> bool {
        let written = self.watches.write(flows).await;
        if let Err(error) = &written {
            tracing::debug!(bridge = %self.bridge, error = %chain(error), "cannot write flows");
        }
        written.is_ok()
    }

    /// Schedules a comparison. With many services and networks, the delay keeps ovs-vswitchd from dumping flows all the
    /// time.
    fn verify_soon(&mut self) {
        self.due_at(Instant::now() + VERIFY_AFTER.max(2 * self.comparison_time));
    }
}

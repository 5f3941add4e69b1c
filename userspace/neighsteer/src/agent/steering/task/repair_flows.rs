//! Restores our flows as soon as another program deletes or changes them.

use std::time::Duration;

use tokio::time::Instant;

use super::BridgeTask;
use crate::{
    agent::{
        errors::chain,
        steering::{damage::Damage, watches::Event},
    },
    openflow::{Flow, FlowEvent},
    plan::COOKIE,
};

/// The delay of the full comparison after a quick repair or a change of services. Further ones
/// within it share that comparison.
const VERIFY_AFTER: Duration = Duration::from_millis(250);
/// The maximum number of queued flow and port events that are read before a repair.
const MAX_EVENTS_AT_ONCE: usize = 4096;

impl BridgeTask {
    /// Reads `first` and the queued flow and port events, and returns the repairs that they require. A reconnect also
    /// schedules a full comparison of the bridge.
    pub(super) async fn read_events(&mut self, first: Event) -> Damage {
        let mut damage = Damage::default();
        let mut first = Some(first);
        for _ in 0..MAX_EVENTS_AT_ONCE {
            let next = match first.take() {
                None => self.watches.try_next().await,
                first => first,
            };
            let Some(event) = next else { break };
            match event {
                Event::Flow(FlowEvent::Deleted(flow))
                    if self.withdrawn && flow.cookie == COOKIE => {}
                Event::Flow(event) => {
                    damage.flow(&self.wanted, &event);
                    damage.service(&self.desired.plan, &event);
                }
                Event::Port(event) => damage.port(&self.desired.plan, &event),
                // Events may have been missed: compare now, but count no disturbance.
                Event::Connected => self.due_at(Instant::now()),
                Event::Ended(error) => {
                    let (bridge, error) = (&self.bridge, chain(&error));
                    if self.record.watched {
                        tracing::warn!(%bridge, %error, "lost the flow monitor of a bridge; reconnecting");
                    } else {
                        tracing::debug!(%bridge, %error, "cannot start a bridge's flow monitor yet");
                    }
                }
            }
        }
        damage
    }

    /// Adds the lost flows again at once, and schedules a full comparison. Only schedules it during contention, if
    /// `damage.compare` is set, after a failed pass, or while standing down.
    pub(super) async fn repair(&mut self, damage: Damage) {
        self.record.flows_lost += damage.losses;
        let time = Instant::now();
        if damage.is_empty() && damage.losses == 0 {
            // Changes of services are no contention: they must not slow down repairs.
            if damage.services {
                self.due_at(time + VERIFY_AFTER);
            }
            return;
        }
        if let Some(later) = self.contention.disturbed(time.into_std()) {
            // A pass that is due earlier, such as for a new plan, keeps its time.
            self.due_at(Instant::from_std(later).max(time));
            return;
        }
        if damage.compare || !self.record.converged || self.record.standing_down {
            self.due_at(time);
            return;
        }
        if damage.lost.is_empty() {
            if damage.services {
                self.due_at(time + VERIFY_AFTER);
            }
            return;
        }
        let lost: Vec<Flow> = damage.lost.into_values().collect();
        let bridge = &self.bridge;
        match self.steering.switch.add_flows(bridge, &lost).await {
            Ok(()) => {
                tracing::debug!(%bridge, flows = lost.len(), "restored flows that another program had removed");
                self.record.flows_added += lost.len() as u64;
                self.due_at(time + VERIFY_AFTER);
            }
            Err(error) => {
                tracing::debug!(%bridge, %error, "cannot restore flows; comparing the whole bridge");
                self.due_at(time);
            }
        }
    }
}

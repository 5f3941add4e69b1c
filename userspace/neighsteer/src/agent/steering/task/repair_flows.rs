//! Restores our flows as soon as another program deletes or changes them.

use std::time::Duration;

use tokio::time::Instant;

use super::BridgeTask;
use crate::{
    agent::{
        errors::chain,
        steering::{damage::News, watches::Event},
    },
    openflow::{Flow, FlowEvent},
    plan::COOKIE,
};

/// How long after a quick repair the bridge is compared as a whole: repairs in between share one
/// comparison.
const VERIFY_AFTER: Duration = Duration::from_millis(250);
/// How many events are read before the task acts on them.
const NEWS_AT_ONCE: usize = 4096;

impl BridgeTask {
    /// Takes in an event and all that came with it.
    pub(super) async fn take_in(&mut self, first: Event) -> News {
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
    pub(super) async fn answer(&mut self, news: News) {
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
}

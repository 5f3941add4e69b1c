//! Sends readiness and watchdog notifications to systemd through `sd_notify(3)`.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::{Instant, sleep_until};

use super::watchdog::{self, Activity};

/// How long a busy main loop may run before yielding to other tasks. Without this, tokio would only
/// force a yield after 128 iterations.
const MAX_BUSY: Duration = Duration::from_millis(50);

/// Notifies systemd that the agent has started, even if databases are still missing. Does nothing
/// without systemd.
pub(crate) fn ready() {
    notify(NotifyState::Ready);
}

/// Feeds systemd's watchdog and [our own](watchdog) from the main loop.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    /// The unit's `WatchdogSec`.
    systemd_timeout: Option<Duration>,
    due: Instant,
    last_yield: Instant,
}

impl Heartbeat {
    pub(crate) fn new() -> Self {
        Self {
            systemd_timeout: sd_notify::watchdog_enabled(),
            due: Instant::now(),
            last_yield: Instant::now(),
        }
    }

    /// Sleeps until the watchdogs are due, then feeds them. Use this when the loop is idle.
    /// Cancel-safe.
    pub(crate) async fn tick(&mut self) {
        sleep_until(self.due).await;
        self.feed();
    }

    /// Feeds the watchdogs when due and yields to other tasks every 50 ms. Call this after each
    /// iteration, since a busy loop may never go idle.
    pub(crate) async fn end_iteration(&mut self) {
        self.feed();
        if self.last_yield.elapsed() >= MAX_BUSY {
            tokio::task::yield_now().await;
            self.last_yield = Instant::now();
        }
    }

    /// Feeds the watchdogs if they are due.
    pub(crate) fn feed(&mut self) {
        let now = Instant::now();
        if now < self.due {
            return;
        }
        let delay = now - self.due;
        if delay >= watchdog::PERIOD * watchdog::STALL_CHECKS {
            tracing::warn!(
                seconds = delay.as_secs(),
                "the agent has stalled; check the node's load and the agent's CPU limit"
            );
        }
        watchdog::feed();
        let mut period = watchdog::PERIOD;
        if let Some(timeout) = self.systemd_timeout {
            notify(NotifyState::Watchdog);
            period = period.min(timeout / 4);
        }
        self.due = now + period;
    }
}

fn notify(state: NotifyState<'_>) {
    let _activity = Activity::begin("notifying systemd");
    // Ignore errors, since systemd reports missed notifications anyway.
    let _result = sd_notify::notify(&[state]);
}

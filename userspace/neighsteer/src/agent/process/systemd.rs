//! Notifies systemd that the agent is up, and that its main loop runs (`sd_notify(3)`).

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::{Instant, sleep_until};

use super::watchdog::{self, Activity};

/// How long a busy main loop may keep the thread from other tasks. tokio alone would yield after 128 turns.
const MAX_BUSY: Duration = Duration::from_millis(50);

/// The agent is up; its databases may still be missing. Without systemd, nothing happens.
pub(crate) fn ready() {
    notify(NotifyState::Ready);
}

/// The main loop's feed of systemd's watchdog and of [ours](watchdog).
#[derive(Debug)]
pub(crate) struct Heartbeat {
    /// The unit's `WatchdogSec`.
    systemd_timeout: Option<Duration>,
    due: Instant,
    yielded: Instant,
}

impl Heartbeat {
    pub(crate) fn new() -> Self {
        Self {
            systemd_timeout: sd_notify::watchdog_enabled(),
            due: Instant::now(),
            yielded: Instant::now(),
        }
    }

    /// Waits until a feed is due, and feeds: for a loop that is idle. Cancel-safe.
    pub(crate) async fn tick(&mut self) {
        sleep_until(self.due).await;
        self.feed();
    }

    /// Feeds if that is due, and lets other tasks run now and then: for a loop that always has work.
    pub(crate) async fn end_turn(&mut self) {
        self.feed();
        if self.yielded.elapsed() >= MAX_BUSY {
            tokio::task::yield_now().await;
            self.yielded = Instant::now();
        }
    }

    /// Feeds if that is due.
    pub(crate) fn feed(&mut self) {
        let now = Instant::now();
        if now < self.due {
            return;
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
    // systemd reports what it misses.
    let _not_sent = sd_notify::notify(&[state]);
}

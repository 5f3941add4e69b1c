//! Tells systemd that the agent is up, and that its process still runs (`sd_notify(3)`).

use std::time::Duration;

use sd_notify::NotifyState;

/// How long a process that is never late may be silent.
const LEAST: Duration = Duration::from_millis(500);

/// Says that the agent is up; its databases may still be missing. Without systemd, nothing happens.
pub(super) fn ready() {
    tell(&[NotifyState::Ready]);
}

/// Feeds systemd's watchdog, which ends a process that is frozen as a whole.
#[derive(Debug)]
pub(super) struct Feeding {
    /// How long systemd waits now.
    patience: Duration,
    /// What the unit says.
    most: Duration,
}

impl Feeding {
    /// `None` where no watchdog waits for this process.
    pub(super) fn new() -> Option<Self> {
        let most = sd_notify::watchdog_enabled()?;
        Some(Self {
            patience: most,
            most,
        })
    }

    /// Says that the process runs. If the machine has made it late, systemd is to wait for longer.
    pub(super) fn feed(&mut self, late: Duration) {
        // From 30 s to the least within 8 s.
        let patience = (self.patience * 19 / 20).max(late * 8);
        self.patience = patience.max(LEAST).min(self.most);
        tell(&[NotifyState::Watchdog, wait_for(self.patience)]);
    }
}

impl Drop for Feeding {
    /// The process may begin anew, and is silent meanwhile.
    fn drop(&mut self) {
        tell(&[wait_for(self.most)]);
    }
}

fn wait_for(time: Duration) -> NotifyState<'static> {
    NotifyState::WatchdogUsec(u32::try_from(time.as_micros()).unwrap_or(u32::MAX))
}

fn tell(states: &[NotifyState<'_>]) {
    // systemd reports what it misses. The log may be what hangs.
    let _not_told = sd_notify::notify(states);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_is_late_may_be_silent_for_longer() {
        let (patience, most) = (LEAST, Duration::from_secs(30));
        let mut feeding = Feeding { patience, most };
        feeding.feed(Duration::from_millis(500));
        assert_eq!(feeding.patience, Duration::from_secs(4));
        feeding.feed(Duration::from_secs(9));
        assert_eq!(feeding.patience, most);
        for _ in 0..300 {
            feeding.feed(Duration::ZERO);
        }
        assert_eq!(feeding.patience, LEAST);
    }
}

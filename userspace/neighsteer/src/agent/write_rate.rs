//! Caps the rate of writes to a bridge, each of which makes ovs-vswitchd revalidate its datapath flows.

use std::time::Duration;

use tokio::time::Instant;

/// A token bucket: a burst of writes at once, then one for each interval.
#[derive(Debug)]
pub(super) struct WriteRate {
    interval: Duration,
    burst: u32,
    /// When the bucket is full again.
    full_at: Option<Instant>,
}

impl WriteRate {
    pub(super) const fn new(interval: Duration, burst: u32) -> Self {
        Self {
            interval,
            burst,
            full_at: None,
        }
    }

    /// Counts a write, and returns how long it must wait; `None` if it may happen at once.
    pub(super) fn delay(&mut self, now: Instant) -> Option<Duration> {
        let full_at = self.full_at.map_or(now, |at| at.max(now)) + self.interval;
        self.full_at = Some(full_at);
        let delay = (full_at - now).saturating_sub(self.interval * self.burst);
        if delay.is_zero() { None } else { Some(delay) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_each_write_waits_one_interval_and_a_pause_restores_the_burst() {
        let interval = Duration::from_millis(25);
        let mut rate = WriteRate::new(interval, 3);
        let mut now = Instant::now();
        for _ in 0..2 {
            assert_eq!([(); 3].map(|()| rate.delay(now)), [None; 3]);
            for _ in 0..10_000 {
                assert_eq!(rate.delay(now), Some(interval));
                now += interval;
            }
            now += 3 * interval;
        }
    }
}

//! Rate-limits writes to a bridge, since every write makes ovs-vswitchd revalidate its datapath
//! flows.

use std::time::Duration;

use tokio::time::Instant;

/// A token bucket that allows `burst` writes immediately, then one per `interval`.
#[derive(Debug)]
pub(super) struct WriteRate {
    interval: Duration,
    burst: u32,
    /// When the bucket will be full again.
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

    /// Reserves a write and returns how long to wait first, or `None` if it can proceed
    /// immediately.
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
    fn throttles_after_burst_and_refills_when_idle() {
        let interval = Duration::from_millis(25);
        let mut rate = WriteRate::new(interval, 3);
        let mut now = Instant::now();
        for _ in 0..2 {
            for _ in 0..3 {
                assert_eq!(rate.delay(now), None);
            }
            for _ in 0..10_000 {
                assert_eq!(rate.delay(now), Some(interval));
                now += interval;
            }
            now += 3 * interval;
        }
    }
}

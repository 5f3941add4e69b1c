//! Models OVN's meters as token buckets. Waiting for them to refill between steps keeps the results
//! independent of timing.

use std::{
    thread,
    time::{Duration, Instant},
};

use crate::lab::COPP_RATE as RATE;

/// Time for an empty bucket to refill.
const FULL_REFILL_TIME: Duration = Duration::from_secs(1);

/// The token bucket for a meter shared by all routers.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Bucket {
    full_at: Option<Instant>,
}

impl Bucket {
    /// Records packet-ins that may have passed the meter.
    pub(super) fn take(&mut self, packets: u32, now: Instant) {
        let refill_time = self.refill_time(now) + FULL_REFILL_TIME * packets / RATE;
        self.full_at = Some(now + refill_time.min(FULL_REFILL_TIME));
    }

    fn refill_time(self, now: Instant) -> Duration {
        let full_at = self.full_at.unwrap_or(now);
        full_at.saturating_duration_since(now)
    }

    /// Sleeps for the estimated refill time, since Open vSwitch does not expose the actual level.
    pub(super) fn wait_until_full(self) {
        thread::sleep(self.refill_time(Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_refills_within_one_second() {
        let mut bucket = Bucket::default();
        let now = Instant::now();
        bucket.take(4, now);
        bucket.take(1, now);
        // Five packets at 25 per second.
        assert_eq!(bucket.refill_time(now), Duration::from_millis(200));
        bucket.take(1000, now);
        assert_eq!(bucket.refill_time(now), FULL_REFILL_TIME);
    }
}

//! Estimates when OVN's meters are full again, so that no step depends on how soon it follows the last one.

use std::thread;
use std::time::{Duration, Instant};

use crate::control_plane::RATE;

/// A bucket holds the packets of this time.
const DEPTH: Duration = Duration::from_secs(1);

/// The bucket of a meter that all routers share.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Bucket {
    full_at: Option<Instant>,
}

impl Bucket {
    /// Records packet-ins that may have passed the meter.
    pub(super) fn take(&mut self, packets: u32, now: Instant) {
        let refill = self.refill(now) + DEPTH * packets / RATE;
        self.full_at = Some(now + refill.min(DEPTH));
    }

    fn refill(self, now: Instant) -> Duration {
        let full_at = self.full_at.unwrap_or(now);
        full_at.saturating_duration_since(now)
    }

    /// Open vSwitch does not show a bucket's level, so this waits for the time.
    pub(super) fn wait_until_full(self) {
        thread::sleep(self.refill(Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_full_a_second_after_any_number_of_packets() {
        let mut bucket = Bucket::default();
        let now = Instant::now();
        bucket.take(4, now);
        bucket.take(1, now);
        assert_eq!(bucket.refill(now), Duration::from_millis(200));
        bucket.take(1000, now);
        assert_eq!(bucket.refill(now), DEPTH);
    }
}

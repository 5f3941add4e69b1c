//! Exponential backoff with jitter for reconnection attempts.

use std::time::Duration;

/// The initial and maximum delay between connection attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub first: Duration,
    /// The maximum delay.
    pub longest: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(100),
            longest: Duration::from_secs(4),
        }
    }
}

impl Backoff {
    /// Returns the delay after `failures` consecutive failures, doubling each time up to `longest`.
    ///
    /// `jitter` is a random number between 0 and 1. It shortens the delay by up to half so that
    /// clients do not all reconnect at once.
    #[must_use]
    pub fn wait(&self, failures: u32, jitter: f64) -> Duration {
        let doublings = failures.saturating_sub(1).min(20);
        let full = self.first.saturating_mul(1 << doublings).min(self.longest);
        full.mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_cap_without_overflow() {
        let backoff = Backoff {
            first: Duration::from_millis(100),
            longest: Duration::from_secs(1),
        };
        let waits: Vec<u128> = [1, 2, 3, 4, 5, u32::MAX]
            .map(|failures| backoff.wait(failures, 0.0).as_millis())
            .to_vec();
        assert_eq!(waits, [100, 200, 400, 800, 1000, 1000]);
    }

    #[test]
    fn jitter_shortens_delay_by_at_most_half() {
        let backoff = Backoff::default();
        assert_eq!(backoff.wait(1, 1.0), backoff.first / 2);
        assert!(backoff.wait(3, 0.5) < backoff.wait(3, 0.4));
    }
}

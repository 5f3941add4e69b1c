//! Reads the machine's clocks for the agent's state machines.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use neighsteer_datapath::read::now_ns;
use neighsteer_ovn::base::time::{Millis, Now};

/// How far a [`Clock`] can be behind the eBPF program's timestamp of the same moment. The clock
/// starts from the kernel's coarse time, whose tick is up to 10 ms, and rounds down.
pub(crate) const MAX_CLOCK_LAG_MS: u64 = 20;

/// Provides monotonic and wall-clock time. The state machines never read a clock directly; the
/// caller passes them a timestamp from here.
#[derive(Clone, Debug)]
pub struct Clock {
    started: Instant,
    /// The time since boot at `started`, in ms. The eBPF programs' timestamps use the same clock.
    started_ms: u64,
    /// Offset applied to the wall clock, in milliseconds.
    shift_ms: Arc<AtomicI64>,
}

impl Clock {
    /// Creates a clock backed by the system time. Monotonic time is measured from boot, not from
    /// this call.
    #[must_use]
    pub fn start() -> Self {
        Self::shifted(Arc::default())
    }

    /// A clock that adds `shift_ms`, which may change at any time, to the wall clock. Tests use it
    /// to simulate a wall clock that is wrong or jumps.
    #[must_use]
    pub fn shifted(shift_ms: Arc<AtomicI64>) -> Self {
        Self {
            started: Instant::now(),
            started_ms: now_ns() / 1_000_000,
            shift_ms,
        }
    }

    /// The current monotonic time and wall time.
    #[must_use]
    pub fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH);
        let wall_ms = i64::try_from(wall.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
        let elapsed = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        Now {
            at: Millis(self.started_ms).after(elapsed),
            wall_ms: wall_ms.saturating_add(self.shift_ms.load(Ordering::Relaxed)),
        }
    }

    /// Converts an `Instant` to a monotonic time of this clock.
    pub(crate) fn time_of(&self, instant: Instant) -> Millis {
        let elapsed = instant.saturating_duration_since(self.started).as_millis();
        Millis(self.started_ms).after(u64::try_from(elapsed).unwrap_or(u64::MAX))
    }

    /// Converts a monotonic time of this clock to an `Instant`.
    #[must_use]
    pub(crate) fn instant(&self, at: Millis) -> Instant {
        self.started + std::time::Duration::from_millis(at.since(Millis(self.started_ms)))
    }
}

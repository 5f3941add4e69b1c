//! Reads the machine's clocks for the mirror.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use crate::{
    datapath::read::now_ns,
    time::{Millis, Now},
};

/// Reads the clocks. The mirror itself is pure: it gets the time as an argument.
#[derive(Clone, Debug)]
pub struct Clock {
    started: Instant,
    /// The time since boot at that instant, ms: the eBPF programs' times are on the same clock.
    started_ms: u64,
    /// How many ms are added to the wall clock.
    shift_ms: Arc<AtomicI64>,
}

impl Clock {
    /// A clock that starts now.
    #[must_use]
    pub fn start() -> Self {
        Self::shifted(Arc::default())
    }

    /// A clock that adds so many ms to the machine's wall clock. The number may change at any time. Tests use
    /// it for a node with a clock that is wrong or steps.
    #[must_use]
    pub fn shifted(shift_ms: Arc<AtomicI64>) -> Self {
        Self {
            started: Instant::now(),
            started_ms: now_ns() / 1_000_000,
            shift_ms,
        }
    }

    /// This instant.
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

    /// When the mirror's clock will show `at`.
    #[must_use]
    pub fn instant(&self, at: Millis) -> Instant {
        self.started + std::time::Duration::from_millis(at.since(Millis(self.started_ms)))
    }
}

//! The CPU time of the calling thread.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// Unlike wall time, it does not include what other processes do meanwhile.
pub(super) fn thread_cpu_time() -> nix::Result<Duration> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from)
}

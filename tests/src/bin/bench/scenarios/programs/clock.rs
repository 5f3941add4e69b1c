//! A per-thread CPU clock for timing the eBPF benchmarks.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// Returns this thread's CPU time. Unlike wall time, it excludes the work of other processes.
pub(super) fn thread_cpu_time() -> nix::Result<Duration> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from)
}

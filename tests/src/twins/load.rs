//! Reads scheduler statistics for a lab's threads, so that delays caused by CPU contention can be
//! distinguished from delays caused by timers.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// The `/proc` directories for a lab's threads: the daemons, the agent, and the host and pod
/// simulators.
#[derive(Debug, Default)]
pub(super) struct Threads(Vec<PathBuf>);

impl Threads {
    pub(super) fn new(processes: impl IntoIterator<Item = u32>, own_threads: [i32; 2]) -> Self {
        let threads = processes
            .into_iter()
            .filter_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).ok())
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let own_threads =
            own_threads.map(|thread| PathBuf::from(format!("/proc/self/task/{thread}")));
        Self(threads.chain(own_threads).collect())
    }

    fn read(&self, file: &str) -> impl Iterator<Item = String> {
        self.0
            .iter()
            .filter_map(move |thread| fs::read_to_string(thread.join(file)).ok())
    }

    /// Returns the total time the threads have spent waiting for a CPU, or zero if the kernel lacks
    /// scheduler statistics.
    pub(super) fn stall_time(&self) -> Duration {
        // The second field is the time spent on the run queue, in nanoseconds.
        let waits = self
            .read("schedstat")
            .filter_map(|text| text.split(' ').nth(1)?.parse::<u64>().ok());
        Duration::from_nanos(waits.sum())
    }

    /// Returns whether all threads except the caller are idle.
    pub(super) fn are_idle(&self) -> bool {
        // The state follows the name: `R` is runnable, and `D` is uninterruptible sleep.
        let busy = self.read("stat").filter(|text| {
            text.rsplit_once(") ")
                .map(|(_, rest)| rest)
                .is_some_and(|rest| rest.starts_with(['R', 'D']))
        });
        busy.count() <= 1
    }
}

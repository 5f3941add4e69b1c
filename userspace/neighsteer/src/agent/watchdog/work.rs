//! What the agent's threads tell the watchdog of their work.

use std::{
    collections::HashMap,
    sync::{
        LazyLock, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, ThreadId},
    time::Duration,
};

use super::process::{self, Thread};

/// CPU time that a step may use in any case.
const LEAST_WORK: Duration = Duration::from_millis(600);
/// The same for a slow machine: the time in which it fills so many MiB with rows. To attach a program takes a fifth of that.
const LEAST_MIB: u32 = 80;

/// The bytes of the step that has begun since the watchdog last looked.
static STEP: AtomicUsize = AtomicUsize::new(NONE);
const NONE: usize = usize::MAX;
static JOBS: LazyLock<Mutex<HashMap<ThreadId, Stretch>>> = LazyLock::new(Mutex::default);

/// Says that the agent's thread begins another step of long work, such as one row of many, and how many bytes of JSON this
/// step reads.
pub(crate) fn step(bytes: usize) {
    STEP.store(bytes, Ordering::Relaxed);
}

/// The bytes of the newest step, if one has begun since the last call.
pub(super) fn new_step() -> Option<usize> {
    Some(STEP.swap(NONE, Ordering::Relaxed)).filter(|bytes| *bytes != NONE)
}

/// Does one step of work on a helper thread, where the watchdog notices an endless loop. It may wait for the kernel as long
/// as that takes: steering and mirroring go on, and a new agent would wait as well.
pub(crate) fn job<T>(work: impl FnOnce() -> T) -> T {
    /// Also a job that panics has ended.
    struct Ends;
    impl Drop for Ends {
        fn drop(&mut self) {
            jobs().remove(&thread::current().id());
        }
    }
    let stretch = process::this_thread().and_then(|it| Stretch::begin(it, 0));
    jobs().extend(stretch.map(|it| (thread::current().id(), it)));
    let _ends = Ends;
    work()
}

/// Whether something is true of a job that is under way.
pub(super) fn any_job(is_so: impl Fn(&mut Stretch) -> bool) -> bool {
    jobs().values_mut().any(is_so)
}

fn jobs() -> MutexGuard<'static, HashMap<ThreadId, Stretch>> {
    JOBS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One step of a thread.
#[derive(Debug)]
pub(super) struct Stretch {
    thread: Thread,
    since: Duration,
    /// It may take the time in which this machine fills so many MiB with rows.
    mib: u32,
}

impl Stretch {
    /// A step that reads so many bytes of JSON: that takes as long as to fill as much memory, and gets twice the time.
    pub(super) fn begin(thread: Thread, bytes: usize) -> Option<Self> {
        Some(Self {
            since: process::cpu_time(&thread)?,
            thread,
            mib: LEAST_MIB.max(u32::try_from(bytes >> 19).ok()?),
        })
    }

    /// Whether it has used more CPU time than a healthy step does. `None` where the kernel does not say.
    pub(super) fn loops(&mut self, time_per_mib: Duration) -> Option<bool> {
        // To go through all rows takes an eighth of the time that has filled them. Work that frees memory keeps its time.
        self.mib = self.mib.max(process::memory()? / 3);
        let used = process::cpu_time(&self.thread)?.checked_sub(self.since)?;
        Some(used >= LEAST_WORK.max(time_per_mib * self.mib))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_with_a_large_message_or_on_a_slow_machine_may_compute_for_longer() {
        let thread = process::this_thread().unwrap();
        let begin = |bytes| Stretch::begin(thread.clone(), bytes).unwrap();
        let (mut small, mut large) = (begin(0), begin(1 << 30));
        let fast = Duration::from_millis(1);
        assert_eq!(small.loops(fast), Some(false));
        while small.loops(fast) == Some(false) {}
        assert_eq!(large.loops(fast), Some(false));
        assert_eq!(small.loops(fast * 100), Some(false));
    }
}

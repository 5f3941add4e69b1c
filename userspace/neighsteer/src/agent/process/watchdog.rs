//! Aborts the process if its main loop has not run for 30 s, and logs what the thread was doing.
//!
//! Most tasks share one thread, so a task that blocks or never yields also stalls the main loop.
//! Awaiting another program does not trigger the watchdog; those waits have their own timeouts.
//! A few waits in the kernel resist even SIGKILL, and the next agent starts only after they end.

use std::{
    fs, io,
    pin::pin,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

/// How often the watchdog checks. The main loop must feed it at least as often.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);
/// The process aborts after this many checks in a row without a feed. Counting checks instead of
/// time avoids an abort after the machine was suspended.
pub(super) const MAX_MISSED_CHECKS: u32 = 30;
/// The main loop is considered stalled after this many checks without a feed.
pub(super) const STALL_CHECKS: u32 = 3;
/// How long logging the hang may delay the abort: the stalled thread may hold the log's lock.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time between the main loop hanging and the process aborting.
#[cfg(test)]
pub(crate) const LONGEST_HANG: Duration = PERIOD
    .saturating_mul(MAX_MISSED_CHECKS + 1)
    .saturating_add(LOG_TIMEOUT);

/// The number of checks since the main loop last ran.
static CHECKS_SINCE_FEED: AtomicU32 = AtomicU32::new(0);
/// What the main thread is doing, for the log line before an abort.
static ACTIVITY: Mutex<&str> = Mutex::new("running a background task");

/// Spawns the watchdog thread, which runs for the lifetime of the process.
///
/// # Errors
/// If the thread cannot be spawned.
pub(crate) fn start() -> io::Result<()> {
    let watch = || {
        let was_fed = || {
            thread::sleep(PERIOD);
            let missed_checks = CHECKS_SINCE_FEED.fetch_add(1, Ordering::Relaxed);
            missed_checks == 0
        };
        wait_for_hang(was_fed);

        // Log from another thread, so that a blocked logger cannot prevent the abort.
        let (done_tx, done_rx) = mpsc::channel::<()>();
        let _result = thread::Builder::new().spawn(move || {
            log_hang();
            drop(done_tx);
        });
        let _result = done_rx.recv_timeout(LOG_TIMEOUT);
        std::process::abort();
    };
    thread::Builder::new()
        .name("watchdog".to_owned())
        .spawn(watch)?;
    Ok(())
}

/// Records that the main loop has run.
pub(crate) fn feed() {
    CHECKS_SINCE_FEED.store(0, Ordering::Relaxed);
}

/// Whether the main loop has not run for [`STALL_CHECKS`] checks.
pub(crate) fn is_stalled() -> bool {
    CHECKS_SINCE_FEED.load(Ordering::Relaxed) >= STALL_CHECKS
}

/// Returns once `was_fed` has returned `false` [`MAX_MISSED_CHECKS`] times in a row.
fn wait_for_hang(mut was_fed: impl FnMut() -> bool) {
    let mut missed_checks = 0;
    while missed_checks < MAX_MISSED_CHECKS {
        if was_fed() {
            missed_checks = 0;
        } else {
            missed_checks += 1;
        }
    }
}

fn log_hang() {
    // These files describe the main thread, which runs the tasks.
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let status = read("/proc/self/status");
    let wchan = read("/proc/self/wchan");
    let state = status.lines().find_map(|line| line.strip_prefix("State:"));
    let activity = *activity();
    tracing::error!(
        activity,
        thread_state = state.unwrap_or_default().trim(),
        wchan,
        "the main loop has not run for {MAX_MISSED_CHECKS} s: aborting. Check the node's load and disks; if they are fine, \
         report this line, with the core dump if there is one"
    );
}

fn activity() -> MutexGuard<'static, &'static str> {
    ACTIVITY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A guard that labels what the main thread is doing, for the watchdog's log message. Do not hold
/// it across an `await`; use [`task`] instead.
#[must_use]
pub(crate) struct Activity {
    /// The label to restore on drop.
    previous: &'static str,
}

impl Activity {
    pub(crate) fn begin(name: &'static str) -> Self {
        Self {
            previous: std::mem::replace(&mut activity(), name),
        }
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        *activity() = self.previous;
    }
}

/// Runs `future`, with `name` as the main thread's [`Activity`] during each poll.
pub(crate) async fn task<F: Future>(name: &'static str, future: F) -> F::Output {
    let mut future = pin!(future);
    std::future::poll_fn(|context| {
        let _activity = Activity::begin(name);
        future.as_mut().poll(context)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hang_requires_thirty_consecutive_missed_feeds() {
        // Each feed arrives on the last check before the limit, and restarts the count.
        let fed_at_checks = [30, 60];
        let mut checks = 0;
        wait_for_hang(|| {
            checks += 1;
            fed_at_checks.contains(&checks)
        });
        assert_eq!(checks, 60 + 30);
    }
}

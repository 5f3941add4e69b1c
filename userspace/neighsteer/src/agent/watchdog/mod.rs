//! Notices from a thread of its own that the agent hangs.
//!
//! Silence alone is no hang: an agent on a busy node may wait seconds for a CPU. The kernel knows the difference. The threads
//! of a blocked agent never wake up, and an endless loop uses more CPU time than any step of its work.
//!
//! A task that waits for another program is no hang: each such wait has a deadline of its own. Only helper
//! threads wait for the kernel's lock of all interfaces (RTNL): a driver can hold that for seconds.

mod process;
mod work;

use std::{
    io,
    sync::{
        Arc,
        mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use self::work::Stretch;
pub(crate) use self::work::{job, step};
use super::service::Feeding;

const THREAD: &str = "watchdog";
/// How often the watchdog looks. It counts looks and not time, so a machine that was paused has no hang.
const PERIOD: Duration = Duration::from_millis(100);
/// For how many looks a silent agent may sleep on, after one that has found it asleep.
const BLOCKED: u32 = 4;
/// The same for one wait in the kernel (state D), which a busy disk can make long.
const IN_KERNEL: u32 = 6;
/// For how many it may be silent at all.
const SILENT: u32 = 300;

/// Runs the agent. Where it hangs, another thread calls `hung`, which has to end or replace the process.
///
/// An agent that `follows_hang` gets 30 s before it may be taken for hung: a cause that lasts must not make a loop.
///
/// # Errors
/// Where no thread can be started.
pub async fn watched<T>(
    agent: impl Future<Output = T>,
    follows_hang: bool,
    hung: impl FnOnce() + Send + 'static,
) -> io::Result<T> {
    let (heart, beats) = sync_channel(1);
    let own = process::this_thread();
    let watchdog = thread::Builder::new().name(THREAD.to_owned());
    let watchdog = watchdog.spawn(move || {
        if hangs(&beats, own.as_ref(), Silence::new(follows_hang)) {
            hung();
        }
    })?;
    let ended = tokio::select! {
        biased;
        () = beat(heart) => Err(io::Error::other("its thread has ended")),
        ended = agent => Ok(ended),
    };
    // Its last word to systemd has to come before this process begins anew.
    watchdog.thread().unpark();
    let _reported_above = watchdog.join();
    ended
}

/// Makes a loop that always has work give way to other tasks, and so to the signs of life. tokio does that only after 128
/// turns.
pub(super) async fn give_way(last: &mut Instant) {
    if last.elapsed() >= PERIOD / 2 {
        tokio::task::yield_now().await;
        *last = Instant::now();
    }
}

/// Gives signs of life for as long as the watchdog runs.
async fn beat(heart: SyncSender<()>) {
    while heart.try_send(()) != Err(TrySendError::Disconnected(())) {
        tokio::time::sleep(PERIOD).await;
    }
}

/// Waits until the agent hangs or ends, and says whether it hangs.
fn hangs(beats: &Receiver<()>, agent: Option<&process::Thread>, mut silence: Silence) -> bool {
    let mut systemd = Feeding::new();
    let time_per_mib = process::time_per_mib();
    let loops = |step: &mut Stretch| time_per_mib.and_then(|it| step.loops(it)) == Some(true);
    let (mut slept, mut step, mut bytes) = (None, None, 0);
    loop {
        let due = Instant::now() + PERIOD;
        thread::park_timeout(PERIOD);
        let new_step = work::new_step();
        let is_alive = match beats.try_recv() {
            Err(TryRecvError::Disconnected) => return false,
            beat => beat.is_ok(),
        };
        // A step may begin between a sign of life and the look that finds it.
        bytes = new_step.unwrap_or(if is_alive { 0 } else { bytes });
        if is_alive {
            step = None;
        } else if new_step.is_some() || step.is_none() {
            step = agent.and_then(|it| Stretch::begin(Arc::clone(it), bytes));
        }
        let now = (!is_alive).then(process::sleeps).flatten();
        let before = std::mem::replace(&mut slept, now);
        let seen = if step.as_mut().is_some_and(loops) || work::any_job(loops) {
            Seen::Looping
        } else if is_alive {
            Seen::Alive
        } else {
            match slept.filter(|_| slept == before) {
                Some((_, true)) => Seen::InKernel,
                Some((_, false)) => Seen::Blocked,
                None => Seen::Busy,
            }
        };
        if silence.is_hang(seen) {
            return true;
        }
        if let Some(systemd) = &mut systemd {
            systemd.feed(due.elapsed());
        }
    }
}

/// What one look finds.
#[derive(Clone, Copy, Debug)]
enum Seen {
    Alive,
    Busy,
    Blocked,
    InKernel,
    Looping,
}

/// Looks in a row that have found no sign of life.
#[derive(Debug, Default)]
struct Silence {
    silent: u32,
    blocked: u32,
    /// For so many more looks nothing is a hang.
    grace: u32,
}

impl Silence {
    fn new(follows_hang: bool) -> Self {
        Self {
            grace: if follows_hang { SILENT } else { 0 },
            ..Self::default()
        }
    }

    fn is_hang(&mut self, seen: Seen) -> bool {
        (self.silent, self.blocked) = match seen {
            Seen::Alive => (0, 0),
            Seen::Busy => (self.silent + 1, 0),
            Seen::Blocked | Seen::InKernel => (self.silent + 1, self.blocked + 1),
            Seen::Looping => (SILENT, 0),
        };
        self.grace = self.grace.saturating_sub(1);
        let most = if matches!(seen, Seen::InKernel) {
            IN_KERNEL
        } else {
            BLOCKED
        };
        self.grace == 0 && (self.blocked >= most || self.silent >= SILENT)
    }
}

#[cfg(test)]
mod tests {
    use super::{Seen::*, *};

    /// After how many ms an agent hangs that is seen like this again and again.
    fn hangs_after(follows_hang: bool, looks: &[Seen]) -> Option<u128> {
        let mut silence = Silence::new(follows_hang);
        let mut looks = (1..1_000).zip(looks.iter().cycle());
        let (look, _) = looks.find(|(_, seen)| silence.is_hang(**seen))?;
        Some((PERIOD * look).as_millis())
    }

    #[test]
    fn a_blocked_agent_hangs_after_half_a_second_and_a_busy_one_after_thirty() {
        let asleep = [Busy, Blocked, Blocked, Blocked, Blocked];
        assert_eq!(hangs_after(false, &asleep), Some(500));
        assert_eq!(hangs_after(false, &[InKernel]), Some(600));
        assert_eq!(hangs_after(false, &[Busy, Blocked]), Some(30_000));
        assert_eq!(hangs_after(false, &[Busy, Blocked, Alive]), None);
    }

    #[test]
    fn a_cause_that_lasts_makes_no_loop() {
        assert_eq!(hangs_after(true, &[Blocked]), Some(30_000));
        assert_eq!(hangs_after(true, &[Looping]), Some(30_000));
        assert_eq!(hangs_after(false, &[Looping]), Some(100));
    }
}

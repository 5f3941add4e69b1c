//! Notices from a thread of its own that the agent hangs.
//!
//! Silence alone is no hang: an agent that reads 60,000 rows on a busy node is silent for 5 s. The kernel knows the
//! difference: the threads of that agent want a CPU, and those of a blocked one never wake up.

use std::{
    fs, io,
    sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel},
    thread,
    time::{Duration, Instant},
};

use super::service::Feeding;

const THREAD: &str = "watchdog";
/// How often the watchdog looks. It counts looks and not time, so a machine that was paused has no hang.
const PERIOD: Duration = Duration::from_millis(100);
/// For how many looks a silent agent may sleep on, after one that has found it asleep.
const BLOCKED: u32 = 4;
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
    let watchdog = thread::Builder::new().name(THREAD.to_owned());
    let watchdog = watchdog.spawn(move || {
        if hangs(&beats, Silence::new(follows_hang)) {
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

/// Gives signs of life for as long as the watchdog runs.
async fn beat(heart: SyncSender<()>) {
    while heart.try_send(()) != Err(TrySendError::Disconnected(())) {
        tokio::time::sleep(PERIOD).await;
    }
}

/// Waits until the agent hangs or ends, and says whether it hangs.
fn hangs(beats: &Receiver<()>, mut silence: Silence) -> bool {
    let mut systemd = Feeding::new();
    let mut slept = None;
    loop {
        let due = Instant::now() + PERIOD;
        thread::park_timeout(PERIOD);
        let seen = match beats.try_recv() {
            Ok(()) => Seen::Alive,
            Err(TryRecvError::Disconnected) => return false,
            Err(TryRecvError::Empty) => {
                let before = std::mem::replace(&mut slept, sleeps());
                match slept.is_some() && slept == before {
                    true => Seen::Blocked,
                    false => Seen::Busy,
                }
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

/// How often the other threads have gone to sleep (`proc_pid_status(5)`); the agent may wait for any of them. `None` where
/// one wants a CPU or waits for a disk, or the kernel does not say.
fn sleeps() -> Option<u64> {
    let mut sleeps = 0;
    for thread in fs::read_dir("/proc/self/task").ok()? {
        let status = fs::read_to_string(thread.ok()?.path().join("status")).ok()?;
        let field = |name| Some(status.lines().find_map(|it| it.strip_prefix(name))?.trim());
        if field("Name:")? == THREAD {
            continue;
        }
        if field("State:")?.starts_with(['R', 'D']) {
            return None;
        }
        sleeps += field("voluntary_ctxt_switches:")?.parse::<u64>().ok()?;
    }
    Some(sleeps)
}

/// What one look finds.
#[derive(Clone, Copy, Debug)]
enum Seen {
    Alive,
    Busy,
    Blocked,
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
            Seen::Blocked => (self.silent + 1, self.blocked + 1),
        };
        self.grace = self.grace.saturating_sub(1);
        self.grace == 0 && (self.blocked >= BLOCKED || self.silent >= SILENT)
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
        assert_eq!(hangs_after(false, &[Busy, Blocked]), Some(30_000));
        assert_eq!(hangs_after(false, &[Busy, Blocked, Alive]), None);
    }

    #[test]
    fn a_cause_that_lasts_makes_no_loop() {
        assert_eq!(hangs_after(true, &[Blocked]), Some(30_000));
    }
}

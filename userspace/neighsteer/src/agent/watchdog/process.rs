//! What the kernel says of this process (`proc_pid_status(5)`, `proc_pid_stat(5)`), and how fast it computes.

use std::{collections::BTreeMap, fs, hint::black_box, path::Path, sync::Arc, time::Duration};

use nix::time::{ClockId, clock_gettime};

/// The unit of times in `stat`: `USER_HZ` is 100.
const TICK_MS: u64 = 10;

fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = status.lines();
    let value = lines.find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()
}

/// How often the other threads have gone to sleep, and whether one is in state D; the agent may wait for any of them. `None`
/// where one wants a CPU, or the kernel does not say.
pub(super) fn sleeps() -> Option<(u64, bool)> {
    let (mut sleeps, mut in_kernel) = (0, false);
    for thread in fs::read_dir("/proc/self/task").ok()? {
        let status = fs::read_to_string(thread.ok()?.path().join("status")).ok()?;
        let field = |name| field(&status, name);
        if field("Name:")? == super::THREAD {
            continue;
        }
        if field("State:")? == "R" {
            return None;
        }
        in_kernel |= field("State:")? == "D";
        sleeps += field("voluntary_ctxt_switches:")?.parse::<u64>().ok()?;
    }
    Some((sleeps, in_kernel))
}

/// A thread's folder of `/proc`.
pub(super) type Thread = Arc<Path>;

pub(super) fn this_thread() -> Option<Thread> {
    fs::canonicalize("/proc/thread-self").ok().map(Arc::from)
}

/// For how long a thread has had a CPU.
pub(super) fn cpu_time(thread: &Path) -> Option<Duration> {
    let stat = fs::read_to_string(thread.join("stat")).ok()?;
    let user_and_system = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    let ticks: Option<u64> = user_and_system.map(|it| it.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(ticks? * TICK_MS))
}

/// MiB of data in memory.
pub(super) fn memory() -> Option<u32> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    Some(field(&status, "RssAnon:")?.parse::<u32>().ok()? / 1024)
}

/// The CPU time in which this build fills a MiB with rows on this machine. That of a DPU is several times a server's.
pub(super) fn time_per_mib() -> Option<Duration> {
    const ROWS_PER_MIB: u32 = 65_536;
    const ROWS: u32 = 4096;
    let now = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    let sample = |_| {
        let start = now().ok()?;
        let mut rows = BTreeMap::new();
        for row in 0..ROWS {
            rows.insert(row.reverse_bits(), row);
        }
        drop(black_box(rows));
        now().ok()?.checked_sub(start)
    };
    Some((0..3).filter_map(sample).min()? * (ROWS_PER_MIB / ROWS))
}

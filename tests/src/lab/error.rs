//! Defines the lab's error type, along with helpers that poll for a condition until it holds, times
//! out or is interrupted.

use std::{
    fmt::Display,
    path::PathBuf,
    process::ExitStatus,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::vm;

/// An error returned by a lab operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LabError {
    /// Network namespaces and veth pairs need root.
    #[error("the lab creates network namespaces and bridges; run it as root")]
    NotRoot,
    /// A program is missing or not executable.
    #[error("cannot run {program}: {source}; run `cargo xtask setup` to fetch the lab's programs")]
    Spawn {
        /// The program's name.
        program: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A command exited with a non-zero status.
    #[error("`{command}` failed with {status}: {stderr}")]
    Command {
        /// The command line.
        command: String,
        /// The exit status.
        status: ExitStatus,
        /// The command's standard error.
        stderr: String,
    },
    /// A file, socket or system call failed.
    #[error("cannot {action} {object}: {source}")]
    Io {
        /// The attempted operation, such as `read` or `connect to`.
        action: &'static str,
        /// The file, socket or interface involved.
        object: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// Timed out waiting for a condition.
    #[error("waited {} s for {what}; last seen: {last}", waited.as_secs_f32())]
    Deadline {
        /// The condition.
        what: String,
        /// The time spent waiting.
        waited: Duration,
        /// The state that the last poll observed.
        last: String,
    },
    /// A daemon exited during startup.
    #[error("{daemon} failed to start ({status}); its output ends with:\n{output}")]
    DaemonFailedToStart {
        /// The daemon's name.
        daemon: &'static str,
        /// The exit status.
        status: ExitStatus,
        /// The last lines of the daemon's output.
        output: String,
    },
    /// A daemon exited while the lab was waiting for it.
    #[error("{daemon} has exited; its log ends with:\n{log}")]
    DaemonExited {
        /// The daemon's name.
        daemon: &'static str,
        /// The last lines of the daemon's log.
        log: String,
    },
    /// The database server rejected a transaction.
    #[error("{database} refused a transaction: {error}")]
    Transaction {
        /// The database.
        database: &'static str,
        /// The server's error object.
        error: serde_json::Value,
    },
    /// A reply or a program's output cannot be parsed.
    #[error("cannot parse {what}: {text}")]
    Unexpected {
        /// A description of what was being parsed.
        what: &'static str,
        /// The input that failed to parse.
        text: String,
    },
    /// The agent does not respond.
    #[error(transparent)]
    Agent(#[from] neighsteer::agent::api::socket::ControlError),
    /// The agent's binary is not built.
    #[error(
        "no neighsteer binary at {}: run `cargo build -p neighsteer`, or set NEIGHSTEER_BIN",
        path.display()
    )]
    NoAgent {
        /// The expected path.
        path: PathBuf,
    },
    /// The directory tree with the requested Open vSwitch and OVN versions is not installed.
    #[error("Open vSwitch and OVN from Debian {name} are not installed: run `cargo xtask setup`")]
    NoTree {
        /// The Debian suite that the tree is named after.
        name: String,
    },
    /// Any other failure, such as an unknown lab, port or network.
    #[error("{0}")]
    Other(String),
    /// The process received Ctrl-C or SIGTERM.
    #[error("interrupted")]
    Interrupted,
    /// The run took longer than [`set_time_limit`] allows.
    #[error("aborted: time limit exceeded")]
    TooLong,
}

/// Shorthand for the lab's results.
pub type Result<T, E = LabError> = std::result::Result<T, E>;

impl LabError {
    /// Returns a closure for `map_err` that adds the action and its object to an I/O error.
    pub(crate) fn io(
        action: &'static str,
        object: impl Display,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let object = object.to_string();
        move |source| Self::Io {
            action,
            object,
            source,
        }
    }

    /// Like [`Self::io`], for errors from `nix`.
    pub(crate) fn errno(
        action: &'static str,
        object: impl Display,
    ) -> impl FnOnce(nix::errno::Errno) -> Self {
        let convert = Self::io(action, object);
        move |errno| convert(errno.into())
    }
}

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Returns whether this process was interrupted, for example by SIGINT or SIGTERM.
#[must_use]
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Makes every wait in this process fail with [`LabError::Interrupted`], so that labs are dropped
/// and cleaned up.
pub(crate) fn interrupt() {
    INTERRUPTED.store(true, Ordering::Relaxed);
}

static TIME_LIMIT: Mutex<Option<Instant>> = Mutex::new(None);

/// Sets a process-wide deadline, after which every wait fails with [`LabError::TooLong`]. Replaces
/// any previous deadline. Pass `None` to clear it.
pub fn set_time_limit(end: Option<Instant>) {
    *TIME_LIMIT.lock().unwrap_or_else(PoisonError::into_inner) = end;
}

/// Fails if `interrupt` was called or the deadline set by [`set_time_limit`] has passed.
pub(crate) fn check_interrupted() -> Result<()> {
    if INTERRUPTED.load(Ordering::Relaxed) {
        return Err(LabError::Interrupted);
    }
    let limit = *TIME_LIMIT.lock().unwrap_or_else(PoisonError::into_inner);
    if limit.is_some_and(|limit| Instant::now() >= limit) {
        return Err(LabError::TooLong);
    }
    Ok(())
}

/// Polls a condition until it holds or `timeout` elapses.
///
/// The probe returns `Ok` if the condition holds, and otherwise `Err` with the observed state. A
/// timeout error includes that state.
///
/// # Errors
/// Returns [`LabError::Deadline`] on timeout, or [`LabError::Interrupted`] after `interrupt`.
pub fn wait_until<T, E: Display>(
    timeout: Duration,
    what: impl Display,
    mut probe: impl FnMut() -> std::result::Result<T, E>,
) -> Result<T> {
    wait_or_abort(timeout, what, || probe().map_err(ProbeError::Retry))
}

/// Why a probe did not succeed.
pub(super) enum ProbeError<E> {
    /// The condition does not hold yet. Carries the observed state, for the timeout message.
    Retry(E),
    /// The condition can no longer come true, so the wait fails at once with this error.
    Abort(LabError),
}

/// Like [`wait_until`], but the probe can end the wait early with [`ProbeError::Abort`].
pub(super) fn wait_or_abort<T, E: Display>(
    timeout: Duration,
    what: impl Display,
    mut probe: impl FnMut() -> Result<T, ProbeError<E>>,
) -> Result<T> {
    poll(timeout, what, || {
        check_interrupted().map_err(ProbeError::Abort)?;
        probe()
    })
}

/// Like [`wait_until`], but ignores interruptions so that cleanup can finish.
pub(crate) fn wait_uninterruptibly<T, E: Display>(
    timeout: Duration,
    what: impl Display,
    mut probe: impl FnMut() -> std::result::Result<T, E>,
) -> Result<T> {
    poll(timeout, what, || probe().map_err(ProbeError::Retry))
}

/// Calls `probe` until it succeeds or aborts, or until `timeout` elapses.
fn poll<T, E: Display>(
    timeout: Duration,
    what: impl Display,
    mut probe: impl FnMut() -> Result<T, ProbeError<E>>,
) -> Result<T> {
    let start = Instant::now();
    // Allow more time inside a slow virtual machine.
    let timeout = vm::scaled(timeout);
    let mut backoff = Duration::from_millis(2);
    loop {
        let probe_start = Instant::now();
        let last_state = match probe() {
            Ok(found) => return Ok(found),
            Err(ProbeError::Abort(error)) => return Err(error),
            Err(ProbeError::Retry(state)) => state,
        };
        if start.elapsed() >= timeout {
            return Err(LabError::Deadline {
                what: what.to_string(),
                waited: start.elapsed(),
                last: last_state.to_string(),
            });
        }
        // Sleep longer after a slow probe, such as one that starts a program, so that polling does
        // not starve the daemons of CPU.
        let max_cooldown = vm::scaled(Duration::from_millis(200));
        let cooldown = (probe_start.elapsed() * 3).min(max_cooldown);
        // Back off before checking the condition again.
        thread::sleep(backoff.max(cooldown));
        backoff = (backoff * 2).min(Duration::from_millis(50));
    }
}

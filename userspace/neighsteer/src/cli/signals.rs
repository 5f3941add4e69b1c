//! Futures that complete when a long-running command should exit, either on a signal or because
//! standard output was closed.

use std::{io, os::fd::AsFd as _, time::Duration};

use anyhow::Context as _;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

/// How often to check whether standard output has been closed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Installs handlers for SIGTERM and SIGINT, and returns a future that completes when either
/// arrives.
fn termination() -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot catch SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot catch SIGINT")?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Like [`termination`], but the future also completes when the reader closes standard output.
pub(super) fn termination_or_stdout_closed() -> anyhow::Result<impl Future<Output = ()>> {
    let termination = termination()?;
    Ok(async {
        tokio::select! {
            () = termination => {}
            () = stdout_closed() => {}
        }
    })
}

/// Completes when standard output is closed by its reader. We have to poll for this, since an idle
/// command would never see a write error.
async fn stdout_closed() {
    let stdout = io::stdout();
    loop {
        // `poll` reports a closed pipe, socket or terminal even if no events are requested. It
        // never does so for a regular file.
        let mut fds = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
        if poll(&mut fds, PollTimeout::ZERO).is_ok_and(|closed| closed > 0) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

//! The events that end a long-running command: a signal, or a closed standard output.

use std::{io, os::fd::AsFd as _, time::Duration};

use anyhow::Context as _;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

/// How often standard output is checked for having been closed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Catches SIGTERM and SIGINT, and returns a future that completes at the first of them.
pub(super) fn ended() -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot catch SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot catch SIGINT")?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Like [`ended`], but the future also completes when the reader closes standard output.
pub(super) fn ended_or_stdout_closed() -> anyhow::Result<impl Future<Output = ()>> {
    let ended = ended()?;
    Ok(async {
        tokio::select! {
            () = ended => {}
            () = stdout_closed() => {}
        }
    })
}

/// Completes once standard output has no reader. A command that prints nothing gets no write error to show that.
async fn stdout_closed() {
    let stdout = io::stdout();
    loop {
        // `poll` reports a closed pipe, socket or terminal without any flag. A file is never closed.
        let mut polled = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
        if poll(&mut polled, PollTimeout::ZERO).is_ok_and(|closed| closed > 0) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

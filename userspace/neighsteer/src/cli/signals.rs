//! The signals that end a command.

use anyhow::Context as _;
use tokio::signal::unix::{SignalKind, signal};

/// Ready at SIGTERM or SIGINT.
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

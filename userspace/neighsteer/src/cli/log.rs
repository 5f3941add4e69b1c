//! The log on standard error. The agent loses lines that are not read, and goes on steering.

use std::{
    convert::Infallible,
    io,
    os::fd::AsFd as _,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::Context as _;
use nix::poll::{PollFd, PollFlags, poll};
use tracing_subscriber::{
    EnvFilter,
    fmt::{self, writer::OptionalWriter},
    prelude::*,
};

use super::{Cli, Command, output::Format, terminal::Terminal};

/// How long the agent waits for a slow reader, ms: less than the watchdog waits for the agent.
const PATIENCE_MS: u8 = 100;
/// How often lost lines are told of.
const PERIOD: Duration = Duration::from_secs(1);

/// Lines that were lost, and not yet told of.
static LOST: AtomicU64 = AtomicU64::new(0);

/// Starts the log.
///
/// # Errors
/// Where `--log` is no filter.
pub(super) fn start(cli: &Cli) -> anyhow::Result<()> {
    let is_agent = matches!(cli.command, Command::Agent(_));
    let default = if is_agent { "info" } else { "warn" };
    let filter = cli.log.as_deref().unwrap_or(default);
    let filter = EnvFilter::try_new(filter).with_context(|| format!("--log {filter}"))?;
    let ansi = anstream::AutoStream::choice(&io::stderr()) != anstream::ColorChoice::Never;
    let writer = move || {
        if is_agent && !has_room() {
            LOST.fetch_add(1, Ordering::Relaxed);
            return OptionalWriter::none();
        }
        OptionalWriter::some(Terminal::new(io::stderr()).with_colours(ansi))
    };
    let layer = fmt::layer().with_ansi(ansi).with_writer(writer);
    let registry = tracing_subscriber::registry().with(filter);
    match cli.output {
        Format::Json => registry.with(layer.json()).init(),
        Format::Text => registry.with(layer).init(),
    }
    Ok(())
}

/// Whether a line would be taken at once. Only the first line of those that are lost is waited for.
fn has_room() -> bool {
    let patience = match LOST.load(Ordering::Relaxed) {
        0 => PATIENCE_MS,
        _ => 0,
    };
    let stderr = io::stderr();
    let mut polled = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
    poll(&mut polled, patience).is_ok_and(|ready| ready > 0)
}

/// Logs how many lines were lost, once the log is read again.
pub(super) async fn tell_of_losses() -> Infallible {
    loop {
        tokio::time::sleep(PERIOD).await;
        if LOST.load(Ordering::Relaxed) > 0 && has_room() {
            let lines = LOST.swap(0, Ordering::Relaxed);
            tracing::warn!(lines, "lines of this log were lost: it was not read");
        }
    }
}

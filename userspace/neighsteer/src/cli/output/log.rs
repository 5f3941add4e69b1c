//! The log on standard error. The agent loses lines that are not read, and goes on steering.

use std::{
    convert::Infallible,
    io::{self, Write},
    os::fd::AsFd,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use anyhow::Context as _;
use nix::{
    libc::PIPE_BUF,
    poll::{PollFd, PollFlags, poll},
};
use tracing_subscriber::{EnvFilter, fmt, prelude::*};

use super::{Format, terminal::Terminal};

/// How long the agent waits for a slow reader, ms.
const TIMEOUT_MS: u8 = 100;
/// How often lost lines are told of.
const PERIOD: Duration = Duration::from_secs(1);

/// Lines that were lost, and not yet told of.
static LOST: AtomicU64 = AtomicU64::new(0);
/// Whether the log ends in the middle of a line.
static IS_CUT: AtomicBool = AtomicBool::new(false);

/// Starts the log.
///
/// # Errors
/// If `--log` is no filter.
pub(in crate::cli) fn start(
    filter: Option<&str>,
    format: Format,
    is_agent: bool,
) -> anyhow::Result<()> {
    let default = if is_agent { "info" } else { "warn" };
    let filter = filter.unwrap_or(default);
    let filter = EnvFilter::try_new(filter).with_context(|| format!("--log {filter}"))?;
    let ansi = anstream::AutoStream::choice(&io::stderr()) != anstream::ColorChoice::Never;
    let writer = move || {
        let writer: Box<dyn Write> = match is_agent {
            true => Box::new(Line::new(io::stderr())),
            false => Box::new(io::stderr()),
        };
        Terminal::new(writer).with_colours(ansi)
    };
    let layer = fmt::layer().with_ansi(ansi).with_writer(writer);
    let registry = tracing_subscriber::registry().with(filter);
    match format {
        Format::Json => registry.with(layer.json()).init(),
        Format::Text => registry.with(layer).init(),
    }
    Ok(())
}

/// One line of the log. It is lost from the byte on for which there is no room.
struct Line<W> {
    log: W,
    has_begun: bool,
    is_lost: bool,
}

impl<W> Line<W> {
    const fn new(log: W) -> Self {
        Self {
            log,
            has_begun: false,
            is_lost: false,
        }
    }
}

impl<W: Write + AsFd> Write for Line<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_lost && !has_room(&self.log) {
            self.is_lost = true;
            LOST.fetch_add(1, Ordering::Relaxed);
            IS_CUT.fetch_or(self.has_begun, Ordering::Relaxed);
        }
        if self.is_lost {
            return Ok(bytes.len());
        }
        if IS_CUT.swap(false, Ordering::Relaxed) {
            self.log.write_all(b"\n")?;
            return self.write(bytes);
        }
        self.has_begun = true;
        self.log.write(bytes.get(..PIPE_BUF).unwrap_or(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.log.flush()
    }
}

/// Whether `PIPE_BUF` bytes would be taken at once. Only the first line of those that are lost is waited for.
fn has_room(log: impl AsFd) -> bool {
    let patience = match LOST.load(Ordering::Relaxed) {
        0 => TIMEOUT_MS,
        _ => 0,
    };
    let mut polled = [PollFd::new(log.as_fd(), PollFlags::POLLOUT)];
    poll(&mut polled, patience).is_ok_and(|ready| ready > 0)
}

/// Logs how many lines were lost, once the log is read again.
pub(crate) async fn tell_of_losses() -> Infallible {
    loop {
        tokio::time::sleep(PERIOD).await;
        if LOST.load(Ordering::Relaxed) > 0 && has_room(io::stderr()) {
            let lines = LOST.swap(0, Ordering::Relaxed);
            tracing::warn!(lines, "lines of this log were lost: it was not read");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn a_line_that_is_longer_than_the_room_in_an_unread_log_is_cut_and_not_waited_for() {
        let (mut reader, log) = io::pipe().unwrap();
        let long = vec![b'a'; 4 << 20];
        Line::new(&log).write_all(&long).unwrap();
        assert_eq!(LOST.load(Ordering::Relaxed), 1);
        assert!(reader.read(&mut long.clone()).unwrap() < long.len());
        Line::new(&log).write_all(b"next\n").unwrap();
        drop(log);
        assert_eq!(io::read_to_string(reader).unwrap(), "\nnext\n");
    }
}

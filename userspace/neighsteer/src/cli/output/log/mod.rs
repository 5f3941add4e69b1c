//! Sets up logging to standard error. If the consumer stalls, the agent drops log lines rather than
//! blocking.

mod filter;

use std::{
    convert::Infallible,
    io::{self, Write},
    os::fd::AsFd,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use nix::{
    libc::PIPE_BUF,
    poll::{PollFd, PollFlags, poll},
};
use tracing_subscriber::{fmt, prelude::*};

use super::{
    Format,
    terminal::{Terminal, print_to_stderr},
};

/// How long the agent waits for a slow log consumer, in ms.
const TIMEOUT_MS: u8 = 100;
/// How often dropped log lines are reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The number of log lines that were dropped and not yet reported.
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);
/// Set when the last line was truncated, so the next write must start with a newline.
static LAST_LINE_TRUNCATED: AtomicBool = AtomicBool::new(false);

/// Installs the global logger. `filter` is the value of `--log`.
///
/// # Errors
/// Fails if `--log` is not a valid filter.
pub(in crate::cli) fn start(
    filter: Option<&str>,
    format: Format,
    is_agent: bool,
) -> anyhow::Result<()> {
    let default = if is_agent { "info" } else { "warn" };
    let (filter, warning) = filter::parse(filter.unwrap_or(default), default)?;
    let ansi = anstream::AutoStream::choice(&io::stderr()) != anstream::ColorChoice::Never;
    let writer = move || {
        let writer: Box<dyn Write> = if is_agent {
            Box::new(LossyLine::new(io::stderr()))
        } else {
            Box::new(io::stderr())
        };
        Terminal::new(writer).with_colours(ansi)
    };
    let layer = fmt::layer().with_ansi(ansi).with_writer(writer);
    let registry = tracing_subscriber::registry().with(filter);
    match format {
        Format::Json => registry.with(layer.json()).init(),
        Format::Text => registry.with(layer).init(),
    }
    if let Some(warning) = warning {
        warn(format, &warning);
    }
    Ok(())
}

/// Prints a warning to standard error. In text mode this bypasses the log filter; with
/// `--output json` it is emitted as a normal log record.
pub(in crate::cli) fn warn(format: Format, warning: &str) {
    match format {
        Format::Json => tracing::warn!("{warning}"),
        Format::Text => print_to_stderr(&format!("warning: {warning}")),
    }
}

/// Writes a single log line. If the pipe is full, waits up to `TIMEOUT_MS`, then drops the rest of
/// the line and reports success.
struct LossyLine<W> {
    log: W,
    is_partly_written: bool,
    is_dropped: bool,
}

impl<W> LossyLine<W> {
    const fn new(log: W) -> Self {
        Self {
            log,
            is_partly_written: false,
            is_dropped: false,
        }
    }
}

impl<W: Write + AsFd> Write for LossyLine<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_dropped && !is_writable(&self.log) {
            self.is_dropped = true;
            DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
            LAST_LINE_TRUNCATED.fetch_or(self.is_partly_written, Ordering::Relaxed);
        }
        if self.is_dropped {
            return Ok(bytes.len());
        }
        if LAST_LINE_TRUNCATED.swap(false, Ordering::Relaxed) {
            self.log.write_all(b"\n")?;
            // Start over, since the newline may have filled the pipe.
            return self.write(bytes);
        }
        self.is_partly_written = true;
        self.log.write(bytes.get(..PIPE_BUF).unwrap_or(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.log.flush()
    }
}

/// Whether `PIPE_BUF` bytes can be written without blocking. Only waits for the consumer if no
/// lines have been dropped since the last report.
fn is_writable(log: impl AsFd) -> bool {
    let timeout = match DROPPED_LINES.load(Ordering::Relaxed) {
        0 => TIMEOUT_MS,
        _ => 0,
    };
    let mut fds = [PollFd::new(log.as_fd(), PollFlags::POLLOUT)];
    poll(&mut fds, timeout).is_ok_and(|ready| ready > 0)
}

/// Checks for dropped lines every second, and logs the count once standard error is writable again.
/// Never returns.
pub(crate) async fn report_dropped_lines() -> Infallible {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        if DROPPED_LINES.load(Ordering::Relaxed) > 0 && is_writable(io::stderr()) {
            let lines = DROPPED_LINES.swap(0, Ordering::Relaxed);
            tracing::warn!(lines, "log lines were lost: the reader did not keep up");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn full_pipe_truncates_line_instead_of_blocking() {
        let (mut reader, log) = io::pipe().unwrap();
        let more_than_pipe_capacity = 4 * 1024 * 1024;
        let long = vec![b'a'; more_than_pipe_capacity];
        LossyLine::new(&log).write_all(&long).unwrap();
        assert_eq!(DROPPED_LINES.load(Ordering::Relaxed), 1);
        // Drain the pipe, which only holds the start of the line.
        let mut buffer = vec![0; long.len()];
        assert!(reader.read(&mut buffer).unwrap() < long.len());
        LossyLine::new(&log).write_all(b"next\n").unwrap();
        drop(log);
        assert_eq!(io::read_to_string(reader).unwrap(), "\nnext\n");
    }
}

//! Forwards log messages from eBPF programs built with the `log` feature.

use std::{convert::Infallible, time::Duration};

use aya_log::EbpfLogger;

/// How often to poll the log ring buffer.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The program no longer exists or was built without logging.
#[derive(Debug, thiserror::Error)]
#[error("program {program_id} has no log")]
pub struct LogError {
    program_id: u32,
    source: aya_log::Error,
}

/// Forwards an attached program's messages to the `log` crate, and from there to `tracing` once a
/// subscriber is installed. Only returns on error.
///
/// # Errors
/// If the program's log cannot be opened.
pub async fn drain(program_id: u32) -> Result<Infallible, LogError> {
    let mut logger =
        EbpfLogger::init_from_id(program_id).map_err(|source| LogError { program_id, source })?;
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        logger.flush();
    }
}

//! A polling helper for waiting until the cluster reaches an expected state.

use std::time::Duration;

use anyhow::Result;

use crate::lab::wait_until;

/// Long enough for the cluster to converge on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(4);

/// Retries `attempt` until it succeeds. On timeout, the error includes the most recent failure.
pub(super) fn retry_until<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    Ok(wait_until(TIMEOUT, what, || {
        attempt().map_err(|error| {
            // Each attempt spawns kubectl, so back off to avoid starving the cluster of CPU.
            std::thread::sleep(Duration::from_secs(1));
            format!("{error:#}")
        })
    })?)
}

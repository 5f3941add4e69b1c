//! Waits for a condition of the cluster.

use std::time::Duration;

use anyhow::Result;

use crate::lab::wait_until;

/// How long a condition may take on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(4);

/// Repeats an attempt until one succeeds. After a timeout, the error has the last failure.
pub(super) fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    Ok(wait_until(TIMEOUT, what, || {
        attempt().map_err(|error| {
            // An attempt starts kubectl, which would take the processor from the cluster.
            std::thread::sleep(Duration::from_secs(1));
            format!("{error:#}")
        })
    })?)
}

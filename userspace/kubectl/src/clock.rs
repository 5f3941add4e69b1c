//! Reads the wall clock in the same unit as agent timestamps.

use std::time::SystemTime;

/// Returns the current time in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> i64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_millis().try_into().unwrap_or(i64::MAX)
}

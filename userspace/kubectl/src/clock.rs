//! The wall clock.

use std::time::SystemTime;

/// The time in ms since the epoch.
pub(crate) fn now_ms() -> i64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_millis().try_into().unwrap_or(i64::MAX)
}

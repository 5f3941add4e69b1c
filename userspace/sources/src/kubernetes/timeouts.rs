//! Timeout and retry settings for API server requests.

use std::time::Duration;

use neighsteer_common::backoff::Backoff;

/// The timeouts and retry intervals for a Kubernetes API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The delay between failed attempts.
    pub backoff: Backoff,
    /// How long to wait for the server to start responding.
    pub answer: Duration,
    /// How long a response body may stall.
    pub pause: Duration,
    /// The overall timeout for running a credential plugin, or for fetching all pages of a list.
    pub whole: Duration,
    /// The duration of each watch, in whole seconds and capped at 290. Jitter shortens it by up to
    /// 20%. An idle connection is closed after this time plus [`Timeouts::pause`].
    pub watch: Duration,
    /// How often to retry listing `UplinkState` objects while the server returns 403 or 404. Jitter
    /// shortens it by up to 20%.
    pub absent: Duration,
    /// How long to tolerate 429 or 503 responses, for example during server startup, before logging
    /// a warning.
    pub busy: Duration,
    /// The number of objects per list page. The first list is served from the server's cache and
    /// isn't paginated.
    pub page: u32,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            backoff: Backoff {
                first: Duration::from_millis(500),
                longest: Duration::from_secs(30),
            },
            answer: Duration::from_secs(30),
            pause: Duration::from_secs(30),
            whole: Duration::from_secs(300),
            watch: Duration::from_secs(290),
            absent: Duration::from_secs(180),
            busy: Duration::from_secs(60),
            page: 100,
        }
    }
}

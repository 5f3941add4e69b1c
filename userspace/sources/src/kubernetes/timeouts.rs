//! Timeout and retry settings for API server requests.

use std::time::Duration;

use neighsteer_common::backoff::Backoff;

/// The timeouts and retry intervals for a Kubernetes API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiTimeouts {
    /// The delay between failed attempts.
    pub backoff: Backoff,
    /// How long to wait for the server to start responding.
    pub response_start: Duration,
    /// How long a response body may stall.
    pub body_stall: Duration,
    /// The overall timeout for running a credential plugin, or for fetching all pages of a list.
    pub list_or_credential_plugin: Duration,
    /// The duration of each watch, in whole seconds and capped at 290. Jitter shortens it by up to
    /// 20%. An idle connection is closed after this time plus [`ApiTimeouts::body_stall`].
    pub watch: Duration,
    /// How often to retry listing `UplinkState` objects while the server returns 403 or 404. Jitter
    /// shortens it by up to 20%.
    pub unavailable_kind_retry: Duration,
    /// How long to tolerate 429 or 503 responses, for example during server startup, before logging
    /// a warning.
    pub overload_grace_period: Duration,
    /// The number of objects per list page. The first list is served from the server's cache and
    /// isn't paginated.
    pub page_size: u32,
}

impl Default for ApiTimeouts {
    fn default() -> Self {
        Self {
            backoff: Backoff {
                first: Duration::from_millis(500),
                longest: Duration::from_secs(30),
            },
            response_start: Duration::from_secs(30),
            body_stall: Duration::from_secs(30),
            list_or_credential_plugin: Duration::from_secs(300),
            watch: Duration::from_secs(290),
            unavailable_kind_retry: Duration::from_secs(180),
            overload_grace_period: Duration::from_secs(60),
            page_size: 100,
        }
    }
}

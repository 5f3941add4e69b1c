//! Former names and types, kept for compatibility with earlier releases.

use std::time::Duration;

use neighsteer_common::backoff::Backoff;

pub use self::Timeouts as Patience;
use crate::{ApiTimeouts, NodeFeed, SourceConfig, SourceError, start_with_timeouts};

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
        let defaults = ApiTimeouts::default();
        Self {
            backoff: defaults.backoff,
            answer: defaults.response_start,
            pause: defaults.body_stall,
            whole: defaults.list_or_credential_plugin,
            watch: defaults.watch,
            absent: defaults.unavailable_kind_retry,
            busy: defaults.overload_grace_period,
            page: defaults.page_size,
        }
    }
}

impl From<Timeouts> for ApiTimeouts {
    fn from(timeouts: Timeouts) -> Self {
        Self {
            backoff: timeouts.backoff,
            response_start: timeouts.answer,
            body_stall: timeouts.pause,
            list_or_credential_plugin: timeouts.whole,
            watch: timeouts.watch,
            unavailable_kind_retry: timeouts.absent,
            overload_grace_period: timeouts.busy,
            page_size: timeouts.page,
        }
    }
}

/// Like [`crate::start`], but with custom API server timeouts.
///
/// # Errors
/// See [`crate::start`].
pub fn start_with(config: SourceConfig, timeouts: Timeouts) -> Result<NodeFeed, SourceError> {
    start_with_timeouts(config, timeouts.into())
}

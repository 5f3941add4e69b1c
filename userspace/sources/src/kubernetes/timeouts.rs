//! The timeouts and retry intervals of requests to an API server.

use std::time::Duration;

use neighsteer_common::backoff::Backoff;

/// The timeouts and retry intervals for a Kubernetes API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The delay between failed attempts.
    pub backoff: Backoff,
    /// How long the server may take to begin an answer.
    pub answer: Duration,
    /// How long the body of a response may stall.
    pub pause: Duration,
    /// How long a credential plugin may take, or a list with all its pages.
    pub whole: Duration,
    /// How long a watch lasts: whole seconds, at most 290, shortened at random by up to a fifth. A silent connection is
    /// closed after this time plus [`Timeouts::pause`].
    pub watch: Duration,
    /// The interval between lists of `UplinkState` objects while the server responds with 403 or 404, shortened at
    /// random by up to a fifth.
    pub absent: Duration,
    /// How long a server may respond with 429 or 503, as while it starts, before a warning is logged.
    pub busy: Duration,
    /// The page size of a list, in objects. The first list comes from the server's cache, and has no limit.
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

//! The error type for API server requests.

use std::{error::Error, time::Duration};

use crate::{error::with_causes, feed::NoNodes};
use neighsteer_kubeclient::{TlsRefusal, redacted};

/// An error from listing or watching objects, or from creating an event.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The client could not be created, or the response was missing, truncated or too slow. The
    /// client configuration is reloaded before the next attempt.
    #[error("{0}")]
    Lost(String),
    /// The response is malformed or implausible.
    #[error("{0}")]
    Unusable(String),
    /// The server returned an error status.
    #[error("the API server says {status}: {message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The server's error message.
        message: String,
        /// The delay in the `Retry-After` header.
        retry_after: Option<Duration>,
    },
}

impl Failure {
    pub(super) fn lost(what: &str, error: &(dyn Error + 'static)) -> Self {
        let cause = redacted(error)
            .or_else(|| TlsRefusal::of(error).map(|refusal| refusal.to_string()))
            .unwrap_or_else(|| with_causes(error));
        Self::Lost(format!("{what}: {cause}"))
    }

    pub(super) fn idle_timeout(after: Duration) -> Self {
        let seconds = after.as_secs_f32();
        Self::Lost(format!("the API server has sent nothing for {seconds} s"))
    }

    pub(super) fn timed_out(what: &str, after: Duration) -> Self {
        let seconds = after.as_secs_f32();
        Self::Lost(format!("{what} has not ended within {seconds} s"))
    }

    pub(super) fn unusable(why: impl std::fmt::Display) -> Self {
        Self::Unusable(format!(
            "the answer of the API server cannot be used: {why}"
        ))
    }

    /// Returns the HTTP status if the server rejected the request.
    pub(super) const fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            Self::Lost(_) | Self::Unusable(_) => None,
        }
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        Self::unusable(error)
    }
}

impl From<NoNodes> for Failure {
    fn from(error: NoNodes) -> Self {
        Self::Unusable(error.to_string())
    }
}

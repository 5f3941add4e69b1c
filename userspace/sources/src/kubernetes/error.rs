//! The error type for API server requests.

use std::{error::Error, time::Duration};

use neighsteer_kubeclient::{redact::redacted, tls::TlsRefusal};

use crate::{error::with_causes, feed::NoNodes};

/// An error from listing or watching objects, or from creating an event.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    /// The client could not be created, or the response was missing, truncated or too slow. The
    /// client configuration is reloaded before the next attempt.
    #[error("{0}")]
    Transport(String),
    /// The response is malformed or implausible.
    #[error("{0}")]
    InvalidResponse(String),
    /// The server returned an error status.
    #[error("the API server returned {status}: {message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The server's error message.
        message: String,
        /// The delay in the `Retry-After` header.
        retry_after: Option<Duration>,
    },
}

impl RequestError {
    pub(super) fn transport(context: &str, error: &(dyn Error + 'static)) -> Self {
        let cause = redacted(error)
            .or_else(|| TlsRefusal::from_error(error).map(|refusal| refusal.to_string()))
            .unwrap_or_else(|| with_causes(error));
        Self::Transport(format!("{context}: {cause}"))
    }

    pub(super) fn idle_timeout(after: Duration) -> Self {
        let seconds = after.as_secs_f32();
        Self::Transport(format!("the API server has sent nothing for {seconds} s"))
    }

    pub(super) fn timed_out(context: &str, after: Duration) -> Self {
        let seconds = after.as_secs_f32();
        Self::Transport(format!("{context} did not finish within {seconds} s"))
    }

    pub(super) fn invalid_response(reason: impl std::fmt::Display) -> Self {
        Self::InvalidResponse(format!("invalid response from the API server: {reason}"))
    }

    /// Returns the HTTP status if the server rejected the request.
    pub(super) const fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            Self::Transport(_) | Self::InvalidResponse(_) => None,
        }
    }
}

impl From<serde_json::Error> for RequestError {
    fn from(error: serde_json::Error) -> Self {
        Self::invalid_response(error)
    }
}

impl From<NoNodes> for RequestError {
    fn from(error: NoNodes) -> Self {
        Self::InvalidResponse(error.to_string())
    }
}

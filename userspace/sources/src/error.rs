//! The configuration error type, and a helper for formatting error chains.

use std::error::Error;

/// Node objects cannot be read because the kubeconfig, service account or manifest path is
/// unusable.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct SourceError {
    pub(crate) message: String,
    pub(crate) source: Option<Box<dyn Error + Send + Sync>>,
}

impl SourceError {
    pub(crate) fn new(
        message: impl Into<String>,
        source: impl Into<Box<dyn Error + Send + Sync>>,
    ) -> Self {
        Self {
            message: message.into(),
            source: Some(source.into()),
        }
    }
}

/// Formats an error followed by its chain of causes, skipping any cause that its parent's message
/// already ends with.
pub(crate) fn with_causes(error: &dyn Error) -> String {
    let mut message = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !message.ends_with(&next) {
            message = format!("{message}: {next}");
        }
        cause = error.source();
    }
    message
}

//! The error for a source's configuration, and the text of an error with its causes.

use std::error::Error;

/// The configuration for reading Node objects is unusable: the kubeconfig, the service account or the manifests' path.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct SourceError {
    pub(crate) what: String,
    pub(crate) source: Option<Box<dyn Error + Send + Sync>>,
}

impl SourceError {
    pub(crate) fn new(
        what: impl Into<String>,
        source: impl Into<Box<dyn Error + Send + Sync>>,
    ) -> Self {
        Self {
            what: what.into(),
            source: Some(source.into()),
        }
    }
}

/// Joins an error and its causes into one text. A cause that its parent already quotes is not repeated.
pub(crate) fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.ends_with(&next) {
            text = format!("{text}: {next}");
        }
        cause = error.source();
    }
    text
}

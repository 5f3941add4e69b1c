//! Errors that can occur while building a Kubernetes client.

use kube::{client::AuthError, config::KubeconfigError};
use tower::BoxError;

/// An error building a client. The wrapped kube errors may contain secrets.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// kube rejected the kubeconfig.
    #[error("the kubeconfig cannot be used")]
    Kubeconfig(#[from] KubeconfigError),
    /// The credential plugin failed, or kube rejected the credentials or TLS settings.
    #[error("the credentials cannot be used")]
    Credentials(#[source] BoxError),
    /// A setting is invalid. The message never includes kubeconfig contents.
    #[error("{0}")]
    Setting(&'static str),
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Credentials(error.into())
    }
}

impl From<AuthError> for Error {
    fn from(error: AuthError) -> Self {
        Self::Credentials(error.into())
    }
}

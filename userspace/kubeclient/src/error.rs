//! Why no client can be made.

use kube::config::KubeconfigError;
use tower::BoxError;

/// Why no client can be made. The errors of kube inside may quote a secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// kube refuses the kubeconfig.
    #[error("the kubeconfig cannot be used")]
    Kubeconfig(#[from] KubeconfigError),
    /// The credential plugin has failed, or kube refuses the credentials or the TLS settings.
    #[error("the credentials cannot be used")]
    Credentials(#[source] BoxError),
    /// A setting is wrong. The text quotes nothing from the kubeconfig.
    #[error("{0}")]
    Setting(&'static str),
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Credentials(error.into())
    }
}

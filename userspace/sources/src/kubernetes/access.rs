//! Creates API clients from a kubeconfig or the pod's service account.

use std::path::PathBuf;

use kube::{Client, Config};
use tower::BoxError;

use super::kubeconfig;
use crate::error::SourceError;

/// Where to load the API client configuration from: either a kubeconfig or the pod's service
/// account. It is reloaded for every new client, because tokens, CAs and addresses can change.
#[derive(Clone, Debug)]
pub(crate) struct ClientFactory {
    kubeconfig: Option<PathBuf>,
    context: Option<String>,
}

impl ClientFactory {
    pub(crate) fn new(
        kubeconfig: Option<PathBuf>,
        context: Option<String>,
    ) -> Result<Self, SourceError> {
        if let (None, Some(context)) = (&kubeconfig, &context) {
            let message = format!("context {context:?} was given without a kubeconfig");
            return Err(SourceError {
                message,
                source: None,
            });
        }
        Ok(Self {
            kubeconfig,
            context,
        })
    }

    /// Returns the server URL with any user name and password removed.
    pub(crate) fn url(&self) -> Result<String, SourceError> {
        let url = self.config()?.cluster_url;
        let credentials_and_host = url
            .authority()
            .and_then(|authority| authority.as_str().rsplit_once('@'));
        Ok(match credentials_and_host {
            Some((credentials, _)) => url.to_string().replacen(&format!("{credentials}@"), "", 1),
            None => url.to_string(),
        })
    }

    /// Creates a client. This blocks on file I/O and may run a credential plugin. Must be called
    /// within a tokio runtime.
    pub(super) fn client(&self) -> Result<Client, SourceError> {
        let mut config = self.config()?;
        kubeconfig::trim_token(&mut config.auth_info)?;
        neighsteer_kubeclient::client(config, kubeconfig::warn_once).map_err(|error| {
            // Use the redacted message if there is one, as the original may contain secrets.
            let cause = neighsteer_kubeclient::redact::redacted(&error)
                .map_or_else(|| error.into(), BoxError::from);
            SourceError::new("the credentials or TLS settings cannot be used", cause)
        })
    }

    fn config(&self) -> Result<Config, SourceError> {
        if let Some(path) = &self.kubeconfig {
            return kubeconfig::read(path, self.context.as_deref());
        }
        let message = "this is not a pod with a service account, and no kubeconfig was given";
        Config::incluster().map_err(|error| SourceError::new(message, error))
    }
}

#[cfg(test)]
mod tests {
    use nix::{sys::stat::Mode, unistd::mkfifo};

    use super::*;

    #[test]
    fn special_file_as_kubeconfig_fails_without_blocking() {
        let directory = tempfile::tempdir().unwrap();
        let fifo = directory.path().join("kubeconfig");
        mkfifo(&fifo, Mode::S_IRWXU).unwrap();
        for path in [fifo, PathBuf::from("/dev/zero")] {
            let client_factory = ClientFactory::new(Some(path), None).unwrap();
            let error = client_factory.url().unwrap_err().to_string();
            assert!(error.starts_with("cannot read the kubeconfig"), "{error}");
        }
    }
}

//! The server's address, and our credentials.

use std::{path::PathBuf, time::Duration};

use hyper_util::{
    client::legacy::{Client as HttpClient, connect::HttpConnector},
    rt::TokioExecutor,
};
use kube::{
    Client, Config,
    client::{Body, ClientBuilder, ConfigExt as _},
};
use tower::{BoxError, ServiceBuilder};

use super::kubeconfig;
use crate::SourceError;

/// An idle connection gets a TCP keepalive after so long,
const KEEPALIVE: Duration = Duration::from_secs(30);
/// again after so long,
const KEEPALIVE_AGAIN: Duration = Duration::from_secs(10);
/// and given up after so many times.
const KEEPALIVE_TIMES: u32 = 3;

/// Where a client's configuration is: the pod's service account, or a kubeconfig. It is read anew for each
/// client: tokens, authorities and addresses change.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    kubeconfig: Option<PathBuf>,
    context: Option<String>,
}

impl Access {
    pub(crate) fn new(
        kubeconfig: Option<PathBuf>,
        context: Option<String>,
    ) -> Result<Self, SourceError> {
        if let (None, Some(context)) = (&kubeconfig, &context) {
            let what = format!("context {context:?} was given without a kubeconfig");
            return Err(SourceError { what, source: None });
        }
        Ok(Self {
            kubeconfig,
            context,
        })
    }

    /// The server's address, without a user name and password.
    pub(crate) fn url(&self) -> Result<String, SourceError> {
        let url = self.config()?.cluster_url;
        let user = url.authority().and_then(|it| it.as_str().rsplit_once('@'));
        Ok(match user {
            Some((user, _)) => url.to_string().replacen(&format!("{user}@"), "", 1),
            None => url.to_string(),
        })
    }

    /// Makes a client. Blocks: it reads files, and may run the kubeconfig's credential plugin. Must be
    /// called on a tokio runtime.
    pub(super) fn client(&self) -> Result<Client, SourceError> {
        let mut config = self.config()?;
        kubeconfig::trim_token(&mut config.auth_info)?;
        build(config).map_err(|error| {
            let cause = kubeconfig::redacted(&error).map_or_else(|| error.into(), BoxError::from);
            SourceError::new("the credentials or TLS settings cannot be used", cause)
        })
    }

    fn config(&self) -> Result<Config, SourceError> {
        let mut config = if let Some(path) = &self.kubeconfig {
            kubeconfig::read(path, self.context.as_deref())?
        } else {
            let what = "this is not a pod with a service account, and no kubeconfig was given";
            Config::incluster().map_err(|error| SourceError::new(what, error))?
        };
        // Attempts are counted, and made again, in one place.
        config.default_retry = false;
        Ok(config)
    }
}

fn build(config: Config) -> Result<Client, kube::Error> {
    if config.proxy_url.is_some() {
        return Ok(ClientBuilder::try_from(config)?.build());
    }
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(config.connect_timeout);
    // A watch may be silent for long; only the kernel can tell that from a server that is gone.
    connector.set_keepalive(Some(KEEPALIVE));
    connector.set_keepalive_interval(Some(KEEPALIVE_AGAIN));
    connector.set_keepalive_retries(Some(KEEPALIVE_TIMES));
    let connector = config.rustls_https_connector_with_connector(connector)?;
    let http = HttpClient::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, config.default_namespace))
}

#[cfg(test)]
mod tests {
    use nix::{sys::stat::Mode, unistd::mkfifo};

    use super::*;

    #[test]
    fn a_kubeconfig_that_is_no_file_holds_nobody_up() {
        let directory = tempfile::tempdir().unwrap();
        let fifo = directory.path().join("kubeconfig");
        mkfifo(&fifo, Mode::S_IRWXU).unwrap();
        for path in [fifo, PathBuf::from("/dev/zero")] {
            let access = Access::new(Some(path), None).unwrap();
            let error = access.url().unwrap_err();
            let error = error.to_string();
            assert!(error.starts_with("cannot read the kubeconfig"), "{error}");
        }
    }
}

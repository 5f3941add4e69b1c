//! A Kubernetes API client that connects the same way kubectl does. By default, `kube` handles
//! proxies, certificates and credential plugins differently.
//!
//! This crate is internal to the agent and `kubectl neighsteer`, and its API is not stable.

pub mod config;
mod connect;
mod credential_plugin;
pub mod error;
pub mod parse;
mod proxy;
pub mod redact;
pub mod tls;
mod warning;

use std::sync::Arc;

use http::{
    Request,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION},
};
use hyper_util::{client::legacy::Client as HttpClient, rt::TokioExecutor};
use kube::{
    Client, Config,
    client::{Body, ConfigExt as _},
};
use tower::{BoxError, ServiceBuilder};

use self::{
    connect::Connector, credential_plugin::CredentialPlugin, error::Error, proxy::Proxy, tls::Tls,
    warning::Warn,
};

/// Creates an API client that does not retry requests. Requires a tokio runtime, and blocks while
/// reading files or running a credential plugin.
///
/// # Errors
/// If the proxy, the certificates or the credentials cannot be used.
pub fn client(mut config: Config, warn: Warn) -> Result<Client, Error> {
    let proxy = match &config.proxy_url {
        Some(url) => Some(Proxy::new(url)?),
        None => Proxy::from_environment(&config.cluster_url, env_var)?,
    };
    let proxy_hint = proxy_hint(&config, proxy.as_ref());

    let plugin = Arc::new(CredentialPlugin::start(&mut config.auth_info, warn)?);

    let is_tls = |url: &http::Uri| url.scheme_str() == Some("https");
    let needs_tls =
        is_tls(&config.cluster_url) || proxy.as_ref().is_some_and(|proxy| is_tls(&proxy.url));
    let tls = if needs_tls {
        Some(Tls::new(config.clone())?)
    } else {
        None
    };
    if let Some(proxy) = &proxy
        && proxy.forwards_without_tunnel(&config.cluster_url)
        && let Some(value) = proxy.authorization()
    {
        config.headers.push((PROXY_AUTHORIZATION, value));
    }

    // Build the HTTP client, which adds the credential plugin's token to each request.
    let connector = Arc::new(Connector {
        proxy,
        tls,
        timeout: config.connect_timeout,
        proxy_hint,
        warn,
    });
    let connector = tower::service_fn(move |server| Arc::clone(&connector).connect(server));
    let http = HttpClient::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let authenticated_http = tower::service_fn(move |mut request: Request<Body>| {
        let http = http.clone();
        let plugin = Arc::clone(&plugin);
        async move {
            if let Some(plugin) = &*plugin
                && let Some(header) = plugin.authorization().await?
            {
                request.headers_mut().insert(AUTHORIZATION, header);
            }
            Ok::<_, BoxError>(http.request(request).await?)
        }
    });

    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service(authenticated_http);
    Ok(Client::new(service, config.default_namespace))
}

/// Returns the advice about proxies to append to connection errors, which may be empty.
fn proxy_hint(config: &Config, proxy: Option<&Proxy>) -> &'static str {
    // kube sets this file only for a pod's service account.
    let is_in_pod = config.root_cert_file.is_some();
    let has_https_proxy = env_var("HTTPS_PROXY").or(env_var("https_proxy")).is_some();
    let is_from_environment = proxy.is_some() && config.proxy_url.is_none();
    if is_from_environment {
        "; to connect directly, add the API server to NO_PROXY"
    } else if proxy.is_none() && has_https_proxy && !is_in_pod {
        "; HTTPS_PROXY does not apply to this server: to use a proxy, set proxy-url in the \
         kubeconfig"
    } else {
        ""
    }
}

/// Reads an environment variable, treating an empty value as unset.
fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

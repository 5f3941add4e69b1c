//! A small Kubernetes API client that fetches and lists objects, runs commands in pods and forwards
//! ports.

mod exec;
mod forward;
pub(crate) mod kubeconfig;
pub(crate) mod objects;
mod websocket;

use std::{error::Error as _, time::Duration};

use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use kube::{Client, client::Body};
use neighsteer_contract::{status::TOO_OLD, text::Text};
use neighsteer_kubeclient::{redact::redacted, tls::TlsRefusal};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

pub(crate) use self::exec::{Container, Exit};
use crate::args::ClusterAccess;

/// Number of objects to request per page.
const PAGE_SIZE: &str = "100";
/// Maximum number of pages to fetch for one list.
const MAX_PAGES: usize = 2_000;
/// Maximum page size in bytes.
const MAX_PAGE_BYTES: usize = 64 << 20;
/// Maximum number of bytes to read from an error response.
const MAX_ERROR_BYTES: usize = 64 << 10;
/// `Accept` header that requests object metadata only.
const ONLY_METADATA: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

/// An error from an API request or from a command run in a pod.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "you lack permission to {verb} {resource} {scope}: see the Role in docs/reference/plugin.md"
    )]
    Forbidden {
        verb: Text,
        resource: Text,
        scope: Text,
    },
    #[error(
        "the API server does not accept your credentials: log in again, or run any kubectl \
         command to refresh an OIDC token"
    )]
    Unauthorized,
    #[error("{0}")]
    NotFound(Text),
    #[error("the agent's pod does not specify an HTTP port")]
    NoPort,
    #[error("{TOO_OLD}")]
    TooOld,
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("{0}")]
    Other(Text),
}

impl Error {
    pub(crate) fn other(text: impl AsRef<str>) -> Self {
        Self::Other(Text::new(text))
    }

    /// Returns `true` for authentication and authorisation errors, which would affect every other
    /// node too.
    pub(crate) const fn is_access_denied(&self) -> bool {
        matches!(self, Self::Forbidden { .. } | Self::Unauthorized)
    }

    /// Converts an HTTP error response. A 403 only maps to `Forbidden` if it carries an RBAC
    /// message, since admission webhooks and kubelets can return 403 too.
    fn from_response(status: StatusCode, body: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct ErrorBody {
            message: Text,
        }

        let message = serde_json::from_slice(body)
            .map(|error_body: ErrorBody| error_body.message)
            .unwrap_or_else(|_| Text::new(status.to_string()));
        // An RBAC message reads `User "u" cannot list resource "pods" … in the namespace "n"`.
        let parse_rbac_denial = || {
            let (_, rest) = message.split_once("\" cannot ")?;
            let (verb, rest) = rest.split_once(" resource \"")?;
            let (resource, rest) = rest.split_once('"')?;
            let namespace = rest.split_once("in the namespace \"");
            let scope = match namespace.and_then(|(_, rest)| rest.split_once('"')) {
                Some((namespace, _)) => format!("in the namespace {namespace}"),
                None => "in the whole cluster".to_owned(),
            };
            Some(Self::Forbidden {
                verb: Text::new(verb),
                resource: Text::new(resource),
                scope: Text::new(scope),
            })
        };
        match (status, parse_rbac_denial()) {
            (StatusCode::UNAUTHORIZED, _) => Self::Unauthorized,
            (StatusCode::FORBIDDEN, Some(error)) => error,
            (StatusCode::NOT_FOUND, _) => Self::NotFound(message),
            _ => Self::other(format!("the API server answers: {message}")),
        }
    }
}

/// Builds the error for an agent response that fails to parse.
pub(crate) fn invalid_response(error: serde_json::Error) -> Error {
    Error::other(format!("the answer is invalid: {error}"))
}

/// An API client authenticated as the user.
#[derive(Clone)]
pub(crate) struct Api {
    client: Client,
    /// Per-request timeout for fetching objects.
    timeout: Duration,
}

/// A request for a list of Kubernetes objects.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Query<'a> {
    pub(crate) path: &'a str,
    pub(crate) selector: Option<&'a str>,
    pub(crate) only_metadata: bool,
}

#[derive(Deserialize)]
struct Page<T> {
    metadata: PageMetadata,
    items: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct PageMetadata {
    #[serde(default, rename = "continue")]
    continue_token: String,
}

impl Api {
    /// Creates a client from the kubeconfig. This may run a credential plugin.
    pub(crate) fn new(access: &ClusterAccess, timeout: Duration) -> anyhow::Result<Self> {
        let client = kubeconfig::client(access)?;
        Ok(Self { client, timeout })
    }

    /// Returns the namespace set in the kubeconfig context.
    pub(crate) fn default_namespace(&self) -> &str {
        self.client.default_namespace()
    }

    /// Fetches the Kubernetes object at `path`.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.fetch(path, "application/json").await
    }

    /// Lists objects and passes each to `on_object`. Only one page is held in memory at a time.
    pub(crate) async fn list<T: DeserializeOwned>(
        &self,
        query: Query<'_>,
        mut on_object: impl FnMut(T),
    ) -> Result<(), Error> {
        let accept = if query.only_metadata {
            ONLY_METADATA
        } else {
            "application/json"
        };
        let mut continue_token = String::new();
        for _ in 0..MAX_PAGES {
            let token = if continue_token.is_empty() {
                None
            } else {
                Some(&continue_token)
            };
            let parameters = form_urlencoded::Serializer::new(String::new())
                .append_pair("limit", PAGE_SIZE)
                .extend_pairs(query.selector.map(|selector| ("labelSelector", selector)))
                .extend_pairs(token.map(|token| ("continue", token)))
                .finish();
            let target = format!("{}?{parameters}", query.path);
            let page: Page<T> = self.fetch(&target, accept).await?;
            for object in page.items.into_iter().flatten() {
                on_object(object);
            }
            continue_token = page.metadata.continue_token;
            if continue_token.is_empty() {
                return Ok(());
            }
        }
        let error = format!("the list has more than {MAX_PAGES} pages");
        Err(Error::other(error))
    }

    async fn fetch<T: DeserializeOwned>(&self, target: &str, accept: &str) -> Result<T, Error> {
        let fetch = async {
            let response = self.send(target, &[("accept", accept)]).await?;
            let body = Limited::new(response.into_body(), MAX_PAGE_BYTES)
                .collect()
                .await
                .map_err(|error| {
                    Error::other(format!("cannot read the API server's answer: {error}"))
                })?;
            serde_json::from_slice(&body.to_bytes()).map_err(|error| {
                Error::other(format!("the API server's answer is invalid: {error}"))
            })
        };
        timeout(self.timeout, fetch)
            .await
            .unwrap_or(Err(Error::Timeout(self.timeout)))
    }

    /// Sends a GET request, retrying on 429. Any other status except 2xx or 101 is an error. The
    /// caller is responsible for applying a timeout.
    async fn send(&self, target: &str, headers: &[(&str, &str)]) -> Result<Response<Body>, Error> {
        let mut backoff = Duration::from_millis(250);
        loop {
            let mut builder = Request::get(target);
            for (name, value) in headers {
                builder = builder.header(*name, *value);
            }
            let request = builder
                .body(Body::empty())
                .map_err(|error| Error::other(format!("invalid request: {error}")))?;
            let response = self
                .client
                .send(request)
                .await
                .map_err(|error| no_response(&error))?;

            let status = response.status();
            if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
                return Ok(response);
            }
            if status != StatusCode::TOO_MANY_REQUESTS {
                let body = Limited::new(response.into_body(), MAX_ERROR_BYTES)
                    .collect()
                    .await
                    .map(|body| body.to_bytes())
                    .unwrap_or_default();
                return Err(Error::from_response(status, &body));
            }
            let retry_after_secs = response
                .headers()
                .get("retry-after")
                .and_then(|value| value.to_str().ok()?.parse::<u8>().ok());
            let requested_delay = Duration::from_secs(retry_after_secs.unwrap_or(0).into());
            sleep(backoff.max(requested_delay)).await;
            backoff = (backoff * 2).min(Duration::from_secs(8));
        }
    }
}

/// Builds the error for a request that received no response. Only the innermost cause is reported,
/// as it is the most specific.
fn no_response(error: &kube::Error) -> Error {
    let cause = redacted(error).unwrap_or_else(|| match TlsRefusal::from_error(error) {
        Some(TlsRefusal::ByClient(reason)) => format!(
            "the API server's certificate is refused ({reason}): check the kubeconfig's server \
             and certificate-authority"
        ),
        Some(TlsRefusal::ByServer(reason)) => {
            format!("the API server refuses the TLS connection ({reason})")
        }
        None => {
            let causes = std::iter::successors(error.source(), |&cause| cause.source());
            let innermost = causes.last().unwrap_or(error);
            format!("the API server does not answer: {innermost}")
        }
    });
    Error::other(cause)
}

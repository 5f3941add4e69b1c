//! Reads EgressIP objects on demand. A single object is listed by its name, which needs no right to
//! `get`.
//!
//! A watch would not do: on a node that is cut off from the API server, it goes on to show the old
//! assignments.

use std::{mem, time::Duration};

use kube::api::ListParams;
use neighsteer_ovn::healing::{Assignments, ObjectQuery};
use tokio::time::{Instant, timeout};

use super::{access::ClientFactory, error::RequestError, server::ApiClient, timeouts::ApiTimeouts};
use crate::{SourceConfig, error::SourceError};

const PATH: &str = "/apis/k8s.ovn.org/v1/egressips";
/// A later answer may already be out of date.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The upper limit for a server's `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
const FORBIDDEN: u16 = 403;
const NOT_FOUND: u16 = 404;

/// Reads which node each EgressIP is assigned to.
pub struct EgressIpReader {
    client_factory: ClientFactory,
    client: Option<ApiClient>,
    retry_at: Instant,
    /// Whether the log has said so since the last list.
    has_logged_unavailable: bool,
    has_logged_failure: bool,
}

impl EgressIpReader {
    /// Returns `None` if the source is not an API server.
    ///
    /// # Errors
    /// Fails if a context is given without a kubeconfig.
    pub fn new(config: &SourceConfig) -> Result<Option<Self>, SourceError> {
        Ok(config.client_factory()?.map(|client_factory| Self {
            client_factory,
            client: None,
            retry_at: Instant::now(),
            has_logged_unavailable: false,
            has_logged_failure: false,
        }))
    }

    /// When the server's last `Retry-After` ends. Do not call [`Self::read`] before then.
    #[must_use]
    pub const fn retry_at(&self) -> Instant {
        self.retry_at
    }

    /// Requests the objects. Logs only the first in a run of like failures.
    pub async fn read(&mut self, query: &ObjectQuery) -> Assignments {
        let error = match self.list(query).await {
            Ok(assignments) => {
                self.has_logged_unavailable = false;
                self.has_logged_failure = false;
                return assignments;
            }
            Err(error) => error,
        };
        if let RequestError::Refused {
            retry_after: Some(delay),
            ..
        } = error
        {
            self.retry_at = Instant::now() + delay.min(MAX_RETRY_AFTER);
        }
        let Some(status @ (FORBIDDEN | NOT_FOUND)) = error.status() else {
            if !mem::replace(&mut self.has_logged_failure, true) {
                tracing::warn!(%error, "cannot list EgressIPs; no address is announced until the API server answers");
            }
            return Assignments::Failed;
        };
        if !mem::replace(&mut self.has_logged_unavailable, true) {
            if status == FORBIDDEN {
                tracing::warn!(
                    "the agent may not list EgressIPs, so it announces none; allow it to `list` \
                     egressips.k8s.ovn.org"
                );
            } else {
                tracing::info!(
                    "the cluster has no CRD for EgressIPs, so the agent announces no address"
                );
            }
        }
        Assignments::Unavailable
    }

    async fn list(&mut self, query: &ObjectQuery) -> Result<Assignments, RequestError> {
        // After a failure, a new client reloads the credentials and opens a new connection.
        let client = match self.client.take() {
            Some(client) => client,
            None => ApiClient::connect(&self.client_factory, ApiTimeouts::default()).await?,
        };
        // Without a resource version, the server must not answer from an outdated cache.
        let params = match query {
            ObjectQuery::Named(name) => {
                ListParams::default().fields(&format!("metadata.name={name}"))
            }
            ObjectQuery::All => ListParams::default(),
        };
        let body = timeout(TIMEOUT, client.list(PATH, &params))
            .await
            .map_err(|_| RequestError::timed_out("the request", TIMEOUT))??;
        self.client = Some(client);
        Ok(Assignments::parse(&body)?)
    }
}

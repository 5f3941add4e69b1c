//! Reads and watches Node and `UplinkState` objects, from the Kubernetes API or from files.
//!
//! [`start`] returns a [`NodeFeed`], which provides the latest node inventory and the sync status.
//! The inventory becomes available once all nodes have been listed. An empty list is rejected in
//! favour of the previous inventory.
#![forbid(unsafe_code)]

pub mod error;
pub mod feed;
mod files;
pub mod kubernetes;

use std::path::PathBuf;

use error::SourceError;
use feed::{NodeFeed, spawn_feed};
use files::ManifestSource;
use kubernetes::{ApiTimeouts, Reporter, access::ClientFactory};

/// The source of Node and `UplinkState` objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceConfig {
    /// A Kubernetes API server.
    Kubernetes {
        /// The kubeconfig file; `None` uses the pod's service account.
        kubeconfig: Option<PathBuf>,
        /// The kubeconfig's context; `None` uses its current context.
        context: Option<String>,
    },
    /// A manifest file containing Node and `UplinkState` objects, or a directory of them.
    /// Directories are scanned non-recursively for `*.yaml`, `*.yml` and `*.json`, ignoring case.
    /// The path doesn't need to exist yet, and is reloaded when it changes.
    Files(PathBuf),
}

impl SourceConfig {
    /// Returns `None` if the source is not an API server.
    fn client_factory(&self) -> Result<Option<ClientFactory>, SourceError> {
        match self {
            Self::Kubernetes {
                kubeconfig,
                context,
            } => ClientFactory::new(kubeconfig.clone(), context.clone()).map(Some),
            Self::Files(_) => Ok(None),
        }
    }
}

/// Spawns a task that watches Node and `UplinkState` objects on an API server or in files. An
/// unreachable server is reported through the feed's status rather than as an error.
///
/// Must be called within a tokio runtime. Dropping the feed stops the task.
///
/// # Errors
/// Fails if the configuration is invalid. A missing manifest file or directory is not an error.
pub fn start(config: SourceConfig) -> Result<NodeFeed, SourceError> {
    start_with_timeouts(config, ApiTimeouts::default())
}

/// Like [`start`], but with custom API server timeouts.
///
/// # Errors
/// See [`start`].
pub fn start_with_timeouts(
    config: SourceConfig,
    timeouts: ApiTimeouts,
) -> Result<NodeFeed, SourceError> {
    match config {
        SourceConfig::Files(path) => Ok(ManifestSource::new(path)?.watch()),
        SourceConfig::Kubernetes {
            kubeconfig,
            context,
        } => {
            let client_factory = ClientFactory::new(kubeconfig, context)?;
            let name = format!("Kubernetes API server {}", client_factory.url()?);
            Ok(spawn_feed(name, |publisher| {
                tokio::spawn(kubernetes::watch(client_factory, timeouts, publisher))
            }))
        }
    }
}

/// Starts a reporter for Kubernetes events about this node. Returns `None` if the source is not an
/// API server.
///
/// Must be called on a tokio runtime.
///
/// # Errors
/// Fails if a context is given without a kubeconfig. The kubeconfig is not read until the first
/// event.
pub fn reporter(config: &SourceConfig) -> Result<Option<Reporter>, SourceError> {
    Ok(config.client_factory()?.map(Reporter::start))
}

//! Reads and watches Node and `UplinkState` objects, from the Kubernetes API or from files.
//!
//! [`start`] returns a [`NodeFeed`], which has the newest inventory of nodes and the status of the source. The feed has
//! no inventory until the source has listed all nodes once. An empty list is rejected, and the previous inventory stays.
#![forbid(unsafe_code)]

mod error;
mod feed;
mod files;
mod kubernetes;
#[cfg(not(without_released))]
mod released;

use std::path::PathBuf;

pub use error::SourceError;
use feed::feed;
pub use feed::{KindStatus, NodeFeed, SourceEnded, SourceStatus};
use files::Files;
use kubernetes::access::Access;
pub use kubernetes::{NodeEvent, Reporter, Timeouts};
use neighsteer_common::plain_file;
use neighsteer_ovn::nodes;
#[cfg(not(without_released))]
pub use released::*;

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
    /// A file of Node and `UplinkState` manifests, or a directory of such files (`*.yaml`, `*.yml` and
    /// `*.json` in either case, without subdirectories). It may be created later, and is read again when it changes.
    Files(PathBuf),
}

/// Starts a task that watches Node and `UplinkState` objects on an API server or in files. An unreachable server is no
/// error; the feed's status reports it.
///
/// Must be called on a tokio runtime; the work ends when the feed is dropped.
///
/// # Errors
/// When the configuration cannot work. A missing file or directory of manifests is no error.
pub fn start(config: SourceConfig) -> Result<NodeFeed, SourceError> {
    start_with(config, Timeouts::default())
}

/// [`start`], with other timeouts for Kubernetes API servers.
///
/// # Errors
/// As [`start`].
pub fn start_with(config: SourceConfig, timeouts: Timeouts) -> Result<NodeFeed, SourceError> {
    match config {
        SourceConfig::Files(path) => Ok(Files::new(path)?.follow()),
        SourceConfig::Kubernetes {
            kubeconfig,
            context,
        } => {
            let access = Access::new(kubeconfig, context)?;
            let name = format!("Kubernetes API server {}", access.url()?);
            Ok(feed(name, |publisher| {
                tokio::spawn(kubernetes::follow(access, timeouts, publisher))
            }))
        }
    }
}

/// Starts a reporter of Kubernetes events about this node; `None` if the source is not an API server.
///
/// Must be called on a tokio runtime.
///
/// # Errors
/// If a context is given without a kubeconfig. The kubeconfig is not read until the first event.
pub fn reporter(config: &SourceConfig) -> Result<Option<Reporter>, SourceError> {
    let SourceConfig::Kubernetes {
        kubeconfig,
        context,
    } = config
    else {
        return Ok(None);
    };
    let access = Access::new(kubeconfig.clone(), context.clone())?;
    Ok(Some(Reporter::start(access)))
}

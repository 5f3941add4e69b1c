//! Fetches a one-off snapshot of the Node and UplinkState objects for CLI commands.

use std::sync::Arc;

use neighsteer_ovn::model::nodes::Inventory;
use neighsteer_sources::SourceConfig;
use tokio::time::timeout;

/// Reads the Node and UplinkState objects once. Also returns a warning for each object that was
/// skipped.
pub(crate) async fn read_inventory(
    source: SourceConfig,
) -> anyhow::Result<(Arc<Inventory>, Vec<String>)> {
    // Retrying may help with an API server, but a bad file would just fail again.
    let fail_fast = matches!(source, SourceConfig::Files(_));
    let mut feed = neighsteer_sources::start(source)?;
    let failed = feed.failed();
    tokio::select! {
        biased;
        inventory = timeout(crate::cli::databases::TIMEOUT, feed.changed()) => if let Ok(inventory) = inventory {
            return Ok((inventory?, feed.warnings()));
        },
        () = failed, if fail_fast => {}
    }
    let status = feed.status();
    let error = status.last_error.as_deref().unwrap_or("it does not answer");
    anyhow::bail!("no node is known from {}: {error}", status.source)
}

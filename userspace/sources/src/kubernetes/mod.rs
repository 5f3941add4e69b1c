//! Watches `nodes` and, where available, `uplinkstates` on a Kubernetes API server. Apart from
//! listing and watching these resources, the only requests made are to create events about this
//! node.

pub(super) mod access;
mod error;
mod follow;
mod kubeconfig;
mod server;
#[cfg(test)]
mod tests;
mod timeouts;
mod write_events;

use super::feed::Publisher;
use crate::nodes::{Node, UplinkState};
use access::ClientFactory;
use follow::Watcher;
pub use timeouts::ApiTimeouts;
pub use write_events::{NodeEvent, Reporter};

/// Watches Node and `UplinkState` objects and publishes them. Never returns.
pub(super) async fn watch(
    client_factory: ClientFactory,
    timeouts: ApiTimeouts,
    publisher: Publisher,
) {
    tokio::join!(
        Watcher::<Node>::run(&client_factory, timeouts, &publisher),
        Watcher::<UplinkState>::run(&client_factory, timeouts, &publisher),
    );
}

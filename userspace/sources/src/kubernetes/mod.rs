//! Watches `nodes` and, where available, `uplinkstates` on a Kubernetes API server. Apart from
//! listing and watching these resources, the only requests made are to list EgressIPs, and to
//! create events about this node.

pub(super) mod access;
mod egress_ips;
mod error;
mod follow;
mod kubeconfig;
mod server;
#[cfg(test)]
mod tests;
mod timeouts;
mod write_events;

use access::ClientFactory;
pub use egress_ips::EgressIpReader;
use follow::Watcher;
use neighsteer_ovn::model::nodes::{Node, UplinkState};
pub use timeouts::ApiTimeouts;
pub use write_events::{NodeEvent, Reporter};

use super::feed::Publisher;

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

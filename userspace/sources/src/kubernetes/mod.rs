//! Objects from a Kubernetes API server: `nodes`, and `uplinkstates` if the server has them. The only
//! requests are lists and watches of these two, and new events about this node.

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
use access::Access;
use follow::Follower;
pub use timeouts::Timeouts;
pub use write_events::{NodeEvent, Reporter};

/// Follows a server's Node and `UplinkState` objects, and publishes them. Never returns.
pub(super) async fn follow(access: Access, timeouts: Timeouts, publisher: Publisher) {
    tokio::join!(
        Follower::<Node>::run(&access, timeouts, &publisher),
        Follower::<UplinkState>::run(&access, timeouts, &publisher),
    );
}

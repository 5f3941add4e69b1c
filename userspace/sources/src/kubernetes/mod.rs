//! Objects from a Kubernetes API server: `nodes`, and `uplinkstates` if the server has them. The only
//! requests are lists and watches of these two, and new events about this node.

pub(super) mod access;
mod error;
mod follow;
mod kubeconfig;
mod report;
mod server;
#[cfg(test)]
mod tests;

use std::time::Duration;

use super::feed::Publisher;
use crate::nodes::{Node, UplinkState};
use access::Access;
use follow::Follower;
use neighsteer_common::backoff::Backoff;
pub use report::{NodeEvent, Reporter};

/// The timeouts and retry intervals for a Kubernetes API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The delay between failed attempts.
    pub backoff: Backoff,
    /// How long the server may take to begin an answer.
    pub answer: Duration,
    /// How long the body of a response may stall.
    pub pause: Duration,
    /// How long a credential plugin may take, or a list with all its pages.
    pub whole: Duration,
    /// How long a watch lasts: whole seconds, at most 290, shortened at random by up to a fifth. A silent connection is
    /// closed after this time plus [`Timeouts::pause`].
    pub watch: Duration,
    /// The interval between requests for a kind that the server does not have.
    pub absent: Duration,
    /// How long a server may respond with 429 or 503, as while it starts, before a warning is logged.
    pub busy: Duration,
    /// How many objects are requested at once, if a list cannot come from the server's cache.
    pub page: u32,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            backoff: Backoff {
                first: Duration::from_millis(500),
                longest: Duration::from_secs(30),
            },
            answer: Duration::from_secs(30),
            pause: Duration::from_secs(30),
            whole: Duration::from_secs(300),
            watch: Duration::from_secs(290),
            absent: Duration::from_secs(180),
            busy: Duration::from_secs(60),
            page: 100,
        }
    }
}

/// Follows a server's Node and `UplinkState` objects, and publishes them. Never returns.
pub(super) async fn follow(access: Access, timeouts: Timeouts, publisher: Publisher) {
    tokio::join!(
        Follower::<Node>::run(&access, timeouts, &publisher),
        Follower::<UplinkState>::run(&access, timeouts, &publisher),
    );
}
